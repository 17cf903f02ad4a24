//! Lists of names in messages.

use std::fmt::Debug;

/// Most names that a list shows.
const NAMED_MAX: usize = 20;

/// The first names, quoted, and the count of the others.
pub fn named(all: impl IntoIterator<Item: Debug>) -> String {
    let mut all = all.into_iter();
    let first = Vec::from_iter(all.by_ref().take(NAMED_MAX));
    match all.count() {
        0 => format!("{first:?}"),
        more => format!("{first:?} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_named_max_are_counted() {
        assert_eq!(named(["a"]), r#"["a"]"#);
        assert!(named(0..NAMED_MAX).ends_with("19]"));
        assert!(named(0..NAMED_MAX + 2).ends_with("19] and 2 more"));
    }
}
