//! Hands a link on the server port to the HTTP service.

use std::io;

use curia_link::LinkPeer;
use curia_runtime::{dial::DIAL_TIMEOUT, stream::Stream, timer};
use futures_lite::AsyncReadExt;

use super::dispatch::Serving;
use crate::transport::link::START;

/// Serves a link whose Hello was accepted, until it closes.
pub(super) async fn serve(serving: Serving, mut stream: Stream, peer: LinkPeer) -> io::Result<()> {
    let mut start = [0];
    let read = timer::timeout(DIAL_TIMEOUT, stream.read_exact(&mut start)).await;
    read.ok_or(io::ErrorKind::TimedOut)??;
    if start != [START] {
        return Err(io::ErrorKind::InvalidData.into());
    }
    serving
        .service
        .serve_link(stream, peer, serving.link_routes)
        .await;
    Ok(())
}
