//! Serves HTTP connections through the router.

use curia_http::HttpService;
use curia_link::LocalFuture;
use curia_runtime::stream::{Detached, Stream};

use super::router::Router;

/// [`HttpService::serve_connection`], compiled in this crate.
pub fn serve_connection(
    service: &HttpService<Router>,
    stream: Stream,
) -> LocalFuture<'static, Option<Detached>> {
    Box::pin(service.serve_connection(stream))
}
