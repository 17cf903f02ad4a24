//! Chooses the token with which a request of any protocol leaves this agent.
//!
//! Invariant: the recovery token never leaves.

use std::sync::Arc;

use curia_acl::ANONYMOUS_SECRET;
use curia_config::acl::Secret;
use curia_gateway::ServerInfo;
use curia_link::{Broken, LinkBody};
use curia_registry::tokens::View;
use futures_lite::stream;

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

/// The default token with which a request waits at a server. Only this agent can tell when it is withdrawn.
pub(super) struct LentToken {
    tokens: View,
    secret: Secret,
}

impl LentToken {
    /// `None` if the request has `brought` a token, or the agent has no default token.
    pub(super) fn of(info: &ServerInfo, brought: Option<&str>) -> Option<Self> {
        let tokens = info.tokens.as_ref().filter(|_| brought.is_none())?;
        let tokens = View::new(Arc::clone(tokens));
        let secret = tokens.now().default.clone()?;
        Some(Self { tokens, secret })
    }

    pub(super) fn is_withdrawn(&self) -> bool {
        self.tokens.now().default.as_ref() != Some(&self.secret)
    }

    /// Breaks the stream of a watch off before its first piece after the withdrawal. Its client then resumes it.
    pub(super) fn guard(self, body: LinkBody) -> LinkBody {
        let pieces = stream::try_unfold((self, body), |(lent, mut body)| async {
            let piece = body.next().await?;
            if lent.is_withdrawn() {
                return Err(Broken("the agent's default token has changed".to_owned()));
            }
            Ok(piece.map(|piece| (piece, (lent, body))))
        });
        LinkBody::streamed(pieces)
    }
}

pub(super) fn must_stay_local(info: &ServerInfo, token: &str) -> bool {
    (info.tokens.as_ref()).is_some_and(|tokens| tokens.must_stay_local(token))
}
