//! Streams of results, and the pauses between their retries.
//!
//! A stream reads only while it is polled, so a slow consumer costs one answer of memory.

use std::{
    collections::VecDeque,
    fmt,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use curia_wire::{QueryBody, Reply};
use futures_lite::{Stream, StreamExt, stream};
use tokio::{select, time::sleep};

use crate::{Client, Error, Result, client::Seen};

/// How long a blocking query waits for a change.
pub(crate) const WAIT: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Before a query is repeated whose result was the same.
const UNCHANGED_PAUSE: Duration = Duration::from_millis(25);

/// A [`Stream`] of results, which ends after an error.
#[must_use = "a stream does nothing until it is polled"]
pub struct Updates<T>(stream::Boxed<Result<T>>);

impl<T: Send + 'static> Updates<T> {
    pub(crate) fn new<S: Source<Item = T>>(source: S) -> Self {
        let step = |(mut source, mut items): (Option<S>, VecDeque<T>)| async move {
            let mut backoff = Backoff::default();
            loop {
                if let Some(item) = items.pop_front() {
                    return Some((Ok(item), (source, items)));
                }
                match source.as_mut()?.read(&mut items).await {
                    Ok(true) => backoff = Backoff::default(),
                    Ok(false) => source = None,
                    Err(error) if S::RETRIES && error.is_transient() => {
                        backoff.after("a watch", &error).await
                    }
                    Err(error) => return Some((Err(error), (None, items))),
                }
            }
        };
        Self(
            stream::unfold((Some(source), VecDeque::new()), step)
                .fuse()
                .boxed(),
        )
    }

    /// The next result, without an extension trait. Dropping the future loses none.
    pub async fn next(&mut self) -> Option<Result<T>> {
        self.0.next().await
    }
}

impl<T> Stream for Updates<T> {
    type Item = Result<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<T>>> {
        self.0.as_mut().poll_next(cx)
    }
}

impl<T> fmt::Debug for Updates<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Updates").finish_non_exhaustive()
    }
}

/// What a stream reads from.
pub(crate) trait Source: Send + 'static {
    type Item;
    /// Whether the stream waits for the end of an outage.
    const RETRIES: bool = true;

    /// Appends the items of one answer, and returns whether more may follow.
    fn read(
        &mut self,
        items: &mut VecDeque<Self::Item>,
    ) -> impl Future<Output = Result<bool>> + Send;
}

/// Pauses that double, and differ between clients.
#[derive(Default)]
pub(crate) struct Backoff(Duration);

impl Backoff {
    /// Pauses before `what` is tried again. The first of consecutive errors is logged.
    pub(crate) async fn after(&mut self, what: &str, error: &Error) {
        if self.0.is_zero() {
            log::warn!("{what} has failed, and is tried again: {error}");
        }
        self.pause().await;
    }

    pub(crate) async fn pause(&mut self) {
        self.0 = (2 * self.0).clamp(PAUSE_MIN, PAUSE_MAX);
        sleep(self.0 * (75 + getrandom::u32().unwrap_or(0) % 26) / 100).await;
    }
}

impl Client {
    /// The result of a query, and each later one that differs. `unknown` takes its place when the connection is lost.
    pub(crate) fn follow<T: Clone + PartialEq + Send + 'static>(
        &self,
        body: QueryBody,
        parse: fn(Reply) -> Result<T>,
        unknown: Option<T>,
    ) -> Updates<T> {
        Updates::new(Follower {
            client: self.clone(),
            body,
            parse,
            unknown,
            seen: Seen::default(),
            losses: 0,
            last: None,
        })
    }
}

struct Follower<T> {
    client: Client,
    body: QueryBody,
    parse: fn(Reply) -> Result<T>,
    unknown: Option<T>,
    seen: Seen,
    /// The losses of the connection before the last result.
    losses: u64,
    last: Option<T>,
}

impl<T: Clone + PartialEq + Send + 'static> Source for Follower<T> {
    type Item = T;

    async fn read(&mut self, items: &mut VecDeque<T>) -> Result<bool> {
        let (client, may_be_unknown) = (
            &self.client,
            self.unknown.is_some() && self.last != self.unknown,
        );
        let reply = select! {
            biased;
            reply = client.wait(self.body.clone(), &mut self.seen, WAIT) => reply?,
            () = client.health().lost_after(self.losses), if may_be_unknown => {
                (self.last, self.seen) = (self.unknown.clone(), Seen::default());
                items.extend(self.unknown.clone());
                return Ok(true);
            }
        };
        self.losses = client.health().losses();
        let result = (self.parse)(reply)?;
        if self.last.as_ref() == Some(&result) {
            // The index of a missing key rises with every other write, and the query then returns at once.
            sleep(UNCHANGED_PAUSE).await;
        } else {
            self.last = Some(result.clone());
            items.push_back(result);
        }
        Ok(true)
    }
}
