//! Tests of the catalog: against a plain model, and Consul's rules one by one.

mod coordinates;
mod properties;
mod rules;
mod txns;

use curia_state::Store;
use wire::{Index, Uuid};

use super::{DeregisterRequest, RegisterRequest, deregister, register};
use crate::Refusal;

fn uuid(n: u8) -> String {
    Uuid([n; 16]).to_string()
}

#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "there are few")]
enum CatalogAction {
    Register(RegisterRequest),
    Deregister(DeregisterRequest),
}

/// A command as the state machine carries it out.
fn carry_out(store: &mut Store, index: u64, step: &CatalogAction) -> Result<(), Refusal> {
    let mut txn = store.begin();
    let done = match step {
        CatalogAction::Register(request) => register(&mut txn, Index(index), request),
        CatalogAction::Deregister(request) => deregister(&mut txn, Index(index), request),
    };
    match done {
        Ok(()) => txn.commit(),
        Err(_) => drop(txn),
    }
    done
}
