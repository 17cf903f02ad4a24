//! Tests of catalog queries: Consul's JSON, and the invariants that blocking queries rely on.

mod documents;
mod filters;
mod node_meta;
pub(super) mod properties;

use std::collections::BTreeSet;

use curia_fsm::{Fsm, Outcome, catalog::RegisterRequest, records::RecordOp};
use curia_state::records::{Check, Service};
use wire::{Index, Term};

use super::{About, CatalogQuery, Elsewhere, Instances, Narrow};
use crate::subjects::touched;

/// Carries out a command; the subjects that it touched.
fn apply(fsm: &mut Fsm, op: RecordOp) -> BTreeSet<Vec<u8>> {
    apply_run(fsm, &[op])
}

/// The same with several, in one run.
fn apply_run(fsm: &mut Fsm, ops: &[RecordOp]) -> BTreeSet<Vec<u8>> {
    let next = fsm.applied().0.0 + 1;
    let run: Vec<_> = (next..)
        .zip(ops)
        .map(|(index, op)| (Index(index), Term(1), op.encode()))
        .collect();
    let (mut outcomes, mut subjects) = (Vec::new(), BTreeSet::new());
    let mut elsewhere = Elsewhere::default();
    fsm.apply_run_watched(
        &run,
        &mut outcomes,
        Some(&mut |_, changes| {
            for change in changes {
                elsewhere.note(change);
                touched(change, &mut |subject| {
                    subjects.insert(subject.as_bytes().to_vec());
                });
            }
        }),
    )
    .expect("known commands");
    elsewhere.touched(fsm.store().tables(), &mut |subject| {
        subjects.insert(subject.as_bytes().to_vec());
    });
    assert!(outcomes.iter().all(|outcome| matches!(
        outcome,
        Outcome::Done { .. } | Outcome::Refused(_) | Outcome::Mixed(_)
    )));
    subjects
}

pub(super) fn node(name: &str) -> RegisterRequest {
    RegisterRequest {
        node: name.into(),
        address: "10.0.0.1".into(),
        datacenter: "dc1".into(),
        ..RegisterRequest::default()
    }
}

pub(super) fn with_service(
    request: RegisterRequest,
    id: &str,
    name: &str,
    tags: &[&str],
) -> RegisterRequest {
    RegisterRequest {
        service: Some(Service {
            id: id.into(),
            service: name.into(),
            tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
            ..Service::default()
        }),
        ..request
    }
}

pub(super) fn with_check(
    request: RegisterRequest,
    id: &str,
    service: &str,
    status: &str,
) -> RegisterRequest {
    RegisterRequest {
        check: Some(Check {
            check_id: id.into(),
            service_id: service.into(),
            status: status.into(),
            ..Check::default()
        }),
        ..request
    }
}

pub(super) fn ask(about: About) -> CatalogQuery {
    CatalogQuery {
        about,
        narrow: Narrow::default(),
    }
}

pub(super) fn service(name: &str) -> Instances {
    Instances {
        service: name.into(),
        ..Instances::default()
    }
}

fn uuid() -> String {
    wire::Uuid([7; 16]).to_string()
}
