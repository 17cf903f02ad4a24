//! Messages that transfer snapshot chunks and the entries missing from a damaged log.
//!
//! The server that needs the data pulls it piece by piece, so neither transfer can crowd out Raft's own
//! messages. The data is the frame's blob.

use bytes::Bytes;

use crate::{
    Index, PeerSet, PeerSetStatus, Term, WireError, codec,
    entries::{self, Sequence},
    generated::wire as fb,
    limits,
};

/// Asks the leader for a piece of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotFetch {
    /// Last index the snapshot contains.
    pub index: Index,
    /// Term of the entry at `index`.
    pub term: Term,
    /// First byte wanted.
    pub offset: u64,
    /// How many bytes at most.
    pub length: u32,
}

/// A piece of a snapshot; its bytes are the frame's blob.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// Last index the snapshot contains.
    pub index: Index,
    /// Term of the entry at `index`.
    pub term: Term,
    /// First byte sent.
    pub offset: u64,
    /// Total length of the snapshot, bytes.
    pub total: u64,
    /// CRC32C of the blob.
    pub crc: u32,
    /// There is no such snapshot (any more): ask for a newer one.
    pub missing: bool,
}

/// Asks a peer for the entries that a damaged record held.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntriesFetch {
    /// First index wanted.
    pub first: Index,
    /// Last index wanted; 0 for all the peer has.
    pub last: Index,
    /// The entry after the gap, which the peer must hold with the same term (log matching); 0 for none.
    pub next_index: Index,
    /// Term of the entry at `next_index`.
    pub next_term: Term,
    /// Which round of requests this belongs to; the answer repeats it.
    pub round: u64,
    /// Requests a snapshot that reaches `first`, whatever the peer's log holds. A peer without such a
    /// snapshot takes one.
    pub image: bool,
    /// The requester's commit index: the lost entries up to it are committed, so any server's committed
    /// entries match them. 0 from servers that do not send it.
    pub commit: Index,
    /// The voters that run are too few to elect a leader, so a follower serves its tail too.
    pub leaderless: bool,
}

/// One log entry in its wire form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireEntry {
    /// Its index.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// eraftpb entry type.
    pub kind: u32,
    /// Its bytes, a slice of the frame's blob.
    pub data: Bytes,
}

/// The entries asked for; their bytes are the frame's blob.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntriesChunk {
    /// The answering server's term.
    pub term: Term,
    /// The answering server's commit index.
    pub commit: Index,
    /// The answering server's last index.
    pub last_index: Index,
    /// Whether the answering server is the leader in `term`.
    pub leader: bool,
    /// The answering server cannot prove that its entries are the ones that were lost.
    pub refused: bool,
    /// Reason for the refusal.
    pub reason: String,
    /// The entries.
    pub entries: Vec<WireEntry>,
    /// Last index of the peer's snapshot if the requested entries are only there; 0 otherwise.
    pub image_index: Index,
    /// Term of the entry at `image_index`.
    pub image_term: Term,
    /// The peer's log starts before the gap and does not hold the entry after it.
    pub other_history: bool,
    /// The round of the request.
    pub round: u64,
    /// The peer is under repair itself, and may have forgotten a later term than `term`.
    pub in_doubt: bool,
    /// Term of the entry at `last_index`, in the answer to a [leaderless](EntriesFetch::leaderless) request; 0 otherwise.
    pub last_term: Term,
}

impl SnapshotFetch {
    /// Verifies and decodes the message.
    pub fn decode(bytes: &Bytes) -> Result<Self, WireError> {
        const WHAT: &str = "image fetch";
        let fetch = codec::root::<fb::ImageFetch>(WHAT, bytes)?;
        let length = fetch.length();
        codec::at_most(
            "image chunk",
            length as usize,
            limits::SNAPSHOT_CHUNK_BYTES_MAX,
        )?;
        Ok(Self {
            index: codec::index(WHAT, fetch.index())?,
            term: codec::term(WHAT, fetch.term())?,
            offset: fetch.offset(),
            length,
        })
    }

    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        codec::encoded(|builder| {
            let args = fb::ImageFetchArgs {
                index: self.index.0,
                term: self.term.0,
                offset: self.offset,
                length: self.length,
            };
            let fetch = fb::ImageFetch::create(builder, &args);
            builder.finish_minimal(fetch);
        })
    }
}

impl SnapshotChunk {
    const WHAT: &str = "image chunk";

    /// Verifies and decodes the message. The blob must still be checked with [`Self::check`].
    pub fn decode(bytes: &Bytes) -> Result<Self, WireError> {
        let chunk = codec::root::<fb::ImageChunk>(Self::WHAT, bytes)?;
        let (offset, total) = (chunk.offset(), chunk.total());
        if offset > total {
            let why = format_args!("byte {offset} of a snapshot of {total} bytes");
            return Err(codec::malformed(Self::WHAT, why));
        }
        Ok(Self {
            index: codec::index(Self::WHAT, chunk.index())?,
            term: codec::term(Self::WHAT, chunk.term())?,
            offset,
            total,
            crc: chunk.crc(),
            missing: chunk.missing(),
        })
    }

    /// Checks the frame's blob: its CRC matches, it is within the chunk limit and it fits in the snapshot.
    pub fn check(&self, blob: &[u8]) -> Result<(), WireError> {
        codec::at_most(Self::WHAT, blob.len(), limits::SNAPSHOT_CHUNK_BYTES_MAX)?;
        if blob.len() as u64 > self.total - self.offset.min(self.total) {
            let (length, offset, total) = (blob.len(), self.offset, self.total);
            let why = format_args!("{length} bytes at {offset} of a snapshot of {total} bytes");
            return Err(codec::malformed(Self::WHAT, why));
        }
        if crc32c::crc32c(blob) != self.crc {
            return Err(WireError::Checksum(Self::WHAT));
        }
        Ok(())
    }

    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        codec::encoded(|builder| {
            let args = fb::ImageChunkArgs {
                index: self.index.0,
                term: self.term.0,
                offset: self.offset,
                total: self.total,
                crc: self.crc,
                missing: self.missing,
            };
            let chunk = fb::ImageChunk::create(builder, &args);
            builder.finish_minimal(chunk);
        })
    }
}

impl EntriesFetch {
    /// Whether this requests the tail of the log.
    pub fn is_for_tail(&self) -> bool {
        !self.image && self.next_index.0 == 0
    }

    /// Verifies and decodes the message.
    pub fn decode(bytes: &Bytes) -> Result<Self, WireError> {
        const WHAT: &str = "entries fetch";
        let fetch = codec::root::<fb::EntriesFetch>(WHAT, bytes)?;
        let read = Self {
            first: codec::index(WHAT, fetch.first())?,
            last: codec::index(WHAT, fetch.last())?,
            next_index: codec::index(WHAT, fetch.next_index())?,
            next_term: codec::term(WHAT, fetch.next_term())?,
            round: fetch.round(),
            image: fetch.image(),
            commit: codec::index(WHAT, fetch.commit())?,
            leaderless: fetch.leaderless(),
        };
        if read.first.0 == 0 || (read.last.0 != 0 && read.last < read.first) {
            let why = format_args!("entries {} to {} are not a range", read.first, read.last);
            return Err(codec::malformed(WHAT, why));
        }
        Ok(read)
    }

    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        codec::encoded(|builder| {
            let args = fb::EntriesFetchArgs {
                first: self.first.0,
                last: self.last.0,
                next_index: self.next_index.0,
                next_term: self.next_term.0,
                round: self.round,
                image: self.image,
                leaderless: self.leaderless,
                commit: self.commit.0,
            };
            let fetch = fb::EntriesFetch::create(builder, &args);
            builder.finish_minimal(fetch);
        })
    }
}

impl EntriesChunk {
    const WHAT: &str = "entries chunk";

    /// Verifies and decodes the message; entry bytes are slices of `blob`, each checked against its CRC.
    /// Indexes must be contiguous and terms must not decrease.
    pub fn decode(payload: &Bytes, blob: &Bytes) -> Result<Self, WireError> {
        let chunk = codec::root::<fb::EntriesChunk>(Self::WHAT, payload)?;
        Ok(Self {
            term: codec::term(Self::WHAT, chunk.term())?,
            commit: codec::index(Self::WHAT, chunk.commit())?,
            last_index: codec::index(Self::WHAT, chunk.last_index())?,
            leader: chunk.leader(),
            refused: chunk.refused(),
            reason: codec::text("reason", chunk.reason(), limits::MESSAGE_BYTES_MAX)?,
            entries: Self::read_entries(&chunk, blob)?,
            image_index: codec::index(Self::WHAT, chunk.image_index())?,
            image_term: codec::term(Self::WHAT, chunk.image_term())?,
            other_history: chunk.other_history(),
            round: chunk.round(),
            in_doubt: chunk.in_doubt(),
            last_term: codec::term(Self::WHAT, chunk.last_term())?,
        })
    }

    fn read_entries(
        chunk: &fb::EntriesChunk<'_>,
        blob: &Bytes,
    ) -> Result<Vec<WireEntry>, WireError> {
        let Some(headers) = chunk.entries().filter(|headers| !headers.is_empty()) else {
            return Ok(Vec::new());
        };
        if headers.len() > limits::ENTRIES_PER_MESSAGE_MAX {
            let (count, max) = (headers.len(), limits::ENTRIES_PER_MESSAGE_MAX);
            let why = format_args!("{count} entries are over the limit of {max}");
            return Err(codec::malformed(Self::WHAT, why));
        }
        let Some(before) = headers.get(0).index().checked_sub(1) else {
            return Err(codec::malformed(Self::WHAT, "an entry of index 0"));
        };
        let last_term = codec::term(Self::WHAT, chunk.term())?;
        let mut sequence = Sequence::after(Self::WHAT, (Index(before), Term(0)), last_term);
        let mut read = Vec::with_capacity(headers.len());
        for header in headers {
            sequence.check(header.index(), header.term())?;
            entries::kind(Self::WHAT, header.kind())?;
            read.push(WireEntry {
                index: Index(header.index()),
                term: Term(header.term()),
                kind: header.kind(),
                data: entries::data(Self::WHAT, header, blob)?,
            });
        }
        Ok(read)
    }

    /// Encodes payload and blob.
    ///
    /// # Panics
    ///
    /// If the entries do not fit a frame; ask for fewer at a time.
    pub fn encode(&self) -> (Bytes, Bytes) {
        self.encode_with(None)
    }

    /// The answering server's peer set in an encoded chunk, if it has one.
    #[doc(hidden)]
    pub fn decode_peers(payload: &Bytes) -> Result<Option<PeerSetStatus>, WireError> {
        let chunk = codec::root::<fb::EntriesChunk>(Self::WHAT, payload)?;
        let status = |encoded| {
            Ok(PeerSetStatus {
                committed: PeerSet::decode(&codec::shared(payload, Some(encoded)))?,
                changing: chunk.changing(),
            })
        };
        chunk.peer_set().map(status).transpose()
    }

    /// [`Self::encode`], with the answering server's peer set.
    #[doc(hidden)]
    pub fn encode_with(&self, peers: Option<&PeerSetStatus>) -> (Bytes, Bytes) {
        let peer_set = peers.map(|peers| peers.committed.encode());
        let mut blob = Vec::with_capacity(self.entries.iter().map(|e| e.data.len()).sum());
        let mut headers = Vec::with_capacity(self.entries.len());
        for entry in &self.entries {
            let (index, term) = (entry.index.0, entry.term.0);
            let header = entries::header(index, term, entry.kind, &entry.data, blob.len());
            headers.push(header);
            blob.extend_from_slice(&entry.data);
        }
        let payload = codec::encoded(|builder| {
            let reason = codec::cut(&self.reason, limits::MESSAGE_BYTES_MAX);
            let args = fb::EntriesChunkArgs {
                term: self.term.0,
                commit: self.commit.0,
                last_index: self.last_index.0,
                leader: self.leader,
                refused: self.refused,
                reason: Some(builder.create_string(reason)),
                entries: Some(builder.create_vector(&headers)),
                image_index: self.image_index.0,
                image_term: self.image_term.0,
                other_history: self.other_history,
                round: self.round,
                in_doubt: self.in_doubt,
                last_term: self.last_term.0,
                peer_set: peer_set.as_ref().map(|bytes| codec::put(builder, bytes)),
                changing: peers.is_some_and(|peers| peers.changing),
            };
            let chunk = fb::EntriesChunk::create(builder, &args);
            builder.finish_minimal(chunk);
        });
        (payload, Bytes::from(blob))
    }
}
