//! Sends an admitted request to its shard on this server, or starts the task that answers it.

use std::{cell::Cell, rc::Rc};

use curia_budget::ClientId;
use curia_http::NativeAdmitted;
use curia_runtime::{
    cancellation::Entered,
    pacing::{self, Paced, Work},
};
use curia_shard::Request;
use wire::{FLAG_NO_FORWARD, Failure, Frame, ReadMode, RequestId, ShardId};

use super::{Dispatcher, Serving, admit::Accepted};
use crate::{
    driver::{calls::Responder, essential::is_essential},
    reply::{
        admission::Permits,
        native::{NativeResponder, NativeSink},
        reserved::Reservation,
    },
    routing::{operations::is_for_router, router::Router},
    rpc::authorize::NativeAuthorizer,
};

/// What answers a request.
enum Route {
    /// Its shard on this server, without a task.
    Shard,
    /// The router, which finds the leader.
    Router,
    /// All shards that it spans.
    Spanning,
    /// The router, after a task has authorized it.
    Authorizer(NativeAuthorizer),
}

impl Dispatcher {
    /// Starts to answer a request. Fails only if its shard on this server takes no further request.
    pub(super) fn route(
        &self,
        serving: &Serving,
        frame: &Frame,
        accepted: Accepted,
        mut admitted: NativeAdmitted<Permits>,
    ) -> Result<(), Failure> {
        let request = &accepted.request;
        let waiting = accepted.waiting;
        let shard = frame.shard;
        let route = match accepted.authorizer {
            Some(authorizer) => Route::Authorizer(authorizer.counting(admitted.uncounted.take())),
            None => self.route_of(&serving.router, frame, request),
        };
        if let Route::Shard = route
            && let Err(why) = serving.event_loop.admit(shard, || is_essential(request))
        {
            accepted.deletions.finish(|| Ok(false));
            return Err(admitted.refuse(why));
        }
        if waiting.is_some() && !matches!(route, Route::Shard) {
            admitted.permit.iter_mut().for_each(Permits::add_task);
        }
        let sink = NativeSink {
            write_buffer: Rc::clone(&self.write_buffer),
            shard,
            request: frame.request,
            window: self.window(request, frame),
            is_client: self.is_client(),
            permits: Cell::new(admitted.permit),
            before_writes: Cell::new(self.before_writes(request)),
            audited: Cell::new(admitted.audited),
            deletions: Cell::new(accepted.deletions),
            write_meter: self.write_meter(serving, frame).cloned(),
        };
        match route {
            Route::Shard => self.ask_shard(serving, frame, accepted.request, waiting, sink),
            Route::Router => {
                let reservation = self.reserve(&serving.router, shard, request);
                let answer = forward(serving.router.clone(), accepted.request, sink, reservation);
                self.spawn(waiting, answer);
            }
            Route::Spanning => {
                let router = serving.router.clone();
                let request = detached(accepted.request);
                self.spawn(waiting, async move {
                    router.relay_spanning(shard, request, &sink).await
                });
            }
            Route::Authorizer(authorizer) => {
                let reservation = self.reserve(&serving.router, shard, request);
                self.spawn(waiting, async move {
                    let request = detached(accepted.request);
                    authorizer.answer(shard, request, &sink).await;
                    drop(reservation);
                });
            }
        }
        Ok(())
    }

    /// Reserves the memory for a result that another server will send.
    fn reserve(&self, router: &Router, shard: ShardId, request: &Request) -> Option<Reservation> {
        match request {
            Request::Write(command) if !router.leads_here(shard) => {
                self.reservations.reserve(command)
            }
            _ => None,
        }
    }

    /// Spawns the task that answers a request, until it is done or cancelled.
    fn spawn(
        &self,
        waiting: Option<Entered<RequestId>>,
        answer: impl Future<Output = ()> + 'static,
    ) {
        // At once, so that the request reaches its shard before the connection's next one.
        fn start(task: Paced<impl Future<Output = ()> + 'static>) {
            curia_runtime::spawn_unboxed(task.starting_at_once()).detach();
        }
        match waiting {
            Some(waiting) => start(Paced::new(
                Work::BlockingQuery,
                waiting.or_cancelled(answer),
            )),
            None => {
                start(Paced::new(Work::Native, answer).for_requester(Rc::clone(&self.requester)))
            }
        }
    }

    /// The route of a request that needs no further authorization.
    fn route_of(&self, router: &Router, frame: &Frame, request: &Request) -> Route {
        if self.is_client() {
            if router.is_spanning(request) {
                return Route::Spanning;
            }
            if matches!(request, Request::Write(it) if router.awaits_shards(frame.shard, it)) {
                return Route::Router;
            }
        }
        // The router holds a request until the feature level is raised.
        let stays_here = router.leads_here(frame.shard) && !router.awaits_level()
            || matches!(request, Request::Read(query) if query.mode == ReadMode::Stale)
            || frame.flags & FLAG_NO_FORWARD != 0;
        match stays_here && !is_for_router(request) {
            true => Route::Shard,
            false => Route::Router,
        }
    }

    fn ask_shard(
        &self,
        serving: &Serving,
        frame: &Frame,
        request: Request,
        waiting: Option<Entered<RequestId>>,
        sink: NativeSink,
    ) {
        let client = match self.is_client() {
            true => pacing::client(),
            false => ClientId::from_bytes(&frame.blob).unwrap_or_default(),
        };
        let waits = waiting.is_some();
        let responder = Responder::Native(NativeResponder {
            sink,
            _waiting: waiting,
        });
        let call = (serving.event_loop).ask_for(client, frame.shard, request, responder);
        if waits {
            let event_loop = Rc::clone(&serving.event_loop);
            let cancel = move || event_loop.cancel(call);
            self.waiting.on_cancel(&frame.request, cancel);
        }
    }
}

async fn forward(router: Router, request: Request, sink: NativeSink, _: Option<Reservation>) {
    router.relay(sink.shard, detached(request), &sink).await;
}

/// Copies a request out of its frame, which a blocking query must not keep alive.
fn detached(request: Request) -> Request {
    match request {
        Request::Read(query) if query.waits() => Request::Read(query.detached()),
        request => request,
    }
}
