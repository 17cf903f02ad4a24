//! Text input and output of commands: encodings, durations, columns and Go's JSON conventions.

pub(crate) mod durations;
pub(crate) mod encoding;
pub(crate) mod go_json;
pub(crate) mod output;
