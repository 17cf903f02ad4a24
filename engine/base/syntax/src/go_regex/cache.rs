//! The patterns that a thread has compiled recently.
//!
//! Filters, binding rules, templates and events bring the same text again and again, and compiling it costs as much as
//! thousands of matches. A result depends only on its key, so nothing needs to be invalidated.

use std::cell::RefCell;

use curia_budget::{Budget, Kind, Lru};

use super::{Regex, RegexError};

/// A pattern in some syntax, with its size limit.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Go(Box<str>, usize),
    Rust(Box<str>, usize),
}

/// Errors are kept too, because a pattern that is too large takes longest.
type Outcome = Result<Regex, RegexError>;

thread_local! {
    static PATTERNS: RefCell<Lru<Key, Outcome>> = Lru::bounded(Budget::process(), Kind::Patterns).into();
}

/// What `compile` has returned for this key before, or returns now.
pub(super) fn get(key: Key, compile: impl FnOnce() -> Outcome) -> Outcome {
    PATTERNS.with_borrow_mut(|patterns| {
        if let Some(outcome) = patterns.get(&key) {
            return outcome.clone();
        }
        let outcome = compile();
        let (Key::Go(pattern, _) | Key::Rust(pattern, _)) = &key;
        // The map has the key twice, and an error may quote it.
        let bytes = 3 * pattern.len();
        patterns.insert(key, outcome.clone(), bytes);
        outcome
    })
}

/// As [`Lru::sweep`], for the patterns of this thread.
pub fn sweep() {
    PATTERNS.with_borrow_mut(Lru::sweep);
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use curia_budget::{IDLE_MAX, RECENT_ENTRIES_MAX, SWEEP_INTERVAL};

    use super::*;

    const BYTES_MAX: usize = 64 * 1024;

    #[test]
    fn a_pattern_is_compiled_once_until_it_is_idle() {
        let first = Regex::new("a+", BYTES_MAX).unwrap();
        let is_kept = || Rc::ptr_eq(&first.0, &Regex::stored("a+", BYTES_MAX).unwrap().0);
        assert!(is_kept());
        for _ in 0..=IDLE_MAX.as_secs() / SWEEP_INTERVAL.as_secs() {
            sweep();
        }
        assert!(!is_kept() && first.is_match("baa"));
    }

    #[test]
    fn a_kept_pattern_passes_no_other_limit_and_no_other_syntax() {
        assert!(Regex::new("a{500}", BYTES_MAX).is_ok());
        assert_eq!(
            Regex::new("a{500}", 2000).unwrap_err(),
            RegexError::TooLarge(2000)
        );
        assert!(Regex::stored("(?x)a", BYTES_MAX).is_ok());
        assert!(Regex::new("(?x)a", BYTES_MAX).is_err());
    }

    #[test]
    fn no_more_than_recent_entries_max_are_kept() {
        for number in 0..RECENT_ENTRIES_MAX + 10 {
            assert!(Regex::new(&format!("({number}"), BYTES_MAX).is_err());
        }
        assert_eq!(PATTERNS.with_borrow(Lru::len), RECENT_ENTRIES_MAX);
    }

    #[test]
    fn the_states_of_searches_are_counted() {
        let regex = Regex::new("[ab]*a[ab]{8}[cd]", BYTES_MAX).unwrap();
        let before = regex.0.charge.borrow().bytes();
        let text: String = (0..512).map(|number| format!("{number:b}")).collect();
        assert!(!regex.is_match(&text.replace('0', "a").replace('1', "b")));
        assert!(regex.0.charge.borrow().bytes() > before + 10_000);
    }
}
