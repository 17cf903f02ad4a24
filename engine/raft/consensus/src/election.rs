//! One server's part in elections: whether and when it campaigns, and the leadership that it has won.
//!
//! raft-rs asks for the votes and counts them. A campaign begins after a [seeded timeout](crate::timer), or earlier in
//! a *vacancy*: a term whose leader is presumed dead.

use wire::{Index, Term};

use crate::{ElectionTimer, ReplicaConfig, invariant::invariant};

/// In a vacancy, the voters ask this part of the shortest promise apart: 5 ms in a server.
const STAGGER_DIVISOR: u64 = 24;

#[derive(Clone, Copy, Debug)]
struct Vacancy {
    term: Term,
    /// When this server next asks for pre-votes, ns.
    due_ns: u64,
    /// From then on only the election timeout begins a campaign, ns.
    ends_ns: u64,
}

/// What a replica adds to raft-rs's state of the election.
#[derive(Debug)]
pub(crate) struct Election {
    timer: ElectionTimer,
    /// The term for which `timeout_ticks` was drawn.
    term: Term,
    /// How often it was drawn again.
    draws: u64,
    timeout_ticks: usize,
    /// False while the first election after an outage recovery must wait.
    is_allowed: bool,
    /// As the last tick has reported it.
    is_disk_stalled: bool,
    vacancy: Option<Vacancy>,
    /// How long a vacancy lasts: the shortest election timeout.
    vacancy_ns: u64,
    /// The time between the requests of two voters in a vacancy.
    stagger_ns: u64,
    /// If this server led at the last drain: the end of its log when it was found elected.
    term_start: Option<Index>,
    wins: u64,
}

impl Election {
    pub(crate) fn new(config: &ReplicaConfig, term: Term, shortest_promise_ns: u64) -> Self {
        let ticks = config.election_ticks;
        let timer = ElectionTimer::new(config.seed, config.id.0, ticks, 2 * ticks);
        Self {
            timeout_ticks: timer.ticks(term.0, 0),
            timer,
            term,
            draws: 0,
            is_allowed: true,
            is_disk_stalled: false,
            vacancy: None,
            vacancy_ns: config.election_ns(),
            stagger_ns: shortest_promise_ns / STAGGER_DIVISOR,
            term_start: None,
            wins: 0,
        }
    }

    /// The last term that was begun.
    pub(crate) fn term(&self) -> Term {
        self.term
    }

    /// Follows raft-rs into a later term, which has a timeout of its own.
    pub(crate) fn begin_term(&mut self, term: Term) {
        invariant!("terms only rise", term > self.term, [self, term]);
        self.term = term;
        self.draw_timeout();
    }

    /// Draws a new timeout. Without one for each campaign, two servers with equal timeouts would collide forever.
    pub(crate) fn draw_timeout(&mut self) {
        self.draws += 1;
        self.timeout_ticks = self.timer.ticks(self.term.0, self.draws);
    }

    /// The ticks without a leader after which this server campaigns.
    pub(crate) fn timeout_ticks(&self) -> usize {
        self.timeout_ticks
    }

    /// Allows or forbids campaigns.
    pub(crate) fn set_allowed(&mut self, is_allowed: bool) {
        self.is_allowed = is_allowed;
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.is_allowed
    }

    /// Records the state of the disk. A sole voter has no successor: its clients wait for its disk either way.
    pub(crate) fn note_disk(&mut self, is_stalled: bool, is_sole_voter: bool) {
        self.is_disk_stalled = is_stalled && !is_sole_voter;
    }

    /// Whether another server should lead because of this one's disk.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        self.is_disk_stalled
    }

    /// Begins or prolongs a vacancy in this term. From `free_ns` on, the voters ask for pre-votes one after another.
    pub(crate) fn begin_vacancy(&mut self, free_ns: u64, voters_before: usize) {
        let first_ns = free_ns + voters_before as u64 * self.stagger_ns;
        self.vacancy = Some(Vacancy {
            term: self.term,
            due_ns: self.campaign_due_ns().unwrap_or(first_ns),
            ends_ns: free_ns + self.vacancy_ns,
        });
    }

    /// Ends a vacancy, because a leader was heard.
    pub(crate) fn end_vacancy(&mut self) {
        self.vacancy = None;
    }

    #[inline]
    pub(crate) fn has_vacancy(&self) -> bool {
        self.vacancy.is_some()
    }

    /// When this server next asks for pre-votes in a vacancy, ns.
    #[inline]
    pub(crate) fn campaign_due_ns(&self) -> Option<u64> {
        self.vacancy.map(|vacancy| vacancy.due_ns)
    }

    /// Ends a vacancy that is filled or has lasted its time. In a later term an election is under way, which further
    /// requests would disturb.
    pub(crate) fn end_vacancy_if_over(&mut self, now_ns: u64, has_leader: bool) {
        if let Some(vacancy) = self.vacancy
            && (has_leader || vacancy.term != self.term || now_ns >= vacancy.ends_ns)
        {
            self.vacancy = None;
        }
    }

    /// In a vacancy, waits until each other voter has had the time to ask.
    pub(crate) fn postpone_campaign(&mut self, now_ns: u64, voters: usize) {
        if let Some(vacancy) = &mut self.vacancy {
            vacancy.due_ns = vacancy.due_ns.max(now_ns + voters as u64 * self.stagger_ns);
        }
    }

    /// In a vacancy, makes the next request due at once. This server's promise must have ended.
    pub(crate) fn hasten_campaign(&mut self, now_ns: u64) {
        if let Some(vacancy) = &mut self.vacancy {
            vacancy.due_ns = now_ns;
        }
    }

    /// Records that this server was elected, and has an entry of its term at `term_start`.
    pub(crate) fn begin_leadership(&mut self, term_start: Index) {
        self.term_start = Some(term_start);
        self.wins += 1;
    }

    pub(crate) fn end_leadership(&mut self) {
        self.term_start = None;
    }

    /// The entry that this leader must apply before it serves reads; `None` if it did not lead at the last drain.
    #[inline]
    pub(crate) fn term_start(&self) -> Option<Index> {
        self.term_start
    }

    /// How often this server was elected since it started.
    pub(crate) fn wins(&self) -> u64 {
        self.wins
    }

    /// Checks the election against raft-rs's term and role, and the end of this server's promise.
    pub(crate) fn check_invariants(&self, term: Term, is_leader: bool, promise_ends_ns: u64) {
        invariant!(
            "the timeout was drawn for the current term",
            self.term == term,
            [self, term]
        );
        invariant!(
            "each change of role is recorded",
            self.term_start.is_some() == is_leader,
            [self, is_leader]
        );
        invariant!(
            "no campaign is due within a promise",
            self.vacancy.is_none_or(|it| it.due_ns >= promise_ends_ns),
            [self, promise_ends_ns]
        );
    }
}
