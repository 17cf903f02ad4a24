//! Joins the renewals that reach an executor together into one local read and one [`Renewals`] command.
//!
//! A batch leaves when the tasks that are ready have run, so it needs no timer, and waits for no other batch. It serves
//! only the usual case. Whatever could concern a single caller, such as a denial, an ended session or a limit, makes
//! the caller renew alone. That is safe, because a renewal may be repeated.
//!
//! Invariant: a session is in a command only if the rights of its own caller permit that.

use std::{cell::RefCell, collections::VecDeque, mem, rc::Rc};

use bytes::Bytes;
use curia_fsm::{
    Feature,
    records::RecordOp,
    sessions::{RENEWED_AT_ONCE_MAX, Renewals},
};
use curia_query::renewable::RenewableQuery;
use curia_runtime::{
    pacing::{self, Work},
    reactor::yield_round,
};
use curia_state::AclMode;
use futures_channel::oneshot;
use wire::{Failure, FailureKind};

use crate::{
    ClusterView, Gateway, ServerRequests, Written,
    auth::{AclResolver, LocalSessions, Principal},
    dynamic::DynGateway,
};

/// The length of a UUID. With longer ids a batch could exceed the limit of its command.
const ID_BYTES_MAX: usize = 36;

/// The outcome of a renewal in a batch.
pub struct Renewed {
    /// The result of the batch's command.
    pub written: Result<Written, Failure>,
    /// The session, as the response to a renewal shows it.
    pub response: Bytes,
}

/// A renewal that waits for its batch. Dropping it makes its caller renew alone.
struct Waiting {
    id: String,
    principal: Principal,
    /// The mode under which `principal` was resolved.
    acl_mode: AclMode,
    outcome: oneshot::Sender<Renewed>,
}

/// The renewals of one executor that are in no batch yet. A task is about to run for each [`RENEWED_AT_ONCE_MAX`] of them.
#[derive(Default)]
pub struct RenewalBatches(Rc<RefCell<VecDeque<Waiting>>>);

impl RenewalBatches {
    /// Renews a session in the next batch. `None` if the caller must authorize and renew it alone.
    pub async fn renew(
        &self,
        gateway: &DynGateway,
        resolver: &Rc<AclResolver>,
        principal: Principal,
        id: &str,
    ) -> Option<Renewed> {
        if id.len() > ID_BYTES_MAX || !Feature::Renewals.is_on(gateway.feature_level()) {
            return None;
        }
        if self.0.borrow().len().is_multiple_of(RENEWED_AT_ONCE_MAX) {
            self.start_batch(gateway.clone(), Rc::clone(resolver));
        }
        let (outcome, renewed) = oneshot::channel();
        self.0.borrow_mut().push_back(Waiting {
            id: id.to_owned(),
            principal,
            acl_mode: resolver.mode(),
            outcome,
        });
        renewed.await.ok()
    }

    fn start_batch(&self, gateway: DynGateway, resolver: Rc<AclResolver>) {
        let waiting = Rc::clone(&self.0);
        // It must not count for its first caller, whose limits would then delay the others.
        let account = pacing::set_account(None);
        pacing::spawn(Work::Renewal, async move {
            yield_round().await;
            let count = waiting.borrow().len().min(RENEWED_AT_ONCE_MAX);
            let batch = Vec::from_iter(waiting.borrow_mut().drain(..count));
            renew_together(&gateway, &resolver, batch).await;
        });
        pacing::set_account(account);
    }
}

async fn renew_together(gateway: &DynGateway, resolver: &AclResolver, mut batch: Vec<Waiting>) {
    let Ok(server) = gateway.server() else {
        return;
    };
    let ids = batch.iter_mut().map(|waiting| mem::take(&mut waiting.id));
    let query = RenewableQuery(ids.collect());
    let mut local = LocalSessions::read(gateway, &query).await;
    let mut ids = Vec::with_capacity(batch.len());
    let mut permitted = Vec::with_capacity(batch.len());
    for (waiting, id) in batch.into_iter().zip(query.0) {
        if let Some(response) = local.take_for(&waiting.principal)
            && waiting.acl_mode == resolver.mode()
        {
            ids.push(id);
            permitted.push((waiting.outcome, response));
        }
    }
    if ids.is_empty() {
        return;
    }
    let command = RecordOp::Renewals(Renewals { ids }).encode();
    let written = server.record(command).await;
    let concerns_all = match &written {
        Ok(written) => written.ok,
        Err(failure) => !matches!(failure.kind, FailureKind::Busy | FailureKind::Refused),
    };
    if concerns_all {
        for (outcome, response) in permitted {
            let written = written.clone();
            // The caller may have gone.
            let _ = outcome.send(Renewed { written, response });
        }
    }
}
