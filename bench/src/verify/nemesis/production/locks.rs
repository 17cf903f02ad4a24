//! Checks that a lock never has two holders, by the clock of the applications that use it.
//!
//! A session can end at any moment, without its holder's knowledge. What protects the holder is the lock-delay: if
//! a request that was sent at time `t` finds that it holds the lock, nobody else gets the lock before `t` plus the
//! delay, unless it is released. The workers record these periods, and those of two sessions must not overlap.

use std::{
    ops::Range,
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::workers::Workers;
use crate::{
    Error, Result,
    verify::nemesis::{
        endpoints::Endpoints,
        http::{Http, NODE},
        random::Dice,
    },
};

/// The beginning of this checker's violations.
pub const VIOLATION: &str = "a lock has two holders";
const KEYS: [&str; 2] = ["lock-a/leader", "lock-b/leader"];
const LOCKERS: usize = 6;
const LOCK_DELAY: Duration = Duration::from_secs(1);
const PACE: Duration = Duration::from_millis(100);

/// A period in which a session may rely on a lock.
#[derive(Clone, Debug)]
pub struct Hold {
    key: &'static str,
    session: String,
    period: Range<Instant>,
}

/// The workers of a round.
pub struct Lockers(Workers<Hold>);

impl Lockers {
    /// Starts them.
    pub fn start(endpoints: &Endpoints, seed: u64) -> Self {
        let lockers = (0..LOCKERS).map(|number| {
            let (endpoints, key) = (endpoints.clone(), KEYS[number % KEYS.len()]);
            let mut session = None;
            move |dice: &mut Dice, holds: &mut Vec<Hold>| {
                session = session.take().or_else(|| Session::create(&endpoints, dice));
                // A late release must not end a later hold, so a session is given up at the first doubt.
                if let Some(ended) = session.take_if(|it| it.contend(key, dice, holds).is_none()) {
                    let path = format!("/v1/session/destroy/{}", ended.id);
                    dice.one_of(&endpoints.get())
                        .primary()
                        .ask("PUT", &path, b"");
                }
            }
        });
        Self(Workers::start(seed ^ 3, PACE, lockers))
    }

    /// Stops them.
    pub fn finish(self) -> Vec<Hold> {
        self.0.finish()
    }
}

struct Session {
    id: String,
    http: Http,
}

impl Session {
    /// Through any agent. A client agent of the primary binds it to its own node's health.
    fn create(endpoints: &Endpoints, dice: &mut Dice) -> Option<Self> {
        let agent = dice.one_of(&endpoints.get()).clone();
        let mut terms = json!({"TTL": "2s", "LockDelay": format!("{}ms", LOCK_DELAY.as_millis())});
        if agent.is_secondary || !agent.is_client {
            (terms["Node"], terms["NodeChecks"]) = (json!(NODE), json!([]));
        }
        let mut http = agent.primary();
        let id = http.document("PUT", "/v1/session/create", &terms)?["ID"]
            .as_str()?
            .into();
        Some(Self { id, http })
    }

    /// Tries to take the lock, and holds it for a while. `None` ends the session.
    fn contend(&mut self, key: &'static str, dice: &mut Dice, holds: &mut Vec<Hold>) -> Option<()> {
        let (id, path) = (&self.id, format!("/v1/kv/{key}"));
        let mut ask = |method, path: &str| self.http.document(method, path, &Value::Null);
        ask("PUT", &format!("/v1/session/renew/{id}"))?;
        let called = Instant::now();
        if ask("PUT", &format!("{path}?acquire={id}"))? != true {
            return Some(());
        }
        holds.push(Hold {
            key,
            session: id.clone(),
            period: Instant::now()..called + LOCK_DELAY,
        });
        let until = &mut holds.last_mut()?.period.end;
        for _ in 0..dice.below(5) {
            sleep(PACE);
            let called = Instant::now();
            (ask("GET", &path)?[0]["Session"] == *id).then_some(())?;
            *until = called + LOCK_DELAY;
        }
        if dice.once_in(6) {
            // As if its node had failed: the session ends, and the holder goes on.
            return None;
        }
        *until = Instant::now().min(*until);
        ask("PUT", &format!("{path}?release={id}")).map(drop)
    }
}

/// Checks that no two sessions hold a key at once. Returns how often a lock changed its holder.
pub fn verify(mut holds: Vec<Hold>) -> Result<u64> {
    holds.retain(|hold| !hold.period.is_empty());
    holds.sort_by_key(|hold| (hold.key, hold.period.start));
    let mut handovers = 0;
    // The holds of one session never overlap, so any overlap shows between neighbours.
    for [first, next] in holds.array_windows() {
        if first.key != next.key || first.session == next.session {
            continue;
        }
        handovers += 1;
        if next.period.start < first.period.end {
            return Err(Error::Violation(format!(
                "{VIOLATION}: session {} got {} while session {} could rely on it for another {:?}",
                next.session,
                next.key,
                first.session,
                first.period.end - next.period.start
            )));
        }
    }
    Ok(handovers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_overlapping_holds_of_one_key_are_a_violation() {
        let zero = Instant::now();
        let at = |ms| zero + Duration::from_millis(ms);
        let hold = |key, session: &str, from, to| Hold {
            key,
            session: session.into(),
            period: at(from)..at(to),
        };
        let judged = |next| verify(vec![next, hold("a", "1", 10, 20)]).ok();
        assert_eq!(judged(hold("a", "2", 20, 30)), Some(1));
        assert_eq!(judged(hold("a", "2", 19, 30)), None);
        assert_eq!(judged(hold("b", "2", 19, 30)), Some(0));
        // Its answer came after the lock-delay.
        assert_eq!(judged(hold("a", "2", 19, 5)), Some(0));
    }
}
