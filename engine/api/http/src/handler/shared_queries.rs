//! Lets equal blocking queries share one forwarded request.
//!
//! Queries are equal if path, parameters and forwarded headers are, which includes token and index. The shared
//! request ends with the wait of its first query, or when the last query is cancelled. Later queries cannot join
//! once it has its response. A response that several queries wait for is held in memory once, up to
//! [`BUFFERED_BYTES_MAX`].

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    time::{Duration, Instant},
};

use ahash::AHashMap;
use curia_link::{BUFFERED_BYTES_MAX, LinkBody, LinkError, LinkRequest, Links, relay};
use curia_runtime::{
    latch::Latch,
    owned_task::OwnedTask,
    pacing::{Paced, Work},
};
use http::Response;

use super::{account::X_CURIA_APPLICATION, last_results::LastResults};

type Outcome = Result<Response<LinkBody>, LinkError>;
type Flights = RefCell<AHashMap<Vec<u8>, Weak<Flight>>>;

/// The forwarded blocking queries that wait for a response.
#[derive(Default)]
pub(crate) struct SharedQueries(Rc<Flights>);

/// One forwarded request. Each query that shares it holds a reference.
struct Flight {
    key: Vec<u8>,
    flights: Rc<Flights>,
    /// Whether a second query has joined.
    is_shared: Rc<Cell<bool>>,
    /// Whether the response has arrived, as far as it is read for one query.
    is_closed: Rc<Cell<bool>>,
    done: Latch,
    outcome: Rc<RefCell<Option<Outcome>>>,
    _request: OwnedTask,
}

impl SharedQueries {
    /// As [`relay`], for a blocking query.
    pub(crate) async fn exchange(
        &self,
        links: &Rc<dyn Links>,
        lists: &Option<Rc<LastResults>>,
        request: &LinkRequest,
        hold: Duration,
    ) -> Outcome {
        let key = key(request);
        let joined = self.0.borrow().get(&key).and_then(Weak::upgrade);
        let flight = match joined.filter(|flight| !flight.is_closed.get()) {
            Some(flight) => {
                flight.is_shared.set(true);
                flight
            }
            None => self.start(key, Rc::clone(links), lists.clone(), request.clone(), hold),
        };
        flight.done.wait().await;
        if let Some(outcome) = flight.share() {
            return outcome;
        }
        let mut alone = request.clone();
        alone.wait_until = Some(Instant::now());
        relay(&**links, &alone, hold).await
    }

    fn start(
        &self,
        key: Vec<u8>,
        links: Rc<dyn Links>,
        lists: Option<Rc<LastResults>>,
        request: LinkRequest,
        hold: Duration,
    ) -> Rc<Flight> {
        let (done, outcome) = (Latch::default(), Rc::<RefCell<_>>::default());
        let (is_shared, is_closed) = (Rc::<Cell<bool>>::default(), Rc::<Cell<bool>>::default());
        let flight = Rc::new(Flight {
            key: key.clone(),
            flights: Rc::clone(&self.0),
            is_shared: Rc::clone(&is_shared),
            is_closed: Rc::clone(&is_closed),
            done: done.clone(),
            outcome: Rc::clone(&outcome),
            _request: OwnedTask::spawn(
                Paced::new(Work::BlockingQuery, async move {
                    let mut answered =
                        LastResults::relay(lists.as_deref(), &*links, &request, hold).await;
                    is_closed.set(true);
                    let is_broken = match &mut answered {
                        Ok(response) if is_shared.get() => {
                            (response.body_mut().buffer(BUFFERED_BYTES_MAX).await).is_err()
                        }
                        _ => false,
                    };
                    // Without an outcome, each query asks again.
                    outcome.replace((!is_broken).then_some(answered));
                    done.set();
                })
                .starting_at_once(),
            ),
        });
        self.0.borrow_mut().insert(key, Rc::downgrade(&flight));
        flight
    }
}

impl Flight {
    /// A copy of the outcome. A response that is too long for memory goes to the first query, and `None` to
    /// the others.
    fn share(&self) -> Option<Outcome> {
        let mut outcome = self.outcome.borrow_mut();
        let response = match outcome.as_ref()? {
            Ok(response) => response,
            Err(error) => return Some(Err(error.clone())),
        };
        let Some(body) = response.body().complete() else {
            return outcome.take();
        };
        let mut copy = Response::new(LinkBody::from(body));
        *copy.status_mut() = response.status();
        *copy.headers_mut() = response.headers().clone();
        Some(Ok(copy))
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        let mut flights = self.flights.borrow_mut();
        // A newer request may have the key by now.
        if (flights.get(&self.key)).is_some_and(|flight| flight.strong_count() == 0) {
            flights.remove(&self.key);
        }
    }
}

/// The request's target and headers, one per line. None of them can contain a line feed.
fn key(request: &LinkRequest) -> Vec<u8> {
    let mut key = request.target.clone().into_bytes();
    for (name, value) in (request.headers.iter()).filter(|(name, _)| *name != X_CURIA_APPLICATION) {
        for part in [b"\n", name.as_str().as_bytes(), b":", value.as_bytes()] {
            key.extend_from_slice(part);
        }
    }
    key
}
