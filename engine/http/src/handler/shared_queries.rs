//! Lets equal blocking queries share one forwarded request.
//!
//! Queries are equal if path, parameters and forwarded headers are, which includes token and index. The shared
//! request ends with the wait of its first query, or when the last query is cancelled. Later queries cannot join
//! once it has its response.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
    time::{Duration, Instant},
};

use ahash::AHashMap;
use curia_link::{LinkBody, LinkError, LinkRequest, Links, exchange};
use curia_runtime::latch::Latch;
use glommio::Task;
use http::Response;

type Outcome = Result<Response<LinkBody>, LinkError>;
type Flights = RefCell<AHashMap<Vec<u8>, Weak<Flight>>>;

/// The forwarded blocking queries that wait for a response.
#[derive(Default)]
pub(crate) struct SharedQueries(Rc<Flights>);

/// One forwarded request. Each query that shares it holds a reference.
struct Flight {
    key: Vec<u8>,
    flights: Rc<Flights>,
    done: Latch,
    outcome: Rc<RefCell<Option<Outcome>>>,
    _request: Task<()>,
}

impl SharedQueries {
    /// As [`exchange`], for a blocking query.
    pub(crate) async fn exchange(
        &self,
        links: &Rc<dyn Links>,
        request: &LinkRequest,
        hold: Duration,
    ) -> Outcome {
        let key = key(request);
        let joined = self.0.borrow().get(&key).and_then(Weak::upgrade);
        let flight = match joined.filter(|flight| !flight.done.is_set()) {
            Some(flight) => flight,
            None => self.start(key, Rc::clone(links), request.clone(), hold),
        };
        flight.done.wait().await;
        if let Some(outcome) = flight.share() {
            return outcome;
        }
        let mut alone = request.clone();
        alone.wait_until = Some(Instant::now());
        exchange(&**links, &alone, hold).await
    }

    fn start(
        &self,
        key: Vec<u8>,
        links: Rc<dyn Links>,
        request: LinkRequest,
        hold: Duration,
    ) -> Rc<Flight> {
        let (done, outcome) = (Latch::default(), Rc::<RefCell<_>>::default());
        let flight = Rc::new(Flight {
            key: key.clone(),
            flights: Rc::clone(&self.0),
            done: done.clone(),
            outcome: Rc::clone(&outcome),
            _request: glommio::spawn_local(async move {
                outcome.replace(Some(exchange(&*links, &request, hold).await));
                done.set();
            }),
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
    for (name, value) in &request.headers {
        for part in [b"\n", name.as_str().as_bytes(), b":", value.as_bytes()] {
            key.extend_from_slice(part);
        }
    }
    key
}
