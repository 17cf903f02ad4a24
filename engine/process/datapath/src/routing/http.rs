//! Starts the tasks of the HTTP service on the router.
//!
//! The hot handlers are generic over the gateway, so each crate that starts such a task compiles them. These functions are
//! not generic, so only this crate does.

use std::{future::poll_fn, io, net::SocketAddr, pin::pin, ptr};

use curia_http::{DetachedConnection, HttpService};
use curia_runtime::{
    fd_limit::Descriptor,
    pacing::{self, Paced, Work},
    stream::Stream,
};
use curia_state::prefetch::prefetch;

use super::any_router::AnyRouter;

/// Starts the task of one connection. `on_shed` gets the connection if the service gives it up.
///
/// # Errors
/// When the kernel gives no ring.
pub fn spawn_connection(
    service: &HttpService<AnyRouter>,
    connection: DetachedConnection,
    descriptor: Descriptor,
    on_shed: Box<dyn FnOnce(DetachedConnection)>,
) -> io::Result<()> {
    let service = service.clone();
    let accepted = service.accept(connection, descriptor)?;
    let client = accepted.client();
    let task = async move {
        // The future is created inside the task, because a captured one would be stored twice.
        let mut serving = pin!(service.serve_accepted(accepted));
        let served = poll_fn(|cx| {
            // With many connections the future has left the cache, and each of its nested states would miss in turn.
            prefetch(ptr::from_ref(&*serving).cast(), size_of_val(&*serving));
            serving.as_mut().poll(cx)
        });
        if let Some(connection) = served.await {
            on_shed(connection);
        }
    };
    curia_runtime::spawn_unboxed(Paced::new(Work::KeyRequest, task).for_client(client)).detach();
    Ok(())
}

/// Starts the task of a connection that a standby in this process relays for `client`.
pub fn spawn_relayed(service: &HttpService<AnyRouter>, stream: Stream, client: Option<SocketAddr>) {
    let serving = service.serve_relayed(stream, client);
    curia_runtime::spawn_local(Paced::new(Work::KeyRequest, serving)).detach();
}

/// Starts the task that tells a client that it has too many connections.
pub fn spawn_refusal(service: &HttpService<AnyRouter>, stream: Stream) {
    pacing::spawn(Work::OtherRequest, service.turn_away(stream));
}
