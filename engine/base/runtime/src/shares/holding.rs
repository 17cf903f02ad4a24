//! The record of one thing that a client holds, and the task that ends the displaced ones.

use std::{
    cell::{Cell, RefCell},
    marker::PhantomData,
    num::NonZeroU32,
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use super::{
    Rank, Use, registry,
    table::{Row, Table},
};
use crate::{
    notify::Signal,
    pacing::{self, Account},
    timer,
};

/// How long a holding may last after another executor has displaced it.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The owner of holdings that can be ended.
pub trait GiveWay {
    /// Ends the holding with this tag soon. It is called from a task of its own.
    fn give_way(&self, tag: u64);
}

impl GiveWay for Signal {
    fn give_way(&self, _: u64) {
        self.notify();
    }
}

/// What ends a holding. The default is for one that ends soon by itself.
#[derive(Default)]
pub struct Owner(Option<(Weak<dyn GiveWay>, u64)>);

impl Owner {
    /// `tag` tells the holdings of `owner` apart.
    pub fn new<T: GiveWay + 'static>(owner: &Rc<T>, tag: u64) -> Self {
        Self(Some((Rc::<T>::downgrade(owner), tag)))
    }
}

struct Local {
    table: Arc<Table>,
    /// By slot.
    owners: RefCell<Vec<Owner>>,
    /// Weak, because a waker must not outlive its executor.
    task: RefCell<Weak<Signal>>,
    /// Whether that task waits without a timer.
    is_dormant: Cell<bool>,
}

thread_local! {
    static LOCAL: Local = Local {
        table: registry().add_table(),
        owners: RefCell::default(),
        task: RefCell::default(),
        is_dormant: Cell::new(false),
    };
}

pub(super) fn own_table() -> Arc<Table> {
    LOCAL.with(|local| Arc::clone(&local.table))
}

pub(super) fn wake_task() {
    if let Some(task) = LOCAL.with(|local| local.task.borrow().upgrade()) {
        task.notify();
    }
}

/// Counts something for a client, until it is dropped. It stays on its executor.
#[derive(Debug)]
pub struct Holding {
    /// One more than its slot.
    number: NonZeroU32,
    _local: PhantomData<Rc<()>>,
}

impl Holding {
    /// `size` is its memory in bytes, or the number of requests in a [`Use::DnsRequest`].
    pub fn new(account: Arc<Account>, used: Use, rank: Rank, size: usize, owner: Owner) -> Self {
        LOCAL.with(|local| {
            let slot = local.table.lock().insert(account, used, rank, size);
            let mut owners = local.owners.borrow_mut();
            match owners.get_mut(slot) {
                Some(former) => *former = owner,
                None => owners.push(owner),
            }
            if local.is_dormant.take() {
                wake_task();
            }
            Self {
                number: NonZeroU32::MIN.saturating_add(slot as u32),
                _local: PhantomData,
            }
        })
    }

    /// Counts work of the running task's client that runs to its end even if it is displaced.
    pub fn of_task(used: Use) -> Self {
        Self::new(pacing::account(), used, Rank::Ordinary, 0, Owner::default())
    }

    /// Counts it for another client.
    pub fn set_account(&self, account: Arc<Account>) {
        self.change(|row| row.account = account);
    }

    /// Changes its rank.
    pub fn set_rank(&self, rank: Rank) {
        self.change(|row| row.rank = rank);
    }

    /// Changes its size.
    pub fn set_size(&self, size: usize) {
        self.change(|row| row.size = size as u32);
    }

    fn change(&self, change: impl FnOnce(&mut Row)) {
        LOCAL.with(|local| change(local.table.lock().get(self.slot()).expect("it has a row")));
    }

    fn slot(&self) -> usize {
        self.number.get() as usize - 1
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        // The table of a thread that ends may be gone.
        let _ = LOCAL.try_with(|local| {
            local.table.lock().remove(self.slot());
            local.owners.borrow_mut()[self.slot()] = Owner::default();
        });
    }
}

pub(super) fn end_displaced() {
    let table = own_table();
    let next = || table.lock().pop_displaced();
    while let Some(slot) = next() {
        if let Some((owner, tag)) = LOCAL.with(|local| local.owners.borrow_mut()[slot].0.take())
            && let Some(owner) = owner.upgrade()
        {
            owner.give_way(tag);
        }
    }
}

/// Starts the task that ends this executor's displaced holdings, unless it runs already.
pub fn start() {
    if LOCAL.with(|local| local.task.borrow().strong_count() > 0) {
        return;
    }
    let signal = Rc::<Signal>::default();
    LOCAL.with(|local| local.task.replace(Rc::downgrade(&signal)));
    let task = async move {
        loop {
            let is_woken = timer::timeout(POLL_INTERVAL, signal.notified())
                .await
                .is_some();
            super::return_borrowed_memory();
            end_displaced();
            if is_woken {
                continue;
            }
            let has_tallies = registry().drop_old_tallies();
            if !has_tallies && own_table().lock().is_empty() {
                LOCAL.with(|local| local.is_dormant.set(true));
                signal.notified().await;
            }
        }
    };
    crate::spawn_local(task).detach();
}
