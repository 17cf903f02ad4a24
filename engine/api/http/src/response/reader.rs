//! The reader of a long response, which counts for its client and gives way when it stalls.
//!
//! The sweeper of the connections sees a socket that is not read. On a link, a task of the response does that.

use std::{cell::Cell, rc::Rc, sync::Arc};

use bytes::Bytes;
use curia_budget::{Budget, Charge, HELD_BYTES_MIN, Kind};
use curia_link::{STREAM_WINDOW_BYTES, response_window_bytes};
use curia_runtime::{
    notify::Signal,
    owned_task::OwnedTask,
    pacing::Account,
    shares::{self, Holding, Limit, Owner, Rank, Use},
    timer::sleep,
    write_buffer::STALL_MAX,
};

/// How many times [`STALL_MAX`] a light client may stall on a link, which the heaviest one may be congesting.
const LIGHT_STALLS_MAX: u32 = 8;
/// The end of a long piece that is kept back on a link, bytes. After its last piece, a stream has no task to reset it.
const TAIL_BYTES: usize = 1024;

pub(super) struct Reader {
    _holding: Holding,
    /// For a forwarded response: what its stream receives while the reader takes nothing.
    window: Charge,
    on_link: Option<(Rc<Progress>, OwnedTask)>,
    /// Bytes that are produced, and come next.
    pub(super) tail: Bytes,
}

#[derive(Default)]
struct Progress {
    /// Checks since the last piece was taken.
    stalls: Cell<u32>,
    /// Each unsent piece has a clone.
    unsent: Arc<()>,
}

struct Unsent {
    piece: Bytes,
    _counted: Arc<()>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.piece
    }
}

impl Reader {
    /// Call it while the body is polled.
    pub(super) fn new(account: &Arc<Account>) -> Box<Self> {
        let on_link = curia_link::stream_reset().map(|reset| {
            let progress = Rc::<Progress>::default();
            let task = reset_if_stalled(Rc::clone(&progress), Arc::clone(account), reset);
            (progress, OwnedTask::spawn(task))
        });
        let account = Arc::clone(account);
        Box::new(Self {
            _holding: Holding::new(account, Use::Response, Rank::Ordinary, 0, Owner::default()),
            window: Budget::process().charge(Kind::Forwarded, 0),
            on_link,
            tail: Bytes::new(),
        })
    }

    /// Notes whether a forwarded response may be arriving faster than it is read.
    pub(super) fn set_behind(&mut self, is_behind: bool) {
        // The charge of the connection covers the smallest window.
        let bytes = response_window_bytes() as usize - HELD_BYTES_MIN;
        self.window.set(usize::from(is_behind) * bytes);
    }

    /// Notes that a piece leaves, and returns what to send of it.
    pub(super) fn take(&mut self, mut piece: Bytes) -> Bytes {
        let Some((progress, _)) = &self.on_link else {
            return piece;
        };
        progress.stalls.set(0);
        if piece.len() > STREAM_WINDOW_BYTES as usize {
            self.tail = piece.split_off(piece.len() - TAIL_BYTES);
        }
        let _counted = Arc::clone(&progress.unsent);
        Bytes::from_owner(Unsent { piece, _counted })
    }
}

async fn reset_if_stalled(progress: Rc<Progress>, account: Arc<Account>, reset: Signal) {
    loop {
        sleep(STALL_MAX).await;
        let stalls = progress.stalls.replace(progress.stalls.get() + 1);
        if stalls > 0
            && Arc::strong_count(&progress.unsent) > 1
            && Budget::process().has_too_much_unread()
            && (stalls >= LIGHT_STALLS_MAX || !shares::is_light(Limit::Responses, account.id()))
        {
            return reset.notify();
        }
    }
}
