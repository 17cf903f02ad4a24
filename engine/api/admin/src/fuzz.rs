//! The entry point for fuzzing the bodies of all endpoints.

use bytes::Bytes;
use curia_fsm::{
    acl::{PolicySet, RoleSet, TokenSet},
    autopilot::AutopilotRequest,
    config::{ConfigRequest, ConfigVerb},
    records::RecordOp,
};
use curia_http::{
    fuzz::{self, DRAWN_ID, Endpoint, Refused},
    support::HttpError,
};

use crate::{acl, autopilot, config, coordinates};

/// As [`fuzz::read`], with the parsers of this crate.
///
/// # Errors
/// A refusal.
pub fn read(endpoint: Endpoint, body: &[u8]) -> Result<Option<Bytes>, Refused> {
    fuzz::read(endpoint, body, parse)
}

fn parse(endpoint: Endpoint, body: &[u8]) -> Result<Option<RecordOp>, HttpError> {
    Ok(Some(match endpoint {
        Endpoint::Config => {
            let entry = config::parse(body)?;
            let op = ConfigVerb::Upsert;
            RecordOp::ConfigEntry(ConfigRequest { op, entry })
        }
        Endpoint::Coordinate => RecordOp::Coordinates(coordinates::wanted(body)?),
        Endpoint::AclToken => {
            let mut token = acl::request::token(body, true, 1 << 60)?;
            if token.accessor_id.is_empty() {
                token.accessor_id = DRAWN_ID.into();
            }
            RecordOp::AclTokenSet(TokenSet {
                tokens: vec![token],
                create: true,
                ..TokenSet::default()
            })
        }
        Endpoint::AclPolicy => {
            let policies = vec![acl::request::policy(body)?];
            let create = true;
            RecordOp::AclPolicySet(PolicySet { policies, create })
        }
        Endpoint::AclRole => {
            let roles = vec![acl::request::role(body)?];
            let create = true;
            RecordOp::AclRoleSet(RoleSet { roles, create })
        }
        Endpoint::AclBootstrap => return acl::request::bootstrap_secret(body).map(|_| None),
        Endpoint::AclClone => return acl::request::description(body).map(|_| None),
        Endpoint::Autopilot => {
            let config = autopilot::wanted(body)?;
            RecordOp::Autopilot(AutopilotRequest { cas: false, config })
        }
        _ => unreachable!("`curia-http` parses the bodies of {endpoint:?}"),
    }))
}
