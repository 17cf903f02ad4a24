//! Tests of the vote repair rule against a randomised model of elections.
//!
//! The model is Raft without everything that does not affect votes and commitment. Messages are lost,
//! delayed and duplicated; any number of servers crash at a time and lose any part of their logs. The
//! shipped [`Voters`] decides what servers under repair may trust. After every election and every commit,
//! no other leader may ever have been elected in that term, and no committed entry may be missing.
//!
//! To show that the model can detect errors, three scripted scenarios fail as soon as a part of the rule
//! is left out.

use std::{collections::BTreeMap, rc::Rc};

use curia_consensus::Configuration;
use curia_wal::fault_tests::Breach;
use wire::{Index, Member, ServerId, Term, Uuid};

use super::{AnswerEffect, Voters};

/// Term, and what makes it different from all others.
type Entry = (u64, u64);
type Entries = Rc<Vec<Entry>>;

/// Steps of one walk.
const STEPS: usize = 400;
/// Walks of the test; `ELECTIONS=n` takes more.
const WALKS: u64 = 4_000;
/// Longest log.
const ENTRIES_MAX: usize = 6;
/// Messages under way.
const MESSAGES_MAX: usize = 40;

/// What is done wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Slip {
    /// Nothing.
    None,
    /// A vote counts for a later process of the candidate that asked for it.
    VoteOfAnotherProcess,
    /// Who was heard before somebody was found under repair is not asked anew.
    NobodyAskedAgain,
    /// A server under repair tells the term that it remembers as if it were sure.
    DoubtKeptSecret,
    /// Without a leader, any sure voter's log is taken, and not the most complete one.
    AnyLogTaken,
}

struct Dice(curia_fault::Rng);

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.0.below(bound as u64) as usize
    }
}

#[derive(Clone, Debug)]
enum Message {
    AskVote {
        process: u64,
        term: u64,
        last: (u64, usize),
    },
    Vote {
        process: u64,
        term: u64,
    },
    Append {
        term: u64,
        log: Entries,
        commit: usize,
    },
    Ack {
        term: u64,
        length: usize,
    },
    Question {
        round: u64,
    },
    Answer {
        round: u64,
        term: u64,
        in_doubt: bool,
        leads: bool,
        log: Entries,
    },
}

#[derive(Debug)]
enum Role {
    Follows,
    Asks(Vec<usize>),
    /// With how much of its log each server has.
    Leads(Vec<usize>),
    Repairs {
        voters: Voters,
        /// Of which term the log was taken.
        taken: Option<u64>,
        /// What was heard, for a server that makes the slip.
        kept: BTreeMap<usize, u64>,
    },
}

#[derive(Debug)]
struct Server {
    // On disk.
    term: u64,
    vote: Option<usize>,
    log: Vec<Entry>,
    commit: usize,
    in_doubt: bool,
    // In memory.
    process: u64,
    role: Role,
}

struct World {
    slip: Slip,
    dice: Dice,
    servers: Vec<Server>,
    messages: Vec<(usize, usize, Message)>,
    /// Who was elected in each term, and which process.
    elected: BTreeMap<u64, (usize, u64)>,
    /// What is committed, and the earliest term in which it was.
    committed: Vec<(Entry, u64)>,
    /// Processes, rounds and entries are told apart by it.
    next: u64,
    repaired: u64,
}

fn id(at: usize) -> ServerId {
    ServerId(at as u64 + 1)
}

fn configuration(servers: usize) -> Configuration {
    let members = (0..servers).map(|at| Member {
        raft_id: id(at),
        voter: true,
        ..Member::default()
    });
    Configuration::new(Uuid([1; 16]), 1, members.collect())
}

impl World {
    fn new(seed: u64, slip: Slip) -> Self {
        let mut dice = Dice(curia_fault::Rng(seed));
        let count = [3, 5, 5, 4, 4, 2][dice.below(6)];
        Self::of(count, dice, slip)
    }

    fn of(count: usize, dice: Dice, slip: Slip) -> Self {
        let servers = (0..count).map(|at| Server {
            term: 1,
            vote: None,
            log: Vec::new(),
            commit: 0,
            in_doubt: false,
            process: at as u64 + 1,
            role: Role::Follows,
        });
        Self {
            slip,
            servers: servers.collect(),
            dice,
            messages: Vec::new(),
            elected: BTreeMap::new(),
            committed: Vec::new(),
            next: 100,
            repaired: 0,
        }
    }

    fn fresh(&mut self) -> u64 {
        // Rounds count up from where they begin.
        self.next += 100;
        self.next
    }

    fn quorum(&self) -> usize {
        self.servers.len() / 2 + 1
    }

    fn broadcast(&mut self, from: usize, message: &Message) {
        for to in (0..self.servers.len()).filter(|to| *to != from) {
            self.send(from, to, message.clone());
        }
    }

    fn send(&mut self, from: usize, to: usize, message: Message) {
        if self.messages.len() == MESSAGES_MAX {
            let lost = self.dice.below(MESSAGES_MAX);
            self.messages.swap_remove(lost);
        }
        self.messages.push((from, to, message));
    }

    fn step(&mut self) -> Result<(), Breach> {
        let at = self.dice.below(self.servers.len());
        match self.dice.below(200) {
            0..=1 => self.crash(at, false),
            2..=5 if self.may_damage(at) => self.crash(at, true),
            6..=45 => self.act(at),
            _ if self.messages.is_empty() => {}
            _ => {
                let which = self.dice.below(self.messages.len());
                let (from, to, message) = match self.dice.below(10) {
                    0 => self.messages[which].clone(),
                    _ => self.messages.swap_remove(which),
                };
                self.take(from, to, message)?;
            }
        }
        Ok(())
    }

    /// Mostly less than a quorum is damaged at a time, or nothing would ever be repaired; but the rule holds
    /// whatever is damaged.
    fn may_damage(&mut self, at: usize) -> bool {
        let doubtful = self.servers.iter().filter(|server| server.in_doubt).count();
        self.servers[at].in_doubt || doubtful + 1 < self.quorum() || self.dice.below(50) == 0
    }

    /// A server's process ends, and the next one starts; `damaged`: some of what its log said last is
    /// not there any more.
    fn crash(&mut self, at: usize, damaged: bool) {
        let process = self.fresh();
        let configuration = configuration(self.servers.len());
        let server = &mut self.servers[at];
        server.process = process;
        if damaged {
            let entries = self.dice.below(server.log.len() + 1);
            let least = entries.checked_sub(1).map_or(1, |at| server.log[at].0);
            let term = least + self.dice.below((server.term - least) as usize + 1) as u64;
            server.forget(entries, term);
        }
        server.role = match server.in_doubt {
            false => Role::Follows,
            true => Role::Repairs {
                voters: Voters::new(id(at), &configuration, process),
                taken: None,
                kept: BTreeMap::new(),
            },
        };
    }

    /// What a server does by itself.
    fn act(&mut self, at: usize) {
        match &self.servers[at].role {
            Role::Repairs { .. } => self.inquire(at),
            Role::Leads(_) => {
                let more = self.servers[at].log.len() < ENTRIES_MAX && self.dice.below(3) > 0;
                self.lead(at, more);
            }
            // Most of the time it hears from its leader before its election timeout.
            Role::Follows | Role::Asks(_) if self.dice.below(8) > 0 => {}
            Role::Follows | Role::Asks(_) => self.campaign(at),
        }
    }

    fn inquire(&mut self, at: usize) {
        if let Role::Repairs { voters, .. } = &self.servers[at].role {
            let round = voters.round();
            self.broadcast(at, &Message::Question { round });
        }
    }

    /// Sends its log to everybody, with an entry more.
    fn lead(&mut self, at: usize, more: bool) {
        let fresh = self.fresh();
        let server = &mut self.servers[at];
        if more {
            server.log.push((server.term, fresh));
        }
        let append = Message::Append {
            term: server.term,
            log: Rc::new(server.log.clone()),
            commit: server.commit,
        };
        self.broadcast(at, &append);
    }

    fn campaign(&mut self, at: usize) {
        let server = &mut self.servers[at];
        server.term += 1;
        server.vote = Some(at);
        server.role = Role::Asks(vec![at]);
        let ask = Message::AskVote {
            process: server.process,
            term: server.term,
            last: last(&server.log),
        };
        self.broadcast(at, &ask);
    }

    fn take(&mut self, from: usize, at: usize, message: Message) -> Result<(), Breach> {
        if let Message::Question { round } = message {
            let server = &self.servers[at];
            let leads = matches!(server.role, Role::Leads(_));
            let answer = Message::Answer {
                round,
                term: server.term,
                in_doubt: server.in_doubt && self.slip != Slip::DoubtKeptSecret,
                leads,
                log: Rc::new(server.log.clone()),
            };
            self.send(at, from, answer);
            return Ok(());
        }
        if matches!(self.servers[at].role, Role::Repairs { .. }) {
            return self.take_answer(from, at, message);
        }
        let server = &mut self.servers[at];
        match message {
            Message::AskVote {
                process,
                term,
                last: theirs,
            } => {
                server.see(term);
                let free = server.vote.is_none_or(|vote| vote == from);
                if term == server.term && free && theirs >= last(&server.log) {
                    server.vote = Some(from);
                    self.send(at, from, Message::Vote { process, term });
                }
            }
            Message::Vote { process, term } => {
                let counts = process == server.process || self.slip == Slip::VoteOfAnotherProcess;
                if let Role::Asks(votes) = &mut server.role
                    && (term, counts) == (server.term, true)
                    && !votes.contains(&from)
                {
                    votes.push(from);
                    if votes.len() > self.servers.len() / 2 {
                        return self.elect(at);
                    }
                }
            }
            Message::Append { term, log, commit } => {
                server.see(term);
                if term < server.term {
                    return Ok(());
                }
                if matches!(server.role, Role::Leads(_)) {
                    return Err(
                        format!("server {at} hears of another leader of term {term}").into(),
                    );
                }
                server.role = Role::Follows;
                if !server.log.starts_with(&log) {
                    server.log = log.to_vec();
                }
                server.commit = server.commit.max(commit.min(log.len()));
                let length = log.len();
                self.send(at, from, Message::Ack { term, length });
            }
            Message::Ack { term, length } => {
                if let Role::Leads(matched) = &mut server.role
                    && term == server.term
                {
                    matched[from] = matched[from].max(length);
                    return self.commit(at);
                }
            }
            Message::Question { .. } | Message::Answer { .. } => {}
        }
        Ok(())
    }

    /// As [`ShardRepair`](super::super::requester::ShardRepair) does.
    fn take_answer(&mut self, from: usize, at: usize, message: Message) -> Result<(), Breach> {
        let server = &mut self.servers[at];
        let Message::Answer {
            round,
            term,
            in_doubt,
            leads,
            log,
        } = message
        else {
            return Ok(());
        };
        let Role::Repairs {
            voters,
            taken,
            kept,
        } = &mut server.role
        else {
            return Ok(());
        };
        match voters.take_answer(id(from), round, Term(term), in_doubt) {
            AnswerEffect::Void => return Ok(()),
            AnswerEffect::Counts if !in_doubt => {
                kept.insert(from, term);
            }
            AnswerEffect::AskAgain if self.slip == Slip::NobodyAskedAgain => {
                for (from, term) in kept {
                    voters.take_answer(id(*from), voters.round(), Term(*term), false);
                }
            }
            AnswerEffect::Counts | AnswerEffect::AskAgain => {}
        }
        let (last_term, length) = last(&log);
        let theirs = (Term(last_term), Index(length as u64));
        voters.take_log(id(from), !in_doubt, Some(theirs));
        // Also where a leader could be elected: the rule does not depend on that.
        let is_most_complete = voters
            .most_complete()
            .is_some_and(|best| !in_doubt && (best == theirs || self.slip == Slip::AnyLogTaken));
        if is_most_complete || leads && voters.may_follow(Term(term)) {
            if !log.starts_with(&server.log[..server.commit]) {
                return Err(format!(
                    "server {at} knows what is committed, and takes the log of {from} without"
                )
                .into());
            }
            server.log = log.to_vec();
            *taken = Some(term);
        }
        if is_most_complete || taken.is_some_and(|term| voters.may_follow(Term(term))) {
            server.term = server.term.max(voters.newest_term().0);
            server.vote = Some(at);
            server.in_doubt = false;
            server.role = Role::Follows;
            self.repaired += 1;
        }
        Ok(())
    }

    fn elect(&mut self, at: usize) -> Result<(), Breach> {
        let servers = self.servers.len();
        let server = &mut self.servers[at];
        let (term, this) = (server.term, (at, server.process));
        let first = *self.elected.entry(term).or_insert(this);
        if first != this {
            return Err(format!("term {term} has two leaders: {first:?} and {this:?}").into());
        }
        for (place, (entry, committed_in)) in self.committed.iter().enumerate() {
            if *committed_in < term && server.log.get(place) != Some(entry) {
                return Err(format!(
                    "{at} leads in term {term} without {entry:?}, which is committed"
                )
                .into());
            }
        }
        server.role = Role::Leads(vec![0; servers]);
        Ok(())
    }

    fn commit(&mut self, at: usize) -> Result<(), Breach> {
        let quorum = self.quorum();
        let server = &mut self.servers[at];
        let Role::Leads(matched) = &mut server.role else {
            return Ok(());
        };
        matched[at] = server.log.len();
        let mut lengths = matched.clone();
        lengths.sort_unstable_by(|a, b| b.cmp(a));
        let length = lengths[quorum - 1];
        // Only an entry of its own term (Raft paper, §5.4.2).
        if length <= server.commit || server.log[length - 1].0 != server.term {
            return Ok(());
        }
        server.commit = length;
        for (place, entry) in server.log[..length].iter().enumerate() {
            match self.committed.get_mut(place) {
                None => self.committed.push((*entry, server.term)),
                Some((known, term)) if known == entry => *term = server.term.min(*term),
                Some((known, _)) => {
                    return Err(
                        format!("{known:?} was committed, and {entry:?} in its place").into(),
                    );
                }
            }
        }
        Ok(())
    }
}

impl Server {
    /// All that its log said after so many entries, and of later terms, is gone.
    fn forget(&mut self, entries: usize, term: u64) {
        self.log.truncate(entries);
        self.commit = self.commit.min(entries);
        (self.term, self.vote, self.in_doubt) = (term, None, true);
    }

    fn see(&mut self, term: u64) {
        if term > self.term {
            (self.term, self.vote, self.role) = (term, None, Role::Follows);
        }
    }
}

fn last(log: &[Entry]) -> (u64, usize) {
    (log.last().map_or(0, |entry| entry.0), log.len())
}

/// What became of a walk: repairs and commits, or what was broken.
fn walk(seed: u64, slip: Slip) -> Result<(u64, usize), Breach> {
    let mut world = World::new(seed, slip);
    for _ in 0..STEPS {
        world.step()?;
    }
    Ok((world.repaired, world.committed.len()))
}

#[test]
fn no_term_has_two_leaders_and_nothing_committed_is_lost() {
    let wanted = std::env::var("ELECTIONS").ok();
    let walks = wanted.and_then(|n| n.parse().ok()).unwrap_or(WALKS);
    let (mut repaired, mut committed) = (0, 0);
    for seed in 0..walks {
        let done = walk(seed, Slip::None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        (repaired, committed) = (repaired + done.0, committed + done.1);
    }
    println!("{walks} walks: {repaired} repairs, {committed} entries committed");
    assert!(
        repaired > walks && committed as u64 > walks,
        "{repaired} {committed}"
    );
}

#[test]
fn a_repair_without_a_leader_needs_the_most_complete_log() {
    assert!((0..WALKS).any(|seed| walk(seed, Slip::AnyLogTaken).is_err()));
}

/// Elections step by step, in which each message arrives when the story wants it.
struct Story(World);

impl Story {
    fn begin(servers: usize, slip: Slip) -> Self {
        Self(World::of(servers, Dice(curia_fault::Rng(1)), slip))
    }

    /// The oldest message between these two arrives, then the answer.
    fn talk(&mut self, from: usize, to: usize) -> Result<(), Breach> {
        self.arrive(from, to)?;
        self.arrive(to, from)
    }

    fn arrive(&mut self, from: usize, to: usize) -> Result<(), Breach> {
        let messages = &mut self.0.messages;
        let at = messages.iter().position(|(f, t, _)| (*f, *t) == (from, to));
        match at {
            Some(at) => {
                let (_, _, message) = messages.remove(at);
                self.0.take(from, to, message)
            }
            None => Ok(()),
        }
    }

    /// Campaigns, and is heard by these alone.
    fn campaign(&mut self, at: usize, voters: &[usize]) -> Result<(), Breach> {
        self.0.messages.retain(|(from, ..)| *from != at);
        self.0.campaign(at);
        voters.iter().try_for_each(|voter| self.talk(at, *voter))
    }

    fn forget(&mut self, at: usize, term: u64) {
        self.0.crash(at, false);
        self.0.servers[at].forget(0, term);
        self.0.crash(at, false);
    }

    /// Asks these: a first time, anew when one of them is under repair, and for the log to follow.
    fn repair(&mut self, at: usize, others: &[usize]) -> Result<(), Breach> {
        for _ in 0..3 {
            self.0.inquire(at);
            others.iter().try_for_each(|other| self.talk(at, *other))?;
        }
        Ok(())
    }
}

/// 3 asks 4 for its vote in term 3. Both forget it, and come back in term 2. Now 4 votes for
/// somebody else in term 3, while its old vote reaches 3, which asks for votes in term 3 again.
fn a_vote_outlives_its_candidate(slip: Slip) -> Result<(), Breach> {
    let mut story = Story::begin(5, slip);
    story.campaign(0, &[1, 2])?;
    story.0.lead(0, false);
    story.0.campaign(3);
    story.0.servers[3].term = 3;
    story.0.messages.retain(|(from, ..)| *from != 3);
    let process = story.0.servers[3].process;
    let old_vote = Message::Vote { process, term: 3 };
    (story.0.servers[4].term, story.0.servers[4].vote) = (3, Some(3));
    story.forget(3, 1);
    story.forget(4, 1);
    story.0.messages.clear();
    story.repair(3, &[0, 1, 2, 4])?;
    story.repair(4, &[0, 1, 2, 3])?;
    assert!(!story.0.servers[3].in_doubt && !story.0.servers[4].in_doubt);
    story.0.messages.clear();
    story.campaign(3, &[1])?;
    story.0.take(4, 3, old_vote)?;
    story.campaign(2, &[0, 4])
}

/// 0 votes for 1 in term 3, and forgets it. It asks 2, 3 and 4, who know of term 2 only. Then 1 is
/// elected with the votes of 0 and 2, and forgets that too.
fn an_election_after_the_answers(slip: Slip) -> Result<(), Breach> {
    let mut story = Story::begin(5, slip);
    story.campaign(3, &[2, 4, 0, 1])?;
    story.0.messages.clear();
    story.campaign(1, &[0])?;
    story.forget(0, 1);
    story.0.inquire(0);
    for other in [2, 3, 4] {
        story.talk(0, other)?;
    }
    story.talk(1, 2)?;
    assert!(matches!(story.0.servers[1].role, Role::Leads(_)));
    story.forget(1, 1);
    story.talk(0, 1)?;
    story.0.inquire(0);
    story.talk(0, 3)?;
    story.0.messages.clear();
    story.campaign(4, &[0, 3])
}

/// 0 leads in term 2 and is cut off. 1 and 2 commit an entry in term 3, and forget all.
fn a_majority_forgets(slip: Slip) -> Result<(), Breach> {
    let mut story = Story::begin(3, slip);
    story.campaign(0, &[1])?;
    story.campaign(1, &[2])?;
    story.0.messages.clear();
    story.0.lead(1, true);
    story.talk(1, 2)?;
    assert_eq!(story.0.committed.len(), 1);
    story.forget(1, 1);
    story.forget(2, 1);
    story.0.messages.clear();
    story.repair(1, &[0, 2])?;
    story.repair(2, &[0, 1])?;
    story.0.messages.clear();
    story.0.lead(0, true);
    story.talk(0, 1)
}

/// A hundred thousand random walks each do not reach these cases, so they are scripted.
#[test]
fn each_part_of_the_rule_is_needed() {
    type Reported = fn(Slip) -> Result<(), Breach>;
    let stories: [(Slip, Reported); 3] = [
        (Slip::VoteOfAnotherProcess, a_vote_outlives_its_candidate),
        (Slip::NobodyAskedAgain, an_election_after_the_answers),
        (Slip::DoubtKeptSecret, a_majority_forgets),
    ];
    for (slip, reported) in stories {
        assert_eq!(reported(Slip::None), Ok(()), "{slip:?}");
        let why = reported(slip).expect_err("the story ends badly with this slip");
        println!("{slip:?}: {why}");
    }
}

/// With five servers, two that are under repair do not wait for each other for ever.
#[test]
fn two_of_five_do_not_wait_for_each_other() {
    let mut voters = Voters::new(id(0), &configuration(5), 70);
    let mut take_answer =
        |from, round, term, in_doubt| voters.take_answer(id(from), round, Term(term), in_doubt);
    for from in [1, 2, 3] {
        assert_eq!(take_answer(from, 70, 3, false), AnswerEffect::Counts);
    }
    assert_eq!(take_answer(4, 70, 1, true), AnswerEffect::AskAgain);
    assert_eq!(
        take_answer(1, 70, 3, false),
        AnswerEffect::Void,
        "it was asked before"
    );
    assert_eq!(take_answer(1, 71, 3, false), AnswerEffect::Counts);
    assert_eq!(take_answer(2, 71, 4, false), AnswerEffect::Counts);
    assert_eq!(take_answer(4, 71, 1, true), AnswerEffect::Counts);
    assert!(!voters.may_follow(Term(4)), "two are no quorum");
    voters.take_answer(id(3), 71, Term(4), false);
    assert!(!voters.may_follow(Term(3)), "2 knows a later term");
    assert!(voters.may_follow(Term(4)));
    assert_eq!(voters.newest_term(), Term(4));
}

/// With three, the two others must both be sure.
#[test]
fn without_a_sure_quorum_nobody_is_followed() {
    let mut voters = Voters::new(id(0), &configuration(3), 1);
    voters.take_answer(id(1), 1, Term(2), true);
    voters.take_answer(id(2), 2, Term(2), false);
    assert!(!voters.may_follow(Term(9)));
    voters.take_answer(id(1), 2, Term(2), false);
    assert!(voters.may_follow(Term(2)), "it was repaired since");
}

/// A voter that reports no last entry may have the only copy of a committed one.
#[test]
fn without_a_leader_each_sure_voter_must_report_its_log() {
    let mut voters = Voters::new(id(0), &configuration(4), 1);
    voters.take_answer(id(1), 1, Term(2), true);
    for from in [2, 3] {
        voters.take_answer(id(from), 2, Term(2), false);
    }
    voters.take_log(id(2), true, Some((Term(1), Index(9))));
    voters.take_log(id(3), true, None);
    assert_eq!(voters.most_complete(), None);
    voters.take_log(id(3), true, Some((Term(2), Index(5))));
    assert_eq!(voters.most_complete(), Some((Term(2), Index(5))));
    voters.withdraw(id(2));
    assert_eq!(voters.most_complete(), None);
}
