//! Dials a [link](curia_link) to a server port.
//!
//! ```text
//!  dialler                                              server (rpc/link.rs)
//!     ── Hello: anonymous Probe, Details::link ──────────►
//!     ◄─ Hello: Details::link, or Details::refusal ───────
//!     ── one byte, START ────────────────────────────────►
//!     ◄──────────────────── HTTP/2 ──────────────────────►
//! ```
//!
//! The server speaks HTTP/2 only after `START`, so none of it ends up in the dialler's frame decoder.

use std::{io, net::SocketAddr, time::Duration};

use curia_link::Link;
use curia_membership::{Details, Greeting, LinkDetails, floor};
use curia_runtime::dial::{DIAL_TIMEOUT, DialError};
use futures_lite::AsyncWriteExt;
use wire::{Hello, Role, limits};

use super::greeter::Greeter;

/// The byte that ends the Hello exchange of a link.
pub(crate) const START: u8 = b'L';

/// Opens a link, and returns it with the server's greeting, which has its datacenter, peer set and leader.
///
/// # Errors
/// If no server answers at `address`, or it refuses the link or is too old. No request has been sent then.
pub async fn dial(
    greeter: &Greeter,
    address: SocketAddr,
    own: LinkDetails,
) -> Result<(Link, Greeting), DialError> {
    dial_with_patience(greeter, address, own, DIAL_TIMEOUT, &|_| {}).await
}

/// As [`dial`], with another wait for each of the server's answers. `refused` gets the greeting of a server that
/// refuses the link.
///
/// # Errors
/// As [`dial`].
pub async fn dial_with_patience(
    greeter: &Greeter,
    address: SocketAddr,
    own: LinkDetails,
    patience: Duration,
    refused: &dyn Fn(&Greeting),
) -> Result<(Link, Greeting), DialError> {
    // A server dials other datacenters, and its caller checks which one has answered.
    let datacenter = (!own.is_server).then(|| own.datacenter.clone());
    let greeting = Greeting {
        hello: Hello {
            protocol: limits::PROTOCOL_VERSION,
            role: Role::Probe,
            ..Hello::default()
        },
        details: Some(Details {
            link: Some(own),
            ..Details::default()
        }),
    };
    let greeted = greeter
        .greet_in(datacenter.as_deref(), address, &greeting, patience)
        .await;
    let mut greeted = greeted?;
    let (theirs, stream) = (greeted.theirs, &mut greeted.stream);
    let is_outdated = (theirs.details.as_ref()).is_some_and(|details| details.is_outdated);
    if is_outdated && datacenter.is_some() {
        // That server may have vouched for tokens that the newer cluster has revoked.
        greeter.directory.invalidate_tokens();
    }
    if let Some(why) = theirs.details.as_ref().and_then(|it| it.refusal.clone()) {
        refused(&theirs);
        return Err(DialError::Refused(why));
    }
    floor::check_greeting(&theirs).map_err(|why| DialError::Refused(why.to_string()))?;
    let name = &theirs.hello.name;
    stream.write_all(&[START]).await?;
    stream.flush().await?;
    let link = Link::over(greeted.stream, format!("{name} at {address}")).await;
    let link = link.map_err(io::Error::other)?;
    if datacenter.is_some() {
        link.open_compact_stream();
    }
    Ok((link, theirs))
}
