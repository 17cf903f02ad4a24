//! The language of the `filter` parameter, which selects rows of a listing.
//!
//! Catalog, health and agent listings take an expression in the language of Consul's go-bexpr (0.1.2,
//! which Consul has used since 1.5):
//!
//! ```text
//! Service.Tags contains "v2" and not (Node.Meta.rack == "7" or Checks.Status != passing)
//!
//! expression  = term { "or" term }                 term = factor { "and" factor }
//! factor      = { "not" } ( "(" expression ")" | match )
//! match       = selector ( "==" | "!=" ) value
//!             | selector [ "not" ] ( "contains" | "matches" ) value
//!             | selector "is" [ "not" ] "empty"
//!             | value [ "not" ] "in" selector
//! selector    = name { "." name | "[" string "]" }
//! value       = string | number | selector         string = "…" with Go's escapes | `…` as it is
//! ```
//!
//! The [`Shape`] of the rows determines the meaning, not the contents of a particular row: Consul omits
//! empty fields from its JSON, and an omitted field has its type's zero value. An operator or a value
//! that does not fit a field's type is an error before the first row is evaluated. A selector that
//! passes through a list of structs matches if it matches any of them, also when negated. A missing map
//! key equals nothing, contains nothing, matches nothing and is empty. (In Consul 1.21 `matches` is
//! true for such a key. That is a bug which go-bexpr has since fixed, and curia follows the fix.)
//!
//! The syntax is more lenient than Consul's in two ways: whitespace is needed only where words would
//! run together, and a string may contain `\"`. Regular expressions are [Go's](crate::go_regex).
//!
//! Invariant: the cost of a filter is limited by limits on its text: its length, its nesting (nothing
//! here recurses deeper), and the number and size of its regular expressions, which run in time linear
//! in the row.

mod bind;
mod error;
mod evaluate;
mod lexer;
mod parser;
mod shape;
pub mod shapes;
#[cfg(test)]
mod tests;

pub use error::{FilterError, Position};
pub use evaluate::{Selectable, Selector};
use serde_json::Value;
pub use shape::{Field, Kind, Shape};

use crate::go_regex::Regex;

/// Longest expression, bytes.
pub const FILTER_BYTES_MAX: usize = 16 * 1024;
/// Most parentheses that are open at one place of an expression.
pub const FILTER_NESTING_MAX: usize = 64;
/// Most regular expressions in one expression.
pub const FILTER_REGEXES_MAX: usize = 8;
/// Size of one compiled regular expression, bytes; its cache may grow as large again.
pub const FILTER_REGEX_BYTES_MAX: usize = 512 * 1024;
/// What the regular expressions of one expression share in equal parts, bytes.
pub const FILTER_REGEXES_BYTES_MAX: usize = 1024 * 1024;

/// An expression that was understood and fits the rows it is for.
#[derive(Debug, Default)]
pub struct Filter {
    /// `None` lets everything through: the empty expression.
    root: Option<bind::Node>,
}

impl Filter {
    /// Understands `text` for rows of `shape`. The empty text lets every row through, as in Consul.
    ///
    /// # Errors
    /// Says what is wrong, and where; the text begins as Consul's.
    pub fn parse(text: &str, shape: &Shape) -> Result<Self, FilterError> {
        Self::parse_with(text, shape, Regex::new)
    }

    /// As [`Self::parse`], for an expression that is stored. See [`Regex::stored`].
    pub fn parse_stored(text: &str, shape: &Shape) -> Result<Self, FilterError> {
        Self::parse_with(text, shape, Regex::stored)
    }

    fn parse_with(text: &str, shape: &Shape, compile: bind::Compile) -> Result<Self, FilterError> {
        if text.is_empty() {
            return Ok(Self { root: None });
        }
        if text.len() > FILTER_BYTES_MAX {
            return Err(FilterError::TooLong { bytes: text.len() });
        }
        let parsed = parser::parse(text)?;
        let root = bind::bind(parsed, shape, compile)?;
        Ok(Self { root: Some(root) })
    }

    /// Whether a row, as Consul's JSON spells it, passes.
    pub fn matches(&self, row: &Value) -> bool {
        self.selects(row)
    }

    /// Whether a row passes. Only the fields that the expression names are read.
    pub fn selects(&self, row: &dyn Selectable) -> bool {
        self.root.as_ref().is_none_or(|root| root.holds(row))
    }

    /// Whether it lets everything through without a look, so that no row need be built for it.
    pub fn is_empty(&self) -> bool {
        self.root.is_none()
    }
}
