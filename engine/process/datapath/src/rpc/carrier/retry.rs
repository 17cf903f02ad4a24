//! Sends a native request that its server has refused for load to the other servers, on a stream of its own.
//!
//! Invariant: the writes of a connection keep their order. A write goes elsewhere only if it is the last one and the
//! only one in flight, and the next waits for its reply.

use std::{future::pending, rc::Rc};

use bytes::Bytes;
use curia_link::{Link, Links};
use curia_runtime::{owned_task::OwnedTask, requester};
use futures_lite::FutureExt;
use wire::{Failure, FailureKind, Frame, FrameKind, Reply, ReplyBody, RequestId};

use super::{Carrier, Opened, unanswered};
use crate::rpc::listener::next;

/// Ends the retries of a connection when it is dropped. Their tasks would keep the connection.
pub(super) struct Retries<'c>(pub(super) &'c Carrier);

impl Drop for Retries<'_> {
    fn drop(&mut self) {
        self.0.flights.take();
    }
}

/// What has become of a request at another server.
enum Attempt {
    Answered,
    NotActedOn,
    Lost,
}

/// The refusal for load that a reply consists of.
pub(super) fn refusal_in(reply: &Reply) -> Option<&Failure> {
    match &reply.body {
        ReplyBody::Failed(why) if why.kind == FailureKind::Busy && !reply.more => Some(why),
        _ => None,
    }
}

impl Carrier {
    /// Starts to ask other servers. Returns `false` if the client must get the refusal.
    pub(super) fn retry(self: &Rc<Self>, id: RequestId, refusal: &Failure) -> bool {
        let Some(request) = self.repeatable(id) else {
            return false;
        };
        if request.kind == FrameKind::Propose {
            self.is_write_elsewhere.set(true);
        }
        let task = OwnedTask::spawn(Rc::clone(self).ask_others(request, refusal.clone()));
        if let Some(flight) = self.flights.borrow_mut().get_mut(&id) {
            flight.retry = Some(task);
        }
        true
    }

    fn repeatable(&self, id: RequestId) -> Option<Frame> {
        let flights = self.flights.borrow();
        let flight = flights.get(&id)?;
        let is_only_write = || flights.values().filter(|it| it.is_write).nth(1).is_none();
        let kind = match flight.is_write {
            false => FrameKind::Query,
            true if self.last_write.get() == Some(id) && is_only_write() => FrameKind::Propose,
            true => return None,
        };
        Some(Frame {
            kind,
            shard: flight.shard,
            request: id,
            flags: 0,
            payload: flight.payload.clone()?,
            blob: Bytes::copy_from_slice(flight.token.expose().as_bytes()),
        })
    }

    async fn ask_others(self: Rc<Self>, request: Frame, refusal: Failure) {
        let mut tried = vec![self.link.clone()];
        let why = loop {
            let Some(link) = self.upstream.instead_of(&tried).await else {
                break refusal;
            };
            let attempt = Box::pin(self.ask(&link, &request)).await;
            match attempt {
                Attempt::Answered => return,
                Attempt::NotActedOn => tried.push(link),
                Attempt::Lost => break unanswered(&link, request.kind == FrameKind::Propose),
            }
        };
        self.room_for(0, 0).await;
        if let Some(flight) = self.end(request.request) {
            self.fail(request.request, flight, why);
            self.to_client.flush_soon();
        }
    }

    async fn ask(&self, link: &Link, request: &Frame) -> Attempt {
        let Ok(mut opened) = Opened::on(link).await else {
            return Attempt::NotActedOn;
        };
        requester::note_wait();
        if self.requester.is_gone() {
            return Attempt::NotActedOn;
        }
        if let Some(flight) = self.flights.borrow_mut().get_mut(&request.request)
            && let Some(in_flight) = &mut flight.in_flight
        {
            *in_flight = link.traffic().begin_short_request();
        }
        opened.to_server.0.push(|out| request.encode(out));
        opened.to_server.0.flush();
        let replies = async {
            let mut is_first = true;
            while let Ok(Some(frame)) = next(&mut opened.replies, &mut opened.decoder).await
                && let Ok(reply) = Reply::decode(&frame.payload)
            {
                if std::mem::take(&mut is_first) && refusal_in(&reply).is_some() {
                    return Attempt::NotActedOn;
                }
                self.pass_reply(&frame, &reply).await;
                if !reply.more {
                    return Attempt::Answered;
                }
            }
            Attempt::Lost
        };
        let retired = async {
            match request.kind {
                FrameKind::Propose => pending().await,
                _ => link.unusable().await,
            }
            Attempt::Lost
        };
        replies.or(retired).await
    }
}
