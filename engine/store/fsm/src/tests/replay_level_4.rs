//! Tests that the commands of feature levels 4 and 5 keep their bytes and their outcomes.
//!
//! `golden/commands/version-1/level-N.txt` holds short logs, each after a line with its name. Any other line is the
//! digest after a command, its result, and its bytes in hexadecimal. Do not regenerate these files: put the change
//! behind a new level.

use std::{collections::BTreeSet, fmt::Write, fs};

use curia_state::{
    Feature, Tables,
    records::{
        AclAuthMethod, AclBindingRule, AclPolicy, AclToken, JsonText, PolicyLink, ServiceIdentity,
        Session, TemplateVariables,
    },
    schema::{AclAuthMethods, AclBindingRules, AclTokens, Checks, Kvs, Nodes, Services, Sessions},
};
use serde::{Serialize, de::DeserializeOwned};
use wire::{Command, Index, KvCommand, KvVerb, Term};

use crate::{
    Fsm, LogCommand, Outcome,
    acl::{Bootstrap, PolicySet, TokenSet},
    catalog::RegisterRequest,
    cluster_facts::ClusterFact,
    level::raise,
    login::{self, LoginCommand},
    records::RecordOp,
    replication::{Id, Kind, Object, Replication, Source},
    restore::{piecewise, stage},
    sessions::{
        SessionRequest, SessionVerb, Tick,
        shards::{Cursor, Holder, Message, OutboxStep, inbox},
    },
    tombstones::Reap,
};

/// The first table number of level 4.
const FIRST_TABLE: u16 = 23;

/// Each feature of level 4, and the key in the system metadata or the log that shows it at work. Those without one
/// change only what servers send to each other.
const RULES: [(Feature, &[&str]); 12] = [
    (Feature::FollowerReads, &[]),
    (Feature::AuthMethods, &["# logins"]),
    (Feature::SpanningPrefixes, &["prefix-floor"]),
    (
        Feature::ShardedSessions,
        &[
            "session-outbox",
            "session-outbox/",
            "session-cursor",
            "known-session/",
        ],
    ),
    (Feature::TransferAllShards, &[]),
    (Feature::RestoreLockDelays, &["# locks"]),
    (Feature::SecondaryRestore, &["# secondary"]),
    (Feature::BootstrapRecord, &["# secondary"]),
    (Feature::LocalBootstrap, &["# secondary"]),
    (Feature::ReplicatedIdCheck, &["# secondary"]),
    (
        Feature::ClusterFacts,
        &["client-ca-certificate", "client-ca-key", "restore-grace"],
    ),
    (Feature::AddressClaims, &[]),
];

/// The text of the logs so far, and the state of the last one.
#[derive(Default)]
pub(super) struct Logs {
    text: String,
    pub(super) fsm: Fsm,
}

impl Logs {
    pub(super) fn begin(&mut self, name: &str) {
        writeln!(self.text, "# {name}").unwrap();
        self.fsm = Fsm::new();
    }

    /// Applies a command, and returns its result as the file has it.
    fn apply(&mut self, command: &[u8]) -> &'static str {
        let (index, mut outcomes) = (Index(self.fsm.applied().0.0 + 1), Vec::new());
        (self
            .fsm
            .apply_run(&[(index, Term(1), command)], &mut outcomes))
        .expect("a known command");
        let result = match &outcomes[0] {
            Outcome::Done { ok: true } => "true",
            Outcome::Done { ok: false } => "false",
            Outcome::Refused(_) => "refused",
            other => panic!("{other:?}"),
        };
        let hex = String::from_iter(command.iter().map(|byte| format!("{byte:02x}")));
        writeln!(self.text, "{:016x} {result} {hex}", self.fsm.digest()).unwrap();
        result
    }

    #[track_caller]
    pub(super) fn expect(&mut self, result: &str, command: impl AsRef<[u8]>) {
        assert_eq!(self.apply(command.as_ref()), result);
    }

    #[track_caller]
    pub(super) fn ok(&mut self, command: impl AsRef<[u8]>) {
        self.expect("true", command);
    }

    pub(super) fn tables(&self) -> &Tables {
        self.fsm.store().tables()
    }

    /// The rows of the present state, as a restore loads them.
    pub(super) fn archive(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        macro_rules! rows {
            ($($Table:ident $field:ident),*) => {$(
                let mut rows = self.tables().$field.view().cursor();
                while rows.scan(|row| {
                    stage::<$Table>(row, &mut bytes);
                    true
                }) {}
            )*};
        }
        rows!(Nodes nodes, Sessions sessions, AclAuthMethods acl_auth_methods, AclBindingRules acl_binding_rules);
        rows!(AclTokens acl_tokens, Kvs kvs, Services services, Checks checks);
        bytes
    }

    pub(super) fn restore(&mut self, bytes: Vec<u8>) {
        let id = || "r".to_owned();
        let open = piecewise::StagedStep::Open {
            id: id(),
            last_index: 1,
            cluster_index: 0,
            reserve: 100,
        };
        let load = piecewise::StagedStep::Load {
            id: id(),
            number: 1,
            bytes,
        };
        let switch = piecewise::StagedStep::Switch {
            id: id(),
            pieces: 1,
            servers: Vec::new(),
        };
        for step in [open, load, switch] {
            self.ok(step.encode());
        }
    }

    pub(super) fn register_node(&mut self) {
        let request = RegisterRequest {
            node: "n".into(),
            address: "192.0.2.1".into(),
            ..RegisterRequest::default()
        };
        self.ok(RecordOp::Register(request).encode());
    }

    fn log_in(&mut self, result: &str, token: AclToken) {
        let index = login::tables_index(self.tables()).0;
        self.expect(result, LoginCommand::Login { token, index }.encode());
    }
}

pub(super) fn uuid(number: u8) -> String {
    format!("a0000000-0000-4000-8000-{number:012}")
}

pub(super) fn kv(verb: KvVerb, key: &str, session: Option<u8>) -> Vec<u8> {
    let session = session.map(uuid).unwrap_or_default();
    let command = KvCommand {
        verb,
        key: key.as_bytes(),
        value: b"",
        flags: 0,
        index: 0,
        session: session.as_bytes(),
    };
    Command::Kv(command).encode().to_vec()
}

fn holder(number: u8) -> Holder {
    Holder {
        id: uuid(number),
        deletes: number == 2,
        lock_delay: 15_000_000_000,
    }
}

fn session(op: SessionVerb, number: u8) -> Vec<u8> {
    let session = Session {
        id: uuid(number),
        node: "n".into(),
        behavior: if number == 2 { "delete" } else { "release" }.into(),
        lock_delay: 15_000_000_000,
        ..Session::default()
    };
    let request = SessionRequest { op, session };
    RecordOp::Session(request).encode().to_vec()
}

fn token(number: u8, local: bool) -> AclToken {
    let identity = ServiceIdentity {
        service_name: "web".into(),
        datacenters: Vec::new(),
    };
    AclToken {
        accessor_id: uuid(number),
        secret_id: uuid(number + 100),
        service_identities: vec![identity],
        local,
        ..AclToken::default()
    }
}

fn login_token(number: u8, local: bool) -> AclToken {
    AclToken {
        auth_method: "CI".into(),
        expiration_time: 1_800_000_000_000_000_000,
        ..token(number, local)
    }
}

fn set_method(name: &str) -> Vec<u8> {
    let method = AclAuthMethod {
        name: name.into(),
        method_type: "jwt".into(),
        display_name: "Builds".into(),
        description: "For builds".into(),
        max_token_ttl: 60_000_000_000,
        token_locality: "local".into(),
        config: JsonText::parse(r#"{"BoundIssuer":"ci"}"#).unwrap(),
        ..AclAuthMethod::default()
    };
    LoginCommand::SetMethod(method).encode().to_vec()
}

fn set_rule(number: u8, create: bool) -> Vec<u8> {
    let rule = AclBindingRule {
        id: uuid(number),
        description: format!("created: {create}"),
        auth_method: "ci".into(),
        selector: "value.team == ops".into(),
        bind_type: "templated-policy".into(),
        bind_name: "builtin/service".into(),
        bind_vars: TemplateVariables {
            name: "${value.name}".into(),
        },
        ..AclBindingRule::default()
    };
    LoginCommand::SetRule { rule, create }.encode().to_vec()
}

fn logins(logs: &mut Logs) {
    logs.ok(raise(3));
    logs.expect("refused", set_method("CI"));
    logs.ok(raise(4));
    for command in [set_method("CI"), set_method("ci"), set_rule(1, true)] {
        logs.ok(command);
    }
    logs.expect("refused", set_method(""));
    logs.expect("refused", set_rule(2, false));
    logs.ok(set_rule(2, true));
    logs.ok(set_rule(2, false));
    let policy = AclPolicy {
        id: uuid(1),
        name: "p".into(),
        ..AclPolicy::default()
    };
    let (policies, create) = (vec![policy], true);
    logs.ok(RecordOp::AclPolicySet(PolicySet { policies, create }).encode());
    let linked = |number, names: &[&str]| {
        let link = |name: &&str| PolicyLink {
            id: String::new(),
            name: (*name).into(),
        };
        AclToken {
            policies: names.iter().map(link).collect(),
            service_identities: Vec::new(),
            ..login_token(number, true)
        }
    };
    logs.log_in("false", linked(1, &["missing"]));
    logs.log_in("true", linked(1, &["missing", "p"]));
    logs.log_in("true", login_token(2, false));
    let (token, index) = (login_token(3, true), 1);
    logs.expect("refused", LoginCommand::Login { token, index }.encode());
    let archive = logs.archive();
    for result in ["true", "false"] {
        logs.expect(result, LoginCommand::DeleteRule(uuid(1)).encode());
    }
    for result in ["true", "refused"] {
        logs.expect(result, LoginCommand::DeleteMethod("ci".into()).encode());
    }
    logs.restore(archive);
}

/// Shard 0.
fn outbox(logs: &mut Logs) {
    logs.expect("refused", OutboxStep::Open { epoch: 0 }.encode());
    logs.ok(raise(4));
    logs.register_node();
    logs.ok(OutboxStep::Open { epoch: 0 }.encode());
    logs.ok(session(SessionVerb::Create, 1));
    let archive = logs.archive();
    logs.ok(session(SessionVerb::Create, 2));
    logs.ok(OutboxStep::Open { epoch: 0 }.encode());
    logs.ok(session(SessionVerb::Destroy, 1));
    for (result, epoch, through) in [("true", 0, 2), ("false", 1, 3), ("true", 0, 3)] {
        logs.expect(result, OutboxStep::Trim { epoch, through }.encode());
    }
    logs.restore(archive);
    logs.ok(session(SessionVerb::Destroy, 1));
    logs.ok(OutboxStep::Open { epoch: 7 }.encode());
}

/// Another shard.
fn known_sessions(logs: &mut Logs) {
    let page = |logs: &Logs, number, last: Option<u8>, sessions: &[u8]| {
        let from = inbox::cursor(logs.tables());
        let step = OutboxStep::Set {
            to: Cursor {
                epoch: 0,
                number,
                set_after: last.map(uuid),
                restore: None,
            },
            after: from.set_after.clone(),
            sessions: sessions.iter().copied().map(holder).collect(),
            from,
        };
        step.encode()
    };
    let messages = |first, messages| {
        OutboxStep::Messages {
            epoch: 0,
            first,
            messages,
        }
        .encode()
    };
    logs.ok(raise(4));
    let first_page = page(logs, 1, Some(1), &[1]);
    logs.ok(&first_page);
    logs.expect("false", first_page);
    logs.ok(page(logs, 1, None, &[2]));
    logs.ok(messages(2, vec![Message::Created(holder(3))]));
    for (key, session) in [("a", 1), ("b", 2), ("c", 3)] {
        logs.ok(kv(KvVerb::Lock, key, Some(session)));
    }
    logs.expect("refused", kv(KvVerb::Lock, "d", Some(4)));
    let archive = logs.archive();
    let ends = || vec![Message::Ended(holder(1)), Message::Ended(holder(2))];
    for (result, first) in [("false", 4), ("true", 3), ("true", 3)] {
        logs.expect(result, messages(first, ends()));
    }
    logs.expect("false", kv(KvVerb::Lock, "a", Some(3)));
    logs.restore(archive);
    logs.ok(page(logs, 9, None, &[1]));
    logs.ok(RecordOp::LeaseClock(Tick { elapsed_ms: 20_000 }).encode());
}

/// A key for each row of the table in `restore/locks`.
fn locks(logs: &mut Logs) {
    logs.ok(raise(4));
    logs.register_node();
    for number in [1, 3, 4] {
        logs.ok(session(SessionVerb::Create, number));
    }
    for (key, session) in [("same", 1), ("other", 1), ("lost", 3), ("delayed", 1)] {
        logs.ok(kv(KvVerb::Lock, key, Some(session)));
    }
    let archive = logs.archive();
    logs.ok(kv(KvVerb::Unlock, "other", Some(1)));
    logs.ok(kv(KvVerb::Unlock, "delayed", Some(1)));
    for (key, session) in [("other", 4), ("new", 4), ("delayed", 3)] {
        logs.ok(kv(KvVerb::Lock, key, Some(session)));
    }
    logs.ok(session(SessionVerb::Destroy, 3));
    logs.restore(archive);
    for key in ["other", "new", "lost", "delayed"] {
        logs.expect("false", kv(KvVerb::Lock, key, Some(1)));
    }
}

fn secondary(logs: &mut Logs) {
    let source = || Source {
        datacenter: "dc1".into(),
        cluster: uuid(9),
        acls: true,
        restore: "of-the-primary".into(),
    };
    let copy = |delete, put| {
        Replication::Copy {
            source: source(),
            delete,
            put,
        }
        .encode()
    };
    let bootstrap =
        |token, reset_index| RecordOp::AclBootstrap(Bootstrap { token, reset_index }).encode();
    logs.ok(raise(3));
    let local = TokenSet {
        tokens: vec![token(1, true)],
        create: true,
        ..TokenSet::default()
    };
    logs.ok(RecordOp::AclTokenSet(local).encode());
    // The raise marks the datacenter as bootstrapped, at index 3.
    logs.ok(raise(4));
    logs.expect("refused", bootstrap(token(2, true), 0));
    logs.ok(Replication::Follow {
        source: source(),
        index: 4,
    }
    .encode());
    logs.expect("refused", bootstrap(token(2, false), 3));
    logs.ok(bootstrap(token(2, true), 3));
    logs.ok(set_method("CI"));
    logs.log_in("refused", login_token(3, false));
    logs.log_in("true", login_token(3, true));
    logs.ok(copy(Vec::new(), vec![Object::Token(token(4, false))]));
    logs.expect(
        "refused",
        copy(Vec::new(), vec![Object::Token(AclToken::default())]),
    );
    let archive = logs.archive();
    let revoked = Id {
        kind: Kind::Token,
        id: uuid(4),
    };
    logs.ok(copy(
        vec![revoked],
        vec![Object::Token(login_token(5, false))],
    ));
    logs.restore(archive);
    logs.ok(LoginCommand::DeleteMethod("ci".into()).encode());
    let has_token = |number| crate::acl::token(logs.tables(), &uuid(number)).is_some();
    assert_eq!([3, 4, 5].map(has_token), [false, false, true]);
}

fn facts_and_floor(logs: &mut Logs) {
    let authority = |name: &str| {
        let (certificate, key) = (format!("{name} certificate"), format!("{name} key"));
        ClusterFact::ClientCa { certificate, key }.encode()
    };
    logs.expect("refused", authority("early"));
    logs.ok(raise(4));
    logs.ok(authority("first"));
    logs.expect("false", authority("second"));
    for (verb, key) in [
        (KvVerb::Set, "a/1"),
        (KvVerb::Set, "b/1"),
        (KvVerb::DeleteTree, "a"),
        (KvVerb::Delete, "b/1"),
    ] {
        logs.ok(kv(verb, key, None));
    }
    let reap = Reap {
        index: 100,
        start_after: Vec::new(),
        up_to: b"z".to_vec(),
    };
    logs.ok(RecordOp::Tombstone(reap).encode());
    let (restore, until_s) = ("r".to_owned(), 1_800_000_000);
    logs.ok(ClusterFact::RestoreGrace { restore, until_s }.encode());
    logs.restore(Vec::new());
}

pub(super) const GOLDEN: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/golden/commands/version-1/level-4.txt"
);

/// Applies the file's own bytes. `applied` gets each command that took effect, and the state after it.
fn replay(golden: &str, mut applied: impl FnMut(&[u8], &Tables)) {
    let mut logs = Logs::default();
    for (number, line) in (1..).zip(golden.lines()) {
        logs.text.clear();
        if let Some(name) = line.strip_prefix("# ") {
            logs.begin(name);
            continue;
        }
        let hex = line.rsplit(' ').next().unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let command = Vec::from_iter((0..hex.len()).step_by(2).map(byte));
        if logs.apply(&command) == "true" {
            applied(&command, logs.tables());
        }
        assert_eq!(logs.text.trim_end(), line, "line {number}");
    }
}

#[test]
fn commands_at_level_4_keep_their_bytes_and_outcomes() {
    let scripts = [
        ("logins", logins as fn(&mut Logs)),
        ("outbox", outbox),
        ("known sessions", known_sessions),
        ("locks", locks),
        ("secondary", secondary),
        ("facts and floor", facts_and_floor),
    ];
    let mut logs = Logs::default();
    for (name, script) in scripts {
        logs.begin(name);
        script(&mut logs);
        logs.tables().check();
    }
    check_golden(&logs, GOLDEN);
}

#[test]
fn commands_at_level_5_keep_their_bytes_and_outcomes() {
    let mut logs = Logs::default();
    logs.begin("floor");
    logs.ok(kv(KvVerb::Set, "a/x", None));
    logs.ok(kv(KvVerb::DeleteTree, "", None));
    logs.ok(raise(5));

    logs.begin("last holders");
    logs.ok(raise(5));
    logs.register_node();
    for (key, number) in [("other", 1), ("same", 3)] {
        logs.ok(session(SessionVerb::Create, number));
        logs.ok(kv(KvVerb::Lock, key, Some(number)));
    }
    let archive = logs.archive();
    logs.ok(kv(KvVerb::Delete, "other", None));
    logs.ok(kv(KvVerb::Lock, "other", Some(3)));
    for number in [1, 3] {
        logs.ok(session(SessionVerb::Destroy, number));
    }
    logs.restore(archive);
    logs.ok(kv(KvVerb::Lock, "same", Some(3)));
    logs.expect("false", kv(KvVerb::Lock, "other", Some(1)));
    for elapsed_ms in [0, 0, 60_000] {
        logs.ok(RecordOp::LeaseClock(Tick { elapsed_ms }).encode());
    }
    check_golden(&logs, &GOLDEN.replace("level-4.txt", "level-5.txt"));
}

pub(super) fn check_golden(logs: &Logs, path: &str) {
    if std::env::var_os("CURIA_WRITE_GOLDEN").is_some() {
        fs::write(path, &logs.text).expect("the golden directory");
    }
    let golden = fs::read_to_string(path).expect("the golden file");
    replay(&golden, |_, _| {});
    let mut lines = logs.text.lines().zip(golden.lines());
    assert_eq!(
        lines.position(|(now, then)| now != then),
        None,
        "the encoding has changed"
    );
    assert_eq!(logs.text.len(), golden.len());
}

/// The long recording of `replay.rs`, in shard 0 of several.
#[test]
fn the_recording_has_its_recorded_outcome_at_levels_4_and_5() {
    for level in [4, 5] {
        let raising = [raise(level), OutboxStep::Open { epoch: 0 }.encode()];
        super::replay_level_2::check_recording(&format!("level-{level}-recording.txt"), &raising);
    }
}

/// The variants of an enum, which serde lists when it refuses another.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    let error = serde_json::from_str::<T>(r#""?""#)
        .err()
        .unwrap()
        .to_string();
    let names = Vec::from_iter(error.split('`').skip(3).step_by(2).map(str::to_owned));
    assert!(names.len() > 1, "{error}");
    names
}

fn variant(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).unwrap();
    json.split('"').nth(1).unwrap().to_owned()
}

#[test]
fn the_golden_file_covers_every_command_table_and_rule_of_level_4() {
    let golden = fs::read_to_string(GOLDEN).expect("the golden file");
    let mut covered = BTreeSet::from_iter(
        golden
            .lines()
            .filter(|it| it.starts_with('#'))
            .map(str::to_owned),
    );
    replay(&golden, |command, tables| {
        match LogCommand::decode(command) {
            Ok(LogCommand::Login(login)) => covered.extend([variant(&login)]),
            Ok(LogCommand::Fact(fact)) => covered.extend([variant(&fact)]),
            Ok(LogCommand::Outbox(step)) => {
                covered.insert(variant(&step));
                if let OutboxStep::Messages { messages, .. } = step {
                    covered.extend(messages.iter().map(variant));
                }
            }
            _ => {}
        }
        let filled = tables
            .views()
            .sources()
            .into_iter()
            .filter(|(_, rows, _)| *rows > 0);
        covered.extend(filled.map(|(table, ..)| format!("table {table}")));
        let mut rows = tables.system_metadata.view().cursor();
        while rows.scan(|row| {
            covered.extend(row.key.split_inclusive('/').next().map(str::to_owned));
            true
        }) {}
    });
    let commands = [
        variants::<LoginCommand>(),
        variants::<ClusterFact>(),
        variants::<OutboxStep>(),
        variants::<Message>(),
    ];
    let tables = Tables::ALL
        .iter()
        .filter(|(table, _)| *table >= FIRST_TABLE);
    let rules = RULES.iter().flat_map(|(_, signs)| *signs);
    let mut missing = commands.concat();
    missing.extend(tables.map(|(table, _)| format!("table {table}")));
    missing.extend(rules.map(|sign| (*sign).to_owned()));
    missing.retain(|name| !covered.contains(name));
    assert!(missing.is_empty(), "add commands to a log for {missing:?}");

    let features = Feature::ALL.iter().copied().filter(|it| it.level() == 4);
    assert_eq!(
        Vec::from_iter(features),
        RULES.map(|(feature, _)| feature),
        "level 4 is final"
    );
}
