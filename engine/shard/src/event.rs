//! The inputs (events) and outputs (effects) of an executor's sans-io core.

use bytes::Bytes;
use curia_consensus::{Configuration, Outgoing};
use curia_fault::mutant;
use curia_fsm::TxnOutcome;
use curia_io::{FileDone, FileOp, LogDone, LogOp};
use curia_query::Document;
use curia_state::{KvKeys, KvList, KvRow};
use wire::{
    ClusterStatus, EntriesChunk, EntriesFetch, Failure, FailureKind, ImageChunk, ImageFetch, Index,
    Lsn, Query, RaftEnvelope, ServerId, ShardId, Term,
};

use crate::history::Changes;

/// The event loop's id of a pending request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// What a client may ask of a shard.
#[derive(Debug)]
pub enum Request {
    /// An encoded command.
    Write(Bytes),
    /// A read.
    Read(Query),
}

/// Something that happened.
#[derive(Debug)]
pub enum Event {
    /// A request arrived; it is answered exactly once.
    Request {
        /// Who waits.
        ticket: Ticket,
        /// Which shard.
        shard: ShardId,
        /// For what.
        request: Request,
    },
    /// Nobody waits any longer for the answers to these reads: their places are free.
    Cancel {
        /// Which shard they were asked of.
        shard: ShardId,
        /// Their names; answered ones among them are passed over.
        tickets: Vec<Ticket>,
    },
    /// Raft messages arrived.
    Peer {
        /// From whom.
        from: ServerId,
        /// For which shard.
        shard: ShardId,
        /// The messages.
        messages: Vec<RaftEnvelope>,
    },
    /// The connection to a peer broke.
    PeerDown {
        /// Which.
        server: ServerId,
    },
    /// A log operation ended.
    Log(LogDone),
    /// A background file operation ended.
    File(FileDone),
    /// A peer wants a piece of a snapshot.
    ImageFetch {
        /// Who.
        from: ServerId,
        /// Of which shard.
        shard: ShardId,
        /// Which piece.
        fetch: ImageFetch,
    },
    /// A piece of a snapshot arrived.
    ImageChunk {
        /// From whom.
        from: ServerId,
        /// Of which shard.
        shard: ShardId,
        /// What it is.
        chunk: ImageChunk,
        /// Its bytes.
        bytes: Bytes,
    },
    /// A peer lost entries and asks for them.
    EntriesFetch {
        /// Who.
        from: ServerId,
        /// Of which shard.
        shard: ShardId,
        /// Which.
        fetch: EntriesFetch,
    },
    /// Entries that this server lost arrived, or a peer's word that it has none to give.
    EntriesChunk {
        /// From whom.
        from: ServerId,
        /// Of which shard.
        shard: ShardId,
        /// The entries.
        chunk: EntriesChunk,
    },
    /// Other bounds for compaction from now on.
    Compaction(CompactionBounds),
    /// Time may have passed. (Every turn looks at the clock; this only makes one happen.)
    Wake,
    /// Nothing else is under way on this executor.
    Rest,
    /// The server is stopping: answer what waits, mark the log's tail durable.
    Shutdown,
}

/// Bounds of compaction that may change while the server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionBounds {
    /// Entries applied since the last snapshot that call for a new one at the next look.
    pub threshold_entries: u64,
    /// Between two looks, ns. The next one comes at once.
    pub interval_ns: u64,
    /// Entries kept in memory behind a snapshot, at most.
    pub trailing_entries_max: u64,
}

/// What a read found.
#[derive(Debug)]
pub struct ReadAnswer {
    /// `X-Consul-Index`.
    pub index: Index,
    /// `X-Consul-KnownLeader`.
    pub known_leader: bool,
    /// `X-Consul-LastContact`, ms.
    pub last_contact_ms: u64,
    /// The last entry that it knows of.
    pub applied: Index,
    /// What.
    pub body: ReadBody,
}

/// What was read.
#[derive(Debug)]
pub enum ReadBody {
    /// One key.
    Row(Option<KvRow>),
    /// A listing, as a cursor over one point in time.
    List(KvList),
    /// Key names, likewise.
    Keys(KvKeys),
    /// The cluster.
    Status(ClusterStatus),
    /// A transaction that only reads.
    Txn(TxnOutcome),
    /// The JSON result of a query about records; for a long list, its beginning.
    Document(Document),
    /// What a watch is told.
    Changes(Changes),
}

/// Answer to a request.
#[derive(Debug)]
pub enum Reply {
    /// A write was committed and applied.
    Written {
        /// Whether it took effect (cas and the like).
        ok: bool,
        /// Its index.
        index: Index,
    },
    /// A transaction was committed and applied, or all of it refused.
    Txn {
        /// Its index.
        index: Index,
        /// What it came to.
        outcome: Box<TxnOutcome>,
    },
    /// A command was committed and applied, and has more to say than a word.
    Document {
        /// Its index.
        index: Index,
        /// What it says.
        json: Bytes,
    },
    /// A read.
    Read(ReadAnswer),
}

/// An answer that may go out.
#[derive(Debug)]
pub struct Answered {
    /// To whom.
    pub ticket: Ticket,
    /// What.
    pub result: Result<Reply, Failure>,
    /// Answered under the leader's lease, which ends at this moment; see [`Answered::leave`].
    pub lease_until_ns: Option<u64>,
}

impl Answered {
    /// What leaves at this moment, by the clock read just before. The lease may have run out while the
    /// answer was made (a pause): then whoever asked has to ask again.
    #[must_use]
    pub fn leave(mut self, now_ns: u64) -> Self {
        let ended = self.lease_until_ns.is_some_and(|until| until <= now_ns);
        if ended && !mutant!(LeaseWithoutRecheck) {
            self.result = Err(Failure::new(
                FailureKind::NotLeader,
                "the leader's lease ran out while it answered",
            ));
        }
        self
    }
}

/// A notification for the event loop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// This server leads the shard, or no more.
    Leader {
        /// The shard.
        shard: ShardId,
        /// Whether it leads now.
        leads: bool,
    },
    /// The peer set changed.
    Configuration(Configuration),
    /// A line for the operator's log.
    Warn(String),
    /// Likewise.
    Info(String),
}

/// Everything a turn asks for.
#[derive(Debug, Default)]
pub struct Effects {
    /// Log writes and the like, to be submitted together.
    pub log: Vec<LogOp>,
    /// Background file work, in order.
    pub files: Vec<FileOp>,
    /// Raft messages, by peer and shard in order.
    pub raft: Vec<(ServerId, ShardId, RaftEnvelope)>,
    /// Snapshot and repair traffic.
    pub transfers: Vec<(ServerId, ShardId, Transfer)>,
    /// Answers.
    pub answers: Vec<Answered>,
    /// Notices.
    pub notices: Vec<Notice>,
    /// The server cannot go on: say this and stop.
    pub fatal: Option<String>,
    /// There is more to do at once: another turn is due when the executor has looked around.
    pub again: bool,
    /// What the turn decided, for an observer (the simulator); recorded only if this is `Some`.
    pub trace: Option<Box<Trace>>,
}

/// The decisions of turns, for an observer: a checker compares them among servers. A server without an
/// observer pays one branch for each proposed batch and applied run.
#[derive(Debug, Default)]
pub struct Trace {
    /// Requests that were given a place in the log, and at which term.
    pub proposed: Vec<(ShardId, Ticket, Index, Term)>,
    /// Entries that were applied, in order.
    pub applied: Vec<(ShardId, Index, Term, Bytes)>,
    /// States that were replaced by a snapshot as of this index.
    pub installed: Vec<(ShardId, Index)>,
}

/// Snapshot and repair messages.
#[derive(Debug)]
pub enum Transfer {
    /// Asks for a piece of a snapshot.
    ImageFetch(ImageFetch),
    /// A piece of a snapshot.
    ImageChunk(ImageChunk, Bytes),
    /// Lost entries.
    EntriesChunk(EntriesChunk),
}

impl Effects {
    /// Sends a raft message. What it promises must be durable already; this is asserted here, on the way
    /// out, as well as where the decision is made.
    pub fn send(&mut self, shard: ShardId, outgoing: Outgoing, durable: Lsn) {
        assert!(
            outgoing.requires <= durable,
            "a message that needs batch {} would leave while only {} is durable",
            outgoing.requires,
            durable
        );
        self.raft.push((outgoing.to, shard, outgoing.envelope));
    }

    /// Refuses a request, or says that its outcome is unknown.
    pub fn fail(&mut self, ticket: Ticket, failure: Failure) {
        self.answers.push(Answered {
            ticket,
            result: Err(failure),
            lease_until_ns: None,
        });
    }

    /// Answers a read.
    pub fn read(&mut self, ticket: Ticket, answer: ReadAnswer, lease_until_ns: Option<u64>) {
        self.answers.push(Answered {
            ticket,
            result: Ok(Reply::Read(answer)),
            lease_until_ns,
        });
    }
}

/// What a local caller gets.
pub type Outcome = Result<Reply, Failure>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_answer_leaves_after_the_lease_it_was_made_under() {
        let left = |lease_until_ns, now_ns| {
            let (ok, index) = (true, Index(1));
            let answered = Answered {
                ticket: Ticket(1),
                result: Ok(Reply::Written { ok, index }),
                lease_until_ns,
            };
            answered.leave(now_ns).result.is_ok()
        };
        assert!(left(None, 100) && left(Some(101), 100));
        assert!(!left(Some(100), 100) && !left(Some(99), 100));
    }
}
