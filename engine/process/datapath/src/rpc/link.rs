//! Hands a link on the server port to the HTTP service.

use std::io;

use curia_link::LinkPeer;
use curia_runtime::{dial::DIAL_TIMEOUT, stream::Stream, timer::sleep};
use futures_lite::{AsyncReadExt, FutureExt};

use super::dispatch::Serving;
use crate::transport::link::START;

/// Serves a link whose Hello was accepted, until it closes.
pub(super) async fn serve(serving: Serving, mut stream: Stream, peer: LinkPeer) -> io::Result<()> {
    let mut start = [0];
    let late = async {
        sleep(DIAL_TIMEOUT).await;
        Err(io::ErrorKind::TimedOut.into())
    };
    stream.read_exact(&mut start).or(late).await?;
    if start != [START] {
        return Err(io::ErrorKind::InvalidData.into());
    }
    serving
        .service
        .serve_link(stream, peer, serving.link_routes)
        .await;
    Ok(())
}
