//! Records a client's recursive deletes as cluster events.
//!
//! The server that has authorized the request records it, because the log does not name an author. A request whose
//! outcome it does not learn is recorded as such.

use std::{net::IpAddr, sync::Arc};

use curia_fsm::{records::RecordOp, txn_catalog::MixedOp};
use curia_membership::events::{DELETES_PER_AUTHOR_MAX, DeletedPrefix, Occurrence};
use wire::{Command, Failure, FailureKind, KvVerb, RecordKind, TxnVerb};

use crate::cluster_events::ClusterEvents;

const DELETE_TREE: TxnVerb = TxnVerb::Kv(KvVerb::DeleteTree);

/// The recursive deletes of one request; mostly none.
#[derive(Debug, Default)]
pub struct Deletions(Option<Box<Pending>>);

#[derive(Debug)]
struct Pending {
    prefixes: Vec<DeletedPrefix>,
    /// Present while the request may take effect.
    events: Option<Arc<ClusterEvents>>,
    is_certain: bool,
}

impl Deletions {
    /// Those among these operations on keys. `address` is the client's.
    pub fn among<'k>(
        ops: impl IntoIterator<Item = (TxnVerb, &'k [u8])>,
        address: impl Fn() -> Option<IpAddr>,
    ) -> Self {
        let address = || address().map(|it| it.to_string());
        let deletes = ops.into_iter().filter(|(verb, _)| *verb == DELETE_TREE);
        let prefixes = deletes.map(|(_, prefix)| DeletedPrefix::new(prefix, address()));
        let prefixes = Vec::from_iter(prefixes.take(DELETES_PER_AUTHOR_MAX));
        Self((!prefixes.is_empty()).then(|| {
            Box::new(Pending {
                prefixes,
                events: None,
                is_certain: false,
            })
        }))
    }

    /// Those of a transaction on records and keys.
    pub fn of_mixed(ops: &[MixedOp], address: impl Fn() -> Option<IpAddr>) -> Self {
        let on_keys = ops.iter().filter_map(|op| match op {
            MixedOp::Kv(op) => Some((op.verb, &op.key[..])),
            _ => None,
        });
        Self::among(on_keys, address)
    }

    /// Those of any command.
    #[inline]
    pub fn of(command: &Command<'_>, address: impl Fn() -> Option<IpAddr>) -> Self {
        match command {
            Command::Kv(kv) if kv.verb != KvVerb::DeleteTree => Self(None),
            _ => Self::search(command, &address),
        }
    }

    fn search(command: &Command<'_>, address: &dyn Fn() -> Option<IpAddr>) -> Self {
        match command {
            Command::Kv(kv) => Self::among([(TxnVerb::Kv(kv.verb), kv.key)], address),
            Command::Txn(ops) => Self::among(ops.keys(), address),
            Command::Record(record) if record.kind == RecordKind::Txn => {
                match RecordOp::decode(record) {
                    Ok(RecordOp::Txn(txn)) => Self::of_mixed(&txn.ops, address),
                    _ => Self(None),
                }
            }
            _ => Self(None),
        }
    }

    /// Whether the request deletes no prefix.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Notes that the request is sent on, for the token with this accessor id. From now on, dropping this value records
    /// that the outcome is unknown.
    pub fn begin(&mut self, events: &Arc<ClusterEvents>, accessor: &str) {
        if let Some(pending) = &mut self.0 {
            pending.events = Some(Arc::clone(events));
            for prefix in &mut pending.prefixes {
                accessor.clone_into(&mut prefix.accessor_id);
            }
        }
    }

    /// Records the request unless it has had no effect. `outcome` tells whether it was applied.
    #[inline]
    pub fn finish<'f>(self, outcome: impl FnOnce() -> Result<bool, &'f Failure>) {
        let Some(mut pending) = self.0 else { return };
        match outcome() {
            Ok(true) => pending.is_certain = true,
            Err(failure) if failure.kind == FailureKind::OutcomeUnknown => {}
            _ => pending.events = None,
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let Some(events) = &self.events else { return };
        for prefix in self.prefixes.drain(..) {
            events.record(Occurrence::of_deletion(prefix, self.is_certain));
        }
    }
}

#[cfg(test)]
mod tests {
    use curia_membership::events::merged;

    use super::*;

    #[test]
    fn a_delete_whose_outcome_is_unknown_is_recorded_as_such() {
        let events = Arc::default();
        let of = |prefix: &str| Deletions::among([(DELETE_TREE, prefix.as_bytes())], || None);
        let begun = |prefix| {
            let mut deletions = of(prefix);
            deletions.begin(&events, "");
            deletions
        };
        let unknown = Failure::new(FailureKind::OutcomeUnknown, "");
        let busy = Failure::new(FailureKind::Busy, "");
        drop(of("denied"));
        drop(begun("abandoned"));
        begun("applied").finish(|| Ok(true));
        begun("failed").finish(|| Ok(false));
        begun("refused").finish(|| Err(&busy));
        begun("lost").finish(|| Err(&unknown));
        let all = merged(vec![(String::new(), events.log())]);
        let expected = [
            "Prefix \"lost\" may have been deleted",
            "Prefix \"applied\" was deleted",
            "Prefix \"abandoned\" may have been deleted",
        ];
        assert_eq!(
            Vec::from_iter(all.iter().map(|(_, it)| it.what.text())),
            expected
        );
    }
}
