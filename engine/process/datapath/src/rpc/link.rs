//! Hands a link on the server port to the HTTP service.

use std::{io, rc::Rc, sync::Arc, time::Duration};

use curia_link::LinkPeer;
use curia_runtime::{
    notify::Signal,
    pacing::Account,
    shares::{Holding, Owner, Rank, Use},
    stream::Stream,
    timer,
};
use futures_lite::AsyncReadExt;

use super::{dispatch::Serving, slots::CONNECTION_BYTES};
use crate::transport::link::START;

/// The wait for the dialler's first byte. It has shown its credentials, and another handshake costs more than its place.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves a link whose Hello was accepted, until it closes.
pub(super) async fn serve(serving: Serving, mut stream: Stream, peer: LinkPeer) -> io::Result<()> {
    let mut start = [0];
    let read = timer::timeout(START_TIMEOUT, stream.read_exact(&mut start)).await;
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

/// Counts a link for `account`, and waits until it has to give way.
pub(super) async fn displaced(account: Arc<Account>) {
    let signal = Rc::<Signal>::default();
    let owner = Owner::new(&signal, 0);
    let _holding = Holding::new(account, Use::Link, Rank::Session, CONNECTION_BYTES, owner);
    signal.notified().await;
}
