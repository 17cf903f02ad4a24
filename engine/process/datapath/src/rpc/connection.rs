//! Serves a connection of the server port after its greetings, on the executor that it was given to.

use std::{
    future::poll_fn,
    net::SocketAddr,
    pin::pin,
    rc::Rc,
    time::{Duration, Instant},
};

use curia_budget::{Budget, Kind};
use curia_gateway::flow_control::Windows;
use curia_link::LinkPeer;
use curia_membership::{
    Greeting,
    clients::{FLAG_PRESENCE, PresenceMessage},
    operator::Operation,
    survey::Topic,
};
use curia_runtime::{
    pacing,
    requester::Requester,
    shares::{self, Limit, Rank},
    stream::Stream,
    timer,
    write_buffer::WriteBuffer,
};
use curia_shard::{Event, Transfer};
use futures_lite::{AsyncRead, AsyncReadExt, future::yield_now};
use wire::{
    Credit, FLAG_OPERATION, Failure, FailureKind, Frame, FrameDecoder, FrameKind, ShardId, Token,
    decode_raft_frame, limits,
};

use super::{
    dispatch::{Dispatcher, Sender, Serving, refuse},
    link,
    listener::{End, HELLO_TIMEOUT, Phase, RpcListener, next, not_serving, unexpected},
    lost_leader::check_leader,
};
use crate::{
    reply::forwarded::over_bounds, routing::router::Router, transport::peers::REMOVAL_GRACE,
};

/// Frames that are read from one client before other tasks run. Otherwise many pipelining clients would delay
/// the shard's heartbeats.
const FRAMES_AT_ONCE: usize = 64;
/// Bytes of a request that count as one further frame towards [`FRAMES_AT_ONCE`].
const BYTES_PER_FRAME: usize = 16 * 1024;
/// References to a client's write buffer that remain when all its requests are answered: only its [`Dispatcher`] has one.
const OWN_HANDLES: usize = 1;
/// How long a client that closed its sending side may wait for its answers.
pub(super) const HALF_CLOSED_TIMEOUT: Duration = Duration::from_secs(30);

/// The other side of an admitted connection.
pub(super) enum Remote {
    /// Another server of the cluster.
    Peer(Box<Greeting>),
    /// A native client, with its default token.
    Client(Token),
    /// An agent that forwards HTTP requests; see [`LinkPeer`].
    Link {
        is_authenticated: bool,
        server_of: Option<String>,
    },
}

impl RpcListener {
    /// Serves a connection until it ends. `decoder` has what has arrived after the greeting.
    pub(super) async fn serve_admitted(
        self: &Rc<Self>,
        remote: Remote,
        address: Option<SocketAddr>,
        mut stream: Stream,
        mut decoder: FrameDecoder,
    ) -> Result<(), End> {
        let (dispatcher, result);
        match remote {
            Remote::Peer(theirs) => {
                dispatcher = Dispatcher::new(
                    WriteBuffer::new(&stream)?,
                    Sender::Peer(Windows::new()),
                    Requester::until_end(&stream),
                    address,
                );
                let mut shards = Vec::new();
                result = self
                    .peer(&theirs, &mut stream, &mut decoder, &dispatcher, &mut shards)
                    .await;
                if let Phase::Serving(serving) | Phase::Repairing(serving) = &*self.phase() {
                    check_leader(&serving.router, &theirs.hello, shards);
                }
            }
            Remote::Client(token) => {
                // The connection has one account, whatever tokens its requests carry, so that they keep their order.
                pacing::set_account(Some(self.account_at(address)));
                dispatcher = Dispatcher::new(
                    WriteBuffer::of_client(&stream)?,
                    Sender::Client(token),
                    Requester::until_end(&stream),
                    address,
                );
                result = self.client(&mut stream, &mut decoder, &dispatcher).await;
            }
            Remote::Link {
                is_authenticated,
                server_of,
            } => {
                drop(decoder);
                let Phase::Serving(mut serving) = (*self.phase()).clone() else {
                    return Ok(());
                };
                serving.link_routes = self.with_native_route(serving.link_routes);
                let peer = LinkPeer {
                    address,
                    is_authenticated,
                    server_of,
                    ..LinkPeer::default()
                };
                return Ok(link::serve(serving, stream, peer).await?);
            }
        }
        dispatcher.waiting.cancel_all();
        dispatcher.write_buffer.close();
        result
    }

    /// Serves another server. `shards` collects those whose Raft messages the connection has carried.
    async fn peer(
        &self,
        theirs: &Greeting,
        stream: &mut Stream,
        decoder: &mut FrameDecoder,
        dispatcher: &Dispatcher,
        shards: &mut Vec<ShardId>,
    ) -> Result<(), End> {
        if let Phase::Serving(serving) | Phase::Repairing(serving) = &*self.phase() {
            serving.router.peers().redial(theirs.hello.raft_id);
        }
        let directory = &self.greeter.directory;
        let (mut generation, mut dismissed) = (0, None::<Instant>);
        let mut taken = 0;
        while let Some(frame) = next(stream, decoder).await? {
            if generation != directory.generation() {
                generation = directory.generation();
                let is_peer = directory.with(|directory| directory.is_peer(theirs));
                dismissed = dismissed.or((!is_peer).then(Instant::now));
            }
            // The server was removed, runs elsewhere now, or is too old. It learns that when it dials again.
            if dismissed.is_some_and(|at| at.elapsed() > REMOVAL_GRACE) {
                break;
            }
            if frame.kind == FrameKind::Credit {
                let credit = Credit::decode(&frame.payload)?;
                dispatcher.credit(frame.request, credit.pieces as usize);
                continue;
            }
            let is_request = matches!(frame.kind, FrameKind::Propose | FrameKind::Query)
                || frame.kind == FrameKind::Event && frame.flags & FLAG_OPERATION != 0;
            if is_request {
                count_and_yield(&mut taken, &frame).await;
            }
            match &*self.phase() {
                Phase::Serving(serving) if is_request => {
                    dispatcher.dispatch(serving, &frame).map_err(End::Refused)?;
                }
                Phase::Repairing(serving) if is_request && asks_for_status(&frame) => {
                    dispatcher.dispatch(serving, &frame).map_err(End::Refused)?;
                }
                phase @ Phase::Repairing(_) if is_request => {
                    dispatcher.refuse(
                        &frame,
                        Failure::new(FailureKind::NotMember, not_serving(phase)),
                    );
                }
                _ if dismissed.is_some() => {}
                Phase::Serving(Serving { router, .. })
                | Phase::Repairing(Serving { router, .. }) => {
                    if frame.kind == FrameKind::Raft
                        && frame.shard.0 < router.shards()
                        && !shards.contains(&frame.shard)
                    {
                        shards.push(frame.shard);
                    }
                    peer_frame(router, theirs, frame)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    pub(super) async fn client(
        &self,
        stream: &mut (impl AsyncRead + Unpin),
        decoder: &mut FrameDecoder,
        dispatcher: &Dispatcher,
    ) -> Result<(), End> {
        let mut taken = 0;
        while let Some(frame) = next_of_burst(stream, decoder, &mut taken).await? {
            count_and_yield(&mut taken, &frame).await;
            dispatcher.pause_if_behind().await;
            if dispatcher.is_abandoned() {
                break;
            }
            if frame.kind == FrameKind::Propose {
                dispatcher.pause_before_write().await;
            }
            if frame.kind == FrameKind::Cancel {
                dispatcher.waiting.cancel(&frame.request);
                continue;
            }
            let phase = self.phase();
            let Phase::Serving(serving) = &*phase else {
                dispatcher.refuse(
                    &frame,
                    Failure::new(FailureKind::NotMember, not_serving(&phase)),
                );
                continue;
            };
            dispatcher.dispatch(serving, &frame).map_err(End::Refused)?;
        }
        // A closed connection cannot be told from a half-closed one. So blocking queries are cancelled, writes that
        // still wait are refused, and answers in flight are still sent.
        dispatcher.waiting.cancel_all();
        dispatcher
            .write_buffer
            .drained(OWN_HANDLES, HALF_CLOSED_TIMEOUT)
            .await;
        Ok(())
    }
}

/// Whether a peer's request is for a report that `curia status` needs. The router answers it without a shard.
fn asks_for_status(frame: &Frame) -> bool {
    frame.kind == FrameKind::Event
        && matches!(
            Operation::decode(&frame.payload),
            Ok(Operation::Report(
                Topic::Status | Topic::Probe | Topic::Ping
            ))
        )
}

fn peer_frame(router: &Router, theirs: &Greeting, frame: Frame) -> Result<(), End> {
    let from = theirs.hello.raft_id;
    let shard = frame.shard;
    match frame.kind {
        FrameKind::Raft => {
            let messages = decode_raft_frame(&frame.payload, &frame.blob)?;
            router.to_shard(
                shard,
                Event::Peer {
                    from,
                    shard,
                    messages,
                },
            );
        }
        FrameKind::Event if frame.flags & FLAG_PRESENCE != 0 => {
            let message = PresenceMessage::decode(&frame.payload)?;
            router.on_first(move |router| router.client_agents().receive(from, message));
        }
        kind => match Transfer::from_frame(&frame)? {
            Some(transfer) => router.to_shard(shard, transfer.into_event(from, shard)),
            None if kind == FrameKind::Event => {
                router.on_first(move |router| router.user_event(&frame.blob));
            }
            None => return Err(unexpected(kind, "peer")),
        },
    }
    Ok(())
}

/// The next frame. After a wait, the count of requests `taken` starts again. A burst's first part could otherwise be so
/// short that the event loop does not wait for the rest.
async fn next_of_burst(
    stream: &mut (impl AsyncRead + Unpin),
    decoder: &mut FrameDecoder,
    taken: &mut usize,
) -> Result<Option<Frame>, End> {
    let mut next = pin!(next_limited(stream, decoder));
    poll_fn(|cx| {
        let polled = next.as_mut().poll(cx);
        if polled.is_pending() {
            *taken = 0;
        }
        polled
    })
    .await
}

/// Counts a request before its dispatch. If [`FRAMES_AT_ONCE`] have preceded it, other connections are read first.
pub(super) async fn count_and_yield(taken: &mut usize, frame: &Frame) {
    if *taken >= FRAMES_AT_ONCE {
        *taken = 0;
        yield_now().await;
    }
    *taken += 1 + frame.payload.len() / BYTES_PER_FRAME;
}

/// Answers a client's requests with the error for too many clients, and disconnects it. Until then, the connection
/// counts among the port's unidentified callers.
pub(super) async fn turn_away(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
    write_buffer: &Rc<WriteBuffer>,
) -> Result<(), End> {
    let why = over_bounds("native clients");
    let answer = async {
        while let Some(frame) = next_limited(stream, decoder).await? {
            write_buffer.room(0).await;
            refuse(write_buffer, &frame, why.clone());
            write_buffer.flush();
        }
        Ok(())
    };
    timer::timeout(HELLO_TIMEOUT, answer)
        .await
        .unwrap_or(Ok(()))
}

/// A decoder that refuses a longer frame than a client may send at its header.
pub(super) fn client_decoder() -> FrameDecoder {
    FrameDecoder::new(limits::CLIENT_FRAME_BYTES_MAX + limits::RECEIVE_BUFFER_BYTES_MIN)
}

/// The next frame of a client. A long one draws on the memory budget while it arrives.
pub(super) async fn next_limited(
    stream: &mut (impl AsyncRead + Unpin),
    decoder: &mut FrameDecoder,
) -> Result<Option<Frame>, End> {
    let too_large = |found: usize| {
        End::Wire(wire::WireError::TooLarge {
            what: "client frame",
            found: found as u64,
            max: limits::CLIENT_FRAME_BYTES_MAX as u64,
        })
    };
    let (mut received, mut charge) = (0, None);
    loop {
        if let Some(frame) = decoder.next_frame()? {
            return match frame.payload.len() + frame.blob.len() {
                bytes if bytes > limits::CLIENT_FRAME_BYTES_MAX => Err(too_large(bytes)),
                _ => Ok(Some(frame)),
            };
        }
        if received > limits::RECEIVE_BUFFER_BYTES {
            let new = || Budget::process().charge(Kind::Connections, 0);
            let charge = charge.get_or_insert_with(new);
            // The buffer doubles.
            let more = (2 * received).saturating_sub(charge.bytes());
            if !charge.try_follow(2 * received)
                && !shares::make_room(
                    Limit::ConnectionMemory,
                    &pacing::account(),
                    Rank::Ordinary,
                    more,
                )
            {
                let why = "the memory budget has no room for the frame that it is sending";
                return Err(End::Refused(why.to_owned()));
            }
            charge.follow(2 * received);
        }
        let read = stream.read(decoder.space()).await?;
        if read == 0 {
            return Ok(None);
        }
        decoder.received(read);
        received += read;
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_lite::future::{block_on, poll_once};
    use wire::RequestId;

    use super::*;

    #[test]
    fn a_full_burst_is_dispatched_before_other_connections_are_read() {
        let frame = Frame {
            kind: FrameKind::Query,
            shard: ShardId(0),
            request: RequestId(1),
            flags: 0,
            payload: Bytes::new(),
            blob: Bytes::new(),
        };
        let mut taken = 0;
        let first_yield = (0..=FRAMES_AT_ONCE)
            .find(|_| block_on(poll_once(count_and_yield(&mut taken, &frame))).is_none());
        assert_eq!(first_yield, Some(FRAMES_AT_ONCE));
    }
}
