//! The accepting end of a link, which passes requests to a handler.

use std::{cell::OnceCell, convert::Infallible, future::ready, rc::Rc};

use curia_runtime::{
    latch::Latch,
    pacing::{self, Paced, Work},
    requester::Requester,
    stream::Stream,
};
use http::{HeaderValue, Request, Response};
use hyper::{body::Incoming, service::service_fn};
use wire::{Failure, FailureKind};

use super::{
    body::LinkBody,
    compact::{
        FETCH_ROUTE, OPEN_ROUTE, TAKES_KV,
        server::{KvHandler, Server},
    },
    handler::{Awaited, Handler, RequestBody, is_cancellable},
    io::{LinkIo, server},
    request::LocalFuture,
    routes::{ROUTES_PREFIX, internal_response},
    traffic::PING_ROUTE,
};

/// Serves a link whose Hello exchange is complete. `closed` is set when it ends, and setting it ends the link.
/// Without a `kv_handler`, the caller sends all requests as HTTP.
pub fn serve(
    stream: Stream,
    closed: Latch,
    handler: Handler,
    kv_handler: Option<KvHandler>,
) -> LocalFuture<'static, ()> {
    let compact = OnceCell::new();
    let agent = Requester::until_end(&stream);
    let service = service_fn(move |request| {
        let response = answer(&handler, kv_handler.as_ref(), &compact, &agent, request);
        async { Ok::<_, Infallible>(response.await) }
    });
    let io = LinkIo::new(stream, closed);
    // Boxed, so that HTTP/2 is compiled in this crate only.
    Box::pin(async move {
        if let Err(error) = server().serve_connection(io, service).await {
            log::debug!(target: "agent.http", "link ended: error={error}");
        }
    })
}

fn answer(
    handler: &Handler,
    kv_handler: Option<&KvHandler>,
    compact: &OnceCell<Rc<Server>>,
    agent: &Rc<Requester>,
    request: Request<Incoming>,
) -> LocalFuture<'static, Response<LinkBody>> {
    let route = request.uri().path().strip_prefix(ROUTES_PREFIX);
    if route == Some(PING_ROUTE) {
        return Box::pin(ready(Response::default()));
    }
    if route == Some(OPEN_ROUTE) {
        let server = Rc::new(Server::default());
        return Box::pin(ready(match compact.set(Rc::clone(&server)) {
            Ok(()) => {
                let requests = LinkBody::of(request.into_body());
                let handler = Rc::clone(handler);
                let agent = Rc::clone(agent);
                let responses = server.start(requests, agent, handler, kv_handler.cloned());
                let mut response = Response::new(responses);
                if kv_handler.is_some() {
                    (response.headers_mut()).insert(TAKES_KV, HeaderValue::from_static("true"));
                }
                response
            }
            Err(_) => failed(FailureKind::Invalid, "a link has only one compact stream"),
        }));
    }
    if let Some(id) = route.and_then(|route| route.strip_prefix(FETCH_ROUTE)) {
        let held = id.parse().ok().and_then(|id| compact.get()?.fetch(id));
        return Box::pin(async move {
            let Some((response, account)) = held else {
                return failed(
                    FailureKind::OutcomeUnknown,
                    "the response broke off on the server",
                );
            };
            // The task of this stream goes on to render the body.
            pacing::set_account(Some(account));
            response
        });
    }
    if is_cancellable(&request) {
        return handler(request.map(RequestBody::Streamed));
    }
    let response = handler(request.map(RequestBody::Streamed));
    let requester = Requester::behind(agent);
    Box::pin(async move {
        let _awaited = Awaited(Rc::clone(&requester));
        let response = Paced::new(Work::Link, async move {
            requester.attend().await;
            response.await
        });
        let response = curia_runtime::spawn_local(response).detach().await;
        let why = "the server stopped during the request";
        response.unwrap_or_else(|| failed(FailureKind::OutcomeUnknown, why))
    })
}

fn failed(kind: FailureKind, why: &str) -> Response<LinkBody> {
    internal_response(Err(Failure::new(kind, why)))
}
