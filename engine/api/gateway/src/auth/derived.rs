//! Keeps what an executor has derived from a shared result for one token, such as the rows that it may read.
//!
//! Invariant: a value is used only with the compiled permissions that it was derived with.

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    time::{Duration, Instant},
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_budget::{Budget, IDLE_MAX, Kind, Lru};
use curia_runtime::{latch::Latch, timer::sleep};

use super::Principal;

/// The time between two sweeps. It is short, because a value holds rows that the shard may have evicted.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// A token's accessor id, and an encoded query.
type Key = (String, Bytes);

/// A value for each token and query. Clones share them.
pub struct Derived<T>(Rc<Values<T>>);

struct Values<T> {
    kept: RefCell<Lru<Key, Kept<T>>>,
    in_use: RefCell<AHashMap<Key, Latch>>,
    is_swept: Cell<bool>,
}

struct Kept<T> {
    value: T,
    principal: Principal,
    used_at: Instant,
}

/// The exclusive use of a value, until it is dropped.
struct InUse<'a, T>(&'a Values<T>, Key);

impl<T> Drop for InUse<'_, T> {
    fn drop(&mut self) {
        let done = self.0.in_use.borrow_mut().remove(&self.1);
        done.iter().for_each(Latch::set);
    }
}

impl<T> Clone for Derived<T> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

impl<T> Default for Derived<T> {
    fn default() -> Self {
        Self(Rc::new(Values {
            kept: Lru::new(Budget::process(), Kind::Views).into(),
            in_use: RefCell::default(),
            is_swept: Cell::new(false),
        }))
    }
}

impl<T: Default + 'static> Derived<T> {
    /// Lets `work` update a value, after the requests that have come for it earlier. `bytes` tells the memory of a
    /// value that has no charge of its own. If `work` gives up, the value is dropped.
    pub async fn update<R>(
        &self,
        principal: &Principal,
        query: Bytes,
        bytes: fn(&T) -> usize,
        work: impl AsyncFnOnce(&mut T) -> Option<R>,
    ) -> Option<R> {
        let Values {
            kept,
            in_use,
            is_swept,
        } = &*self.0;
        let key = (principal.accessor().to_owned(), query);
        let other = || in_use.borrow().get(&key).cloned();
        while let Some(done) = other() {
            done.wait().await;
        }
        in_use.borrow_mut().insert(key.clone(), Latch::default());
        let _in_use = InUse(&self.0, key.clone());
        let last = kept.borrow_mut().remove(&key);
        let last = last.filter(|(_, it)| it.principal.is(principal));
        let mut value = last.map_or_else(T::default, |(_, it)| it.value);
        let result = work(&mut value).await?;
        let bytes = bytes(&value) + 2 * key.0.len() + key.1.len();
        let entry = Kept {
            value,
            principal: principal.clone(),
            used_at: Instant::now(),
        };
        kept.borrow_mut().insert(key, entry, bytes);
        if !is_swept.replace(true) {
            curia_runtime::spawn_local(sweep_until_empty(Rc::downgrade(&self.0))).detach();
        }
        Some(result)
    }
}

impl<T> Values<T> {
    /// Drops the values that are idle or have no room. Returns whether any is left.
    fn sweep(&self, now: Instant) -> bool {
        let mut kept = self.kept.borrow_mut();
        while kept
            .oldest()
            .is_some_and(|(_, it)| it.used_at + IDLE_MAX <= now)
        {
            kept.pop();
        }
        kept.trim();
        self.is_swept.set(!kept.is_empty());
        self.is_swept.get()
    }
}

async fn sweep_until_empty<T>(values: Weak<Values<T>>) {
    while values.upgrade().is_some_and(|it| it.sweep(Instant::now())) {
        sleep(SWEEP_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{yield_now, zip};

    use super::*;

    #[test]
    fn requests_take_turns_with_a_value_until_it_is_idle_for_idle_max() {
        let executor = curia_runtime::executor::spawn_thread(|| async {
            let derived = Derived::<u32>::default();
            let principal = Principal::ANYONE;
            let count = async |uses: &mut u32| {
                yield_now().await;
                *uses += 1;
                Some(*uses)
            };
            let next = || derived.update(&principal, Bytes::new(), |_| 0, count);
            assert_eq!(zip(next(), next()).await, (Some(1), Some(2)));
            assert!(derived.0.sweep(Instant::now() + IDLE_MAX / 2));
            assert!(!derived.0.sweep(Instant::now() + IDLE_MAX));
            assert_eq!(next().await, Some(1));
        });
        executor.join().unwrap();
    }
}
