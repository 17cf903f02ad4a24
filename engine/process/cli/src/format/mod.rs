//! Text input and output of commands: encodings, durations, columns and Go's JSON conventions.

pub(crate) mod durations;
pub(crate) mod go_json;
pub(crate) mod output;

pub(crate) use curia_syntax::encoding;
