//! The accepting end of a compact stream.

use std::{cell::RefCell, rc::Rc};

use ahash::AHashMap;
use bytes::Bytes;
use curia_runtime::{
    owned_task::OwnedTask,
    pacing::{self, Paced, Work},
};
use http::{Response, StatusCode};
use hyper::body::Body;

use super::{
    COMPACT_BODY_BYTES_MAX, COMPACT_REQUESTS_MAX, COMPACT_UNSENT_BYTES_MAX,
    frame_queue::FrameQueue,
    frames::{self, CANCEL, Decoder, Frames, HELD, REQUEST},
    repeats::Sent,
};
use crate::{
    Broken, LinkBody,
    handler::{Handler, RequestBody, is_cancellable},
};

/// Unsent bytes that show that the dialler sends requests and reads nothing. Beyond [`COMPACT_UNSENT_BYTES_MAX`], a
/// response adds only a `HELD` frame.
const UNREAD_BYTES_MAX: usize = 2 * COMPACT_UNSENT_BYTES_MAX;

enum Entry {
    /// With its task, if that may be cancelled.
    Running(Option<OwnedTask>),
    Held(Box<Response<LinkBody>>),
}

#[derive(Default)]
pub(crate) struct Server {
    frame_queue: Rc<FrameQueue>,
    requests: RefCell<AHashMap<u64, Entry>>,
    bodies: RefCell<Sent>,
}

impl Server {
    /// Answers the requests in `body` until it ends, and returns the responses.
    pub(crate) fn start(self: Rc<Self>, body: LinkBody, handler: Handler) -> LinkBody {
        let responses = Rc::clone(&self.frame_queue).body();
        pacing::spawn(Work::Link, async move {
            let Err(why) = self.receive(Frames::new(body), handler).await;
            log::debug!(target: "agent.http", "compact stream ended: error={why}");
            self.frame_queue.close();
            drop(self.requests.take());
        });
        responses
    }

    /// Takes a held response.
    pub(crate) fn fetch(&self, id: u64) -> Option<Response<LinkBody>> {
        let mut requests = self.requests.borrow_mut();
        match requests.remove(&id)? {
            Entry::Held(response) => Some(*response),
            running => requests.insert(id, running).and(None),
        }
    }

    async fn receive(
        self: &Rc<Self>,
        mut frames: Frames,
        handler: Handler,
    ) -> Result<std::convert::Infallible, Broken> {
        let mut decoder = Decoder::default();
        loop {
            let frame = frames.next().await?;
            let id = frame.id;
            match frame.kind {
                REQUEST => self.admit(id)?,
                CANCEL => {
                    let _cancelled = self.requests.borrow_mut().remove(&id);
                    continue;
                }
                kind => return Err(Broken(format!("a frame has the unknown kind {kind}"))),
            }
            let Some(request) = decoder.request(frame.payload) else {
                let mut refusal = Response::new(Bytes::from("Malformed request").into());
                *refusal.status_mut() = StatusCode::BAD_REQUEST;
                self.finish(id, Some(refusal));
                continue;
            };
            let is_cancellable = is_cancellable(&request);
            let (server, response) = (Rc::clone(self), handler(request.map(RequestBody::Whole)));
            let answer = async move {
                let mut response = response.await;
                let length = response.body().size_hint().exact();
                let is_intact = length.is_none()
                    || (response.body_mut().buffer(COMPACT_BODY_BYTES_MAX).await).is_ok();
                server.finish(id, is_intact.then_some(response));
            };
            if !is_cancellable {
                pacing::spawn(Work::KeyRequest, answer);
                continue;
            }
            let task = OwnedTask::spawn(Paced::new(Work::KeyRequest, answer));
            // The task may have finished already.
            if let Some(Entry::Running(slot)) = self.requests.borrow_mut().get_mut(&id) {
                *slot = Some(task);
            }
        }
    }

    /// Records a new request. A dialler that keeps the limits never gets an error.
    fn admit(&self, id: u64) -> Result<(), Broken> {
        let mut requests = self.requests.borrow_mut();
        let why = if requests.len() >= COMPACT_REQUESTS_MAX {
            "has too many requests in flight"
        } else if self.frame_queue.unsent_bytes() > UNREAD_BYTES_MAX {
            "does not read its responses"
        } else if requests.contains_key(&id) {
            "has repeated a request's id"
        } else {
            requests.insert(id, Entry::Running(None));
            return Ok(());
        };
        Err(Broken(format!("the caller {why}")))
    }

    /// Sends or holds a response, unless it was cancelled. `None` is one whose body broke: fetching it fails.
    fn finish(&self, id: u64, response: Option<Response<LinkBody>>) {
        if self.requests.borrow_mut().remove(&id).is_none() {
            return;
        }
        if let Some(response) = response {
            if let Some(body) = response.body().complete()
                && self.frame_queue.unsent_bytes() <= COMPACT_UNSENT_BYTES_MAX
                && frames::fits(0, response.headers(), &body)
            {
                let (slot, body) = self.bodies.borrow_mut().encode(&body);
                (self.frame_queue).push(|out| frames::put_response(out, id, &response, slot, body));
                return;
            }
            let held = Entry::Held(Box::new(response));
            self.requests.borrow_mut().insert(id, held);
        }
        self.frame_queue
            .push(|out| frames::put(out, HELD, id, |_| {}));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caller_that_breaks_a_limit_is_refused() {
        let server = Server::default();
        server.admit(0).unwrap();
        assert!(server.admit(0).unwrap_err().0.contains("repeated"));
        (1..COMPACT_REQUESTS_MAX as u64).for_each(|id| server.admit(id).unwrap());
        assert!(server.admit(u64::MAX).unwrap_err().0.contains("too many"));

        let server = Server::default();
        (server.frame_queue).push(|out| out.resize(UNREAD_BYTES_MAX + 1, 0));
        assert!(server.admit(0).unwrap_err().0.contains("does not read"));
    }

    #[test]
    fn responses_are_held_beyond_compact_unsent_bytes_max() {
        let server = Server::default();
        for (id, is_held) in [(1, false), (2, true)] {
            (server.frame_queue).push(|out| out.resize(out.len().max(COMPACT_UNSENT_BYTES_MAX), 0));
            server.admit(id).unwrap();
            assert!(server.fetch(id).is_none(), "it is still running");
            server.finish(id, Some(Response::default()));
            assert_eq!(server.fetch(id).is_some(), is_held);
        }
        assert!(server.requests.borrow().is_empty());
    }
}
