//! Chooses the token with which a request of any protocol leaves this agent.
//!
//! Invariant: the recovery token never leaves.

use curia_acl::ANONYMOUS_SECRET;
use curia_config::acl::Secret;
use curia_gateway::ServerInfo;

/// The token of a forwarded request.
pub(super) enum OutgoingToken<'r> {
    Brought(&'r str),
    Anonymous,
    /// One of the agent's own.
    Own(Secret),
}

impl<'r> OutgoingToken<'r> {
    /// The token that a request has brought, or else the agent's default token.
    ///
    /// The anonymous token takes the place of the recovery token, unless the request `lists_members`: the recovery
    /// token may read every node, so that list is read with the agent's token.
    pub(super) fn choose(
        info: &ServerInfo,
        brought: Option<&'r str>,
        lists_members: bool,
    ) -> Option<Self> {
        let own = || info.tokens.as_ref().map(|tokens| tokens.now());
        match brought {
            None => own()?.default.map(Self::Own),
            Some(token) if !must_stay_local(info, token) => Some(Self::Brought(token)),
            Some(_) if lists_members => own().and_then(|it| it.agent.or(it.default)).map(Self::Own),
            Some(_) => Some(Self::Anonymous),
        }
    }

    pub(super) fn expose(&self) -> &str {
        match self {
            Self::Brought(token) => token,
            Self::Anonymous => ANONYMOUS_SECRET,
            Self::Own(secret) => secret.expose(),
        }
    }
}

pub(super) fn must_stay_local(info: &ServerInfo, token: &str) -> bool {
    (info.tokens.as_ref()).is_some_and(|tokens| tokens.must_stay_local(token))
}
