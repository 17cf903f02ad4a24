//! Serves HTTP connections through the router.

use curia_http::HttpService;
use curia_runtime::stream::{Detached, Stream};

use super::router::Router;

/// Starts the task of one connection. `on_shed` gets the connection if the service gives it up.
pub fn spawn_connection(
    service: &HttpService<Router>,
    stream: Stream,
    on_shed: Box<dyn FnOnce(Detached)>,
) {
    let served = service.serve_connection(stream);
    glommio::spawn_local(async move {
        if let Some(connection) = served.await {
            on_shed(connection);
        }
    })
    .detach();
}
