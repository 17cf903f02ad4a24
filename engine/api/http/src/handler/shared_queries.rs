//! Lets equal blocking queries share one forwarded request.
//!
//! Queries are equal if path, parameters and forwarded headers are, which includes token and index. The shared
//! request ends with the wait of its first query, or when the last query is cancelled. Later queries cannot join
//! once it has its response. A response that several queries wait for is held in memory once, up to
//! [`BUFFERED_BYTES_MAX`] and within the memory budget.
//!
//! That response may show a state from before a query joined. So unless their mode is `stale`, the queries that have
//! joined share a second request, which does not wait. If nothing has changed, keys do not cross the link again, and
//! lists come as an empty delta.
//!
//! Invariant: a query that is not `stale` gets a result that a request has read or confirmed after the query began.

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    time::{Duration, Instant},
};

use ahash::AHashMap;
use curia_link::{
    BUFFERED_BYTES_MAX, LinkBody, LinkError, LinkRequest, Links, X_CURIA_APPLICATION, lists::Lists,
    relay,
};
use curia_runtime::{
    latch::Latch,
    owned_task::OwnedTask,
    pacing::{Paced, Work},
};
use http::{HeaderMap, HeaderName, Response, StatusCode};

use crate::response::head::INDEX;

/// In a request for keys: the index of the result that the caller has.
const X_CURIA_KNOWN_INDEX: HeaderName = HeaderName::from_static("x-curia-known-index");

type Outcome = Result<Response<LinkBody>, LinkError>;
type Flights = RefCell<AHashMap<Vec<u8>, Weak<Flight>>>;

/// The forwarded blocking queries that wait for a response.
#[derive(Default)]
pub(crate) struct SharedQueries(Rc<Flights>);

/// One forwarded request. Each query that shares it holds a reference.
struct Flight {
    key: Vec<u8>,
    flights: Rc<Flights>,
    progress: Rc<Progress>,
    _request: OwnedTask,
}

/// What the queries of a flight share with its task.
#[derive(Default)]
struct Progress {
    /// Whether a second query has joined.
    is_shared: Cell<bool>,
    /// Whether the response has arrived, as far as it is read for one query.
    is_closed: Cell<bool>,
    first: SharedOutcome,
    confirmed: SharedOutcome,
}

/// The outcome of a request. Without one, each query asks again.
#[derive(Default)]
struct SharedOutcome {
    done: Latch,
    outcome: RefCell<Option<Outcome>>,
}

/// The request of a flight, and where it goes.
struct Forwarded {
    links: Rc<dyn Links>,
    lists: Option<Rc<Lists>>,
    request: LinkRequest,
    hold: Duration,
    is_stale: bool,
}

impl SharedQueries {
    /// As [`relay`], for a blocking query.
    pub(crate) async fn exchange(
        &self,
        links: &Rc<dyn Links>,
        lists: &Option<Rc<Lists>>,
        request: &LinkRequest,
        hold: Duration,
        is_stale: bool,
    ) -> Outcome {
        let key = key(request);
        let joined = self.0.borrow().get(&key).and_then(Weak::upgrade);
        let joined = joined.filter(|flight| !flight.progress.is_closed.get());
        let has_joined = joined.is_some();
        let flight = joined.unwrap_or_else(|| {
            let forwarded = Forwarded {
                links: Rc::clone(links),
                lists: lists.clone(),
                request: request.clone(),
                hold,
                is_stale,
            };
            self.start(key, Box::new(forwarded))
        });
        flight.progress.is_shared.set(has_joined);
        let shared = match has_joined && !is_stale {
            true => &flight.progress.confirmed,
            false => &flight.progress.first,
        };
        shared.done.wait().await;
        if let Some(outcome) = shared.share() {
            return outcome;
        }
        let mut alone = request.clone();
        alone.wait_until = Some(Instant::now());
        Box::pin(relay(&**links, &alone, hold)).await
    }

    fn start(&self, key: Vec<u8>, forwarded: Box<Forwarded>) -> Rc<Flight> {
        let progress = Rc::<Progress>::default();
        let task = Paced::new(Work::BlockingQuery, forwarded.run(Rc::clone(&progress)));
        let flight = Rc::new(Flight {
            key: key.clone(),
            flights: Rc::clone(&self.0),
            progress,
            _request: OwnedTask::spawn(task.starting_at_once()),
        });
        self.0.borrow_mut().insert(key, Rc::downgrade(&flight));
        flight
    }
}

impl Forwarded {
    async fn run(mut self: Box<Self>, progress: Rc<Progress>) {
        let answered = self.send().await;
        progress.is_closed.set(true);
        if !progress.is_shared.get() {
            return progress.first.set(Some(answered));
        }
        let share = async move {
            let first = buffered(answered).await;
            let copied = first.as_ref().and_then(copy);
            progress.first.set(first);
            progress.confirmed.set(match copied {
                Some(Ok(first)) if !self.is_stale && shows_state(first.status()) => {
                    self.confirm(first).await
                }
                other => other,
            });
        };
        Box::pin(share).await;
    }

    fn send(&self) -> impl Future<Output = Outcome> {
        relay_with(
            self.lists.as_deref(),
            &*self.links,
            &self.request,
            self.hold,
        )
    }

    /// Reads again, and returns `first` if that is still the result.
    async fn confirm(&mut self, first: Response<LinkBody>) -> Option<Outcome> {
        self.request.wait_until = Some(Instant::now());
        if first.status() == StatusCode::OK
            && self.request.target.starts_with("/v1/kv/")
            && let Some(index) = first.headers().get(&INDEX.0)
        {
            (self.request.headers).insert(X_CURIA_KNOWN_INDEX, index.clone());
        }
        match self.send().await {
            Ok(second) if second.status() == StatusCode::NOT_MODIFIED => Some(Ok(first)),
            second => buffered(second).await,
        }
    }
}

/// As [`relay`], through a client agent's table of lists if there is one.
pub(super) async fn relay_with(
    lists: Option<&Lists>,
    links: &dyn Links,
    request: &LinkRequest,
    hold: Duration,
) -> Outcome {
    match lists {
        Some(lists) => lists.relay(links, request, hold).await,
        None => relay(links, request, hold).await,
    }
}

/// On a server: whether the caller of a request with these headers has the result in `response`.
pub(crate) fn is_known<B>(asked: &HeaderMap, response: &Response<B>) -> bool {
    asked.get(X_CURIA_KNOWN_INDEX).is_some_and(|known| {
        response.status() == StatusCode::OK && response.headers().get(&INDEX.0) == Some(known)
    })
}

fn shows_state(status: StatusCode) -> bool {
    !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS
}

/// Reads a response into memory if it fits; `None` if it breaks off.
async fn buffered(mut outcome: Outcome) -> Option<Outcome> {
    if let Ok(response) = &mut outcome {
        response
            .body_mut()
            .buffer_if_room(BUFFERED_BYTES_MAX)
            .await
            .ok()?;
    }
    Some(outcome)
}

/// `None` for a response that is not in memory.
fn copy(outcome: &Outcome) -> Option<Outcome> {
    let response = match outcome {
        Ok(response) => response,
        Err(error) => return Some(Err(error.clone())),
    };
    let mut copy = Response::new(LinkBody::from(response.body().complete()?));
    *copy.status_mut() = response.status();
    *copy.headers_mut() = response.headers().clone();
    Some(Ok(copy))
}

impl SharedOutcome {
    fn set(&self, outcome: Option<Outcome>) {
        self.outcome.replace(outcome);
        self.done.set();
    }

    /// A copy of the outcome. A response that is too long for memory goes to the first query, and `None` to
    /// the others.
    fn share(&self) -> Option<Outcome> {
        let mut outcome = self.outcome.borrow_mut();
        copy(outcome.as_ref()?).or_else(|| outcome.take())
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

#[cfg(test)]
mod tests;
