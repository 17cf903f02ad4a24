//! The unsent frames of one direction of a compact stream.
//!
//! The first frame wakes the task that sends them. That task runs after all that are ready, and so takes a whole
//! round's frames as one piece, without a timer.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    task::{Poll, Waker},
};

use bytes::Bytes;
use futures_lite::stream;

use crate::LinkBody;

/// A round's first allocation, which saves most of the growing.
const FIRST_BYTES: usize = 4096;

#[derive(Default)]
pub(super) struct FrameQueue {
    frames: RefCell<Vec<u8>>,
    /// Pieces that HTTP/2 has taken.
    taken: Cell<u64>,
    is_closed: Cell<bool>,
    sender: Cell<Option<Waker>>,
}

impl FrameQueue {
    /// The frames as a body, which ends when the outbox is closed.
    pub(super) fn body(self: Rc<Self>) -> LinkBody {
        LinkBody::streamed(stream::poll_fn(move |cx| {
            if self.is_closed.get() {
                return Poll::Ready(None);
            }
            let frames = self.frames.take();
            if frames.is_empty() {
                self.sender.set(Some(cx.waker().clone()));
                return Poll::Pending;
            }
            self.taken.set(self.taken.get() + 1);
            Poll::Ready(Some(Ok(Bytes::from(frames))))
        }))
    }

    /// Appends frames, and returns the number of their piece.
    pub(super) fn push(&self, put: impl FnOnce(&mut Vec<u8>)) -> u64 {
        if !self.is_closed.get() {
            let mut frames = self.frames.borrow_mut();
            if frames.is_empty() {
                frames.reserve(FIRST_BYTES);
            }
            put(&mut frames);
        }
        self.wake();
        self.taken.get()
    }

    /// Whether any byte of a piece may have been sent.
    pub(super) fn was_taken(&self, piece: u64) -> bool {
        piece < self.taken.get()
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.frames.borrow().len()
    }

    /// Drops the unsent frames. No piece is taken afterwards.
    pub(super) fn close(&self) {
        self.is_closed.set(true);
        self.frames.take();
        self.wake();
    }

    fn wake(&self) {
        if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }
}
