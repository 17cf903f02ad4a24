//! Warnings about calls that succeed, but do less or show less than their caller may expect.

use std::{
    collections::HashSet,
    sync::{Mutex, PoisonError},
};

use curia_wire::{QueryBody, Reply};

/// Most warnings that are remembered. Beyond that, all may be logged again.
const REMEMBERED_MAX: usize = 256;

/// The warnings that a client has logged, so that a loop does not repeat them.
#[derive(Default)]
pub(crate) struct Warnings(Mutex<HashSet<String>>);

impl Warnings {
    /// Logs `text`, unless it was logged before.
    pub(crate) fn once(&self, text: &str) {
        if self.is_new(text) {
            log::warn!("{text}");
        }
    }

    fn is_new(&self, text: &str) -> bool {
        let mut logged = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.contains(text) {
            return false;
        }
        if logged.len() == REMEMBERED_MAX {
            logged.clear();
        }
        logged.insert(text.to_owned())
    }

    /// Warns of a leading `/`. It is kept, because existing programs store such keys.
    pub(crate) fn check_key(&self, key: &[u8]) {
        if let Some(rest) = key.strip_prefix(b"/") {
            let first = rest.split(|it| *it == b'/').next().unwrap_or_default();
            self.once(&format!(
                "a key begins with \"/{}\". Consul's clients and commands drop a leading slash, so they do not see \
                 this key: leave the slash out",
                first.escape_ascii()
            ));
        }
    }

    fn check_listing(&self, prefix: &[u8], reply: &Reply) {
        self.check_key(prefix);
        if reply.filtered || reply.nothing_readable {
            let prefix = String::from_utf8_lossy(prefix);
            self.once(&format!(
                "ACLs may hide keys below {prefix:?}; the token needs key:read on them"
            ));
        }
    }

    /// Warns of a query's key, and of results that ACLs have hidden.
    pub(crate) fn check_read(&self, query: &QueryBody, reply: &Reply) {
        match query {
            QueryBody::KvGet { key } => self.check_key(key),
            QueryBody::KvList { prefix, .. } | QueryBody::KvWatch { prefix, .. } => {
                self.check_listing(prefix, reply);
            }
            QueryBody::KvRange(range) => self.check_listing(&range.prefix, reply),
            QueryBody::Record(_) if reply.filtered => {
                self.once("ACLs hide instances of a service; the token needs service:read on it, and node:read on their nodes");
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_repeated_only_beyond_remembered_max() {
        let warnings = Warnings::default();
        assert!((0..REMEMBERED_MAX).all(|it| warnings.is_new(&it.to_string())));
        assert!(!warnings.is_new("0"));
        assert!(warnings.is_new("another") && warnings.is_new("0"));
    }
}
