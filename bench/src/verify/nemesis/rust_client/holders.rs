//! Contenders for a lock, and the checks of their holds.
//!
//! Their sessions have no lock-delay, so a successor can begin as soon as a session ends. If no two holds overlap,
//! every holder was therefore told of its loss before its session ended.

use std::{
    net::Ipv4Addr,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use curia_client::{Client, Lock, SessionOptions};
use curia_harness::network::Cuts;
use tokio::{
    task::block_in_place,
    time::{sleep, timeout},
};

use super::{Expected, Stop, failed};
use crate::{Error, Result, verify::nemesis::random::Dice};

const TTL: Duration = Duration::from_secs(1);
/// Between two writes to the resource.
const PACE: Duration = Duration::from_millis(20);
/// How long a cut-off holder waits for a successor.
const SUCCESSOR_MAX: Duration = Duration::from_secs(8);

/// A resource that keeps the greatest token, and refuses smaller ones.
#[derive(Clone, Default)]
pub(super) struct Resource(Arc<AtomicU64>);

impl Resource {
    fn accepts(&self, token: u64) -> bool {
        self.0.fetch_max(token, Ordering::SeqCst) <= token
    }
}

/// A period in which a guard said that it held its lock.
#[derive(Clone, Debug)]
pub(super) struct Hold {
    token: u64,
    period: Range<Instant>,
}

#[derive(Default)]
pub(super) struct Record {
    pub(super) holds: Vec<Hold>,
    pub(super) cancelled: u64,
    pub(super) fenced: u64,
}

pub(super) struct Holder {
    pub(super) client: Client,
    pub(super) key: String,
    /// The address that only this holder connects from.
    pub(super) ip: Ipv4Addr,
    /// Whatever it may connect to.
    pub(super) agents: Vec<Ipv4Addr>,
    /// The node of its sessions; `None` for its agent's.
    pub(super) node: Option<String>,
    pub(super) expected: Expected,
    pub(super) resource: Resource,
    pub(super) dice: Dice,
}

impl Holder {
    pub(super) async fn run(mut self, stop: Stop) -> Result<Record> {
        let client = self.client.with_session_options(SessionOptions {
            node: self.node.clone(),
            ttl: TTL,
            lock_delay: Duration::ZERO,
            ..SessionOptions::default()
        });
        let mut record = Record::default();
        while !*stop.borrow() {
            let patience = match self.dice.once_in(4) {
                true => self.dice.millis(0, 20),
                false => self.dice.millis(500, 3000),
            };
            match timeout(patience, client.lock(&self.key)).await {
                Ok(Ok(lock)) => self.hold(lock, &mut record).await?,
                Ok(Err(error)) if self.expected.has(&error) => {}
                Ok(Err(error)) => return Err(failed("lock", &error)),
                Err(_) => record.cancelled += 1,
            }
            sleep(PACE).await;
        }
        Ok(record)
    }

    async fn hold(&mut self, lock: Lock, record: &mut Record) -> Result<()> {
        let began = Instant::now();
        let mut hold = Hold {
            token: lock.fencing_token(),
            period: began..began,
        };
        // A short run must have a fenced holder too.
        if self.dice.once_in(if record.fenced == 0 { 2 } else { 12 }) {
            let mut cuts = Cuts::default();
            let cut = |agent: &Ipv4Addr| cuts.cut(self.ip.into(), (*agent).into());
            block_in_place(|| self.agents.iter().try_for_each(cut))?;
            self.work(&lock, &mut hold, None).await?;
            record.fenced += u64::from(self.is_fenced(hold.token).await);
            block_in_place(|| cuts.heal())?;
        } else {
            // Some holds need renewals.
            let longest_ms = if self.dice.once_in(8) { 2500 } else { 100 };
            let until = began + self.dice.millis(0, longest_ms);
            self.work(&lock, &mut hold, Some(until)).await?;
        }
        record.holds.push(hold);
        if self.dice.once_in(2)
            && let Err(error) = lock.unlock().await
            && !self.expected.has(&error)
        {
            return Err(failed("unlock", &error));
        }
        Ok(())
    }

    /// Writes to the resource until the lock is lost, or until then.
    async fn work(&self, lock: &Lock, hold: &mut Hold, until: Option<Instant>) -> Result<()> {
        let token = hold.token;
        loop {
            let (is_accepted, now) = (self.resource.accepts(token), Instant::now());
            if !lock.is_held() {
                let silent = |_| {
                    Error::Violation(format!(
                        "the holder of token {token} was not told of its loss"
                    ))
                };
                return timeout(Duration::ZERO, lock.lost())
                    .await
                    .map(drop)
                    .map_err(silent);
            }
            if !is_accepted {
                let what =
                    format!("token {token} holds its lock, and a greater one was used before");
                return Err(Error::Violation(what));
            }
            hold.period.end = now;
            if until.is_some_and(|until| now >= until) {
                return Ok(());
            }
            let _ = timeout(PACE, lock.lost()).await;
        }
    }

    /// Goes on writing as a former holder, and returns whether the resource has begun to refuse that.
    async fn is_fenced(&self, token: u64) -> bool {
        let writing = async {
            while self.resource.accepts(token) {
                sleep(PACE).await;
            }
        };
        timeout(SUCCESSOR_MAX, writing).await.is_ok()
    }
}

/// Checks the holds of one lock. With tokens in the order of the holds, the resource has refused every former holder
/// once a successor had used it.
pub(super) fn verify(mut holds: Vec<Hold>) -> Result<()> {
    holds.sort_by_key(|hold| hold.token);
    let mut last: Option<&Hold> = None;
    for (at, next) in holds.iter().enumerate() {
        if at > 0 && holds[at - 1].token == next.token {
            return Err(Error::Violation(format!(
                "two holders got the token {}",
                next.token
            )));
        }
        // It was lost before its holder could use it.
        if next.period.is_empty() {
            continue;
        }
        if let Some(first) = last.filter(|first| next.period.start < first.period.end) {
            return Err(Error::Violation(format!(
                "token {} was given out {:?} before the holder of token {} stopped",
                next.token,
                first.period.end - next.period.start,
                first.token
            )));
        }
        last = Some(next);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_must_follow_each_other_in_the_order_of_their_tokens() {
        let zero = Instant::now();
        let hold = |token, from, to| Hold {
            token,
            period: zero + Duration::from_millis(from)..zero + Duration::from_millis(to),
        };
        let is_valid = |other| verify(vec![other, hold(5, 10, 20)]).is_ok();
        assert!(is_valid(hold(6, 20, 30)) && is_valid(hold(4, 0, 10)) && is_valid(hold(4, 25, 25)));
        assert!(!is_valid(hold(6, 19, 30)), "an overlap");
        assert!(!is_valid(hold(4, 20, 30)), "a falling token");
        assert!(!is_valid(hold(5, 20, 30)), "a repeated token");
    }
}
