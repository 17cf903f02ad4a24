//! Tells all executors of a server which tokens have changed.
//!
//! A token's stamp is the sum of two counters: one for all tokens, and one that it shares with the few others whose
//! secrets have the same hash. Sharing costs only a needless lookup. A login or logout thus leaves nearly all cached
//! tokens valid, in constant memory and without a lock.

use std::sync::atomic::{AtomicU64, Ordering};

use ahash::RandomState;

/// At 200 changes a second, a token shares one every 80 s, which is longer than the default `acl.token_ttl`.
const COUNTERS: usize = 16 * 1024;

/// The stamps of all tokens.
#[derive(Debug)]
pub struct TokenStamps {
    hasher: RandomState,
    all: AtomicU64,
    by_hash: Box<[AtomicU64]>,
}

impl Default for TokenStamps {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            all: AtomicU64::new(0),
            by_hash: (0..COUNTERS).map(|_| AtomicU64::new(0)).collect(),
        }
    }
}

impl TokenStamps {
    /// A number that rises whenever the token with this secret may have changed.
    pub fn of(&self, secret: &str) -> u64 {
        self.all.load(Ordering::Acquire) + self.counter(secret).load(Ordering::Acquire)
    }

    /// Records that a token was created, changed or deleted.
    pub fn change(&self, secret: &str) {
        self.counter(secret).fetch_add(1, Ordering::Release);
    }

    /// Records a change that may concern any token.
    pub fn change_all(&self) {
        self.all.fetch_add(1, Ordering::Release);
    }

    fn counter(&self, secret: &str) -> &AtomicU64 {
        &self.by_hash[self.hasher.hash_one(secret) as usize % COUNTERS]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_raises_its_tokens_stamp_and_few_others() {
        let stamps = TokenStamps::default();
        let raised = || {
            (0..1000)
                .filter(|it| stamps.of(&it.to_string()) > 0)
                .count()
        };
        stamps.change("7");
        assert!(stamps.of("7") == 1 && raised() < 10);
        stamps.change_all();
        assert!(stamps.of("7") == 2 && raised() == 1000);
    }
}
