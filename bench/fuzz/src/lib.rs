//! Fuzz targets for the parts of curia that parse bytes.
//!
//! A [`Target`](targets::Target) takes any input and panics if a property is violated. Half of the
//! targets take raw bytes; the others read a script from them ([`feed`]), so that every input gets past
//! magic numbers and checksums. They check more than the absence of crashes: decoding and encoding
//! round-trip, two paths to the same state agree, a reference implementation decides alike, and corrupt
//! data on disk is never accepted.
//!
//! ```text
//! scripts/fuzz smoke | long ──► bin/curia_fuzz (libFuzzer, coverage-guided) ──┐
//! cargo test -p fuzz ──► tests/corpus (every file of corpus/, once) ──────────┴─► targets
//! ```
//!
//! One binary holds all targets, so that there is one instrumented build. Without the feature
//! `libfuzzer` nothing here needs a C++ compiler.

mod commands;
pub mod feed;
mod questions;
pub mod targets;
