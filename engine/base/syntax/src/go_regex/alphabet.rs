//! Writes a pattern for the `regex` crate, over the smallest alphabet that gives the same matches.
//!
//! The crate compiles a class into an automaton over UTF-8, once per repetition: `\pL{63}` takes megabytes there, and
//! 63 instructions in Go. So all characters beyond ASCII that belong to the same classes of a pattern become one
//! *symbol*, both in the pattern and in the text. Symbols are the characters from U+0080 on.

use std::{borrow::Cow, collections::BTreeMap};

use regex_syntax::hir::ClassUnicode;

use super::Token;

const ASCII_END: u32 = 0x80;

/// The symbols of the characters beyond ASCII. The default changes no character.
#[derive(Debug, Default)]
pub(super) struct Alphabet {
    /// The first code point of each interval, in order from [`ASCII_END`].
    starts: Vec<u32>,
    /// The symbol of each interval.
    symbols: Vec<char>,
}

impl Alphabet {
    pub(super) fn memory_bytes(&self) -> usize {
        self.starts.capacity() * size_of::<u32>() + self.symbols.capacity() * size_of::<char>()
    }

    /// `text` with each character beyond ASCII replaced by its symbol.
    pub(super) fn encode<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if self.symbols.is_empty() || text.is_ascii() {
            return text.into();
        }
        let symbol = |character: char| {
            let started = self
                .starts
                .partition_point(|start| *start <= u32::from(character));
            started
                .checked_sub(1)
                .map_or(character, |interval| self.symbols[interval])
        };
        text.chars().map(symbol).collect()
    }
}

/// The alphabet of `tokens`, and their pattern over it. `None` if that takes more than `steps_max`.
pub(super) fn translate(tokens: &[Token], steps_max: usize) -> Option<(Alphabet, String)> {
    let classes = tokens
        .iter()
        .enumerate()
        .filter_map(|(place, token)| match token {
            Token::Class(class) => Some((place, class)),
            Token::Syntax(_) => None,
        });
    let mut starts = vec![ASCII_END];
    starts.extend(
        classes
            .clone()
            .flat_map(|(_, class)| beyond_ascii(class))
            .flatten(),
    );
    starts.sort_unstable();
    starts.dedup();

    // For each interval, the places of the tokens that match it.
    let mut matchers = vec![Vec::new(); starts.len()];
    let mut steps_left = steps_max;
    for (place, class) in classes {
        for bounds in beyond_ascii(class) {
            let [first, end] = bounds.map(|bound| starts.partition_point(|start| *start < bound));
            steps_left = steps_left.checked_sub(end - first)?;
            for places in &mut matchers[first..end] {
                places.push(place);
            }
        }
    }

    let mut symbol_of = BTreeMap::new();
    let mut symbols = Vec::new();
    let mut symbols_of_token = vec![String::new(); tokens.len()];
    for places in &matchers {
        let unused = char::from_u32(ASCII_END + symbol_of.len() as u32)?;
        let symbol = *symbol_of.entry(places).or_insert(unused);
        if symbol == unused {
            for place in places {
                symbols_of_token[*place].push(symbol);
            }
        }
        symbols.push(symbol);
    }

    let mut pattern = String::new();
    for (token, symbols) in tokens.iter().zip(&symbols_of_token) {
        match token {
            Token::Syntax(text) => pattern += text,
            Token::Class(class) => write_class(class, symbols, &mut pattern),
        }
    }
    Some((Alphabet { starts, symbols }, pattern))
}

/// The first code point of each range beyond ASCII, and the one after its last.
fn beyond_ascii(class: &ClassUnicode) -> impl Iterator<Item = [u32; 2]> {
    let ranges = class.iter().filter(|range| !range.end().is_ascii());
    ranges.map(|range| {
        [
            u32::from(range.start()).max(ASCII_END),
            u32::from(range.end()) + 1,
        ]
    })
}

fn write_class(class: &ClassUnicode, symbols: &str, pattern: &mut String) {
    match class.ranges() {
        [] => *pattern += "[a&&b]",
        [only] if only.start() == only.end() && only.start().is_ascii_alphanumeric() => {
            pattern.push(only.start());
        }
        ranges => {
            pattern.push('[');
            for range in ranges.iter().take_while(|range| range.start().is_ascii()) {
                let last = u32::from(range.end()).min(ASCII_END - 1);
                *pattern += &format!(r"\x{:02x}-\x{last:02x}", u32::from(range.start()));
            }
            *pattern += symbols;
            pattern.push(']');
        }
    }
}
