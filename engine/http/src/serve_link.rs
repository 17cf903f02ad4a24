//! Serves the requests of a link with the ordinary endpoints.
//!
//! A link comes from anyone who reaches the server port. So its requests never get this server's default
//! token, cannot reach this server's own agent, and pass `http_config` unless the caller is authenticated.

use std::{convert::Infallible, rc::Rc};

use curia_acl::ANONYMOUS_SECRET;
use curia_gateway::Gateway;
use curia_link::{
    LinkBody, LinkCall, LinkIo, LinkPeer, LinkRoutes, LocalFuture, ROUTES_PREFIX, X_CONSUL_TOKEN,
    X_CURIA_NODE, X_CURIA_NOT_ACTED_ON, internal_response,
};
use curia_runtime::stream::Stream;
use http::{HeaderValue, Method, Request, Response, StatusCode, request::Parts};
use hyper::{body::Incoming, service::service_fn};
use wire::Failure;

use crate::{
    auth,
    connection::socket::{Connection, LinkOrigin},
    handler::context::Context,
    request::{params::Params, path},
    serve::{HttpService, respond},
};

type Handler = Box<dyn Fn(Request<Incoming>) -> LocalFuture<'static, Response<LinkBody>>>;

impl<G: Gateway> HttpService<G> {
    /// Serves the requests of a link whose Hello exchange is complete, until it closes.
    pub fn serve_link(
        &self,
        stream: Stream,
        peer: LinkPeer,
        routes: Rc<dyn LinkRoutes>,
    ) -> LocalFuture<'static, ()> {
        let context = Rc::clone(&self.0);
        let io = LinkIo::new(stream, peer.closed.clone());
        let handler: Handler = Box::new(move |request| {
            let (context, routes) = (Rc::clone(&context), Rc::clone(&routes));
            Box::pin(answer(context, peer.clone(), routes, request))
        });
        run(io, handler)
    }
}

/// Not generic, so that HTTP/2 is compiled in this crate only.
fn run(io: LinkIo, handler: Handler) -> LocalFuture<'static, ()> {
    let service = service_fn(move |request| {
        let response = handler(request);
        async { Ok::<_, Infallible>(response.await) }
    });
    Box::pin(async move {
        if let Err(error) = curia_link::server().serve_connection(io, service).await {
            log::debug!(target: "agent.http", "link ended: error={error}");
        }
    })
}

async fn answer<G: Gateway>(
    context: Rc<Context<G>>,
    peer: LinkPeer,
    routes: Rc<dyn LinkRoutes>,
    request: Request<Incoming>,
) -> Response<LinkBody> {
    let (mut parts, body) = request.into_parts();
    if context.stopping.has_begun() {
        return not_acted_on();
    }
    let token = ensure_token(&mut parts);
    if let Some(name) = parts.uri.path().strip_prefix(ROUTES_PREFIX) {
        let call = LinkCall {
            name: name.to_owned(),
            token,
            body: LinkBody::of(body),
            peer,
            rules: context.rules.borrow().clone(),
            body_timeout: context.limits().body_timeout,
        };
        return internal_response(routes.answer(call).await);
    }
    if path::parse(&parts.method, parts.uri.path()).is_local() {
        let why = "this endpoint is served only at an agent's own HTTP address";
        let mut refusal = Response::new(bytes::Bytes::from(why).into());
        *refusal.status_mut() = StatusCode::FORBIDDEN;
        return refusal;
    }
    let node = parts.headers.get(X_CURIA_NODE);
    let origin = LinkOrigin {
        address: peer.address,
        is_authenticated: peer.is_authenticated,
        node: node.map(|node| String::from_utf8_lossy(node.as_bytes()).into_owned()),
        body_timeout: context.limits().body_timeout,
    };
    let connection = Rc::new(Connection::of_link(origin, context.connections.clock()));
    let is_read = parts.method == Method::GET;
    let responding = Box::pin(respond(Rc::clone(&context), connection, parts, body));
    // Cancelling a request drops this future. A write runs to its end regardless, as it does over HTTP/1.
    let responded = match is_read {
        true => Some(responding.await),
        false => glommio::spawn_local(responding).detach().await,
    };
    let Some(Ok(response)) = responded else {
        let why = "the server stopped during the request";
        return internal_response(Err(Failure::new(wire::FailureKind::OutcomeUnknown, why)));
    };
    if is_read && response.status().is_server_error() && context.stopping.has_begun() {
        return not_acted_on();
    }
    response.map(LinkBody::of)
}

/// Returns the request's token, and gives the anonymous token to a request that has none.
fn ensure_token(parts: &mut Parts) -> String {
    let params = Params::parse(parts.uri.query()).unwrap_or_default();
    if let Some(token) = auth::brought(&parts.headers, params.get("token")) {
        return token.to_owned();
    }
    let anonymous = HeaderValue::from_static(ANONYMOUS_SECRET);
    parts.headers.insert(X_CONSUL_TOKEN, anonymous);
    ANONYMOUS_SECRET.to_owned()
}

fn not_acted_on() -> Response<LinkBody> {
    let mut response = Response::new(LinkBody::default());
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    let headers = response.headers_mut();
    headers.insert(X_CURIA_NOT_ACTED_ON, HeaderValue::from_static("true"));
    response
}
