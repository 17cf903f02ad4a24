//! Regular expressions as Go's `regexp` reads them, for every pattern that a user gives.
//!
//! The `regex` crate matches them, but its own syntax differs: `\w`, `\d`, `\s` and `\b` are Unicode there, `[`, `&&` and
//! `--` are operators inside a class, `\<` is an assertion, and `\Q…\E`, octal escapes and a literal `{` are errors.
//! So `parser` reads the pattern into tokens, and `alphabet` writes those for the crate.

mod alphabet;
mod cache;
mod parser;
#[cfg(test)]
mod tests;

use std::{cell::RefCell, rc::Rc};

use alphabet::Alphabet;
use cache::Key;
pub use cache::sweep;
use curia_budget::{Budget, Charge, Kind};
use parser::Token;
use regex_automata::{Input, meta};

/// The size limit for a pattern that costs only its own author anything, bytes.
pub const LOCAL_BYTES_MAX: usize = 10 << 20;

/// What a compiled pattern takes beyond the memory that the crate reports, bytes.
const PATTERN_BYTES: usize = 6 * 1024;

/// Why a pattern cannot be compiled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegexError {
    /// It is malformed, for this cause.
    #[error("{0}")]
    Syntax(String),
    /// It exceeds this limit, in bytes.
    #[error("its compiled size exceeds {0} bytes")]
    TooLarge(usize),
}

/// A compiled pattern. It runs in time linear in the text. All uses of a pattern on one thread share it.
#[derive(Clone, Debug)]
pub struct Regex(Rc<Compiled>);

#[derive(Debug)]
struct Compiled {
    automaton: meta::Regex,
    alphabet: Alphabet,
    /// The memory of both, bytes.
    bytes: usize,
    /// The states that searches have built.
    states: RefCell<meta::Cache>,
    charge: RefCell<Charge>,
}

impl Regex {
    /// Compiles `pattern` into at most `bytes_max`. Its cache may grow as large again.
    pub fn new(pattern: &str, bytes_max: usize) -> Result<Self, RegexError> {
        cache::get(Key::Go(pattern.into(), bytes_max), || {
            let tokens = parser::parse(pattern, bytes_max)?;
            let (alphabet, translated) =
                alphabet::translate(&tokens, bytes_max).ok_or(RegexError::TooLarge(bytes_max))?;
            Self::compile(&translated, alphabet, bytes_max)
        })
    }

    /// As [`Self::new`], but also accepts the syntax of the `regex` crate, such as `(?x)`, which a stored rule or template
    /// may have. Such a pattern can take milliseconds per class, so it must come from an authorized user.
    pub fn stored(pattern: &str, bytes_max: usize) -> Result<Self, RegexError> {
        match Self::new(pattern, bytes_max) {
            Err(RegexError::Syntax(_)) => cache::get(Key::Rust(pattern.into(), bytes_max), || {
                Self::compile(pattern, Alphabet::default(), bytes_max)
            }),
            other => other,
        }
    }

    fn compile(pattern: &str, alphabet: Alphabet, bytes_max: usize) -> Result<Self, RegexError> {
        let config = meta::Config::new()
            .nfa_size_limit(Some(bytes_max))
            .hybrid_cache_capacity(bytes_max);
        let built = meta::Builder::new().configure(config).build(pattern);
        let automaton = built.map_err(|error| match error.syntax_error() {
            Some(error) => {
                // The lines before the last show the translated pattern.
                let text = error.to_string();
                let cause = text.lines().last().unwrap_or_default();
                RegexError::Syntax(cause.trim_start_matches("error: ").to_owned())
            }
            None if error.size_limit().is_some() => RegexError::TooLarge(bytes_max),
            None => RegexError::Syntax(error.to_string()),
        })?;
        let states = automaton.create_cache();
        let bytes = PATTERN_BYTES + automaton.memory_usage() + alphabet.memory_bytes();
        let charge = Budget::process().charge(Kind::Patterns, bytes + states.memory_usage());
        Ok(Self(Rc::new(Compiled {
            automaton,
            alphabet,
            bytes,
            states: states.into(),
            charge: charge.into(),
        })))
    }

    /// Runs a search, and counts the states that it has added.
    fn search<T>(&self, search: impl FnOnce(&meta::Regex, &mut meta::Cache) -> T) -> T {
        let mut states = self.0.states.borrow_mut();
        let found = search(&self.0.automaton, &mut states);
        (self.0.charge.borrow_mut()).set(self.0.bytes + states.memory_usage());
        found
    }

    /// Whether the pattern matches anywhere in `text`.
    pub fn is_match(&self, text: &str) -> bool {
        let encoded = self.0.alphabet.encode(text);
        let input = Input::new(&*encoded).earliest(true);
        self.search(|automaton, states| automaton.search_half_with(states, &input).is_some())
    }

    /// The first match and then its groups, or nothing without a match. A group that took no part is empty.
    pub fn groups<'t>(&self, text: &'t str) -> Vec<&'t str> {
        let encoded = self.0.alphabet.encode(text);
        let input = Input::new(&*encoded);
        let mut captures = self.0.automaton.create_captures();
        self.search(|automaton, states| {
            automaton.search_captures_with(states, &input, &mut captures)
        });
        if !captures.is_match() {
            return Vec::new();
        }
        // Both texts have the same number of characters.
        let starts = |text: &str| Vec::from_iter(text.char_indices().map(|(start, _)| start));
        let encoded_starts = starts(&encoded);
        let text_starts = starts(text);
        let offset = |in_encoded: usize| {
            let character = encoded_starts.partition_point(|start| *start < in_encoded);
            text_starts.get(character).copied().unwrap_or(text.len())
        };
        let ranges = captures
            .iter()
            .map(|group| group.map_or(0..0, |group| group.range()));
        ranges
            .map(|range| &text[offset(range.start)..offset(range.end)])
            .collect()
    }
}
