//! The accepting end of a compact stream.

use std::{
    cell::{OnceCell, RefCell},
    rc::Rc,
    sync::Arc,
};

use ahash::AHashMap;
use bytes::Bytes;
use curia_runtime::{
    owned_task::OwnedTask,
    pacing::{self, Account, Paced, Work},
    requester::Requester,
};
use http::{Response, StatusCode};
use hyper::body::Body;
use wire::KvRowRef;

use super::{
    COMPACT_BODY_BYTES_MAX, COMPACT_REQUESTS_MAX, COMPACT_UNSENT_BYTES_MAX,
    frame_queue::FrameQueue,
    frames::{self, CANCEL, Decoder, Frames, HELD, KV_REQUEST, REQUEST},
    kv_frames,
    repeats::Sent,
};
use crate::{
    Broken, KvRequest, KvResult, LinkBody,
    handler::{Awaited, Handler, RequestBody, is_cancellable},
};

/// Starts to answer one [`KvCall`]. That runs to its end, also if the caller cancels: no such request blocks.
pub type KvHandler = Rc<dyn Fn(KvCall)>;

/// Unsent bytes that show that the dialler sends requests and reads nothing. Beyond [`COMPACT_UNSENT_BYTES_MAX`], a
/// response adds only a `HELD` frame.
const UNREAD_BYTES_MAX: usize = 2 * COMPACT_UNSENT_BYTES_MAX;

enum Entry {
    /// With its task, if that may be cancelled.
    Running(Option<OwnedTask>),
    /// A write, which is not sent on once this is dropped.
    Writing { _awaited: Awaited },
    /// With the account of its client.
    Held(Box<(Response<LinkBody>, Arc<Account>)>),
}

#[derive(Default)]
pub(crate) struct Server {
    frame_queue: Rc<FrameQueue>,
    requests: RefCell<AHashMap<u64, Entry>>,
    bodies: RefCell<Sent>,
    /// The dialler, once the stream has started.
    agent: OnceCell<Rc<Requester>>,
}

impl Server {
    /// Answers the requests in `body` until it ends, and returns the responses.
    pub(crate) fn start(
        self: Rc<Self>,
        body: LinkBody,
        agent: Rc<Requester>,
        handler: Handler,
        kv_handler: Option<KvHandler>,
    ) -> LinkBody {
        self.agent.get_or_init(|| agent);
        let responses = Rc::clone(&self.frame_queue).body();
        pacing::spawn(Work::Link, async move {
            let Err(why) = self.receive(Frames::new(body), handler, kv_handler).await;
            log::debug!(target: "agent.http", "compact stream ended: error={why}");
            self.frame_queue.close();
            drop(self.requests.take());
        });
        responses
    }

    /// Takes a held response, and the account of its client.
    pub(crate) fn fetch(&self, id: u64) -> Option<(Response<LinkBody>, Arc<Account>)> {
        let mut requests = self.requests.borrow_mut();
        match requests.remove(&id)? {
            Entry::Held(held) => Some(*held),
            running => requests.insert(id, running).and(None),
        }
    }

    async fn receive(
        self: &Rc<Self>,
        mut frames: Frames,
        handler: Handler,
        kv_handler: Option<KvHandler>,
    ) -> Result<std::convert::Infallible, Broken> {
        let mut decoder = Decoder::default();
        loop {
            let frame = frames.next().await?;
            let id = frame.id;
            match (frame.kind, &kv_handler) {
                (REQUEST, _) => self.admit(id)?,
                (KV_REQUEST, Some(kv_handler)) => {
                    self.admit(id)?;
                    let call = KvCall {
                        server: Rc::clone(self),
                        id,
                        payload: frame.payload,
                    };
                    kv_handler(call);
                    continue;
                }
                (CANCEL, _) => {
                    let _cancelled = self.requests.borrow_mut().remove(&id);
                    continue;
                }
                (kind, _) => return Err(Broken(format!("a frame has the unknown kind {kind}"))),
            }
            let Some(request) = decoder.request(frame.payload) else {
                self.refuse_malformed(id);
                continue;
            };
            let is_cancellable = is_cancellable(&request);
            let (server, response) = (Rc::clone(self), handler(request.map(RequestBody::Whole)));
            let answer = async move {
                if !is_cancellable {
                    server.attend(id).await;
                }
                server.respond(id, response.await).await;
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

    /// Makes the running task write for the caller of a request, which may have cancelled it already.
    async fn attend(&self, id: u64) {
        let requester = Requester::behind(self.agent.get().expect("the stream has started"));
        let awaited = Awaited(Rc::clone(&requester));
        match self.requests.borrow_mut().get_mut(&id) {
            Some(entry) => *entry = Entry::Writing { _awaited: awaited },
            None => drop(awaited),
        }
        requester.attend().await;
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

    fn refuse_malformed(&self, id: u64) {
        let mut refusal = Response::new(Bytes::from("Malformed request").into());
        *refusal.status_mut() = StatusCode::BAD_REQUEST;
        self.finish(id, Some(refusal));
    }

    /// Reads a short body into memory, and [finishes](Self::finish) the request.
    async fn respond(&self, id: u64, mut response: Response<LinkBody>) {
        let length = response.body().size_hint().exact();
        let is_intact =
            length.is_none() || (response.body_mut().buffer(COMPACT_BODY_BYTES_MAX).await).is_ok();
        self.finish(id, is_intact.then_some(response));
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
            let held = Entry::Held(Box::new((response, pacing::account())));
            self.requests.borrow_mut().insert(id, held);
        }
        self.frame_queue
            .push(|out| frames::put(out, HELD, id, |_| {}));
    }
}

/// A single-key request that has arrived on a compact stream. It must be answered once.
pub struct KvCall {
    server: Rc<Server>,
    id: u64,
    payload: Bytes,
}

impl KvCall {
    /// The request. A malformed one is answered here, and gives `None`.
    pub fn request(&self) -> Option<KvRequest<'_>> {
        let request = kv_frames::request(&self.payload);
        if request.is_none() {
            self.server.refuse_malformed(self.id);
        }
        request
    }

    /// Makes the running task write for this call, so that it is abandoned when the caller cancels or is gone.
    pub async fn attend(&self) {
        self.server.attend(self.id).await;
    }

    /// Answers with a result. Returns `false` if it does not fit the stream now; it then needs a
    /// [response](Self::respond), which can be held.
    #[must_use]
    pub fn try_send(&self, result: &KvResult<KvRowRef<'_>>) -> bool {
        let (server, id) = (&self.server, self.id);
        let fits = server.frame_queue.unsent_bytes() <= COMPACT_UNSENT_BYTES_MAX
            && kv_frames::result_fits(result);
        if fits && server.requests.borrow_mut().remove(&id).is_some() {
            let bodies = &mut server.bodies.borrow_mut();
            (server.frame_queue).push(|out| kv_frames::put_result(out, id, result, bodies));
        }
        fits
    }

    /// Answers with an HTTP response.
    pub async fn respond(&self, response: Response<LinkBody>) {
        self.server.respond(self.id, response).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KvOutcome;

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
    fn no_kv_result_is_sent_beyond_compact_unsent_bytes_max() {
        let server = Rc::<Server>::default();
        let result = KvResult {
            index: wire::Index(1),
            denies_by_default: false,
            outcome: KvOutcome::Written(true),
        };
        (server.frame_queue).push(|out| out.resize(COMPACT_UNSENT_BYTES_MAX, 0));
        for (id, is_sent) in [(1, true), (2, false)] {
            server.admit(id).unwrap();
            let (server, payload) = (Rc::clone(&server), Bytes::new());
            let call = KvCall {
                server,
                id,
                payload,
            };
            assert_eq!(call.try_send(&result), is_sent);
            assert_eq!(call.server.requests.borrow().is_empty(), is_sent);
        }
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
