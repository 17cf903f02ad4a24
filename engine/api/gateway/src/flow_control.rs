//! Credit-based flow control for forwarded replies.
//!
//! A listing that another server or executor produces arrives in pieces. Each such reply has a *window*: the
//! producer may have [`limits::REPLY_WINDOW_PIECES`] pieces in flight and then waits for *credit*, which the
//! consumer returns for each piece that it takes. A client that does not read therefore stalls the whole path
//! back to the state, and costs each server on that path at most one window.
//!
//! Dropping a [`ReplyStream`] early closes the window at the producer, which releases its view of the state.
//! Closing a connection closes all of its windows.

use std::{
    cell::{Cell, RefCell},
    collections::hash_map::Entry,
    future::poll_fn,
    hash::Hash,
    rc::{Rc, Weak},
    sync::Arc,
    task::{Poll, Waker},
};

use ahash::AHashMap;
use curia_budget::Charge;
use futures_channel::mpsc;
use futures_lite::StreamExt;
use wire::{Query, QueryBody, Reply, ReplyBody, WatchFrom, limits};

use crate::{RowBatch, timed_rows::TimedRows};

/// Whether the answer to a query may have many pieces, and so needs a window.
pub fn may_be_long(query: &Query) -> bool {
    matches!(
        query.body,
        QueryBody::KvList { .. }
            | QueryBody::KvKeys { .. }
            | QueryBody::KvRange(_)
            | QueryBody::Record(_)
            | QueryBody::KvWatch {
                from: WatchFrom::Rows,
                ..
            }
    )
}

/// The remaining credit of one reply's producer.
#[derive(Debug)]
struct Account {
    left: Cell<usize>,
    ended: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Account {
    fn give(&self, pieces: usize) {
        if pieces == 0 {
            self.ended.set(true);
        }
        // Credit never enlarges the window.
        let left = (self.left.get() + pieces).min(limits::REPLY_WINDOW_PIECES);
        self.left.set(left);
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }
}

type Accounts<K> = RefCell<AHashMap<K, Rc<Account>>>;

/// The windows of the answers that are produced for one connection, or for the other executors, by key `K`. Dropping it
/// closes them all.
#[derive(Debug)]
pub struct Windows<K: Eq + Hash>(Rc<Accounts<K>>);

impl<K: Copy + Eq + Hash> Default for Windows<K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Copy + Eq + Hash> Windows<K> {
    /// No windows yet.
    pub fn new() -> Self {
        Self(Rc::default())
    }

    /// Opens the window of an answer; `None` if `name` is in use.
    pub fn open(&self, name: K) -> Option<Window<K>> {
        match self.0.borrow_mut().entry(name) {
            Entry::Occupied(_) => None,
            Entry::Vacant(vacant) => {
                let account = Rc::new(Account {
                    left: Cell::new(limits::REPLY_WINDOW_PIECES),
                    ended: Cell::new(false),
                    waker: RefCell::default(),
                });
                vacant.insert(Rc::clone(&account));
                let accounts = Rc::downgrade(&self.0);
                Some(Window {
                    name,
                    account,
                    accounts,
                })
            }
        }
    }

    /// Whether there is a window of this name.
    pub fn is_open(&self, name: K) -> bool {
        self.0.borrow().contains_key(&name)
    }

    /// Adds credit for `pieces`; 0 closes the window. The answer may have ended already.
    pub fn credit(&self, name: K, pieces: usize) {
        if let Some(account) = self.0.borrow().get(&name) {
            account.give(pieces);
        }
    }
}

impl<K: Eq + Hash> Drop for Windows<K> {
    fn drop(&mut self) {
        for account in self.0.borrow().values() {
            account.give(0);
        }
    }
}

/// The window of one reply, at its producer.
#[derive(Debug)]
pub struct Window<K: Eq + Hash> {
    name: K,
    account: Rc<Account>,
    accounts: Weak<Accounts<K>>,
}

impl<K: Eq + Hash> Window<K> {
    /// Whether the consumer is still there.
    pub fn is_wanted(&self) -> bool {
        !self.account.ended.get()
    }

    /// Waits until one more piece may be sent. Returns `false` if the consumer has gone.
    pub async fn ready(&self) -> bool {
        let account = &self.account;
        poll_fn(|cx| {
            if account.ended.get() || account.left.get() > 0 {
                return Poll::Ready(!account.ended.get());
            }
            *account.waker.borrow_mut() = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// As [`Self::ready`], and counts the piece as sent.
    pub async fn take(&self) -> bool {
        let is_wanted = self.ready().await;
        if is_wanted {
            self.account.left.set(self.account.left.get() - 1);
        }
        is_wanted
    }
}

impl<K: Eq + Hash> Drop for Window<K> {
    fn drop(&mut self) {
        if let Some(accounts) = self.accounts.upgrade() {
            accounts.borrow_mut().remove(&self.name);
        }
    }
}

/// The return path to the producer of a reply.
pub trait Producer {
    /// Sends credit for `pieces` of the answer to `question`; 0 cancels it. Does nothing if that answer has ended.
    fn credit(self: Rc<Self>, question: u64, pieces: usize);
}

/// Rows of this server's state that another executor holds.
#[derive(Debug)]
pub struct SharedRows {
    /// The rows.
    pub rows: TimedRows,
    /// Count them, because they outlive their replacement in the state. All readers of a long row share its charge.
    pub charges: Vec<Arc<Charge>>,
}

/// One piece of an answer.
#[derive(Debug)]
pub struct Piece {
    /// The reply, whose body has no rows if they are shared.
    pub reply: Reply,
    /// The rows of a listing from another executor.
    pub shared: Option<Box<SharedRows>>,
}

impl From<Reply> for Piece {
    fn from(reply: Reply) -> Self {
        Self {
            reply,
            shared: None,
        }
    }
}

impl Piece {
    /// The reply, with copies of the shared rows.
    fn into_reply(mut self) -> Reply {
        if let Some(shared) = self.shared {
            let copies = (0..shared.rows.len()).map(|at| shared.rows.to_row(at));
            self.reply.body = ReplyBody::Rows(copies.collect());
        }
        self.reply
    }
}

/// The sender of an answer's arriving pieces. Dropping it ends the answer.
pub type Arrivals = mpsc::Sender<Piece>;

/// The consumer's end of an answer that is produced elsewhere.
pub struct ReplyStream {
    arrived: mpsc::Receiver<Piece>,
    maker: Rc<dyn Producer>,
    question: u64,
    /// The last piece was taken, or no more will come.
    over: bool,
}

impl ReplyStream {
    /// The stream for the answer to `question`. It buffers at most one window.
    pub fn expect(maker: Rc<dyn Producer>, question: u64) -> (Arrivals, Self) {
        // The channel has one more slot for each sender.
        let (sender, arrived) = mpsc::channel(limits::REPLY_WINDOW_PIECES - 1);
        let pieces = Self {
            arrived,
            maker,
            question,
            over: false,
        };
        (sender, pieces)
    }

    /// The next piece, for which credit is returned; `None` if the answer broke off.
    pub async fn next(&mut self) -> Option<Reply> {
        self.next_piece().await.map(Piece::into_reply)
    }

    /// As [`Self::next`], without copying shared rows.
    pub async fn next_piece(&mut self) -> Option<Piece> {
        let piece = self.arrived.next().await;
        match &piece {
            Some(piece) if piece.reply.more => Rc::clone(&self.maker).credit(self.question, 1),
            _ => self.over = true,
        }
        piece
    }
}

impl Drop for ReplyStream {
    fn drop(&mut self) {
        if !self.over {
            Rc::clone(&self.maker).credit(self.question, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};
    use wire::Index;

    use super::*;

    /// A producer that sends as much as its window allows.
    async fn make(window: Window<u64>, made: &Cell<usize>) {
        while window.take().await {
            made.set(made.get() + 1);
        }
    }

    /// A producer is at most one window ahead. Otherwise the forwarding server would buffer a whole listing
    /// for each client that does not read.
    #[test]
    fn a_maker_is_a_window_ahead_until_credit_comes() {
        let windows = Windows::new();
        let made = Cell::new(0);
        let mut maker = Box::pin(make(windows.open(7).unwrap(), &made));
        block_on(async {
            assert!(poll_once(&mut maker).await.is_none());
            assert_eq!(made.get(), limits::REPLY_WINDOW_PIECES);
            windows.credit(8, 1);
            assert!(poll_once(&mut maker).await.is_none());
            assert_eq!(made.get(), limits::REPLY_WINDOW_PIECES, "another's credit");
            for taken in 1..100 {
                windows.credit(7, 1);
                assert!(poll_once(&mut maker).await.is_none());
                assert_eq!(made.get(), limits::REPLY_WINDOW_PIECES + taken);
            }
        });
    }

    #[test]
    fn credit_for_what_was_not_sent_buys_nothing() {
        let windows = Windows::new();
        let made = Cell::new(0);
        let window = windows.open(7).unwrap();
        for _ in 0..10 {
            windows.credit(7, limits::REPLY_WINDOW_PIECES);
        }
        let mut maker = Box::pin(make(window, &made));
        assert!(block_on(poll_once(&mut maker)).is_none());
        assert_eq!(made.get(), limits::REPLY_WINDOW_PIECES);
    }

    #[test]
    fn a_maker_ends_when_nobody_takes_any_more_or_the_connection_ends() {
        let made = Cell::new(0);
        for before in [false, true] {
            let windows = Windows::new();
            let window = windows.open(7).unwrap();
            assert!(windows.open(7).is_none(), "one answer to a question");
            if before {
                // The requester may leave before the reply has begun.
                windows.credit(7, 0);
                made.set(0);
                block_on(make(window, &made));
                assert_eq!(made.get(), 0);
            } else {
                let mut maker = Box::pin(make(window, &made));
                assert!(block_on(poll_once(&mut maker)).is_none());
                windows.credit(7, 0);
                block_on(maker);
            }
            assert!(windows.0.borrow().is_empty(), "nothing is left of it");
            let mut maker = Box::pin(make(windows.open(7).unwrap(), &made));
            assert!(block_on(poll_once(&mut maker)).is_none());
            drop(windows);
            block_on(maker);
        }
    }

    /// Records the credit that it gets.
    #[derive(Default)]
    struct Recorder(RefCell<Vec<(u64, usize)>>);

    impl Producer for Recorder {
        fn credit(self: Rc<Self>, question: u64, pieces: usize) {
            self.0.borrow_mut().push((question, pieces));
        }
    }

    fn piece(more: bool) -> Piece {
        Reply {
            index: Index(1),
            known_leader: true,
            last_contact_ms: 0,
            more,
            filtered: false,
            nothing_readable: false,
            body: ReplyBody::Rows(Vec::new()),
        }
        .into()
    }

    #[test]
    fn a_taker_holds_a_window_at_most_and_gives_credit_for_what_it_takes() {
        let recorder = Rc::new(Recorder::default());
        let (mut arrivals, mut pieces) = ReplyStream::expect(recorder.clone(), 7);
        for _ in 0..limits::REPLY_WINDOW_PIECES {
            arrivals.try_send(piece(true)).unwrap();
        }
        assert!(arrivals.try_send(piece(true)).unwrap_err().is_full());
        assert!(block_on(pieces.next()).is_some());
        assert_eq!(*recorder.0.borrow(), [(7, 1)]);
        arrivals.try_send(piece(false)).unwrap();
        while block_on(pieces.next()).unwrap().more {}
        drop(pieces);
        let all = [(7, 1); limits::REPLY_WINDOW_PIECES];
        assert_eq!(
            *recorder.0.borrow(),
            all,
            "none for the last, and no farewell"
        );
    }

    #[test]
    fn a_taker_that_goes_early_says_so_and_one_whose_answer_broke_off_does_not() {
        let recorder = Rc::new(Recorder::default());
        let (_arrivals, pieces) = ReplyStream::expect(recorder.clone(), 7);
        drop(pieces);
        assert_eq!(recorder.0.take(), [(7, 0)]);
        let (arrivals, mut pieces) = ReplyStream::expect(recorder.clone(), 8);
        drop(arrivals);
        assert!(block_on(pieces.next()).is_none());
        drop(pieces);
        assert!(recorder.0.borrow().is_empty());
    }
}
