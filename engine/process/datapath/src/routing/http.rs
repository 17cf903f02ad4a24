//! Serves HTTP connections through the router.

use curia_http::HttpService;
use curia_runtime::{
    pacing::{self, Work},
    stream::{Detached, Stream},
};

use super::any_router::AnyRouter;

/// Starts the task of one connection. `on_shed` gets the connection if the service gives it up.
pub fn spawn_connection(
    service: &HttpService<AnyRouter>,
    stream: Stream,
    on_shed: Box<dyn FnOnce(Detached)>,
) {
    let service = service.clone();
    pacing::spawn(Work::KeyRequest, async move {
        // The future is created inside the task, because a captured one would be stored twice.
        if let Some(connection) = service.serve_connection(stream).await {
            on_shed(connection);
        }
    });
}
