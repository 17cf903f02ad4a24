//! Checks mutual exclusion of locks and the lifetime of sessions, from the responses that clients received.
//!
//! Unlike the other checkers, this one depends on durations: a session has a TTL, and a lock that was
//! lost with its session stays free for its lock-delay. Only what a client can be sure of is checked:
//!
//! | response | requirement |
//! |---|---|
//! | a lock is acquired | the previous holder released it, or its session ended at least its lock-delay ago |
//! | a session is gone | it was destroyed, or its TTL has passed since its last renewal was called |
//! | a session is gone | it never reappears |
//!
//! A renewal counts from its call, since its response may be delayed by any amount. Server clocks may
//! run fast: [`LockHistory::fastest_ppm`].

use std::collections::BTreeMap;

/// What somebody asks for in the name of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockCall {
    /// Makes it.
    Begin,
    /// Begins its TTL anew.
    Renew,
    /// Ends it.
    End,
    /// Takes the lock with this number.
    Acquire(usize),
    /// Gives it back.
    Release(usize),
}

/// A call and its answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockOperation {
    /// Number of the session, whose terms are [`LockHistory::sessions`].
    pub session: usize,
    /// What.
    pub call: LockCall,
    /// When, ns.
    pub called_ns: u64,
    /// `None` if nobody knows what came of it.
    pub answer: Option<LockAnswer>,
}

/// What was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockAnswer {
    /// When, ns.
    pub at_ns: u64,
    /// Whether it took effect.
    pub ok: bool,
    /// Where in the log, 0 where that was not said.
    pub index: u64,
}

/// What was promised to a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// How long it lives without a renewal, ns.
    pub ttl_ns: u64,
    /// For how long its locks stay free when it has ended, ns.
    pub delay_ns: u64,
}

/// All that was asked for.
#[derive(Clone, Debug, Default)]
pub struct LockHistory {
    /// By number.
    pub sessions: Vec<Terms>,
    /// In the order of their calls.
    pub operations: Vec<LockOperation>,
    /// By how much the fastest clock of a server is fast, parts per million.
    pub fastest_ppm: u64,
}

impl LockHistory {
    /// The least time that passes while a server counts so much.
    pub fn at_least(&self, counted_ns: u64) -> u64 {
        (u128::from(counted_ns) * 1_000_000 / u128::from(1_000_000 + self.fastest_ppm)) as u64
    }

    /// When a session that had lived may have ended at the earliest, if it was gone at `index`.
    fn earliest_end(&self, session: usize, index: u64) -> Option<u64> {
        let of_session = || self.operations.iter().filter(|op| op.session == session);
        let ended = of_session().filter(|op| op.call == LockCall::End);
        let renewed = of_session().filter(|op| match op.call {
            // It lived, so this was done, whatever was heard of it.
            LockCall::Begin => true,
            LockCall::Renew => op.answer.is_some_and(|said| said.ok && said.index < index),
            _ => false,
        });
        let over = renewed
            .map(|op| op.called_ns + self.at_least(self.sessions[session].ttl_ns))
            .max();
        ended.map(|op| op.called_ns).chain(over).min()
    }
}

/// Checks a history; how many answers were held against time.
///
/// # Errors
/// The first thing that cannot be, in a sentence.
pub fn verify(history: &LockHistory) -> Result<usize, String> {
    Ok(check_owners(history)? + check_session_ends(history)?)
}

/// The part of [`verify`] about the holders of locks.
///
/// # Errors
/// As there.
pub fn check_owners(history: &LockHistory) -> Result<usize, String> {
    let mut taken: BTreeMap<usize, Vec<(LockAnswer, usize)>> = BTreeMap::new();
    for op in &history.operations {
        if let (LockCall::Acquire(lock), Some(said)) = (op.call, op.answer)
            && said.ok
        {
            taken.entry(lock).or_default().push((said, op.session));
        }
    }
    let mut judged = 0;
    for (lock, mut owners) in taken {
        owners.sort_unstable_by_key(|(said, _)| said.index);
        for pair in owners.windows(2) {
            let [(before, loser), (now, owner)] = pair else {
                unreachable!("they are two")
            };
            let given_back = history.operations.iter().any(|op| {
                let within =
                    |said: LockAnswer| said.ok && (before.index..now.index).contains(&said.index);
                (op.session, op.call) == (*loser, LockCall::Release(lock))
                    && op.answer.is_none_or(within)
            });
            if loser == owner || given_back {
                continue;
            }
            judged += 1;
            let Some(end_ns) = history.earliest_end(*loser, now.index) else {
                return Err(format!(
                    "lock {lock} is session {owner}'s at index {}, and was session {loser}'s, which nobody made",
                    now.index
                ));
            };
            let free_ns = end_ns + history.at_least(history.sessions[*loser].delay_ns);
            if now.at_ns < free_ns {
                return Err(format!(
                    "lock {lock} is session {owner}'s at index {}, {} us before the lock-delay of session {loser} can be over",
                    now.index,
                    (free_ns - now.at_ns) / 1000
                ));
            }
        }
    }
    Ok(judged)
}

fn check_session_ends(history: &LockHistory) -> Result<usize, String> {
    let mut gone: BTreeMap<usize, LockAnswer> = BTreeMap::new();
    for op in &history.operations {
        if let (LockCall::Renew, Some(said)) = (op.call, op.answer)
            && !said.ok
        {
            let first = gone.entry(op.session).or_insert(said);
            *first = match said.index < first.index {
                true => said,
                false => *first,
            };
        }
    }
    let made = |session: usize, index: u64| {
        history.operations.iter().any(|op| {
            let before = |said: LockAnswer| said.ok && said.index < index;
            (op.session, op.call) == (session, LockCall::Begin) && op.answer.is_some_and(before)
        })
    };
    // Of one whose making was not answered nobody knows whether it was, or is still to come.
    gone.retain(|session, said| made(*session, said.index));
    for (session, said) in &gone {
        let end_ns = history.earliest_end(*session, said.index);
        if end_ns.is_none_or(|end_ns| said.at_ns < end_ns) {
            return Err(format!(
                "session {session} is gone at index {}, before its TTL of {} ms can be over",
                said.index,
                history.sessions[*session].ttl_ns / 1_000_000
            ));
        }
        let risen = history.operations.iter().find(|op| {
            let after = |late: LockAnswer| late.ok && late.index > said.index;
            op.session == *session && op.call != LockCall::End && op.answer.is_some_and(after)
        });
        if let Some(op) = risen {
            return Err(format!(
                "session {session} was gone at index {}, and {:?} is answered with yes",
                said.index, op.call
            ));
        }
    }
    Ok(gone.len())
}

#[cfg(test)]
mod tests {
    use super::{
        LockCall::{Acquire, Begin, End, Release, Renew},
        *,
    };

    const MS: u64 = 1_000_000;

    /// Calls with their answers: (session, call, called, answered, ok), in ms; indexes in order.
    fn judged(calls: &[(usize, LockCall, u64, u64, bool)]) -> Result<usize, String> {
        let terms = Terms {
            ttl_ns: 100 * MS,
            delay_ns: 50 * MS,
        };
        let operations = calls.iter().zip(1..);
        let operations = operations.map(|((session, call, called, at, ok), index)| LockOperation {
            session: *session,
            call: *call,
            called_ns: called * MS,
            answer: (*at > 0).then_some(LockAnswer {
                at_ns: at * MS,
                ok: *ok,
                index,
            }),
        });
        verify(&LockHistory {
            sessions: vec![terms; 2],
            operations: operations.collect(),
            fastest_ppm: 0,
        })
    }

    #[test]
    fn a_lock_passes_on_when_it_was_given_back_or_its_time_is_over() {
        let taken = |then: &[(usize, LockCall, u64, u64, bool)]| {
            let begin = [
                (0, Begin, 0, 1, true),
                (1, Begin, 0, 1, true),
                (0, Acquire(3), 2, 3, true),
            ];
            judged(&[&begin[..], then].concat())
        };
        assert!(taken(&[(1, Acquire(3), 4, 5, false)]).is_ok());
        assert!(taken(&[(1, Acquire(4), 4, 5, true)]).is_ok());
        assert!(taken(&[(0, Release(3), 4, 5, true), (1, Acquire(3), 6, 7, true)]).is_ok());
        assert!(taken(&[(0, Release(3), 4, 0, true), (1, Acquire(3), 6, 7, true)]).is_ok());
        assert!(
            taken(&[(1, Acquire(3), 4, 5, true)]).is_err(),
            "two holders"
        );
        assert!(
            taken(&[(1, Acquire(3), 100, 149, true)]).is_err(),
            "no delay"
        );
        assert!(taken(&[(1, Acquire(3), 100, 150, true)]).is_ok());
        let renewed = (0, Renew, 60, 61, true);
        assert!(taken(&[renewed, (1, Acquire(3), 100, 209, true)]).is_err());
        let ended = (0, End, 10, 0, true);
        assert!(taken(&[ended, (1, Acquire(3), 50, 59, true)]).is_err());
        assert!(taken(&[ended, (1, Acquire(3), 50, 60, true)]).is_ok());
    }

    #[test]
    fn a_session_is_gone_when_its_time_is_over_and_stays_so() {
        let begin = (0, Begin, 0, 1, true);
        assert!(judged(&[begin, (0, Renew, 90, 99, false)]).is_err());
        assert!(judged(&[begin, (0, Renew, 90, 100, false)]).is_ok());
        assert!(judged(&[begin, (0, End, 5, 0, true), (0, Renew, 6, 7, false)]).is_ok());
        let gone = (0, Renew, 90, 100, false);
        assert!(judged(&[begin, gone, (0, Renew, 101, 102, true)]).is_err());
        assert!(judged(&[begin, gone, (0, Acquire(1), 101, 102, true)]).is_err());
    }
}
