//! The verbs of operations on keys, and the table of their properties.
//!
//! Parsing, authorization, routing, admission and the audit log read the table instead of listing verbs. A verb without
//! a row does not compile.

use crate::KvVerb;

/// What one operation of a transaction does. [`KeyOp`](crate::KeyOp) has the meaning and the arguments of each verb.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum TxnVerb {
    /// A KV write. If it does not take effect, the transaction fails.
    Kv(KvVerb),
    Get,
    GetOrEmpty,
    GetTree,
    CheckIndex,
    CheckSession,
    CheckNotExists,
    SetTtl,
    CasTtl,
    Expire,
    Add,
    Append,
    GetRange,
}

macro_rules! table {
    ($(
        $verb:ident $(($kv:ident))? $number:literal $name:literal
        $set:ident $effect:ident $target:ident $permission:ident $rows:ident [$($field:ident)*]
    )*) => {
        impl TxnVerb {
            /// Every verb, in the order of their numbers.
            pub const ALL: &[Self] = &[$(Self::$verb $((KvVerb::$kv))?),*];

            /// The verb's properties.
            #[inline(always)]
            pub const fn spec(self) -> Spec {
                match self {
                    $(Self::$verb $((KvVerb::$kv))? => Spec {
                        number: $number,
                        name: $name,
                        set: VerbSet::$set,
                        effect: Effect::$effect,
                        target: Target::$target,
                        permission: Permission::$permission,
                        rows: Rows::$rows,
                        fields: 0 $(| Field::$field.bit())*,
                    },)*
                }
            }

            /// The verb with this [number](Spec::number).
            #[inline]
            pub const fn from_number(number: u8) -> Option<Self> {
                match number {
                    $($number => Some(Self::$verb $((KvVerb::$kv))?),)*
                    _ => None,
                }
            }

            /// The verb with this [name](Spec::name).
            #[inline]
            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$verb $((KvVerb::$kv))?),)*
                    _ => None,
                }
            }
        }
    };
}

table! {
    // verb     number name               set      effect  target permission rows   fields
    Kv(Set)         0  "set"              Consul   Writes  Key    Write      Bare   [Value Flags]
    Kv(Delete)      1  "delete"           Consul   Deletes Key    Write      Bare   []
    Kv(DeleteCas)   2  "delete-cas"       Consul   Deletes Key    Write      Bare   [Index]
    Kv(DeleteTree)  3  "delete-tree"      Consul   Deletes Prefix Write      Bare   []
    Kv(Cas)         4  "cas"              Consul   Writes  Key    Write      Bare   [Value Flags Index]
    Kv(Lock)        5  "lock"             Consul   Writes  Key    Write      Bare   [Value Flags Session]
    Kv(Unlock)      6  "unlock"           Consul   Writes  Key    Write      Bare   [Value Flags Session]
    Get             7  "get"              Consul   Reads   Key    Filtered   Values []
    GetOrEmpty      8  "get-or-empty"     Consul   Reads   Key    Filtered   Values []
    GetTree         9  "get-tree"         Consul   Reads   Prefix Filtered   Values []
    CheckIndex      10 "check-index"      Consul   Reads   Key    Read       Bare   [Index]
    CheckSession    11 "check-session"    Consul   Reads   Key    Read       Bare   [Session]
    // It changes nothing, but Consul requires write access.
    CheckNotExists  12 "check-not-exists" Consul   Reads   Key    Write      Bare   []
    SetTtl          13 "set-ttl"          KeyVerbs Writes  Key    Write      Bare   [Value Flags Ttl]
    CasTtl          14 "cas-ttl"          KeyVerbs Writes  Key    Write      Bare   [Value Flags Index Ttl]
    Expire          15 "expire"           KeyVerbs Renews  Key    Write      Bare   [Ttl]
    Add             16 "add"              KeyVerbs Writes  Key    Write      Bare   [Addition Ttl]
    Append          17 "append"           KeyVerbs Writes  Prefix Write      Bare   [Value Flags Ttl]
    GetRange        18 "get-range"        KeyVerbs Reads   Prefix Filtered   Values [Range]
}

/// The properties of a verb.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spec {
    /// Its number in a command.
    pub number: u8,
    /// Its name in `/v1/txn` and in the audit log.
    pub name: &'static str,
    /// The verbs with which it was introduced.
    pub set: VerbSet,
    /// What it does to the state.
    pub effect: Effect,
    /// What its key names.
    pub target: Target,
    /// What a token needs on the target.
    pub permission: Permission,
    /// What its result has.
    pub rows: Rows,
    /// A bit for each [`Field`] that it takes.
    fields: u8,
}

/// The verbs that one feature level introduces, the oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum VerbSet {
    /// Those that Consul has, at any level.
    Consul,
    /// TTLs, counters, sequences and ranges, from level 10.
    KeyVerbs,
}

/// What a verb does to the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It changes nothing.
    Reads,
    /// It only deletes.
    Deletes,
    /// It changes only a TTL.
    Renews,
    /// It may add data.
    Writes,
}

/// What the key of an operation names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// One key, which is not empty.
    Key,
    /// All keys that begin with it.
    Prefix,
}

/// What a token needs on the target of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Nothing: the operation is narrowed to the keys that the token may read.
    Filtered,
    /// Read access.
    Read,
    /// Write access. It includes read access, so neither a result nor an error tells the caller anything hidden.
    Write,
}

/// What the result of an operation has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rows {
    /// At most one row, without a value or with a number.
    Bare,
    /// The rows of its target, with their values.
    Values,
}

/// A field of a [`TxnOp`](crate::TxnOp) that only some verbs take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Field {
    /// `value`.
    Value,
    /// `flags`.
    Flags,
    /// `index`.
    Index,
    /// `session`.
    Session,
    /// The TTL in `args`.
    Ttl,
    /// The delta and the bounds in `args`.
    Addition,
    /// The range in `args`.
    Range,
}

impl Field {
    const fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl TxnVerb {
    /// The verb's number in a command.
    #[inline]
    pub const fn number(self) -> u8 {
        self.spec().number
    }

    /// Whether the verb is read-only.
    #[inline]
    pub fn reads(self) -> bool {
        self.spec().effect == Effect::Reads
    }

    /// Whether the operation's key is a prefix.
    #[inline]
    pub fn takes_prefix(self) -> bool {
        self.spec().target == Target::Prefix
    }

    /// Whether the verb uses `field`.
    #[inline]
    pub const fn takes(self, field: Field) -> bool {
        self.spec().fields & field.bit() != 0
    }

    /// Whether the verb takes any field of [`TxnArgs`](crate::TxnArgs).
    #[inline]
    pub const fn has_args(self) -> bool {
        const ARGS: u8 = Field::Ttl.bit() | Field::Addition.bit() | Field::Range.bit();
        self.spec().fields & ARGS != 0
    }
}
