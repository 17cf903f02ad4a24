//! The dialling end of a compact stream.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    task::{Context, Poll, Waker},
};

use ahash::AHashMap;
use futures_lite::future::poll_fn;
use http::Response;
use wire::KvRow;

use super::{
    COMPACT_REQUESTS_MAX, COMPACT_UNSENT_BYTES_MAX,
    frame_queue::FrameQueue,
    frames::{self, CANCEL, Decoder, Frames, HELD, KV_RESULT, RESPONSE},
    kv_frames,
    repeats::Received,
};
use crate::{Broken, KvRequest, KvResult, LinkBody, LinkRequest};

/// The outcome of a request.
pub(crate) enum Outcome {
    Response(Response<LinkBody>),
    Kv(KvResult<KvRow>),
    /// The server holds the response until it is fetched, or the [`Call`] is dropped.
    Held,
    /// The stream has ended before any byte of the request was sent.
    NotSent,
    /// The stream has ended, and the server may have got the request.
    Lost(Broken),
}

#[derive(Default)]
struct Waiter {
    outcome: Option<Outcome>,
    waker: Option<Waker>,
}

#[derive(Default)]
pub(crate) struct Client {
    frame_queue: Rc<FrameQueue>,
    is_open: Cell<bool>,
    takes_kv: Cell<bool>,
    last_id: Cell<u64>,
    waiters: RefCell<AHashMap<u64, Waiter>>,
    /// Why the stream has ended.
    end: RefCell<Option<Broken>>,
}

impl Client {
    /// The body of the request that opens the stream.
    pub(crate) fn requests(&self) -> LinkBody {
        Rc::clone(&self.frame_queue).body()
    }

    /// Takes requests, and hands out the responses in `body`, until it ends.
    pub(crate) async fn run(&self, body: LinkBody, takes_kv: bool) {
        self.is_open.set(true);
        self.takes_kv.set(takes_kv);
        let Err(why) = self.receive(Frames::new(body)).await;
        self.close();
        self.end.replace(Some(why));
        let mut waiters = self.waiters.borrow_mut();
        let wakers = waiters.values_mut().filter_map(|it| it.waker.take());
        wakers.for_each(Waker::wake);
    }

    /// Ends the stream of requests.
    pub(crate) fn close(&self) {
        self.is_open.set(false);
        self.frame_queue.close();
    }

    async fn receive(&self, mut frames: Frames) -> Result<std::convert::Infallible, Broken> {
        let (mut decoder, mut bodies) = (Decoder::default(), Received::default());
        let malformed = || Broken("the server sent a malformed frame".into());
        loop {
            let frame = frames.next().await?;
            let outcome = match frame.kind {
                RESPONSE => {
                    let (response, slot) = decoder.response(frame.payload).ok_or_else(malformed)?;
                    let (head, sent) = response.into_parts();
                    let body = bodies.decode(slot, sent).ok_or_else(malformed)?;
                    Outcome::Response(Response::from_parts(head, body.into()))
                }
                KV_RESULT => {
                    let result = kv_frames::result(frame.payload, &mut bodies);
                    Outcome::Kv(result.ok_or_else(malformed)?)
                }
                HELD => Outcome::Held,
                _ => return Err(malformed()),
            };
            if let Some(waiter) = self.waiters.borrow_mut().get_mut(&frame.id) {
                waiter.outcome = Some(outcome);
                waiter.waker.take().into_iter().for_each(Waker::wake);
            }
        }
    }

    /// Queues a request, in the form `kv` if the server takes that. Returns `None` if it needs a stream of its own.
    pub(crate) fn call(
        &self,
        request: &LinkRequest,
        kv: Option<&KvRequest<'_>>,
    ) -> Option<Call<'_>> {
        let kv = kv.filter(|kv| self.takes_kv.get() && kv_frames::request_fits(kv));
        let line_bytes = request.method.as_str().len() + request.target.len();
        let mut waiters = self.waiters.borrow_mut();
        if !self.is_open.get()
            || waiters.len() >= COMPACT_REQUESTS_MAX
            || self.frame_queue.unsent_bytes() > COMPACT_UNSENT_BYTES_MAX
            || kv.is_none() && !frames::fits(line_bytes, &request.headers, &request.body)
        {
            return None;
        }
        let id = self.last_id.get() + 1;
        self.last_id.set(id);
        waiters.insert(id, Waiter::default());
        Some(Call {
            client: self,
            id,
            piece: self.frame_queue.push(|out| match kv {
                Some(kv) => kv_frames::put_request(out, id, kv),
                None => frames::put_request(out, id, request),
            }),
            is_answered: false,
        })
    }
}

/// A request in flight. Dropping it cancels a read, and frees a held response.
pub(crate) struct Call<'c> {
    client: &'c Client,
    pub(crate) id: u64,
    /// The piece of the outbox that has the request.
    piece: u64,
    is_answered: bool,
}

impl Call<'_> {
    pub(crate) async fn outcome(&mut self) -> Outcome {
        let outcome = poll_fn(|cx| self.poll(cx)).await;
        self.is_answered = matches!(outcome, Outcome::Response(_) | Outcome::Kv(_));
        outcome
    }

    fn poll(&self, cx: &Context<'_>) -> Poll<Outcome> {
        let mut waiters = self.client.waiters.borrow_mut();
        let waiter = waiters.get_mut(&self.id).expect("only `drop` removes it");
        if let Some(outcome) = waiter.outcome.take() {
            return Poll::Ready(outcome);
        }
        match &*self.client.end.borrow() {
            Some(_) if !self.client.frame_queue.was_taken(self.piece) => {
                Poll::Ready(Outcome::NotSent)
            }
            Some(why) => Poll::Ready(Outcome::Lost(why.clone())),
            None => {
                waiter.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        self.client.waiters.borrow_mut().remove(&self.id);
        if !self.is_answered {
            (self.client.frame_queue).push(|out| frames::put(out, CANCEL, self.id, |_| {}));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_lite::{
        future::{block_on, poll_once},
        stream,
    };
    use http::Method;

    use super::*;

    fn put(body_bytes: usize) -> LinkRequest {
        let mut request = LinkRequest::new(Method::PUT, "/".into());
        request.body = vec![0; body_bytes].into();
        request
    }

    #[test]
    fn only_a_request_that_was_never_taken_counts_as_not_sent() {
        let client = Client::default();
        assert!(
            client.call(&put(0), None).is_none(),
            "the stream is not open"
        );
        let mut requests = client.requests();
        let ends = stream::once_future(futures_lite::future::yield_now());
        let ends = futures_lite::StreamExt::map(ends, |()| Err(Broken("reset".into())));
        let mut run = pin!(client.run(LinkBody::streamed(ends), false));
        assert!(block_on(poll_once(&mut run)).is_none());

        let mut taken = client.call(&put(0), None).unwrap();
        assert!(block_on(requests.next()).unwrap().is_some());
        let mut queued = client.call(&put(0), None).unwrap();
        block_on(run);
        assert!(matches!(block_on(taken.outcome()), Outcome::Lost(_)));
        assert!(matches!(block_on(queued.outcome()), Outcome::NotSent));
        assert!(block_on(requests.next()).unwrap().is_none());
    }

    #[test]
    fn beyond_either_limit_a_request_needs_a_stream_of_its_own() {
        let long = super::super::COMPACT_BODY_BYTES_MAX;
        for (body_bytes, fitting) in [
            (0, COMPACT_REQUESTS_MAX),
            (long, COMPACT_UNSENT_BYTES_MAX / long),
        ] {
            let (client, request) = (Client::default(), put(body_bytes));
            client.is_open.set(true);
            let calls: Vec<_> = std::iter::from_fn(|| client.call(&request, None)).collect();
            assert_eq!(calls.len(), fitting);
        }
    }
}
