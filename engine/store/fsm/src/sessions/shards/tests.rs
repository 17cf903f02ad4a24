//! Tests of the outbox's rules on two state machines: shard 0 and another shard.

use curia_state::{
    Feature, KvRow, RecordRow, Tables,
    schema::{Kvs, Sessions},
};
use wire::{KvCommand, KvRowRef, KvVerb, Term, TxnOp, TxnOps, TxnVerb};

use super::{outbox::OUTBOX_MESSAGES_MAX, *};
use crate::{
    Fsm,
    catalog::RegisterRequest,
    level,
    records::{RecordOp, check, check_sent},
    restore::{RestoreStep, piecewise, stage},
    sessions::{SessionRequest, SessionVerb},
};

const TRUE: Outcome = Outcome::Done { ok: true };
const FALSE: Outcome = Outcome::Done { ok: false };

fn run(fsm: &mut Fsm, command: Bytes) -> Outcome {
    let (index, mut outcomes) = (Index(fsm.applied().0.0 + 1), Vec::new());
    (fsm.apply_run(&[(index, Term(1), command)], &mut outcomes)).unwrap();
    outcomes.remove(0)
}

/// Sessions whose ids start with `d` delete their keys, and those that end with `+` have a lock-delay of 1 s.
fn record(id: &str) -> Session {
    Session {
        id: id.into(),
        node: "n".into(),
        behavior: if id.starts_with('d') { "delete" } else { "" }.into(),
        lock_delay: u64::from(id.ends_with('+')) * 1_000_000_000,
        ..Session::default()
    }
}

fn at_level(level: u32) -> Fsm {
    let mut fsm = Fsm::new();
    run(&mut fsm, level::raise(level));
    let node = RegisterRequest {
        node: "n".into(),
        address: "10.0.0.1".into(),
        ..RegisterRequest::default()
    };
    run(&mut fsm, RecordOp::Register(node).encode());
    fsm
}

fn session(fsm: &mut Fsm, op: SessionVerb, id: &str) -> Outcome {
    let session = record(id);
    let op = RecordOp::Session(SessionRequest { op, session });
    run(fsm, op.encode())
}

/// Opens the restore `r` of these rows and loads them.
fn load_restore(fsm: &mut Fsm, bytes: Vec<u8>) {
    let open = piecewise::StagedStep::Open {
        id: "r".into(),
        last_index: 1,
        cluster_index: 100,
        reserve: 1000,
    };
    assert_eq!(run(fsm, open.encode()), TRUE);
    let (id, number) = ("r".into(), 1);
    let load = piecewise::StagedStep::Load { id, number, bytes };
    assert_eq!(run(fsm, load.encode()), TRUE);
}

fn switch(fsm: &mut Fsm) {
    let switch = piecewise::StagedStep::Switch {
        id: "r".into(),
        pieces: 1,
        servers: Vec::new(),
    };
    assert_eq!(run(fsm, switch.encode()), TRUE);
}

struct Pair {
    zero: Fsm,
    other: Fsm,
    epoch: u64,
}

impl Pair {
    /// With these sessions, which both shards know.
    fn new(ids: &[&str]) -> Self {
        let mut pair = Self {
            zero: at_level(Feature::ShardedSessions.level()),
            other: at_level(Feature::ShardedSessions.level()),
            epoch: 0,
        };
        ids.iter().for_each(|id| pair.create(id));
        pair.open(0);
        pair.deliver();
        pair
    }

    fn open(&mut self, epoch: u64) {
        self.epoch = epoch;
        assert_eq!(
            run(&mut self.zero, OutboxStep::Open { epoch }.encode()),
            TRUE
        );
    }

    fn create(&mut self, id: &str) {
        assert_eq!(session(&mut self.zero, SessionVerb::Create, id), TRUE);
    }

    fn destroy(&mut self, id: &str) {
        assert_eq!(session(&mut self.zero, SessionVerb::Destroy, id), TRUE);
    }

    fn tables(&self) -> &Tables {
        self.other.store().tables()
    }

    fn next(&self) -> Option<OutboxStep> {
        let cursor = inbox::cursor(self.tables());
        outbox::next(self.zero.store().tables(), self.epoch, &cursor, 2)
    }

    /// Sends all that is due, and trims the outbox.
    fn deliver(&mut self) {
        while let Some(step) = self.next() {
            assert_eq!(run(&mut self.other, step.encode()), TRUE);
        }
        let (epoch, through) = (self.epoch, inbox::cursor(self.tables()).number);
        run(&mut self.zero, OutboxStep::Trim { epoch, through }.encode());
    }

    fn lock(&mut self, key: &str, id: &str) -> Outcome {
        let lock = KvCommand {
            verb: KvVerb::Lock,
            key: key.as_bytes(),
            value: b"",
            flags: 0,
            index: 0,
            session: id.as_bytes(),
        };
        run(&mut self.other, Command::Kv(lock).encode())
    }

    fn holder(&self, key: &str) -> Option<&str> {
        let row = self.tables().kvs.get(key.as_bytes())?;
        std::str::from_utf8(row.session()).ok()
    }

    fn delay_ms(&self, key: &str) -> u64 {
        let delay = self.tables().lock_delays.get(key.as_bytes());
        delay.map_or(0, |delay| delay.left_ms(0))
    }

    /// Loads an archive with the session `Old`, which holds `kept` in another spelling, and a key `orphan` whose
    /// holder it lacks. Only the other shard switches.
    fn restore_other(&mut self) {
        let (mut records, mut keys) = (Vec::new(), Vec::new());
        stage::<Sessions>(&RecordRow::new(record("Old")).unwrap(), &mut records);
        for (key, holder) in [("kept", "old"), ("orphan", "gone"), ("taken", "Old")] {
            let row = KvRowRef {
                key: key.as_bytes(),
                value: b"",
                flags: 0,
                create_index: Index(1),
                modify_index: Index(1),
                lock_index: 1,
                session: holder.as_bytes(),
            };
            stage::<Kvs>(&KvRow::new(row, &mut Vec::new()), &mut keys);
        }
        load_restore(&mut self.zero, records);
        load_restore(&mut self.other, keys);
        switch(&mut self.other);
    }
}

#[test]
fn a_shard_locks_for_the_sessions_that_it_knows_until_their_end_arrives() {
    let mut pair = Pair::new(&[]);
    pair.create("r+");
    pair.create("d");
    assert!(matches!(pair.lock("a", "r+"), Outcome::Refused(_)));
    pair.deliver();
    assert_eq!([pair.lock("a", "R+"), pair.lock("b", "d")], [TRUE, TRUE]);
    assert_eq!(pair.lock("a", "d"), FALSE);
    pair.destroy("r+");
    pair.destroy("d");
    assert_eq!(pair.holder("a"), Some("r+"));
    pair.deliver();
    assert_eq!([pair.holder("a"), pair.holder("b")], [Some(""), None]);
    assert_eq!([pair.delay_ms("a"), pair.delay_ms("b")], [1000, 0]);
    assert!(matches!(pair.lock("c", "d"), Outcome::Refused(_)));
    assert_eq!(pair.zero.store().tables().system_metadata.len(), 1);
}

#[test]
fn a_transaction_locks_and_checks_a_session_in_another_shard() {
    let mut pair = Pair::new(&["s"]);
    let op = |verb| TxnOp {
        session: b"s",
        ..TxnOp::new(verb, b"k")
    };
    let ops = [op(TxnVerb::Kv(KvVerb::Lock)), op(TxnVerb::CheckSession)];
    let outcome = run(&mut pair.other, Command::Txn(TxnOps::new(&ops)).encode());
    assert!(matches!(outcome, Outcome::Txn(it) if it.errors.is_empty()));
    assert_eq!(pair.holder("k"), Some("s"));
}

#[test]
fn repeated_late_and_early_steps_change_nothing() {
    let mut pair = Pair::new(&[]);
    pair.create("s");
    let created = pair.next().unwrap().encode();
    pair.deliver();
    pair.destroy("s");
    pair.deliver();
    let digest = pair.other.digest();
    assert_eq!(run(&mut pair.other, created), TRUE);
    let messages = vec![Message::Created(Holder::of(&record("t")))];
    for (epoch, first) in [(0, 5), (1, 4)] {
        let messages = messages.clone();
        let step = OutboxStep::Messages {
            epoch,
            first,
            messages,
        };
        assert_eq!(run(&mut pair.other, step.encode()), FALSE);
    }
    let set = outbox::next(pair.zero.store().tables(), 0, &Cursor::default(), 2);
    assert_eq!(run(&mut pair.other, set.unwrap().encode()), FALSE);
    assert_eq!(pair.other.digest(), digest);
}

#[test]
fn a_cursor_at_the_greatest_number_takes_no_message_until_a_new_epoch() {
    let mut pair = Pair::new(&["s"]);
    let from = inbox::cursor(pair.tables());
    let set = OutboxStep::Set {
        to: Cursor {
            number: u64::MAX,
            ..from.clone()
        },
        from,
        after: None,
        sessions: Vec::new(),
    };
    assert_eq!(run(&mut pair.other, set.encode()), TRUE);
    let step = OutboxStep::Messages {
        epoch: 0,
        first: 0,
        messages: vec![Message::Created(Holder::of(&record("t")))],
    };
    assert_eq!(run(&mut pair.other, step.encode()), FALSE);
    pair.open(1);
    pair.deliver();
    assert_eq!(pair.lock("k", "s"), TRUE);
}

#[test]
fn a_new_epoch_brings_a_full_set_in_pages_while_sessions_change() {
    let ids = ["a", "b", "c", "e", "f", "g", "h"];
    let mut pair = Pair::new(&ids);
    for id in ids {
        assert_eq!(pair.lock(id, id), TRUE);
    }
    for id in ["a", "e", "h"] {
        pair.destroy(id);
    }
    pair.open(7);
    let first = pair.next().unwrap();
    assert!(matches!(&first, OutboxStep::Set { to, .. } if to.applied(7).is_none()));
    run(&mut pair.other, first.encode());
    assert_eq!([pair.holder("a"), pair.holder("e")], [Some(""), Some("e")]);
    pair.destroy("b");
    pair.create("a2");
    pair.deliver();
    let held = ids.map(|id| pair.holder(id).unwrap()).concat();
    assert_eq!((&*held, pair.lock("x", "a2")), ("cfg", TRUE));
}

#[test]
fn an_archives_locks_outlast_a_full_set_from_before_the_switch_of_shard_0() {
    let mut pair = Pair::new(&["new+"]);
    assert_eq!(pair.lock("taken", "new+"), TRUE);
    pair.restore_other();
    assert_eq!(
        (pair.holder("taken"), pair.delay_ms("taken")),
        (Some(""), 1000)
    );
    assert_eq!(pair.lock("between", "new+"), TRUE);
    pair.open(1);
    pair.deliver();
    assert_eq!(pair.holder("kept"), Some("old"));
    switch(&mut pair.zero);
    pair.deliver();
    let keys = ["kept", "orphan", "between"];
    assert_eq!(keys.map(|key| pair.holder(key).unwrap()), ["Old", "", ""]);
    assert_eq!(keys.map(|key| pair.delay_ms(key)), [0, 15_000, 1000]);
    pair.destroy("old");
    pair.deliver();
    assert_eq!(pair.holder("kept"), Some(""));
}

#[test]
fn an_archives_locks_are_released_when_shard_0_gives_the_restore_up() {
    let mut pair = Pair::new(&[]);
    pair.restore_other();
    assert_eq!(pair.next(), None);
    let abort = RecordOp::Restore(RestoreStep::Abort { id: "r".into() });
    run(&mut pair.zero, abort.encode());
    pair.deliver();
    assert_eq!(
        (pair.holder("kept"), pair.delay_ms("kept")),
        (Some(""), 15_000)
    );
}

#[test]
fn outbox_messages_max_refuses_a_creation_and_never_an_end() {
    let mut pair = Pair::new(&["s"]);
    for _ in 0..OUTBOX_MESSAGES_MAX / 2 {
        pair.create("t");
        pair.destroy("t");
    }
    let refused = session(&mut pair.zero, SessionVerb::Create, "t");
    assert!(matches!(refused, Outcome::Refused(why) if why.to_string().contains("every shard")));
    pair.destroy("s");
    let cursor = inbox::cursor(pair.tables());
    let step = outbox::next(pair.zero.store().tables(), 0, &cursor, usize::MAX);
    let most = outbox::BATCH_SESSIONS_MAX;
    assert!(matches!(step, Some(OutboxStep::Messages { messages, .. }) if messages.len() == most));
    pair.deliver();
    assert_eq!(inbox::known(pair.tables(), "s"), None);
    pair.create("t");
}

#[test]
fn without_an_outbox_sessions_add_no_row() {
    let mut fsm = at_level(Feature::ShardedSessions.level());
    session(&mut fsm, SessionVerb::Create, "s");
    session(&mut fsm, SessionVerb::Destroy, "s");
    assert!(fsm.store().tables().system_metadata.is_empty());
}

#[test]
fn steps_come_from_servers_only_and_need_the_feature_level() {
    let open = OutboxStep::Open { epoch: 0 }.encode();
    assert!(check(&open).is_ok() && check_sent(&open).is_err());
    assert_eq!(level::required(&open), Some(Feature::ShardedSessions));
    let outcome = run(&mut at_level(Feature::ShardedSessions.level() - 1), open);
    assert!(matches!(outcome, Outcome::Refused(_)));
}
