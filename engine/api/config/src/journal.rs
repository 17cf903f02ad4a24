//! Priorities for output that goes to systemd's journal.
//!
//! journald takes `<N>` at the start of a line for its priority (sd-daemon(3)), and starts a new line by itself after a
//! NUL or after `LineMax` bytes. Every line therefore gets a prefix and stays below that length, so that quoted text
//! never stands at the start of one.

use std::{
    env,
    fs::File,
    os::{fd::AsFd, unix::fs::MetadataExt},
};

use log::Level;

/// Longest text of one entry, bytes. journald's `LineMax` is 48 KiB by default.
const ENTRY_BYTES_MAX: usize = 47 << 10;

/// Whether `stream` leads to the journal. A process whose output is redirected inherits `JOURNAL_STREAM` too, so the
/// device and inode in that variable are compared (systemd.exec(5)).
pub fn receives(stream: impl AsFd) -> bool {
    env::var("JOURNAL_STREAM").is_ok_and(|named| {
        let own = stream.as_fd().try_clone_to_owned();
        let metadata = own.and_then(|own| File::from(own).metadata());
        metadata.is_ok_and(|it| named == format!("{}:{}", it.dev(), it.ino()))
    })
}

/// The lines of `text`, each with the priority of `level` and a line feed. A long line becomes several.
pub fn entries(level: Level, text: &str) -> String {
    let prefix = match level {
        Level::Error => "<3>",
        Level::Warn => "<4>",
        Level::Info => "<6>",
        Level::Debug | Level::Trace => "<7>",
    };
    let mut entries = String::new();
    for mut line in text.split(['\n', '\0']) {
        while !line.is_empty() {
            let (entry, rest) = line.split_at(line.floor_char_boundary(ENTRY_BYTES_MAX));
            entries.extend([prefix, entry, "\n"]);
            line = rest;
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_never_starts_a_line() {
        assert_eq!(
            entries(Level::Error, "<0>a\n<0>b\0<0>c\n"),
            "<3><0>a\n<3><0>b\n<3><0>c\n"
        );
    }

    #[test]
    fn a_line_is_split_between_characters_at_entry_bytes_max() {
        let start = "a".repeat(ENTRY_BYTES_MAX - 1);
        assert_eq!(
            entries(Level::Warn, &format!("{start}a<0>\n")),
            format!("<4>{start}a\n<4><0>\n")
        );
        assert_eq!(
            entries(Level::Debug, &format!("{start}é")),
            format!("<7>{start}\n<7>é\n")
        );
    }
}
