//! Serves the requests of a link with the ordinary endpoints.
//!
//! A link comes from anyone who reaches the server port. So its requests never get this server's default
//! token, cannot reach this server's own agent, and pass `http_config` unless the caller is authenticated.

mod kv;

use std::{
    future::{pending, ready},
    rc::Rc,
};

use curia_acl::ANONYMOUS_SECRET;
use curia_gateway::Gateway;
use curia_link::{
    Handler, LinkBody, LinkCall, LinkPeer, LinkRequest, LinkRoutes, LocalFuture, ROUTES_PREFIX,
    RequestBody, X_CONSUL_TOKEN, X_CURIA_NODE, X_CURIA_NOT_ACTED_ON, internal_response,
};
use curia_runtime::{
    pacing::{self, Work},
    requester::Requester,
    stream::Stream,
};
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, request::Parts};

use crate::{
    auth,
    connection::socket::{Connection, LinkOrigin},
    handler::{
        context::{Context, ForDns},
        native::NativeCaller,
        shared_queries,
    },
    request::{body::Upload, params::Params},
    serve::{HttpService, respond, target_of},
};

impl<G: Gateway> HttpService<G> {
    /// Serves the requests of a link whose Hello exchange is complete, until it closes.
    pub fn serve_link(
        &self,
        stream: Stream,
        mut peer: LinkPeer,
        routes: Rc<dyn LinkRoutes>,
    ) -> LocalFuture<'static, ()> {
        let context = Rc::clone(&self.0);
        let closed = peer.closed.clone();
        peer.requester = Some(Requester::until_end(&stream));
        let kv_handler = (!context.uses_only_hyper.get()).then(|| kv::handler(&context, &peer));
        let handler: Handler = Rc::new(move |request| start(&context, &peer, &routes, request));
        curia_link::serve(stream, closed, handler, kv_handler)
    }

    /// Answers a `GET` that this agent makes for itself: a server as if it came over a link, and a client agent through
    /// its server. It never ends once the agent stops, so that a stop is not taken for a failure of the cluster.
    pub fn read_for_agent(
        &self,
        request: LinkRequest,
    ) -> LocalFuture<'static, Result<Response<LinkBody>, String>> {
        let context = Rc::clone(&self.0);
        Box::pin(async move {
            let response = match context.upstream.get() {
                Some(servers) => curia_link::exchange(&*servers.links, &request, context.info.hold)
                    .await
                    .map_err(|error| error.to_string()),
                None => read_here(&context, request).await,
            };
            if context.stopping.has_begun() {
                pending::<()>().await;
            }
            response
        })
    }

    /// The caller of the native requests that `peer` carries for a client.
    pub fn native_caller_of(&self, peer: &LinkPeer) -> NativeCaller<G> {
        NativeCaller {
            context: Rc::clone(&self.0),
            connection: connection_of(&self.0, peer, None),
        }
    }
}

/// Answers a `GET` of this server's own agent.
async fn read_here<G: Gateway>(
    context: &Rc<Context<G>>,
    request: LinkRequest,
) -> Result<Response<LinkBody>, String> {
    let head = Request::get(request.target)
        .version(Version::HTTP_2)
        .body(());
    let (mut parts, ()) = head.map_err(|error| error.to_string())?.into_parts();
    parts.headers = request.headers;
    ensure_token(&mut parts);
    let origin = LinkOrigin {
        address: None,
        is_authenticated: true,
        node: None,
        body_timeout: context.limits().body_timeout,
    };
    let connection = Rc::new(Connection::of_link(origin, context.connections.clock()));
    let mut body = Upload::sized(bytes::Bytes::new(), 0);
    let target = target_of(context, &parts);
    let response = respond(context, &connection, &parts, &target, &mut body).await;
    Ok(response.map(LinkBody::of))
}

/// Begins to answer a request. Each case has a future of its own, so that it holds only what it needs.
fn start<G: Gateway>(
    context: &Rc<Context<G>>,
    peer: &LinkPeer,
    routes: &Rc<dyn LinkRoutes>,
    request: Request<RequestBody>,
) -> LocalFuture<'static, Response<LinkBody>> {
    let (mut parts, body) = request.into_parts();
    if context.stopping.has_begun() {
        return Box::pin(ready(not_acted_on()));
    }
    let token = ensure_token(&mut parts);
    if parts.headers.contains_key(curia_link::X_CURIA_DNS) {
        parts.extensions.insert(ForDns);
    }
    if let Some(name) = parts.uri.path().strip_prefix(ROUTES_PREFIX) {
        let call = LinkCall {
            name: name.to_owned(),
            token,
            body: body.into(),
            peer: peer.clone(),
            rules: context.rules.borrow().clone(),
            body_timeout: context.limits().body_timeout,
        };
        let routes = Rc::clone(routes);
        return Box::pin(async move {
            // A late answer to a heartbeat makes its client agent dial again, so it waits for no watcher.
            let work = match call.name.as_str() {
                "heartbeat" => Work::Renewal,
                _ => Work::OtherRequest,
            };
            pacing::enter(work).await;
            internal_response(routes.answer(call).await)
        });
    }
    let node = parts.headers.get(X_CURIA_NODE);
    let node = node.map(|node| String::from_utf8_lossy(node.as_bytes()).into_owned());
    let connection = connection_of(context, peer, node);
    let is_read = parts.method == Method::GET;
    let mut body = match body {
        RequestBody::Whole(bytes) => Upload::sized(bytes, 0),
        RequestBody::Streamed(incoming) => Upload::new(incoming, &parts.headers),
    };
    let context = Rc::clone(context);
    Box::pin(async move {
        let target = target_of(&context, &parts);
        if target.route.is_local() {
            let why = "this endpoint is served only at an agent's own HTTP address";
            let mut refusal = Response::new(bytes::Bytes::from(why).into());
            *refusal.status_mut() = StatusCode::FORBIDDEN;
            return refusal;
        }
        let response = respond(&context, &connection, &parts, &target, &mut body).await;
        if is_read && response.status().is_server_error() && context.stopping.has_begun() {
            return not_acted_on();
        }
        if is_read && shared_queries::is_known(&parts.headers, &response) {
            let mut unchanged = Response::default();
            *unchanged.status_mut() = StatusCode::NOT_MODIFIED;
            return unchanged;
        }
        response.map(LinkBody::of)
    })
}

/// Stands in for the connection of a request from `peer`. `node` is that of the agent that received the request.
fn connection_of<G: Gateway>(
    context: &Context<G>,
    peer: &LinkPeer,
    node: Option<String>,
) -> Rc<Connection> {
    let origin = LinkOrigin {
        address: peer.address,
        is_authenticated: peer.is_authenticated,
        node,
        body_timeout: context.limits().body_timeout,
    };
    Rc::new(Connection::of_link(origin, context.connections.clock()))
}

/// Returns the request's token, and gives the anonymous token to a request that has none.
fn ensure_token(parts: &mut Parts) -> String {
    let params = Params::parse(parts.uri.query()).unwrap_or_default();
    if let Some(token) = auth::presented_token(&parts.headers, params.get("token")) {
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
