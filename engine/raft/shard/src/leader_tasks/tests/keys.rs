//! Tests of when keys expire, under changes of leader, pauses and ticks in flight.

use curia_fsm::FEATURE_LEVEL;
use wire::{Command, Ttl, TxnArgs, TxnOp, TxnOps, TxnVerb, limits::KEY_TTL_MS_MAX};

use super::*;

const MINUTE_MS: u64 = 60_000;

impl Cluster {
    fn tables(&self) -> &Tables {
        self.replicas[self.leader.unwrap()].fsm.store().tables()
    }

    fn set(&mut self, key: &str, ttl_ms: u64, took_ms: u64) {
        let op = TxnOp {
            args: TxnArgs::Ttl(Ttl::Ms(ttl_ms)),
            ..TxnOp::new(TxnVerb::SetTtl, key.as_bytes())
        };
        self.commit(Command::Txn(TxnOps::new(&[op])).encode(), took_ms);
    }

    fn has(&self, key: &str) -> bool {
        self.tables().kvs.get(key.as_bytes()).is_some()
    }

    /// The commands that the leader proposes now.
    fn propose(&mut self) -> Vec<Bytes> {
        let replica = &mut self.replicas[self.leader.unwrap()];
        let tables = replica.fsm.store().tables();
        replica.leader_tasks.due(self.now_ns, tables, || true)
    }

    /// Lets the leader work for so long, or until `key` is gone.
    fn work(&mut self, ms: u64, took_ms: u64, key: &str) {
        let until_ns = self.now_ns + ms * MS;
        while self.now_ns < until_ns && self.has(key) {
            let next_ns = self.replicas[self.leader.unwrap()].leader_tasks.next_ns();
            self.now_ns = next_ns.unwrap_or(until_ns).clamp(self.now_ns, until_ns);
            for bytes in self.propose() {
                self.commit(bytes, took_ms);
            }
        }
    }
}

#[test]
fn a_key_expires_soon_after_its_ttl_also_while_the_clock_is_idle() {
    for ttl_ms in [1000, 30_000, 60 * MINUTE_MS, KEY_TTL_MS_MAX / 365] {
        let mut cluster = Cluster::new(FEATURE_LEVEL);
        cluster.set("far", KEY_TTL_MS_MAX, 2);
        cluster.work(50_000, 2, "far");
        cluster.set("k", ttl_ms, 2);
        let set_ns = cluster.now_ns;
        cluster.work(2 * ttl_ms, 2, "k");
        let lived_ms = (cluster.now_ns - set_ns) / MS;
        assert!((ttl_ms..ttl_ms + 400).contains(&lived_ms), "{lived_ms} ms");
    }
}

#[test]
fn a_far_deadline_costs_an_entry_a_minute_and_sessions_do_not_delay_it() {
    let mut cluster = Cluster::new(FEATURE_LEVEL);
    cluster.set("k", KEY_TTL_MS_MAX, 2);
    cluster.work(60 * MINUTE_MS, 2, "k");
    assert!(cluster.log.len() < 65, "{} entries", cluster.log.len());
    for _ in 0..60 {
        cluster.session(SessionVerb::Create, 0);
        cluster.work(1000, 2, "k");
        cluster.session(SessionVerb::Destroy, 0);
        cluster.work(MINUTE_MS - 1000, 2, "k");
    }
    let counted_ms = KEY_TTL_MS_MAX - cluster.tables().ttl_ms(b"k").unwrap().get();
    assert!(counted_ms >= 119 * MINUTE_MS, "{counted_ms} ms");
}

#[test]
fn an_outage_extends_a_ttl() {
    for next_leader in [0, 1] {
        let mut cluster = Cluster::new(FEATURE_LEVEL);
        cluster.set("k", 10_000, 2);
        cluster.work(5000, 2, "k");
        cluster.catch_up(1);
        cluster.now_ns += MINUTE_MS * MS;
        cluster.elect(next_leader);
        let elected_ns = cluster.now_ns;
        cluster.work(MINUTE_MS, 2, "k");
        let lived_ms = (cluster.now_ns - elected_ns) / MS;
        assert!((3500..6000).contains(&lived_ms), "{lived_ms} ms");
    }
}

proptest! {
    #[test]
    fn no_key_expires_early(steps in prop::collection::vec((step(), any::<bool>()), 1..40), has_session: bool) {
        let mut cluster = Cluster::new(FEATURE_LEVEL);
        cluster.set("far", KEY_TTL_MS_MAX, 0);
        if has_session {
            cluster.session(SessionVerb::Create, 0);
        }
        cluster.set("k", TTL_MS, 0);
        let mut set_ns = cluster.now_ns;
        for (step, is_tick_first) in steps {
            match step {
                Step::Pass { ms, took_ms } => cluster.work(ms, took_ms, "k"),
                Step::Pause(ms) => cluster.now_ns += ms * MS,
                Step::CatchUp(at) => cluster.catch_up(at),
                Step::Elect { at, without_ms } => {
                    let in_flight = cluster.propose();
                    cluster.log.extend(in_flight.into_iter().filter(|_| is_tick_first));
                    cluster.now_ns += without_ms * MS;
                    cluster.elect(at);
                }
                // A tick is in flight while the write commits.
                Step::Renew { took_ms } => {
                    let mut in_flight = cluster.propose();
                    if is_tick_first {
                        cluster.log.append(&mut in_flight);
                    }
                    cluster.set("k", TTL_MS, took_ms);
                    set_ns = cluster.now_ns;
                    in_flight.into_iter().for_each(|bytes| cluster.commit(bytes, 0));
                }
            }
            prop_assert!(cluster.has("k") || cluster.now_ns >= set_ns + TTL_MS * MS);
        }
        cluster.work(TTL_MS + 1000, 2, "k");
        prop_assert!(!cluster.has("k") && cluster.now_ns >= set_ns + TTL_MS * MS);
    }
}
