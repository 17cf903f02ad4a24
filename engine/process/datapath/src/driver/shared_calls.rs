//! Sends the calls that equal blocking queries share, and gives each query its answer.
//!
//! The rules are in [`curia_shard::crossing::groups`]. Every blocking query of this executor passes here, whether it has
//! come by HTTP, by the native protocol, on a link or from a peer.
//!
//! Invariant: an answer is handed to each responder without waiting for its client.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use ahash::AHashMap;
use curia_budget::ClientId;
use curia_runtime::{
    clock::boottime_ns,
    notify::Signal,
    pacing::{self, Work},
    reactor::yield_round,
    timer::timeout,
    write_buffer::WriteBuffer,
};
use curia_shard::{
    Request,
    crossing::groups::{Action, Ending, GroupId, MemberId, QueryGroups},
};
use wire::{FailureKind, Query, ShardId};

use super::{
    calls::{CallHandle, Responder},
    event_loop::EventLoop,
};
use crate::reply::{
    response::{Response, Whole, WholeBody},
    shared_result::Copies,
};

/// Members that are answered, or steps that are taken, before other tasks run.
const STEPS_AT_ONCE: usize = 256;
/// Native connections that are written to before other tasks run.
const FLUSHES_AT_ONCE: usize = 32;

/// The groups of one executor.
#[derive(Default)]
pub(super) struct SharedCalls {
    groups: RefCell<QueryGroups<Responder>>,
    calls: RefCell<AHashMap<GroupId, CallHandle>>,
    /// When [`EventLoop::step_groups`] wakes, ns; `None` for never.
    wakes_at_ns: Cell<Option<u64>>,
    /// Signalled when it must wake sooner.
    has_earlier_step: Signal,
    /// The [saved calls](QueryGroups::saved_calls) that the metrics have.
    counted: Cell<usize>,
}

impl SharedCalls {
    /// The borrow ends before the result is used, because a responder may call into the event loop.
    fn with_groups<T>(&self, act: impl FnOnce(&mut QueryGroups<Responder>) -> T) -> T {
        act(&mut self.groups.borrow_mut())
    }
}

impl EventLoop {
    /// [`Self::ask_for`] for a blocking query.
    #[inline(never)]
    pub(super) fn ask_blocking(
        &self,
        client: ClientId,
        shard: ShardId,
        mut query: Query,
        responder: Responder,
    ) -> CallHandle {
        let shared = &self.calls.shared;
        let now_ns = boottime_ns();
        let Some(key) = shared.with_groups(|groups| groups.key(now_ns, shard, &mut query)) else {
            return self.ask_alone(client, shard, Request::Read(query), responder);
        };
        let member =
            shared.with_groups(|groups| groups.join(now_ns, key, client, shard, &query, responder));
        self.perform_actions();
        CallHandle::Member(member)
    }

    pub(super) fn cancel_member(&self, member: MemberId) {
        drop(
            self.calls
                .shared
                .with_groups(|groups| groups.cancel(member)),
        );
        self.perform_actions();
    }

    /// Takes the answer to a group's call.
    pub(super) fn answer_group(
        self: &Rc<Self>,
        group: GroupId,
        response: Response,
        dirty: &mut Vec<Rc<WriteBuffer>>,
    ) {
        let shared = &self.calls.shared;
        shared.calls.borrow_mut().remove(&group);
        let ending = match &response {
            Response::Whole(Whole::Failed(_) | Whole::Released(_)) => Ending::Failure,
            Response::Whole(Whole::Read(_, WholeBody::Changes(changes))) => {
                Ending::Result(changes.quiet_until())
            }
            _ => Ending::Result(None),
        };
        let receivers = shared.with_groups(|groups| groups.answered(boottime_ns(), group, ending));
        self.perform_actions();
        let response = match response {
            Response::Whole(Whole::Failed(failure))
                if receivers.have_waited && failure.kind == FailureKind::NotLeader =>
            {
                Response::Whole(Whole::Released(failure))
            }
            response => response,
        };
        if receivers.count > 1 {
            let work = match response {
                Response::Whole(_) => Work::KeyWatch,
                _ => Work::BlockingQuery,
            };
            pacing::spawn(work, Rc::clone(self).deliver(group, response));
        } else if let Some(responder) = shared.with_groups(|groups| groups.next_receiver(group)) {
            responder.answer(self, response, dirty);
        }
    }

    /// Gives each member its copy of a response, or else lets each read by itself.
    async fn deliver(self: Rc<Self>, group: GroupId, response: Response) {
        let shared = &self.calls.shared;
        let copies = Copies::of(response).await;
        let serve_next = |dirty: &mut Vec<Rc<WriteBuffer>>| {
            let Some(copies) = &copies else {
                return shared.with_groups(|groups| groups.detach_receiver(boottime_ns(), group));
            };
            let responder = shared.with_groups(|groups| groups.next_receiver(group));
            responder
                .map(|responder| responder.answer(&self, copies.next(), dirty))
                .is_some()
        };
        let mut dirty = Vec::new();
        let mut has_more = true;
        while has_more {
            for _ in 0..STEPS_AT_ONCE {
                has_more = serve_next(&mut dirty);
                if !has_more || dirty.len() == FLUSHES_AT_ONCE {
                    break;
                }
            }
            self.perform_actions();
            for write_buffer in dirty.drain(..) {
                write_buffer.flush();
            }
            if has_more {
                yield_round().await;
            }
        }
    }

    /// Takes the answer to a check.
    pub(super) fn answer_check(&self, group: GroupId, response: Response) {
        let index = match response {
            Response::Whole(Whole::Read(meta, _)) => Some(meta.index),
            Response::Cursor(answer) => Some(answer.index),
            _ => None,
        };
        self.calls
            .shared
            .with_groups(|groups| groups.checked(boottime_ns(), group, index));
        self.perform_actions();
    }

    /// Starts the checks and ends the waits that are due, forever.
    pub(super) async fn step_groups(self: Rc<Self>) {
        let shared = &self.calls.shared;
        loop {
            let now_ns = boottime_ns();
            let has_more =
                shared.with_groups(|groups| (0..STEPS_AT_ONCE).all(|_| groups.step(now_ns)));
            let next_ns = shared.with_groups(|groups| groups.next_step_ns());
            shared.wakes_at_ns.set(next_ns);
            self.perform_actions();
            let signalled = shared.has_earlier_step.notified();
            match next_ns {
                _ if has_more => yield_round().await,
                Some(next_ns) => {
                    timeout(Duration::from_nanos(next_ns - now_ns), signalled).await;
                }
                None => signalled.await,
            }
        }
    }

    /// Follows each change of the groups.
    fn perform_actions(&self) {
        let shared = &self.calls.shared;
        while let Some(action) = shared.with_groups(QueryGroups::next_action) {
            match action {
                Action::Ask(group, client, shard, query) => {
                    let request = Request::Read(query);
                    let call = self.ask_alone(client, shard, request, Responder::Group(group));
                    shared.calls.borrow_mut().insert(group, call);
                }
                Action::Check(group, client, shard, query) => {
                    self.ask_alone(client, shard, Request::Read(query), Responder::Check(group));
                }
                Action::Cancel(group) => {
                    let call = shared.calls.borrow_mut().remove(&group);
                    self.cancel(call.expect("the group has a call"));
                }
            }
        }
        let saved = shared.with_groups(|groups| groups.saved_calls());
        if saved != shared.counted.get() {
            self.status_cache
                .count_saved_calls(shared.counted.replace(saved), saved);
        }
        if let Some(next_ns) = shared.with_groups(|groups| groups.next_step_ns())
            && shared.wakes_at_ns.get().is_none_or(|at_ns| next_ns < at_ns)
        {
            shared.wakes_at_ns.set(Some(next_ns));
            shared.has_earlier_step.notify();
        }
    }
}
