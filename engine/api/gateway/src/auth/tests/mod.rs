//! Tests of token resolution, of the resolver's cache and of ACL filtering.
//!
//! The resolver runs on a gateway that answers from a local state (`here`) or a leader's (`there`) and counts
//! its reads. Filtered results are compared with a model that rebuilds them from the visible elements.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_config::acl::{AclOptions, AclTokens, DefaultPolicy, DownPolicy, Secret};
use curia_fsm::{
    Fsm,
    acl::{PolicySet, TokenDelete, TokenSet, decisions_index},
    catalog::{CatalogVerb, RegisterRequest},
    records::RecordOp,
    replication::Kind,
    txn_catalog::MixedOp,
};
use curia_query::{
    CatalogQuery, ConfigQuery, PreparedQueryRead, RecordQuery, SessionQuery,
    catalog::{About, Instances, Narrow},
};
use curia_runtime::{
    latch::Latch,
    pacing::{Paced, Work},
};
use curia_state::{
    Store,
    records::{AclPolicy, AclToken, Check, Node, PolicyLink, RecordRow, Service},
    schema::Nodes,
};
use futures_lite::future::block_on;
use proptest::prelude::*;
use serde_json::{Value, json};
use wire::{
    ClusterStatus, Failure, FailureKind, Index, KvRow, Query, QueryBody, ReadMode, ShardId, Term,
    TxnVerb,
};

use super::*;
use crate::{
    Answer, AnswerBody, ClusterRequests, ClusterView, RowStream, ServerInfo,
    json_stream::JsonStream,
};

mod filters;
mod first_start;
mod many_policies;
mod registrations;
mod renewals;
mod revocations;
mod shared_rows;

/// A state that is changed by commands.
#[derive(Default)]
struct State {
    fsm: Fsm,
    index: u64,
}

impl State {
    fn apply(&mut self, op: &RecordOp) {
        self.index += 1;
        let entry = (Index(self.index), Term(1), op.encode());
        let mut outcomes = Vec::new();
        self.fsm
            .apply_run(&[entry], &mut outcomes)
            .expect("a command that can be read");
        assert!(
            matches!(outcomes[..], [curia_fsm::Outcome::Done { ok: true }]),
            "{outcomes:?}"
        );
    }

    fn policy(&mut self, number: u8, rules: &str, create: bool) {
        let policy = AclPolicy {
            id: uuid(number),
            name: format!("p{number}"),
            rules: rules.to_owned(),
            ..AclPolicy::default()
        };
        let policies = vec![policy];
        self.apply(&RecordOp::AclPolicySet(PolicySet { policies, create }));
    }

    /// A token with a policy, if one is given; its secret is `uuid(number + 100)`.
    fn token(&mut self, number: u8, policy: Option<u8>, expiration_time: u64) {
        let link = |policy| PolicyLink {
            id: uuid(policy),
            name: String::new(),
        };
        let token = AclToken {
            accessor_id: uuid(number),
            secret_id: uuid(number + 100),
            policies: policy.into_iter().map(link).collect(),
            expiration_time,
            ..AclToken::default()
        };
        self.apply(&RecordOp::AclTokenSet(TokenSet {
            tokens: vec![token],
            create: true,
            cas: false,
            now_ns: 0,
        }));
    }
}

fn uuid(number: u8) -> String {
    format!("a0000000-0000-4000-8000-0000000000{number:02x}")
}

#[derive(Clone, Default)]
struct Fake(Rc<RefCell<Inside>>);

#[derive(Default)]
struct Inside {
    here: State,
    /// The leader's; as here if there is none.
    there: Option<State>,
    /// The states that `here` takes during blocking queries.
    next: Vec<State>,
    asked: BTreeMap<&'static str, usize>,
    down: bool,
    /// Reads wait until it is set.
    gate: Option<Latch>,
    /// Only stale reads are answered.
    has_no_leader: bool,
    /// The age of `here`.
    age_ms: u64,
    is_behind: bool,
    is_stalled: bool,
    /// `None` for the primary datacenter.
    state: Option<AccessState>,
    info: ServerInfo,
    /// Without them, every ACL change concerns every token.
    stamps: Option<TokenStamps>,
}

struct NoRows;

impl RowStream for NoRows {
    type Batch = Vec<KvRow>;
    async fn next_batch(&mut self) -> Option<Result<Vec<KvRow>, Failure>> {
        None
    }
}

impl ClusterRequests for Fake {
    type Rows = NoRows;

    async fn read(&self, query: Query) -> Result<Answer<NoRows>, Failure> {
        let gate = self.0.borrow().gate.clone();
        if let Some(gate) = gate {
            gate.wait().await;
        }
        let mut inside = self.0.borrow_mut();
        if inside.down || inside.has_no_leader && query.mode != ReadMode::Stale {
            return Err(Failure::new(FailureKind::NoLeader, String::new()));
        }
        if query.wait.ms > 0
            && let Some(next) = inside.next.pop()
        {
            inside.here = next;
        }
        let stale = query.mode == ReadMode::Stale;
        *inside
            .asked
            .entry(if stale { "here" } else { "there" })
            .or_default() += 1;
        let QueryBody::Record(question) = query.body else {
            panic!("only records are asked for")
        };
        let state = match (&inside.there, stale) {
            (Some(there), false) => there,
            _ => &inside.here,
        };
        let tables = state.fsm.store().tables();
        let question = curia_query::ShardQuery::decode(&question).expect("a question");
        Ok(Answer {
            index: Index(1),
            known_leader: true,
            last_contact_ms: if stale { inside.age_ms } else { 0 },
            body: AnswerBody::Document(question.begin(tables).expect("short").into()),
        })
    }

    async fn access_state(&self, _: Kind) -> Result<AccessState, Failure> {
        Ok(self.0.borrow().state.unwrap_or(AccessState::Primary))
    }

    async fn resolve_in_primary(&self, _: &str) -> Option<curia_query::acl::Resolved> {
        None
    }

    async fn is_unconfirmed_copy(&self, _: &str) -> bool {
        false
    }
}

impl ClusterView for Fake {
    fn info(&self) -> ServerInfo {
        self.0.borrow().info.clone()
    }

    fn meter(&self) -> crate::metrics::Meter {
        Default::default()
    }

    fn shard_of(&self, _: &[u8]) -> ShardId {
        ShardId(0)
    }

    fn status(&self) -> ClusterStatus {
        ClusterStatus::default()
    }

    fn shard_status(&self, _: ShardId) -> ClusterStatus {
        self.status()
    }

    fn peer_set(&self) -> wire::PeerSet {
        wire::PeerSet::default()
    }

    fn standing(&self) -> curia_membership::clients::Standing {
        curia_membership::clients::Standing::Admitted
    }

    fn client_state(&self) -> Option<AccessState> {
        let inside = self.0.borrow();
        inside.state.filter(|_| inside.info.is_client)
    }

    fn client_nodes(&self) -> std::sync::Arc<curia_membership::clients::ClientNodes> {
        Default::default()
    }

    fn contacts(&self) -> crate::Contacts {
        Default::default()
    }

    fn feature_level(&self) -> u32 {
        1
    }

    fn acl_index(&self) -> u64 {
        decisions_index(self.0.borrow().here.fsm.store().tables()).0
    }

    fn token_stamp(&self, secret: &str) -> u64 {
        let stamps = &self.0.borrow().stamps;
        (stamps.as_ref()).map_or_else(|| self.acl_index(), |stamps| stamps.of(secret))
    }

    fn is_behind(&self) -> bool {
        self.0.borrow().is_behind
    }

    fn is_replayed(&self) -> bool {
        self.0.borrow().age_ms >= crate::AGE_UNKNOWN_MS
    }

    fn is_stalled(&self) -> bool {
        self.0.borrow().is_stalled
    }

    fn is_outdated(&self) -> bool {
        false
    }
}

impl Fake {
    fn asked(&self) -> (usize, usize) {
        let inside = self.0.borrow();
        let of = |place| inside.asked.get(place).copied().unwrap_or_default();
        (of("here"), of("there"))
    }

    fn principal(&self, acl_resolver: &AclResolver, secret: &str) -> Result<Principal, Failure> {
        block_on(acl_resolver.bearer_of(
            self,
            &acl_resolver.token_of(Some(secret).filter(|s| !s.is_empty())),
        ))
    }
}

fn options() -> AclOptions {
    AclOptions {
        enabled: true,
        default_policy: DefaultPolicy::Deny,
        ..AclOptions::default()
    }
}

fn acl_resolver(options: &AclOptions) -> Rc<AclResolver> {
    AclResolver::new(&info(options))
}

fn info(options: &AclOptions) -> ServerInfo {
    ServerInfo {
        acl: options.clone(),
        datacenter: "dc1".into(),
        node_name: "n1".into(),
        ..ServerInfo::default()
    }
}

/// A token with these rules.
fn bearer(rules: &str) -> Principal {
    let fake = Fake::default();
    let acl_resolver = acl_resolver(&options());
    fake.0.borrow_mut().here.policy(1, rules, true);
    fake.0.borrow_mut().here.token(2, Some(1), 0);
    fake.principal(&acl_resolver, &uuid(102)).unwrap()
}

fn reads_a(principal: &Principal) -> bool {
    principal.may(Resource::Key, b"a", Access::Read)
}

const READS_A: &str = "key \"a\" { policy = \"read\" }";

#[test]
fn without_acls_there_is_no_guard() {
    let resolver = acl_resolver(&AclOptions::default());
    assert!(
        Fake::default()
            .principal(&resolver, "x")
            .unwrap()
            .is_anyone()
    );
    assert!(Principal::ANYONE.may(Resource::Acl, b"", Access::Write));
    assert!(Principal::ANYONE.may_write_prefix(b"") && Principal::ANYONE.may_read_prefix(b""));
}

#[test]
fn a_token_is_looked_up_once_until_anything_changes() {
    let fake = Fake::default();
    let acl_resolver = acl_resolver(&options());
    fake.0.borrow_mut().here.policy(1, READS_A, true);
    fake.0.borrow_mut().here.token(2, Some(1), 0);
    let secret = uuid(102);
    for _ in 0..3 {
        assert!(reads_a(&fake.principal(&acl_resolver, &secret).unwrap()));
    }
    assert_eq!(fake.asked(), (1, 0));
    fake.0.borrow_mut().here.policy(1, "", false);
    assert!(!reads_a(&fake.principal(&acl_resolver, &secret).unwrap()));
    assert_eq!(fake.asked(), (2, 0));
    let ids = vec![uuid(2)];
    fake.0
        .borrow_mut()
        .here
        .apply(&RecordOp::AclTokenDelete(TokenDelete { ids }));
    let refusal = fake
        .principal(&acl_resolver, &secret)
        .err()
        .expect("it is gone");
    assert_eq!(
        (refusal.kind, &*refusal.message),
        (FailureKind::Forbidden, "ACL not found")
    );
    assert_eq!(fake.asked(), (3, 1), "the leader was asked once");
}

#[test]
fn what_was_found_counts_no_longer_than_its_time_to_live() {
    let fake = Fake::default();
    let acl_resolver = acl_resolver(&AclOptions {
        token_ttl: std::time::Duration::ZERO,
        ..options()
    });
    fake.0.borrow_mut().here.token(2, None, 0);
    for times in 1..4 {
        fake.principal(&acl_resolver, &uuid(102)).unwrap();
        assert_eq!(fake.asked(), (times, 0));
    }
}

#[test]
fn a_token_that_only_the_leader_knows_works_here() {
    let fake = Fake::default();
    let acl_resolver = acl_resolver(&options());
    let mut leader = State::default();
    leader.policy(1, READS_A, true);
    leader.token(2, Some(1), 0);
    fake.0.borrow_mut().there = Some(leader);
    assert!(reads_a(&fake.principal(&acl_resolver, &uuid(102)).unwrap()));
    assert_eq!(fake.asked(), (1, 1));
    // The token is looked up again as soon as this server applies a change.
    fake.0.borrow_mut().here.policy(1, "", true);
    assert!(reads_a(&fake.principal(&acl_resolver, &uuid(102)).unwrap()));
    assert_eq!(fake.asked(), (2, 2));
}

#[test]
fn a_token_whose_time_is_over_is_refused_at_once() {
    let fake = Fake::default();
    let acl_resolver = acl_resolver(&options());
    fake.0.borrow_mut().here.token(2, None, unix_time_ns() - 1);
    fake.0
        .borrow_mut()
        .here
        .token(3, None, unix_time_ns() + 3_600_000_000_000);
    for _ in 0..2 {
        let refusal = fake
            .principal(&acl_resolver, &uuid(102))
            .err()
            .expect("it has ended");
        assert_eq!(refusal.message, "ACL not found");
        fake.principal(&acl_resolver, &uuid(103)).unwrap();
    }
    assert_eq!(fake.asked(), (2, 0), "also when it was looked up before");
}

#[test]
fn while_tokens_cannot_be_looked_up_the_down_policy_counts() {
    for (down_policy, known, unknown) in [
        (DownPolicy::ExtendCache, Some(true), None),
        (DownPolicy::AsyncCache, Some(true), None),
        (DownPolicy::Allow, Some(true), Some(true)),
        (DownPolicy::Deny, None, None),
    ] {
        let fake = Fake::default();
        let acl_resolver = acl_resolver(&AclOptions {
            down_policy,
            token_ttl: std::time::Duration::ZERO,
            ..options()
        });
        fake.0.borrow_mut().here.policy(1, READS_A, true);
        fake.0.borrow_mut().here.token(2, Some(1), 0);
        fake.principal(&acl_resolver, &uuid(102)).unwrap();
        fake.0.borrow_mut().down = true;
        let decided = |secret: &str| {
            fake.principal(&acl_resolver, secret)
                .ok()
                .map(|principal| reads_a(&principal))
        };
        assert_eq!(decided(&uuid(102)), known, "{down_policy:?}");
        assert_eq!(decided(&uuid(103)), unknown, "{down_policy:?}");
    }
}

#[test]
fn the_recovery_token_needs_no_cluster() {
    let fake = Fake::default();
    fake.0.borrow_mut().down = true;
    let acl_resolver = acl_resolver(&AclOptions {
        tokens: AclTokens {
            agent_recovery: Some(Secret::new("rescue".into())),
            ..AclTokens::default()
        },
        ..options()
    });
    let principal = fake.principal(&acl_resolver, "rescue").unwrap();
    assert!(principal.may(Resource::Agent, b"n1", Access::Write));
    assert!(!principal.may(Resource::Agent, b"n2", Access::Read));
    assert!(principal.may(Resource::Node, b"n2", Access::Read));
    assert!(!principal.may(Resource::Key, b"a", Access::Read));
}

#[test]
fn unknown_keys_of_a_stored_policy_do_not_shut_its_tokens_out() {
    let principal = bearer(&format!("namespace \"a\" {{ }} kee \"a\" {{ }} {READS_A}"));
    assert!(reads_a(&principal));
}

#[test]
fn a_policy_that_cannot_be_read_refuses_its_tokens() {
    let fake = Fake::default();
    let acl_resolver = acl_resolver(&options());
    fake.0
        .borrow_mut()
        .here
        .policy(1, "key \"a\" { policy = \"raed\" }", true);
    fake.0.borrow_mut().here.token(2, Some(1), 0);
    let refusal = fake
        .principal(&acl_resolver, &uuid(102))
        .err()
        .expect("not understood");
    assert!(
        refusal
            .message
            .starts_with("Failed to parse ACL rules: key"),
        "{}",
        refusal.message
    );
}

#[test]
fn no_more_than_so_many_tokens_are_kept() {
    let fake = Fake::default();
    let acl_resolver = acl_resolver(&options());
    let anonymous = fake.principal(&acl_resolver, "").unwrap();
    assert!(!anonymous.reports_filtering());
    // All but the first are unknown, and nothing is kept of those.
    for number in 0..10 {
        assert!(fake.principal(&acl_resolver, &uuid(number)).is_err());
    }
    assert_eq!(acl_resolver.cached(), 1);
    acl_resolver.fill();
    assert!(acl_resolver.cached() >= super::resolver::TOKENS_CACHED_MAX);
    fake.0.borrow_mut().here.token(2, None, 0);
    fake.principal(&acl_resolver, &uuid(102)).unwrap();
    assert_eq!(
        acl_resolver.cached(),
        super::resolver::TOKENS_CACHED_MAX / 8 * 7 + 1
    );
}

#[test]
fn a_token_that_nobody_uses_leaves_the_cache() {
    let fake = Fake::default();
    let resolver = acl_resolver(&options());
    for number in [2, 3] {
        fake.0.borrow_mut().here.token(number, None, 0);
    }
    fake.principal(&resolver, &uuid(102)).unwrap();
    for _ in 0..=curia_budget::IDLE_MAX.as_secs() / curia_budget::SWEEP_INTERVAL.as_secs() {
        fake.principal(&resolver, &uuid(103)).unwrap();
        assert_eq!(resolver.cached(), 2);
        resolver.sweep(&fake);
    }
    assert!(resolver.cached() == 1 && resolver.last_seen(&uuid(103)).is_some());
}

#[test]
fn woken_queries_make_watcher_lookups_max_at_once_and_share_the_result() {
    let (fake, resolver, gate) = (Fake::default(), acl_resolver(&options()), Latch::default());
    fake.0.borrow_mut().here.token(1, None, 0);
    fake.0.borrow_mut().info.hold = std::time::Duration::from_secs(60);
    fake.0.borrow_mut().gate = Some(gate.clone());
    let watcher = |_| {
        let (fake, resolver) = (fake.clone(), Rc::clone(&resolver));
        let lookup = async move { resolver.bearer_of(&fake, &uuid(101)).await.is_ok() };
        curia_runtime::spawn_local(Paced::new(Work::BlockingQuery, lookup).starting_at_once())
    };
    curia_runtime::executor::block_on(async {
        let watchers = Vec::from_iter((0..500).map(watcher));
        gate.set();
        for watcher in watchers {
            assert!(watcher.await);
        }
    });
    assert_eq!(fake.asked().0 as u64, super::resolver::WATCHER_LOOKUPS_MAX);
}

#[test]
fn expired_tokens_do_not_fill_the_cache() {
    let (fake, acl_resolver) = (Fake::default(), acl_resolver(&options()));
    for number in 1..100 {
        let is_live = number % 10 == 0;
        let expiration_time = u64::from(!is_live);
        (fake.0.borrow_mut().here).token(number, None, expiration_time);
        let principal = fake.principal(&acl_resolver, &uuid(number + 100));
        assert_eq!(principal.is_ok(), is_live);
    }
    let cached = acl_resolver.cached();
    assert!((9..30).contains(&cached), "{cached}");
}

#[test]
fn without_a_token_the_servers_own_counts_and_else_the_anonymous_one() {
    let with_default = AclOptions {
        tokens: AclTokens {
            default: Some(Secret::new("d".into())),
            ..AclTokens::default()
        },
        ..options()
    };
    let token =
        |options: &AclOptions, brought| acl_resolver(options).token_of(brought).into_owned();
    assert_eq!(token(&with_default, Some("p")), "p");
    assert_eq!(token(&with_default, None), "d");
    assert_eq!(token(&options(), None), curia_acl::ANONYMOUS_SECRET);
}

#[test]
fn the_stricter_of_the_own_and_the_replicated_mode_applies_also_to_cached_tokens() {
    use curia_fsm::acl::mode::ModeRecord;
    use curia_state::AclMode;

    for own in AclMode::ALL {
        let info = info(&AclOptions {
            enabled: own != AclMode::Disabled,
            default_policy: match own {
                AclMode::Allow => DefaultPolicy::Allow,
                AclMode::Disabled | AclMode::Deny => DefaultPolicy::Deny,
            },
            ..options()
        });
        let resolver = AclResolver::new(&info);
        let fake = Fake::default();
        fake.0.borrow_mut().here.token(2, None, 0);
        let up_and_down = AclMode::ALL
            .into_iter()
            .chain(AclMode::ALL.into_iter().rev());
        for (index, mode) in (1..).zip(up_and_down) {
            let record = ModeRecord { mode, index };
            info.replicated_acl_mode.learn(record, false);
            let principal = fake.principal(&resolver, &uuid(102)).unwrap();
            assert_eq!(principal.is_anyone(), own.max(mode) == AclMode::Disabled);
            assert_eq!(reads_a(&principal), own.max(mode) != AclMode::Deny);
        }
    }
}

#[test]
fn secrets_differ_by_any_byte_and_by_their_length() {
    let secret = "0123456789abcdefghi";
    assert!(super::is_same_secret(secret, secret));
    for at in 0..secret.len() {
        let mut other = secret.to_owned();
        other.replace_range(at..=at, "-");
        assert!(!super::is_same_secret(secret, &other), "{other}");
        assert!(!super::is_same_secret(secret, &secret[..at]), "{at}");
    }
}
