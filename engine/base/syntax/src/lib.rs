//! Parsers for HCL 1, filter expressions and Go's durations, numbers, strings and regular expressions.
//!
//! Internal to curia: this API may change in any release.

pub mod durations;
pub mod filter;
pub mod go_compat;
pub mod go_regex;
pub mod hcl;
pub mod hints;
pub mod json;
pub mod suggest;
pub mod times;
