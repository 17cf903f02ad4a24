//! Read options: the consistency mode and the wait of a blocking query.
//!
//! Every endpoint that reads goes through this module. A blocking query (`?index=`, `?wait=`) is a single
//! gateway query, which waits where its rows are. The HTTP layer adds jitter to the wait, so that clients
//! that started together do not return together, and watches for the connection to close.

use std::time::{Duration, Instant};

use curia_gateway::{Answer, Gateway};
use futures_lite::FutureExt;
use wire::{Index, Query, QueryBody, ReadMode, Wait, limits};

use super::params::{Freshness, Params};
use crate::{connection::socket::Connection, error::HttpError};

/// The consistency mode and wait of a read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ReadOptions {
    freshness: Freshness,
    wait: Wait,
}

impl ReadOptions {
    #[inline]
    pub(crate) fn parse(params: &Params<'_>) -> Result<Self, HttpError> {
        Ok(Self {
            freshness: params.freshness()?,
            wait: params.wait()?,
        })
    }

    pub(crate) fn mode(&self) -> ReadMode {
        self.freshness.mode
    }

    /// The same without a wait.
    pub(crate) fn at_once(self) -> Self {
        Self {
            wait: Wait::default(),
            ..self
        }
    }

    /// The same in `consistent` mode.
    pub(crate) fn confirmed(self) -> Self {
        let mode = match self.freshness.mode {
            ReadMode::Default => ReadMode::Consistent,
            mode => mode,
        };
        let freshness = Freshness {
            mode,
            ..self.freshness
        };
        Self { freshness, ..self }
    }

    /// The same in `stale` mode.
    pub(crate) fn stale(self) -> Self {
        let freshness = Freshness {
            mode: ReadMode::Stale,
            ..self.freshness
        };
        Self { freshness, ..self }
    }

    /// Whether this is a blocking query.
    #[inline]
    pub(crate) fn waits(&self) -> bool {
        self.wait.ms > 0
    }
}

/// Reads; a blocking query waits for as long as its client does.
///
/// A half-closed connection cannot be told from a closed one, so both end the wait. The client then gets the current
/// result.
pub(crate) async fn read<G: Gateway>(
    gateway: &G,
    connection: &Connection,
    asked: ReadOptions,
    body: QueryBody,
) -> Result<Answer<G::Rows>, HttpError> {
    match asked.waits() {
        false => fresh(gateway, asked.freshness, body).await,
        // Boxed, so that it does not enlarge the future of a plain read.
        true => Box::pin(parked(gateway, connection, asked, body)).await,
    }
}

async fn parked<G: Gateway>(
    gateway: &G,
    connection: &Connection,
    ReadOptions { freshness, wait }: ReadOptions,
    body: QueryBody,
) -> Result<Answer<G::Rows>, HttpError> {
    let wait = with_jitter(wait, draw());
    let waiting = async { Some(blocking(gateway, freshness, wait, body.clone()).await) };
    let gone = async {
        connection.ended().await;
        None
    };
    match waiting.or(gone).await {
        Some(answer) => answer,
        None => fresh(gateway, freshness, body).await,
    }
}

/// Reads without blocking.
pub(crate) fn fresh<G: Gateway>(
    gateway: &G,
    freshness: Freshness,
    body: QueryBody,
) -> impl Future<Output = Result<Answer<G::Rows>, HttpError>> {
    blocking(gateway, freshness, Wait::default(), body)
}

async fn blocking<G: Gateway>(
    gateway: &G,
    freshness: Freshness,
    wait: Wait,
    body: QueryBody,
) -> Result<Answer<G::Rows>, HttpError> {
    match freshness.max_stale_ms {
        None => Ok(gateway.read(query(freshness.mode, wait, body)).await?),
        Some(most) => Box::pin(fresh_enough(gateway, freshness, most, wait, body)).await,
    }
}

#[inline]
fn query(mode: ReadMode, wait: Wait, body: QueryBody) -> Query {
    Query {
        mode,
        min_index: Index(0),
        wait,
        body,
    }
}

/// Reads, and repeats the read on the leader if the result is older than `max_stale`.
async fn fresh_enough<G: Gateway>(
    gateway: &G,
    freshness: Freshness,
    max_stale_ms: u64,
    mut wait: Wait,
    body: QueryBody,
) -> Result<Answer<G::Rows>, HttpError> {
    let begun = (wait.ms > 0).then(Instant::now);
    let answer = gateway
        .read(query(freshness.mode, wait, body.clone()))
        .await?;
    if answer.last_contact_ms <= max_stale_ms {
        return Ok(answer);
    }
    if let Some(begun) = begun {
        let left = Duration::from_millis(wait.ms.into()).saturating_sub(begun.elapsed());
        wait.ms = left.as_millis() as u32;
    }
    Ok(gateway.read(query(ReadMode::Default, wait, body)).await?)
}

/// Lengthens a wait by up to a sixteenth, in proportion to the random number `drawn`.
fn with_jitter(wait: Wait, drawn: u32) -> Wait {
    let most = u64::from(wait.ms / limits::WAIT_JITTER_DIVISOR);
    let jitter = (u64::from(drawn) * (most + 1)) >> 32;
    Wait {
        ms: wait.ms + jitter as u32,
        ..wait
    }
}

fn draw() -> u32 {
    // Without a random number there is no jitter, which is acceptable.
    getrandom::u32().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_jitter_reaches_from_nothing_to_a_sixteenth() {
        let jittered = |ms, drawn| {
            let index = Index(1);
            with_jitter(Wait { index, ms }, drawn).ms
        };
        let longest = limits::WAIT_MS_MAX;
        assert_eq!(jittered(longest, 0), longest);
        assert_eq!(
            jittered(longest, u32::MAX),
            longest + longest / limits::WAIT_JITTER_DIVISOR
        );
        assert_eq!(jittered(15, u32::MAX), 15);
        assert_eq!(jittered(16, u32::MAX), 17);
        assert_eq!(jittered(1600, 1 << 31), 1650);
    }
}
