//! Tests of replay: an old log must still produce the same state.
//!
//! A server replays entries that an earlier build wrote and that its peers applied long ago. A build
//! that applied a command differently would reach another state, and the next digest in the log would
//! stop it. So a recording of commands is kept, with the digests that they produce.
//!
//! ```text
//!   golden/commands/version-1/recording.bin    for each command: length u32 LE, bytes
//!   golden/commands/version-1/recording.txt    a line for each 100 commands: index, digest
//! ```
//!
//! If this test fails, do not regenerate the files, unless no released build has them. Put the change
//! behind a feature level (`curia_fsm::FEATURE_LEVEL`), so that old entries keep their outcome.

use std::{fmt::Write, path::Path};

use curia_fault::Rng;
use curia_state::records::{Check, ConfigEntry, JsonText, Service, Session};
use wire::{Command, Index, KvCommand, KvVerb, Term, TxnOp, TxnOps, TxnVerb};

use crate::{
    Fsm,
    catalog::{DeregisterRequest, RegisterRequest},
    config::{ConfigRequest, ConfigVerb},
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb, Tick},
    tombstones::Reap,
};

const COMMANDS: u64 = 2_000;

struct Draw(Rng);

impl Draw {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    fn name(&mut self, what: &str, count: u64) -> String {
        format!("{what}{}", self.below(count))
    }

    fn session(&mut self) -> String {
        format!("00000000-0000-0000-0000-{:012}", self.below(12))
    }
}

/// The command at `index`: of every kind that clients often send, on few names, so that they meet.
fn command(draw: &mut Draw, index: u64) -> Vec<u8> {
    let op = match draw.below(20) {
        0 => {
            let (node, name) = (draw.name("n", 4), draw.name("web", 3));
            let service = Service {
                node: node.clone(),
                id: name.clone(),
                service: name.clone(),
                port: draw.below(3),
                ..Service::default()
            };
            let check = Check {
                node: node.clone(),
                check_id: draw.name("c", 3),
                status: ["passing", "critical"][draw.below(2) as usize].into(),
                service_id: name,
                ..Check::default()
            };
            RecordOp::Register(RegisterRequest {
                node,
                address: draw.name("10.0.0.", 3),
                service: Some(service),
                check: Some(check),
                ..RegisterRequest::default()
            })
        }
        1 => RecordOp::Deregister(DeregisterRequest {
            node: draw.name("n", 4),
            service_id: match draw.below(3) {
                0 => String::new(),
                _ => draw.name("web", 3),
            },
            check_id: String::new(),
        }),
        2..=5 => {
            let op = match draw.below(4) {
                0 => SessionVerb::Destroy,
                1 => SessionVerb::Renew,
                _ => SessionVerb::Create,
            };
            let ttl_ms = draw.below(3) * 10_000;
            let session = Session {
                id: draw.session(),
                node: draw.name("n", 4),
                lock_delay: draw.below(2) * 15_000_000_000,
                behavior: ["", "delete"][draw.below(2) as usize].into(),
                ttl: match ttl_ms {
                    0 => String::new(),
                    ms => format!("{}s", ms / 1000),
                },
                ttl_ms,
                ..Session::default()
            };
            RecordOp::Session(SessionRequest { op, session })
        }
        6 => RecordOp::LeaseClock(Tick {
            elapsed_ms: draw.below(1_500),
        }),
        7 => RecordOp::Tombstone(Reap {
            index: index.saturating_sub(300),
            start_after: Vec::new(),
            up_to: b"z".to_vec(),
        }),
        8 => RecordOp::ConfigEntry(ConfigRequest {
            op: [ConfigVerb::Upsert, ConfigVerb::Delete][draw.below(2) as usize],
            entry: ConfigEntry {
                kind: "service-defaults".into(),
                name: draw.name("web", 3),
                body: JsonText::parse(&draw.below(3).to_string()).expect("a number"),
                ..ConfigEntry::default()
            },
        }),
        9 => return transaction(draw, index),
        _ => return kv(draw, index),
    };
    op.encode().to_vec()
}

fn kv(draw: &mut Draw, index: u64) -> Vec<u8> {
    let verb = match draw.below(12) {
        0 => KvVerb::Delete,
        1 => KvVerb::DeleteTree,
        2 => KvVerb::Cas,
        3 => KvVerb::DeleteCas,
        4..=6 => KvVerb::Lock,
        7 => KvVerb::Unlock,
        _ => KvVerb::Set,
    };
    let key = match verb {
        KvVerb::DeleteTree => draw.name("a/", 3),
        _ => format!("{}/{}", draw.name("a/", 3), draw.below(8)),
    };
    let (value, session) = (draw.name("v", 3), draw.session());
    let locks = matches!(verb, KvVerb::Lock | KvVerb::Unlock);
    let command = KvCommand {
        verb,
        key: key.as_bytes(),
        value: value.as_bytes(),
        flags: draw.below(2),
        index: draw.below(2) * draw.below(index),
        session: if locks { session.as_bytes() } else { b"" },
    };
    Command::Kv(command).encode().to_vec()
}

fn transaction(draw: &mut Draw, index: u64) -> Vec<u8> {
    let keys: Vec<String> = (0..3)
        .map(|_| format!("{}/{}", draw.name("a/", 3), draw.below(8)))
        .collect();
    let verbs = [KvVerb::Set, KvVerb::Delete, KvVerb::Cas];
    let ops: Vec<TxnOp<'_>> = keys
        .iter()
        .map(|key| TxnOp {
            value: b"of a transaction",
            index: draw.below(index),
            ..TxnOp::new(TxnVerb::Kv(verbs[draw.below(3) as usize]), key.as_bytes())
        })
        .collect();
    Command::Txn(TxnOps::new(&ops)).encode().to_vec()
}

/// What the commands lead to.
fn digests(commands: &[Vec<u8>]) -> String {
    let (mut fsm, mut outcomes) = (Fsm::new(), Vec::new());
    let mut digests = String::new();
    for (index, command) in (1..).zip(commands) {
        let entry = (Index(index), Term(1), command);
        fsm.apply_run(&[entry], &mut outcomes).expect("readable");
        if index % 100 == 0 {
            writeln!(digests, "{index} {:016x}", fsm.digest()).expect("into a string");
        }
    }
    digests
}

/// A build that changes the outcome of a command would reject the log that an earlier build wrote.
#[test]
fn old_commands_have_their_old_outcome() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/commands/version-1");
    let (bytes, text) = (folder.join("recording.bin"), folder.join("recording.txt"));
    if std::env::var_os("CURIA_WRITE_GOLDEN").is_some() {
        let mut draw = Draw(Rng(1));
        let commands: Vec<_> = (1..=COMMANDS)
            .map(|index| command(&mut draw, index))
            .collect();
        let mut recording = Vec::new();
        for command in &commands {
            recording.extend((command.len() as u32).to_le_bytes());
            recording.extend(command);
        }
        std::fs::write(&bytes, recording).expect("the golden directory");
        std::fs::write(&text, digests(&commands)).expect("the golden directory");
    }
    let recording = std::fs::read(bytes).expect("the recording");
    let mut rest = &recording[..];
    let mut commands = Vec::new();
    while let Some((length, more)) = rest.split_first_chunk::<4>() {
        let (command, more) = more.split_at(u32::from_le_bytes(*length) as usize);
        commands.push(command.to_vec());
        rest = more;
    }
    assert_eq!(commands.len() as u64, COMMANDS);
    let expected = std::fs::read_to_string(text).expect("the digests");
    for (line, (found, expected)) in digests(&commands).lines().zip(expected.lines()).enumerate() {
        assert_eq!(
            found,
            expected,
            "of the 100 commands before {}",
            100 * (line + 1)
        );
    }
}
