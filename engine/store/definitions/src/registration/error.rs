//! The errors of requests about services and checks.

use curia_syntax::go_compat::quote;

use crate::fields::undecodable;

/// Why a request to the agent was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentError {
    /// The request says something that cannot be.
    #[error("{0}")]
    Invalid(String),
    /// No service has this id.
    #[error(
        "Unknown service ID {}. Ensure that the service ID is passed, not the service name.",
        quote(.0)
    )]
    UnknownService(String),
    /// No check has this id.
    #[error(
        "Unknown check ID {}. Ensure that the check ID is passed, not the check name.",
        quote(.0)
    )]
    UnknownCheck(String),
    /// A check is to be of a service that is not here.
    #[error("ServiceID {} does not exist", quote(.0))]
    NoSuchService(String),
    /// The check is not a TTL check.
    #[error("CheckID {} does not have associated TTL", quote(.0))]
    NoTtl(String),
    /// There is no room for more.
    #[error("this agent has {0} already, which is the limit")]
    Full(String),
}

/// Why a body is not what it should be; Consul's `Request decode failed: …` stands before it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DecodeError(pub String);

impl From<DecodeError> for AgentError {
    fn from(error: DecodeError) -> Self {
        Self::Invalid(undecodable(error.0))
    }
}
