//! The leader task that creates the built-in ACL records and deletes expired tokens.
//!
//! With ACLs on, every cluster has the two built-in policies, the anonymous token and, if the
//! configuration names a secret for it, the initial management token, until that is deleted. Expired tokens are refused at once
//! wherever they are presented; this task also deletes them. Everything goes through the log like any
//! other write, so two overlapping leaders do no harm: a record that exists already is refused.

use std::time::Duration;

use curia_acl::{ANONYMOUS_ACCESSOR, ANONYMOUS_SECRET, builtin_policy};
use curia_admin::management_token;
use curia_config::acl::AclOptions;
use curia_datapath::routing::router::Router;
use curia_fsm::{
    acl::{Bootstrap, PolicySet, TokenDelete, TokenSet, initial},
    records::RecordOp,
    replication::Kind,
};
use curia_gateway::{
    ClusterRequests, ClusterView, ServerRequests,
    auth::{accessor_of, ask, initial_management, unix_time_ns},
};
use curia_query::{AclQuery, RecordQuery, acl::Duties};
use curia_runtime::timer::sleep_aligned;
use curia_state::records::{AclPolicy, AclToken};
use wire::ReadMode;

/// Polling interval until all built-in records exist, so that a server serves within a second of its start.
const INITIAL_POLL: Duration = Duration::from_millis(100);

/// Polling interval afterwards. Consul also reaps tokens once a second.
const POLL: Duration = Duration::from_secs(1);

/// Runs for ever on every server, and writes the records whenever ACLs are on and `leads` is true.
pub(crate) async fn keep(gateway: Router, options: AclOptions, leads: impl Fn() -> bool) {
    let secret = initial_management(&options);
    let (mut is_registered, mut has_warned) = (secret.is_empty(), secret.is_empty());
    let info = gateway.info();
    loop {
        while !info.has_acls() {
            sleep_aligned(POLL).await;
        }
        if !is_registered {
            let registered = gateway.record(initial::registration(secret).encode()).await;
            is_registered = registered.is_ok();
        }
        let settled = leads() && initialize(&gateway, secret).await;
        if settled && !has_warned {
            has_warned = warn_if_deleted(&gateway, secret).await;
        }
        sleep_aligned(if settled { POLL } else { INITIAL_POLL }).await;
    }
}

/// Writes the missing built-in records. Returns `true` if none was missing.
async fn initialize(gateway: &Router, secret: &str) -> bool {
    let initial = match gateway.access_state(Kind::Token).await {
        // Global tokens come from the primary datacenter.
        Ok(state) if state.is_replicated() => "",
        Ok(_) => secret,
        Err(_) => return false,
    };
    let question = RecordQuery::from(AclQuery::Duties {
        now_ns: unix_time_ns(),
        initial_management: initial.to_owned(),
    });
    let mut duties = ask::<_, Duties>(gateway, ReadMode::Stale, &question).await;
    // A new leader may not have applied the token's creation and deletion yet.
    if duties.as_ref().is_ok_and(|it| it.management) {
        duties = ask(gateway, ReadMode::Consistent, &question).await;
    }
    let Ok(duties) = duties else {
        return false;
    };
    let mut settled = true;
    for op in due(&duties, initial) {
        settled = false;
        if let Err(failure) = gateway.record(op.encode()).await {
            log::debug!(target: "agent.acl", "cannot update ACL records yet: {}", failure.message);
            return false;
        }
        log_created(&op);
    }
    settled
}

/// Warns that the configured secret has no token although none is due. Returns whether it did.
async fn warn_if_deleted(gateway: &Router, secret: &str) -> bool {
    let is_primary =
        (gateway.access_state(Kind::Token).await).is_ok_and(|state| !state.is_replicated());
    let is_deleted = is_primary
        && matches!(
            accessor_of(gateway, ReadMode::Stale, secret).await,
            Ok(None)
        );
    if is_deleted {
        log::warn!(
            target: "agent.acl",
            "the token of acl.tokens.initial_management was deleted, and is not created again; remove that setting, \
             or give it a new secret"
        );
    }
    is_deleted
}

fn due(duties: &Duties, initial: &str) -> Vec<RecordOp> {
    let mut ops = Vec::new();
    let missing = duties.policies.iter().filter_map(|id| builtin_policy(id));
    for builtin in missing {
        let policy = AclPolicy {
            id: builtin.id.to_owned(),
            name: builtin.name.to_owned(),
            description: builtin.description.to_owned(),
            rules: builtin.rules.to_owned(),
            ..AclPolicy::default()
        };
        let (policies, create) = (vec![policy], true);
        ops.push(RecordOp::AclPolicySet(PolicySet { policies, create }));
    }
    if duties.management {
        let token = management_token(initial.to_owned(), initial::DESCRIPTION);
        ops.push(match duties.bootstrapped_index {
            0 => RecordOp::AclBootstrap(Bootstrap {
                token,
                reset_index: 0,
            }),
            _ => token_made(token),
        });
    }
    // After the management token: bootstrap requests wait for this one.
    if duties.anonymous {
        let token = AclToken {
            accessor_id: ANONYMOUS_ACCESSOR.to_owned(),
            secret_id: ANONYMOUS_SECRET.to_owned(),
            description: "Anonymous Token".to_owned(),
            create_time: unix_time_ns(),
            ..AclToken::default()
        };
        ops.push(token_made(token));
    }
    if !duties.ended.is_empty() {
        let ids = duties.ended.clone();
        ops.push(RecordOp::AclTokenDelete(TokenDelete { ids }));
    }
    ops
}

fn token_made(token: AclToken) -> RecordOp {
    RecordOp::AclTokenSet(TokenSet {
        tokens: vec![token],
        create: true,
        cas: false,
        now_ns: 0,
    })
}

fn log_created(op: &RecordOp) {
    match op {
        RecordOp::AclPolicySet(set) => {
            let names: Vec<&str> = set.policies.iter().map(|policy| &*policy.name).collect();
            log::info!(target: "agent.acl", "created policy: {}", names.join(", "));
        }
        RecordOp::AclTokenSet(_) | RecordOp::AclBootstrap(_) => {
            log::info!(target: "agent.acl", "created a built-in token");
        }
        RecordOp::AclTokenDelete(delete) => {
            log::info!(target: "agent.acl", "deleted expired tokens: {}", delete.ids.len());
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_anonymous_token_is_created_after_the_management_token() {
        let duties = Duties {
            anonymous: true,
            management: true,
            ..Duties::default()
        };
        assert!(matches!(
            due(&duties, "secret")[..],
            [RecordOp::AclBootstrap(_), RecordOp::AclTokenSet(_)]
        ));
    }
}
