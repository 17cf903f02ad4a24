//! The declaration of a setting: its field, type, default, key, valid values and reload rule.
//!
//! ```text
//! /// Without the leader for longer, a server is not healthy.
//! pub last_contact_threshold: Duration = Duration::from_millis(200)
//!     => duration("autopilot.last_contact_threshold", Duration::ZERO).reload(RESTART),
//! ```
//!
//! `settings!` derives from such fields the struct, its `Default`, its rows in [the table of keys](crate::keys), its
//! reader and its reload. A field without a reload rule does not compile.
//!
//! A field that depends on several keys or on the machine, or that causes warnings, declares its keys with `computed`,
//! and the loader fills it.

use std::{collections::BTreeMap, ops::RangeInclusive, time::Duration};

use crate::{
    changes::{Changes, Reload},
    keys::Kind,
};

/// A value and where it came from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sourced<T> {
    /// The value.
    pub value: T,
    /// Its flag, or its file and key: `-bind`, `curia.json: bind_addr`.
    pub origin: String,
}

impl<T> Sourced<T> {
    /// `value`, which was given at `origin`.
    pub fn new(value: T, origin: &str) -> Self {
        Self {
            value,
            origin: origin.to_string(),
        }
    }
}

/// The value of a key that is no list or map. It has the [`Kind`] of its key.
#[derive(Clone, Debug, PartialEq)]
pub enum Scalar {
    /// `true` or `false`.
    Flag(bool),
    /// A number, or nanoseconds.
    Number(i64),
    /// A text.
    Text(String),
}

/// The scalars of a configuration, by their keys.
pub type Scalars = BTreeMap<&'static str, Sourced<Scalar>>;

/// A struct of settings.
pub trait Section {
    /// The keys of its fields, also of those that are sections.
    fn keys() -> Vec<(&'static str, Kind)>;

    /// Reads the fields that have a key of their own, and adds each invalid value to `errors`. Such a field has its
    /// default then, as do computed fields and inner sections.
    fn read(given: &Scalars, errors: &mut Vec<String>) -> Self;

    /// Takes over from `new` what the reload rules allow, and records what differs.
    fn take_over(&mut self, new: &Self, changes: &mut Changes);
}

/// Declares a [`Section`]. Each field is `pub NAME: TYPE = DEFAULT => SETTING`; without `= DEFAULT` it has that of its type.
macro_rules! settings {
    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
    (
        $(#[$meta:meta])*
        pub struct $name:ident {
            $($(#[$doc:meta])* pub $field:ident: $type:ty $(= $default:expr)? => $setting:expr,)*
        }
    ) => {
        $(#[$meta])*
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: settings!(@default $($default)?),)* }
            }
        }

        const _: () = {
            use $crate::{changes::Changes, setting::{Scalars, Section, Setting}};

            // Keeps one copy of each setting's code for its three uses.
            struct Declared;
            impl Declared {
                $(fn $field() -> Setting<$type> { $setting })*
            }

            impl Section for $name {
                fn keys() -> Vec<(&'static str, $crate::keys::Kind)> {
                    [$(Declared::$field().into_keys()),*].concat()
                }

                fn read(given: &Scalars, errors: &mut Vec<String>) -> Self {
                    let mut section = Self::default();
                    $(Declared::$field().read(&mut section.$field, given, errors);)*
                    section
                }

                fn take_over(&mut self, new: &Self, changes: &mut Changes) {
                    $(Declared::$field().take_over(&mut self.$field, &new.$field, changes);)*
                }
            }
        };
    };
}
pub(crate) use settings;

/// Converts a key's value. `None` asks for the default, and an error lacks the value's origin.
type Parse<T> = Box<dyn Fn(&Scalar) -> Result<Option<T>, String>>;
/// Reloads a field: its value in force, its new value, and the record.
type TakeOver<T> = Box<dyn Fn(&mut T, &T, &mut Changes)>;

/// Where a field's value comes from. A reload rule makes it a [`Setting`].
pub(crate) struct Input<T> {
    keys: Vec<(&'static str, Kind)>,
    /// For the only key; `None` if the loader fills the field.
    parse: Option<Parse<T>>,
}

/// A field's input and reload rule.
pub(crate) struct Setting<T> {
    input: Input<T>,
    take_over: TakeOver<T>,
}

/// A field that the loader computes from these keys.
pub(crate) fn computed<T>(keys: &[(&'static str, Kind)]) -> Input<T> {
    Input {
        keys: keys.to_vec(),
        parse: None,
    }
}

/// A field without a key of its own: a constant, or one that follows from the keys of others.
pub(crate) fn no_key<T>() -> Input<T> {
    computed(&[])
}

/// A field that is a section, whose fields have their own keys and rules.
pub(crate) fn section<T: Section + 'static>() -> Setting<T> {
    computed(&T::keys()).reload_with(T::take_over)
}

fn scalar<T: 'static>(key: &'static str, kind: Kind, get: fn(&Scalar) -> Option<T>) -> Input<T> {
    Input {
        keys: vec![(key, kind)],
        parse: Some(Box::new(move |given| Ok(get(given)))),
    }
}

/// `true` or `false`.
pub(crate) fn flag(key: &'static str) -> Input<bool> {
    scalar(key, Kind::Flag, |given| match given {
        Scalar::Flag(flag) => Some(*flag),
        _ => None,
    })
}

/// Any text.
pub(crate) fn text(key: &'static str) -> Input<String> {
    scalar(key, Kind::Text, |given| match given {
        Scalar::Text(text) => Some(text.clone()),
        _ => None,
    })
}

fn numeric(key: &'static str, kind: Kind) -> Input<i64> {
    scalar(key, kind, |given| match given {
        Scalar::Number(number) => Some(*number),
        _ => None,
    })
}

/// Any whole number.
pub(crate) fn integer(key: &'static str) -> Input<i64> {
    numeric(key, Kind::Number)
}

/// A whole number in `range`, all of which must fit the field.
pub(crate) fn number<T>(key: &'static str, range: RangeInclusive<i64>) -> Input<T>
where
    T: TryFrom<i64, Error: std::fmt::Debug> + 'static,
{
    integer(key)
        .and_then(move |number| in_range(number, &range))
        .map(|number| T::try_from(number).expect("the range fits the field"))
}

/// A number per second. As in Consul, a negative one is no limit.
pub(crate) fn rate(key: &'static str) -> Input<Option<u32>> {
    numeric(key, Kind::Rate).map(|rate| (rate >= 0).then(|| rate.try_into().unwrap_or(u32::MAX)))
}

/// A duration of at least `min`.
pub(crate) fn duration(key: &'static str, min: Duration) -> Input<Duration> {
    numeric(key, Kind::Duration).and_then(move |nanos| at_least(nanos, min))
}

/// One of several names, each with its meaning.
pub(crate) fn choice<T: Copy>(key: &'static str, all: &'static [(&'static str, T)]) -> Input<T> {
    text(key).and_then(move |text| {
        let found = all.iter().find(|(name, _)| *name == text);
        found.map(|(_, meaning)| *meaning).ok_or_else(|| {
            let names = Vec::from_iter(all.iter().map(|(name, _)| *name));
            let (last, others) = names.split_last().expect("a choice has names");
            format!("{text:?} is not known: use {} or {last}", others.join(", "))
        })
    })
}

/// Checks a number. The error lacks the value's origin.
pub fn in_range(number: i64, range: &RangeInclusive<i64>) -> Result<i64, String> {
    match (*range.start(), *range.end()) {
        _ if range.contains(&number) => Ok(number),
        (min, i64::MAX) => Err(format!("{number} is too small: it must be at least {min}")),
        (min, max) => Err(format!("{number} is not between {min} and {max}")),
    }
}

/// Checks a duration. The error lacks the value's origin.
pub fn at_least(nanos: i64, min: Duration) -> Result<Duration, String> {
    let given = u64::try_from(nanos).ok().map(Duration::from_nanos);
    match given.filter(|given| *given >= min) {
        Some(given) => Ok(given),
        None if min.is_zero() => Err("too short: it must be at least 0s".to_owned()),
        None => Err(format!("too short: it must be at least {min:?}")),
    }
}

impl<T: 'static> Input<T> {
    /// Lets 0 or an empty text ask for the default, as Consul does for most keys.
    pub(crate) fn or_default(self) -> Self {
        self.wrap(|parse, given| match given {
            Scalar::Number(0) => Ok(None),
            Scalar::Text(text) if text.is_empty() => Ok(None),
            given => parse(given),
        })
    }

    /// Converts a given value, or refuses it. The error gets the value's origin as its prefix.
    pub(crate) fn and_then<U>(
        self,
        convert: impl Fn(T) -> Result<U, String> + 'static,
    ) -> Input<U> {
        self.wrap(move |parse, given| parse(given)?.map(&convert).transpose())
    }

    /// Converts a given value.
    pub(crate) fn map<U>(self, convert: impl Fn(T) -> U + 'static) -> Input<U> {
        self.wrap(move |parse, given| Ok(parse(given)?.map(&convert)))
    }

    fn wrap<U>(
        self,
        outer: impl Fn(&Parse<T>, &Scalar) -> Result<Option<U>, String> + 'static,
    ) -> Input<U> {
        let inner = self.parse.expect("the field has a key of its own");
        Input {
            keys: self.keys,
            parse: Some(Box::new(move |given| outer(&inner, given))),
        }
    }

    /// Sets the reload rule. Unless the rule has a name, a change is reported by the field's first key.
    pub(crate) fn reload(self, rule: Reload) -> Setting<T>
    where
        T: Clone + PartialEq,
    {
        let rule = rule.or_named(self.keys.first().map(|(key, _)| *key));
        self.reload_with(move |old, new, changes| {
            if old != new && changes.record(rule) {
                old.clone_from(new);
            }
        })
    }

    /// Sets a reload rule of the field's own.
    pub(crate) fn reload_with(
        self,
        rule: impl Fn(&mut T, &T, &mut Changes) + 'static,
    ) -> Setting<T> {
        Setting {
            input: self,
            take_over: Box::new(rule),
        }
    }

    /// A reload neither changes nor reports the field.
    pub(crate) fn never_reload(self) -> Setting<T> {
        self.reload_with(|_, _, _| {})
    }
}

impl<T> Setting<T> {
    pub(crate) fn into_keys(self) -> Vec<(&'static str, Kind)> {
        self.input.keys
    }

    pub(crate) fn read(&self, field: &mut T, given: &Scalars, errors: &mut Vec<String>) {
        if let Some(parse) = &self.input.parse
            && let Some(Sourced { value, origin }) = given.get(self.input.keys[0].0)
        {
            match parse(value) {
                Ok(Some(value)) => *field = value,
                Ok(None) => {}
                Err(why) => errors.push(format!("{origin}: {why}")),
            }
        }
    }

    pub(crate) fn take_over(&self, old: &mut T, new: &T, changes: &mut Changes) {
        (self.take_over)(old, new, changes);
    }
}
