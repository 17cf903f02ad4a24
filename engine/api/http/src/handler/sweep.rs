//! The task that drops the idle entries of an executor's caches, and shrinks the caches when others need their room.

use std::{rc::Weak, time::Instant};

use curia_budget::SWEEP_INTERVAL;
use curia_gateway::{Gateway, auth::AccessState};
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
        let state = context.gateway.client_state();
        let has_server = state.is_none_or(|it| it == AccessState::ClientAttached);
        let resolver = context.acl_resolver.enabled();
        (context.lists).sweep(has_server, |token| {
            resolver.is_some_and(|it| it.is_unknown(token))
        });
        if let Some(auditor) = context.auditor.get() {
            auditor.sweep();
        }
        context.acl_resolver.sweep(&context.gateway);
        curia_syntax::go_regex::sweep();
        context.verifier.sweep_patterns().await;
    }
}
