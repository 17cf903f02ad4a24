//! Warnings about results that may be incomplete, because of ACLs or a server without a leader.
//!
//! Each warning goes to standard error, once per process, and names nothing that is hidden.

use std::{sync::Once, time::Duration};

use curia_acl::{ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET};
use serde_json::Value;
use ureq::http::HeaderMap;

use super::{Client, Reply};
use crate::{error::CliError, format::output::note};

/// In a listing of a prefix under which the token may read no key.
pub(super) const NOTHING_READABLE: &str = "X-Curia-Nothing-Readable";

/// For the question whether the agent knows a leader, which a client agent holds while it reaches no server.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// As [`Client::get`], for a list that the command shows: warns if the list may be incomplete.
    pub(crate) fn list(&self, path: &str, query: &[String]) -> Result<Reply, CliError> {
        self.get(path, query).inspect(Reply::warn_if_partial)
    }

    /// Warns if the agent names no leader. For lists that it makes from its own knowledge, which have no such header.
    pub(crate) fn warn_if_cut_off(mut self) {
        self.query.clear();
        let is_cut_off = |reply: Reply| reply.status >= 500 || reply.body.trim_ascii() == b"\"\"";
        let reply = self.get_within("/v1/status/leader", &[], LEADER_TIMEOUT);
        if reply.map_or(true, is_cut_off) {
            warn_of_no_leader();
        }
    }

    /// Whether ACLs may have hidden a part of a response.
    pub(super) fn may_be_filtered(&self, headers: &HeaderMap) -> bool {
        let has = |name: &str, value: &str| headers.get(name).is_some_and(|it| it == value);
        // A server does not tell the anonymous token what it has hidden.
        has("X-Consul-Results-Filtered-By-ACLs", "true")
            || has(NOTHING_READABLE, "true")
            || has("X-Consul-Default-Acl-Policy", "deny") && !self.has_token()
    }

    /// Asks whether ACLs apply the anonymous token. Its rules can deny although the default policy allows, and the
    /// headers are then those of an agent without ACLs.
    pub(crate) fn is_anonymous(&self) -> bool {
        let is_anonymous = |reply: Reply| {
            reply.status == 403
                || reply
                    .json::<Value>()
                    .is_ok_and(|it| it["AccessorID"] == ANONYMOUS_ACCESSOR)
        };
        !self.has_token() && self.get("/v1/acl/token/self", &[]).is_ok_and(is_anonymous)
    }

    fn has_token(&self) -> bool {
        let mut headers = self.who.iter();
        headers.any(|(name, secret)| *name == "X-Consul-Token" && secret != ANONYMOUS_SECRET)
    }

    /// Warns if a server without a leader has answered a command with `-stale`.
    pub(super) fn warn_if_outdated(&self, headers: &HeaderMap) {
        if lacks_leader(headers) && self.query.iter().any(|it| it == "stale") {
            warn_of_no_leader();
        }
    }
}

impl Reply {
    /// Warns if this result may be incomplete.
    pub(crate) fn warn_if_partial(&self) {
        // An agent can be configured to answer from an old state without `-stale`.
        if self.lacks_leader {
            warn_of_no_leader();
        }
        let is_result = self.status == 200 || matches!(self.has_no_keys(), Ok(true));
        if self.may_be_filtered && is_result {
            warn_of_acls();
        }
    }
}

/// Warns that ACLs may hide a part of a result.
pub(crate) fn warn_of_acls() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        note(
            "Warning: ACLs may hide a part of this result; pass a token that may read all of it in -token or \
             CONSUL_HTTP_TOKEN",
        );
    });
}

pub(super) fn lacks_leader(headers: &HeaderMap) -> bool {
    headers
        .get("X-Consul-KnownLeader")
        .is_some_and(|it| it == "false")
}

fn warn_of_no_leader() {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        note(
            "Warning: this result may lack recent changes, because the agent that answered knows no leader; \
             `curia status` shows why"
        );
    });
}
