//! Authorizes reads, writes, listings and watches of keys.
//!
//! A request for one key is allowed or denied. A listing omits the keys that the token may not read, unless
//! `acl.enable_key_list_policy` makes the listing itself require a permission.
//!
//! Invariant: apart from its indexes, an answer is the same with and without the keys that its caller may not read.

use std::time::Duration;

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_query::spanning::limit_of;
use curia_runtime::timer::sleep;
use curia_state::name_end;
use wire::{
    ChangeOp, Failure, Index, KvChange, KvVerb, QueryBody, Select, TxnError, TxnOps, TxnVerb, Wait,
    verb::{Permission, Target},
};

use super::{denied_op, forbidden, internal, principal::Principal, resolver::AclResolver};
use crate::{Answer, AnswerBody, key_stream::KeyStream};

/// Authorizes a read of `key`, or with `many` of the prefix `key`.
pub fn must_read(
    acl_resolver: &AclResolver,
    principal: &Principal,
    key: &[u8],
    many: bool,
) -> Result<(), Failure> {
    match many {
        false => principal.must(Resource::Key, key, Access::Read),
        true if acl_resolver.lists_need_list() => principal.must(Resource::Key, key, Access::List),
        true => Ok(()),
    }
}

/// What a listing says about ACLs. It follows from the rules alone, or it would tell whether a hidden key has the prefix.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListingMarks {
    /// The rules hide a part of the prefix, and the token [is told so](Principal::reports_filtering).
    pub filtered: bool,
    /// The rules allow no key under the prefix.
    pub nothing_readable: bool,
}

impl ListingMarks {
    /// Those of a listing of `prefix`.
    pub fn of(principal: &Principal, prefix: &[u8]) -> Self {
        if principal.may_read_prefix(prefix) {
            return Self::default();
        }
        Self {
            filtered: principal.reports_filtering(),
            nothing_readable: !principal.may_read_some(prefix),
        }
    }
}

/// The longest wait of a listing under which nothing is readable, so that its client soon notices a change of the rules.
const UNREADABLE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The index of a listing under which nothing is readable: that of the request, or 1. With the prefix's own index, any
/// caller could spell the names of hidden keys.
pub fn unreadable_index(wait: Wait) -> Index {
    wait.index.max(Index(1))
}

/// The wait of such a listing. It goes by the clock, because an early return would tell the prefix's index too.
pub async fn unreadable_wait(wait: Wait) {
    sleep(Duration::from_millis(wait.ms.into()).min(UNREADABLE_WAIT_MAX)).await;
}

/// Rewrites a listing that may have hidden keys. It loses its limit, because a page's end is known only after filtering.
/// A count becomes a listing of names, for [`count_visible`]. Returns whether the result may differ.
pub fn list_all(body: &mut QueryBody) -> bool {
    if let QueryBody::KvRange(range) = body
        && range.select == Select::Count
    {
        range.select = Select::Names;
        range.separator.clear();
        range.limit = 0;
        return true;
    }
    limit_of(body).is_some_and(|limit| !matches!(std::mem::take(limit), 0 | QueryBody::ALL_NAMES))
}

/// The number of readable keys among `names`.
pub async fn count_visible(principal: &Principal, mut names: KeyStream) -> Result<u64, Failure> {
    let mut count = 0;
    while let Some(some) = names.next().await? {
        let may = |key: &&Bytes| principal.may(Resource::Key, key, Access::Read);
        count += some.iter().filter(may).count() as u64;
    }
    Ok(count)
}

/// Recognises the folders of a listing: names that end with the first separator after the prefix. As in Consul, a
/// folder is shown if it has a readable key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folders {
    prefix_length: usize,
    separator: Bytes,
}

/// Keys of a folder that are read at a time.
const KEYS_PER_READ: u64 = 512;

impl Folders {
    /// Starts the listing of a prefix of this length.
    pub fn new(prefix_length: usize, separator: &[u8]) -> Self {
        Self {
            prefix_length,
            separator: Bytes::copy_from_slice(separator),
        }
    }

    /// Whether a name is visible. The rules usually decide it; for a partly hidden folder, `read` fetches its keys until
    /// one is readable.
    pub async fn sees<R, F>(
        &self,
        principal: &Principal,
        name: &Bytes,
        read: impl Fn(QueryBody) -> F,
    ) -> Result<bool, Failure>
    where
        F: Future<Output = Result<Answer<R>, Failure>>,
    {
        let may = |key: &Bytes| principal.may(Resource::Key, key, Access::Read);
        let is_folder = name_end(name, self.prefix_length, &self.separator).is_some();
        match is_folder {
            false if may(name) => return Ok(true),
            true if principal.may_read_prefix(name) => return Ok(true),
            true if principal.may_read_some(name) => {}
            _ => return Ok(false),
        }
        let mut start_after = Bytes::new();
        loop {
            let answer = read(QueryBody::KvKeys {
                prefix: name.clone(),
                separator: Bytes::new(),
                start_after,
                limit: KEYS_PER_READ,
            });
            let AnswerBody::Keys(mut keys) = answer.await?.body else {
                return Err(internal("internal error: no keys of a folder"));
            };
            let mut last = None;
            while let Some(some) = keys.next().await? {
                if some.iter().any(may) {
                    return Ok(true);
                }
                last = some.last().cloned();
            }
            match last {
                Some(last) => start_after = last,
                None => return Ok(false),
            }
        }
    }
}

/// Authorizes an operation on a key, with Consul's error text. A read is [narrowed](super::Narrowed) instead.
pub fn check_key(principal: &Principal, verb: TxnVerb, key: &[u8]) -> Result<(), String> {
    let spec = verb.spec();
    let wanted = match spec.permission {
        Permission::Filtered => return Ok(()),
        Permission::Read => Access::Read,
        Permission::Write => Access::Write,
    };
    let may = match spec.target {
        Target::Key => principal.may(Resource::Key, key, wanted),
        Target::Prefix if wanted == Access::Read => principal.may_read_prefix(key),
        Target::Prefix => principal.may_write_prefix(key),
    };
    match may {
        true => Ok(()),
        false => Err(principal.lacks(Resource::Key, key, wanted)),
    }
}

/// Authorizes a change of a key or prefix.
pub fn must_change(principal: &Principal, verb: KvVerb, key: &[u8]) -> Result<(), Failure> {
    check_key(principal, TxnVerb::Kv(verb), key).map_err(forbidden)
}

/// The errors of a transaction's denied KV operations.
pub fn wrong_keys(principal: &Principal, ops: &TxnOps<'_>) -> Vec<TxnError> {
    let checked = ops
        .keys()
        .map(|(verb, key)| check_key(principal, verb, key));
    let wrong = checked
        .zip(0..)
        .filter_map(|(checked, op)| Some(denied_op(op, checked.err()?)));
    wrong.collect()
}

/// Whether a watch may see a change. It sees a recursive delete if any key under the prefix is readable.
pub fn may_read_change(principal: &Principal, change: &KvChange) -> bool {
    match change.op {
        ChangeOp::DeleteTree => principal.may_read_some(&change.row.key),
        _ => principal.may(Resource::Key, &change.row.key, Access::Read),
    }
}
