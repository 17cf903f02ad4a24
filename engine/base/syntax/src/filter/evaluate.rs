//! Evaluates a compiled filter on a row.
//!
//! A test visits only the field that it selects, so a row need not be converted to JSON. Each test knows
//! the type of its field, so a field that is omitted or `null` has its type's zero value. Only a key that
//! is missing from a map has no value.

use std::collections::BTreeMap;

use serde_json::Value;

use super::bind::{Check, Node, PathStep, Test};

/// A row, or a part of one, that a filter can test.
pub trait Selectable {
    /// Whether the test holds. A struct passes [`Selector::field`] on to the field of that name.
    fn holds(&self, selector: Selector<'_>) -> bool;
}

/// Implements [`Selectable`] for a struct, from the selectable names and their values.
#[macro_export]
macro_rules! selectable {
    ($type:ty, $row:ident: $($name:literal => $value:expr,)*) => {
        impl $crate::filter::Selectable for $type {
            fn holds(&self, selector: $crate::filter::Selector<'_>) -> bool {
                let ($row, (name, selector)) = (self, selector.field());
                match name {
                    $($name => $value.holds(selector),)*
                    _ => selector.absent(),
                }
            }
        }
    };
}

/// One test of a filter, with the remaining path to its field.
#[derive(Clone, Copy, Debug)]
pub struct Selector<'f> {
    test: &'f Test,
    path: &'f [PathStep],
}

impl Node {
    /// Whether the expression holds for a row. Recursion is as deep as its parentheses.
    pub(super) fn holds(&self, row: &dyn Selectable) -> bool {
        match self {
            Self::Or(parts) => parts.iter().any(|part| part.holds(row)),
            Self::And(parts) => parts.iter().all(|part| part.holds(row)),
            Self::Not(inner) => !inner.holds(row),
            Self::Test(test) => row.holds(Selector {
                test,
                path: &test.path,
            }),
        }
    }
}

impl Selector<'_> {
    /// The name of the struct field that is selected next, and the selector within it. The name is empty if
    /// the filter expects no struct here.
    pub fn field(self) -> (&'static str, Self) {
        match self.path {
            [PathStep::Field(name), path @ ..] => (name, Self { path, ..self }),
            _ => ("", self),
        }
    }

    /// The outcome for a value that is omitted, or has another type than the filter expects.
    pub fn absent(self) -> bool {
        let check = &self.test.check;
        match self.path {
            [PathStep::Field(_), ..] => self.field().1.absent(),
            [PathStep::Key(_), ..] => self.outcome(matches!(check, Check::Empty)),
            [PathStep::Each, ..] => false,
            [] => self.outcome(match check {
                Check::TextIs(text) | Check::TextHas(text) => text.is_empty(),
                Check::NumberIs(number) => *number == 0,
                Check::BoolIs(flag) => !flag,
                Check::ListHas(_) | Check::MapHas(_) => false,
                Check::Matches(regex) => regex.is_match(""),
                Check::Empty => true,
            }),
        }
    }

    /// Whether the operator is `matches` or `not matches`.
    pub fn is_regex(self) -> bool {
        matches!(self.test.check, Check::Matches(_))
    }

    fn outcome(self, holds: bool) -> bool {
        holds != self.test.negated
    }

    /// The outcome for a list of structs.
    pub fn list(self, mut items: impl Iterator<Item = impl Selectable>) -> bool {
        match (self.path, &self.test.check) {
            ([PathStep::Each, path @ ..], _) => items.any(|item| item.holds(Self { path, ..self })),
            ([], Check::Empty) => self.outcome(items.next().is_none()),
            _ => self.absent(),
        }
    }

    /// The outcome for a map whose values `get` returns.
    pub fn map<T: Selectable>(self, is_empty: bool, get: impl Fn(&str) -> Option<T>) -> bool {
        match (self.path, &self.test.check) {
            ([PathStep::Key(key), path @ ..], _) => match get(key) {
                Some(value) => value.holds(Self { path, ..self }),
                None => self.absent(),
            },
            ([], Check::MapHas(key)) => self.outcome(get(key).is_some()),
            ([], Check::Empty) => self.outcome(is_empty),
            _ => self.absent(),
        }
    }
}

impl Selectable for str {
    fn holds(&self, selector: Selector<'_>) -> bool {
        match (selector.path, &selector.test.check) {
            ([], Check::TextIs(wanted)) => selector.outcome(self == wanted),
            ([], Check::TextHas(part)) => selector.outcome(self.contains(part.as_str())),
            ([], Check::Matches(regex)) => selector.outcome(regex.is_match(self)),
            _ => selector.absent(),
        }
    }
}

impl Selectable for i64 {
    fn holds(&self, selector: Selector<'_>) -> bool {
        match (selector.path, &selector.test.check) {
            ([], Check::NumberIs(wanted)) => selector.outcome(self == wanted),
            _ => selector.absent(),
        }
    }
}

impl Selectable for u64 {
    fn holds(&self, selector: Selector<'_>) -> bool {
        i64::try_from(*self).ok().holds(selector)
    }
}

impl Selectable for bool {
    fn holds(&self, selector: Selector<'_>) -> bool {
        match (selector.path, &selector.test.check) {
            ([], Check::BoolIs(wanted)) => selector.outcome(self == wanted),
            _ => selector.absent(),
        }
    }
}

impl Selectable for [String] {
    fn holds(&self, selector: Selector<'_>) -> bool {
        match (selector.path, &selector.test.check) {
            ([], Check::ListHas(item)) => selector.outcome(self.contains(item)),
            _ => selector.list(self.iter().map(String::as_str)),
        }
    }
}

impl Selectable for BTreeMap<String, String> {
    fn holds(&self, selector: Selector<'_>) -> bool {
        selector.map(self.is_empty(), |key| self.get(key).map(String::as_str))
    }
}

impl<T: Selectable> Selectable for Option<T> {
    fn holds(&self, selector: Selector<'_>) -> bool {
        match self {
            Some(value) => value.holds(selector),
            None => selector.absent(),
        }
    }
}

impl<T: Selectable + ?Sized> Selectable for &T {
    fn holds(&self, selector: Selector<'_>) -> bool {
        (**self).holds(selector)
    }
}

impl Selectable for Value {
    fn holds(&self, selector: Selector<'_>) -> bool {
        match self {
            Self::Null => selector.absent(),
            Self::Bool(flag) => flag.holds(selector),
            Self::Number(number) => number.as_i64().holds(selector),
            Self::String(text) => text.as_str().holds(selector),
            Self::Array(items) => match (selector.path, &selector.test.check) {
                ([], Check::ListHas(item)) => {
                    selector.outcome(items.iter().any(|found| found.as_str() == Some(item)))
                }
                _ => selector.list(items.iter()),
            },
            Self::Object(map) => match selector.field() {
                ("", _) => selector.map(map.is_empty(), |key| map.get(key)),
                (name, within) => map.get(name).holds(within),
            },
        }
    }
}
