//! The server's logger and its writer threads.

pub mod logger;
mod syslog;
mod writer;

use curia_config::journal;
use log::Level;

use crate::format::output::note;

/// Prints the error with which a command ends.
pub(crate) fn print_error(text: &str) {
    match journal::receives(std::io::stderr()) {
        true => note(journal::entries(Level::Error, text).trim_end_matches('\n')),
        false => note(text),
    }
}

/// The level of a formatted line. In both forms it precedes the message, which therefore cannot change it.
fn level_of(line: &str) -> Level {
    let level = match line.strip_prefix('{') {
        Some(json) => json.split_once("\"@level\":\""),
        None => line.split_once('['),
    };
    match level.and_then(|(_, rest)| rest.bytes().next()) {
        Some(b'E' | b'e') => Level::Error,
        Some(b'W' | b'w') => Level::Warn,
        Some(b'D' | b'd') => Level::Debug,
        Some(b'T' | b't') => Level::Trace,
        _ => Level::Info,
    }
}
