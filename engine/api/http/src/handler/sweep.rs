//! The task that drops the idle entries of an executor's caches, and shrinks the caches when others need their room.

use std::{rc::Weak, time::Instant};

use curia_budget::SWEEP_INTERVAL;
use curia_gateway::Gateway;
use curia_runtime::timer::sleep;

use super::context::Context;

/// Runs for as long as the service exists.
pub(crate) async fn sweep_caches<G: Gateway>(context: Weak<Context<G>>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some(context) = context.upgrade() else {
            return;
        };
        context.verifier.sweep(Instant::now());
        context.gzip.sweep();
        context.sent_lists.sweep();
        curia_link::sweep_sent_bodies();
        if let Some(results) = (context.upstream.get()).and_then(|it| it.last_results.as_ref()) {
            results.sweep(&context);
        }
        if let Some(auditor) = context.auditor.get() {
            auditor.sweep();
        }
        if let Some(resolver) = &context.acl_resolver {
            resolver.sweep(&context.gateway);
        }
    }
}
