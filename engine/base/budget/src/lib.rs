//! The memory budget: what all caches, queues, buffers and unsent results of a process may take together.
//!
//! Whatever grows with clients or with the state holds a [`Charge`] of its [`Kind`]. The budget only counts. Each
//! holder asks for [room](Budget::room_bytes), and then evicts, waits or refuses.
//!
//! Three rules decide the room of a kind:
//!
//! 1. It never takes more than its share, so that one kind cannot exclude the others.
//! 2. All kinds together stay within the budget. Caches do not count against other kinds, because they are evicted.
//! 3. It always has its share of an eighth of the budget, so that a server works while it holds two states.
//!
//! Beyond that, connections may [borrow](Budget::lend) memory that the state does not use yet. Results that are kept for
//! an outage are [protected](Protection): they count like a kind of their own that is no cache.
//!
//! Time is divided between clients by a [`FairQueue`].
//!
//! Internal to curia: this API may change in any release.

mod credit;
mod fair_queue;
mod lru;
pub mod shared_writes;
#[cfg(test)]
mod tests;

use std::sync::{
    Arc, LazyLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use bytes::Bytes;
pub use credit::Credit;
pub use fair_queue::{ClientId, FairQueue, Place};
pub use lru::{IDLE_MAX, Lru, OUTAGE_IDLE_MAX, RECENT_ENTRIES_MAX, SWEEP_INTERVAL};

/// The size of a budget without a limit, bytes. No sum of charges overflows with it.
const UNLIMITED_BYTES: usize = 1 << 56;
/// Each kind has its share of this fraction of the budget, whatever the others take.
const GUARANTEED_DIVISOR: usize = 8;
/// Protected memory may take the budget divided by this.
const PROTECTED_DIVISOR: usize = 2;
/// [`Charge::follow`] counts less than this too much, bytes.
const STEP_BYTES: usize = 16 * 1024;
/// Shortest buffer that [`Budget::charge_buffer`] counts, bytes. The charge of its connection covers a shorter one.
pub const HELD_BYTES_MIN: usize = 16 * 1024;

/// What memory is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Cached results of catalog queries, and what is derived from them. It has the name of its gauge.
    Views,
    /// DNS answers. A cache.
    Dns,
    /// Compressed responses. A cache.
    Compression,
    /// The outlines of lists that client agents hold, from which deltas are made. A cache.
    Deltas,
    /// Resolved tokens. A cache.
    Tokens,
    /// Compiled regular expressions. A cache.
    Patterns,
    /// Open connections, and the blocking queries and watches on them.
    Connections,
    /// Requests in flight, with their bodies.
    Requests,
    /// Results that their clients have not read yet.
    Responses,
    /// Pieces of long results that have come from another executor or server, and wait for their readers.
    Forwarded,
    /// Log entries in memory and on their way to other servers, and audit events that wait for their file.
    Log,
    /// The changes that are kept for watches.
    History,
    /// Rows beyond the capacity: those of a restore or of a received Raft snapshot, and former rows in views.
    SecondCopy,
}

impl Kind {
    /// Every kind.
    pub const ALL: [Self; 13] = [
        Self::Views,
        Self::Dns,
        Self::Compression,
        Self::Deltas,
        Self::Tokens,
        Self::Patterns,
        Self::Connections,
        Self::Requests,
        Self::Responses,
        Self::Forwarded,
        Self::Log,
        Self::History,
        Self::SecondCopy,
    ];

    /// The name of its gauge.
    pub const fn gauge(self) -> &'static str {
        match self {
            Self::Views => "curia.memory.budget.views_bytes",
            Self::Dns => "curia.memory.budget.dns_bytes",
            Self::Compression => "curia.memory.budget.compression_bytes",
            Self::Deltas => "curia.memory.budget.deltas_bytes",
            Self::Tokens => "curia.memory.budget.tokens_bytes",
            Self::Patterns => "curia.memory.budget.patterns_bytes",
            Self::Connections => "curia.memory.budget.connections_bytes",
            Self::Requests => "curia.memory.budget.requests_bytes",
            Self::Responses => "curia.memory.budget.responses_bytes",
            Self::Forwarded => "curia.memory.budget.forwarded_bytes",
            Self::Log => "curia.memory.budget.log_bytes",
            Self::History => "curia.memory.budget.history_bytes",
            Self::SecondCopy => "curia.memory.budget.second_copy_bytes",
        }
    }

    /// Its name in that gauge.
    pub fn name(self) -> &'static str {
        let name = self.gauge().trim_start_matches("curia.memory.budget.");
        name.trim_end_matches("_bytes")
    }

    /// It may take the budget divided by this.
    const fn divisor(self) -> usize {
        match self {
            // They have bounds of their own, and only take room from the others.
            Self::Log | Self::History | Self::SecondCopy => 1,
            Self::Views | Self::Connections => 2,
            Self::Dns | Self::Requests | Self::Responses => 4,
            Self::Forwarded => 8,
            Self::Compression | Self::Deltas | Self::Tokens | Self::Patterns => 16,
        }
    }

    const fn is_cache(self) -> bool {
        matches!(
            self,
            Self::Views
                | Self::Dns
                | Self::Compression
                | Self::Deltas
                | Self::Tokens
                | Self::Patterns
        )
    }
}

/// A budget. Clones count together, on any thread.
#[derive(Clone, Debug)]
pub struct Budget(Arc<Counters>);

#[derive(Debug)]
struct Counters {
    bytes: AtomicUsize,
    /// See [`Budget::limit_caches`].
    caches_bytes: AtomicUsize,
    /// The sum of all [`Protection`]s.
    protected_bytes: AtomicUsize,
    /// What connections may take beyond their share, and beyond the budget.
    lent_bytes: AtomicUsize,
    /// See [`Budget::set_overdraft`].
    overdraft_bytes: AtomicUsize,
    /// What connections have borrowed and must free.
    recalled_bytes: AtomicUsize,
    used: [AtomicUsize; Kind::ALL.len()],
}

impl Default for Budget {
    /// A budget without a limit.
    fn default() -> Self {
        Self::new(UNLIMITED_BYTES)
    }
}

impl Budget {
    /// A budget of its own.
    pub fn new(bytes: usize) -> Self {
        Self(Arc::new(Counters {
            bytes: bytes.min(UNLIMITED_BYTES).into(),
            caches_bytes: UNLIMITED_BYTES.into(),
            protected_bytes: 0.into(),
            lent_bytes: 0.into(),
            overdraft_bytes: 0.into(),
            recalled_bytes: 0.into(),
            used: Default::default(),
        }))
    }

    /// The budget of this process. It has no limit until an agent sets one.
    pub fn process() -> &'static Self {
        static PROCESS: LazyLock<Budget> = LazyLock::new(Budget::default);
        &PROCESS
    }

    /// Changes its size. The holders of charges adapt when they next ask for room.
    pub fn set_bytes(&self, bytes: usize) {
        self.0.bytes.store(bytes.min(UNLIMITED_BYTES), Relaxed);
    }

    /// Gives compressed responses, and the [entries that nobody uses](Self::unused_bytes_max), no more than they would
    /// have of a budget of `bytes`.
    pub fn limit_caches(&self, bytes: usize) {
        self.0.caches_bytes.store(bytes, Relaxed);
    }

    /// What a cache may keep of entries that nobody uses.
    pub fn unused_bytes_max(&self, kind: Kind) -> usize {
        let bytes = self.0.bytes.load(Relaxed);
        bytes.min(self.0.caches_bytes.load(Relaxed)) / kind.divisor()
    }

    /// A protection of nothing.
    pub fn protection(&self) -> Protection {
        Protection {
            budget: self.clone(),
            bytes: 0,
        }
    }

    /// Lets connections take `bytes` from outside the budget. If that is less than they have borrowed, the difference is
    /// [recalled](Self::take_recalled_bytes).
    pub fn lend(&self, bytes: usize) {
        let before = self.0.lent_bytes.swap(bytes, Relaxed);
        let overdraft = self.0.overdraft_bytes.load(Relaxed);
        let recalled = self
            .borrowed_of(before + overdraft)
            .saturating_sub(bytes + overdraft);
        self.0.recalled_bytes.fetch_add(recalled, Relaxed);
    }

    /// Lets connections exceed their room by `bytes`. That memory is not recalled, and takes room from the other kinds.
    pub fn set_overdraft(&self, bytes: usize) {
        self.0.overdraft_bytes.store(bytes, Relaxed);
    }

    /// What connections may take without an overdraft, if the other kinds leave it.
    pub fn connections_bytes_max(&self) -> usize {
        self.0.bytes.load(Relaxed) / Kind::Connections.divisor() + self.0.lent_bytes.load(Relaxed)
    }

    /// The memory of connections that the caller must free.
    pub fn take_recalled_bytes(&self) -> usize {
        self.0.recalled_bytes.swap(0, Relaxed)
    }

    fn borrowed_of(&self, lent_bytes: usize) -> usize {
        let share = self.0.bytes.load(Relaxed) / Kind::Connections.divisor();
        lent_bytes.min(self.used_bytes(Kind::Connections).saturating_sub(share))
    }

    /// Its size; `None` without a limit.
    pub fn bytes(&self) -> Option<usize> {
        Some(self.0.bytes.load(Relaxed)).filter(|bytes| *bytes < UNLIMITED_BYTES)
    }

    /// The sum of the charges of a kind.
    pub fn used_bytes(&self, kind: Kind) -> usize {
        self.0.used[kind as usize].load(Relaxed)
    }

    /// The sum of the charges that no eviction frees.
    pub fn pinned_bytes(&self) -> usize {
        let kinds = Kind::ALL.into_iter().filter(|kind| !kind.is_cache());
        let charged: usize = kinds.map(|kind| self.used_bytes(kind)).sum();
        charged + self.0.protected_bytes.load(Relaxed)
    }

    /// How much more a kind may take. It is negative by as much as the kind should free.
    pub fn room_bytes(&self, kind: Kind) -> isize {
        let (bytes, own) = (self.0.bytes.load(Relaxed), self.used_bytes(kind));
        let all = match kind.is_cache() {
            true => Kind::ALL.map(|kind| self.used_bytes(kind)).iter().sum(),
            false => self.pinned_bytes(),
        };
        let left = |most: usize, used: usize| most as isize - used as isize;
        let (share, own) = match kind {
            Kind::Compression => (self.unused_bytes_max(kind), own),
            Kind::Views => {
                let protected = self.0.protected_bytes.load(Relaxed);
                (bytes / kind.divisor(), own.saturating_sub(protected))
            }
            _ => (bytes / kind.divisor(), own),
        };
        let lent = self.0.lent_bytes.load(Relaxed);
        let room = match kind {
            Kind::Connections => left(share + lent, own).min(left(bytes + lent, all)),
            _ => left(share, own).min(left(bytes + self.borrowed_of(lent), all)),
        };
        let overdraft = match kind {
            Kind::Connections => self.0.overdraft_bytes.load(Relaxed),
            _ => 0,
        };
        room.max(left(share / GUARANTEED_DIVISOR, own)) + overdraft as isize
    }

    /// Whether a kind may take any more.
    pub fn has_room(&self, kind: Kind) -> bool {
        self.room_bytes(kind) > 0
    }

    /// Whether a kind has taken more than what it may take divided by `divisor`.
    pub fn is_used_beyond(&self, kind: Kind, divisor: usize) -> bool {
        ((divisor - 1) * self.used_bytes(kind)) as isize > self.room_bytes(kind)
    }

    /// Whether clients that do not read their results hold so much that they should be disconnected.
    pub fn has_too_much_unread(&self) -> bool {
        // They may also hold former versions of a cached result, which no eviction frees.
        let is_pinned = -self.room_bytes(Kind::Views) > self.used_bytes(Kind::Views) as isize / 4;
        is_pinned || !self.has_room(Kind::Responses) || !self.has_room(Kind::Forwarded)
    }

    /// Counts memory, whether or not there is room.
    pub fn charge(&self, kind: Kind, bytes: usize) -> Charge {
        // The reference count changes now, and again when the charge is dropped.
        shared_writes::count(2);
        let mut charge = Charge {
            budget: self.clone(),
            kind,
            bytes: 0,
        };
        charge.set(bytes);
        charge
    }

    /// Counts memory if its kind has any room. So a kind exceeds its room by at most one charge for each thread, and
    /// nothing is too large to be admitted.
    pub fn try_charge(&self, kind: Kind, bytes: usize) -> Option<Charge> {
        self.has_room(kind).then(|| self.charge(kind, bytes))
    }

    /// Counts a buffer until its last reference is dropped.
    pub fn charge_buffer(&self, kind: Kind, buffer: Bytes) -> Bytes {
        match buffer.len() {
            ..HELD_BYTES_MIN => buffer,
            bytes => self.charge(kind, bytes).attach(buffer),
        }
    }
}

/// Marks memory that is charged as [`Kind::Views`] as not to be evicted, until it is dropped. That memory leaves the
/// share of its kind free, and takes room from all kinds.
#[derive(Debug)]
pub struct Protection {
    budget: Budget,
    bytes: usize,
}

impl Protection {
    /// The most that should be protected.
    pub fn bytes_max(&self) -> usize {
        self.budget.0.bytes.load(Relaxed) / PROTECTED_DIVISOR
    }

    /// Changes what it protects.
    pub fn set(&mut self, bytes: usize) {
        let protected = &self.budget.0.protected_bytes;
        protected.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
        self.bytes = bytes;
    }
}

impl Drop for Protection {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// A part of a [`Budget`], until it is dropped.
#[derive(Debug)]
pub struct Charge {
    budget: Budget,
    kind: Kind,
    bytes: usize,
}

impl Charge {
    /// The budget that it is part of.
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// What it counts.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether its kind may take any more.
    pub fn has_room(&self) -> bool {
        self.budget.has_room(self.kind)
    }

    /// Changes what it counts.
    pub fn set(&mut self, bytes: usize) {
        if bytes != self.bytes {
            let used = &self.budget.0.used[self.kind as usize];
            used.fetch_add(bytes.wrapping_sub(self.bytes), Relaxed);
            shared_writes::count(1);
            self.bytes = bytes;
        }
    }

    /// As [`Self::set`], for a figure that changes often. All executors share the counter, so it may count a
    /// little more than the figure, but never less.
    #[inline]
    pub fn follow(&mut self, bytes: usize) {
        if self.bytes.wrapping_sub(bytes) >= STEP_BYTES {
            self.set(bytes + (bytes / 8).min(STEP_BYTES / 2));
        }
    }

    /// As [`Self::follow`], unless the figure has grown and there is no room. Returns whether it was taken.
    #[inline]
    pub fn try_follow(&mut self, bytes: usize) -> bool {
        let is_taken = bytes <= self.bytes.max(STEP_BYTES) || self.has_room();
        if is_taken {
            self.follow(bytes);
        }
        is_taken
    }

    /// Keeps the charge until the last reference to a buffer is dropped.
    pub fn attach(self, buffer: Bytes) -> Bytes {
        struct Charged {
            buffer: Bytes,
            _charge: Charge,
        }
        impl AsRef<[u8]> for Charged {
            fn as_ref(&self) -> &[u8] {
                &self.buffer
            }
        }
        Bytes::from_owner(Charged {
            buffer,
            _charge: self,
        })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
