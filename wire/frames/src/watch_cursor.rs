//! The position of a watch as a text that a program can store.
//!
//! ```text
//! 00c0ffee00c0ffee-41                        origin, index: after all changes of that entry
//! 00c0ffee00c0ffee-41.7                      after its seventh change
//! 00c0ffee00c0ffee-41,5eed5eed5eed5eed-12    a prefix that spans shards: one place for each, in their order
//! ```
//!
//! The ids of the HTTP stream and the cursors of all clients have this form, so each resumes the others' watches.
//! The origin also names the [watched keys](WatchedKeys), so that a watch of other keys starts over.

use std::{fmt, str::FromStr};

use xxhash_rust::xxh64::xxh64;

use crate::{
    Cursor, Index,
    limits::{INDEX_MAX, SHARDS_MAX},
};

/// A digest of the key or prefix of a watch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchedKeys(u64);

impl WatchedKeys {
    /// That of the keys that begin with `prefix`, or with `exact` of that key alone.
    pub fn new(prefix: &[u8], exact: bool) -> Self {
        Self(xxh64(&[&[u8::from(exact)], prefix].concat(), 0))
    }

    /// The origin of a place, for that of a [reply](crate::KvChanges::origin).
    pub fn origin(self, of_reply: u64) -> u64 {
        of_reply ^ self.0
    }

    /// Whether a watch of these keys can go on from a stored origin. `own` is its present [origin](Self::origin).
    /// Release 0.10 has stored that of the reply, which names no keys.
    pub fn resumes(self, stored: u64, own: u64) -> bool {
        stored == own || self.origin(stored) == own
    }

    /// The same for the places of all shards.
    pub fn resumes_all(
        self,
        stored: &[WatchPlace],
        own: impl ExactSizeIterator<Item = WatchPlace>,
    ) -> bool {
        stored.len() == own.len()
            && stored
                .iter()
                .zip(own)
                .all(|(stored, own)| self.resumes(stored.origin, own.origin))
    }
}

/// A cursor, and the history that it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchPlace {
    /// The history and the watched keys; see [`WatchedKeys::origin`].
    pub origin: u64,
    /// The position in that history.
    pub cursor: Cursor,
}

impl WatchPlace {
    /// The greatest index whose changes are all before this place.
    pub fn index(self) -> Index {
        match self.cursor.position {
            Cursor::ALL => self.cursor.index,
            _ => Index(self.cursor.index.0.saturating_sub(1)),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (origin, cursor) = text.split_once('-')?;
        let (index, position) = match cursor.split_once('.') {
            Some((index, position)) => (index, position.parse().ok()?),
            None => (cursor, Cursor::ALL),
        };
        let index = Index(index.parse().ok()?);
        let place = Self {
            origin: u64::from_str_radix(origin, 16).ok()?,
            cursor: Cursor { index, position },
        };
        (index.0 <= INDEX_MAX && place.to_string() == text).then_some(place)
    }
}

impl fmt::Display for WatchPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.origin, self.cursor.index.0)?;
        match self.cursor.position {
            Cursor::ALL => Ok(()),
            position => write!(f, ".{position}"),
        }
    }
}

/// How far a watch has come. Store it with `to_string`, and read it with `parse`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchCursor(
    /// One place, or one for each shard if the prefix spans them.
    pub Vec<WatchPlace>,
);

impl fmt::Display for WatchCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, place) in self.0.iter().enumerate() {
            write!(f, "{}{place}", if at == 0 { "" } else { "," })?;
        }
        Ok(())
    }
}

impl FromStr for WatchCursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let places = text.splitn(SHARDS_MAX, ',').map(WatchPlace::parse);
        places.collect::<Option<_>>().map(Self).ok_or(InvalidCursor)
    }
}

/// A text that no watch has given as its cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidCursor;

impl fmt::Display for InvalidCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "the text is not the cursor of a watch: pass one unchanged, or none to start over",
        )
    }
}

impl std::error::Error for InvalidCursor {}

#[cfg(test)]
mod tests {
    use super::*;

    /// Programs store these origins, and the Go client computes the same.
    #[test]
    fn an_origin_names_the_watched_keys() {
        let keys = WatchedKeys::new(b"app/", false);
        let own = keys.origin(7);
        assert_eq!(own, 0x7c71_0dc2_0f9d_1091);
        assert_eq!(
            WatchedKeys::new(b"app/", true).origin(7),
            0x74ef_ed56_7721_c8b8
        );
        assert!(keys.resumes(own, own) && keys.resumes(7, own));
        assert!(!keys.resumes(WatchedKeys::new(b"app/a/", false).origin(7), own));
        assert!(!keys.resumes(8, own));
    }

    #[test]
    fn only_what_was_written_is_read() {
        let places = |count| vec!["00c0ffee00000001-57"; count].join(",");
        for text in [&places(1), "00c0ffee00000001-57.2", &places(SHARDS_MAX)] {
            assert_eq!(text.parse::<WatchCursor>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "57",
            "-57",
            "c0ffee-57",
            "00c0ffee00000001-",
            "00c0ffee00000001-57,",
            "00c0ffee00000001-57.",
            "00c0ffee00000001-57.4294967295",
            "00c0ffee00000001-57.4294967296",
            "00c0ffee00000001-+57",
            "00c0ffee00000001-057",
            "00C0FFEE00000001-57",
            "00c0ffee00000001-57.2 ",
            "00c0ffee00000001-4611686018427387905",
            &places(SHARDS_MAX + 1),
        ] {
            assert_eq!(text.parse::<WatchCursor>(), Err(InvalidCursor), "{text:?}");
        }
    }
}
