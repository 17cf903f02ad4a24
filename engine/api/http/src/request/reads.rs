//! Read options: the consistency mode and the wait of a blocking query.
//!
//! Every endpoint that reads goes through this module. A blocking query (`?index=`, `?wait=`) is a single
//! gateway query, which waits where its rows are. The HTTP layer adds jitter to the wait, so that clients
//! that started together do not return together, and watches for the connection to close.

use std::{
    future::poll_fn,
    pin::pin,
    task::Poll,
    time::{Duration, Instant},
};

use curia_gateway::{Answer, Gateway};
use wire::{Index, Query, QueryBody, ReadMode, Wait, limits};

use super::params::{Freshness, Params};
use crate::{connection::socket::Connection, error::HttpError};

/// The consistency mode and wait of a read.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadOptions {
    freshness: Freshness,
    wait: Wait,
}

impl ReadOptions {
    /// Those that a request asks for.
    pub fn parse(params: &Params<'_>) -> Result<Self, HttpError> {
        Ok(Self {
            freshness: params.freshness()?,
            wait: params.wait()?,
        })
    }

    /// The consistency mode.
    pub fn mode(&self) -> ReadMode {
        self.freshness.mode
    }

    /// The index to wait beyond, and for how long.
    pub fn wait(&self) -> Wait {
        self.wait
    }

    /// The same without a wait.
    pub fn at_once(self) -> Self {
        Self {
            wait: Wait::default(),
            ..self
        }
    }

    /// The same in `consistent` mode.
    pub fn confirmed(self) -> Self {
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
    pub fn waits(&self) -> bool {
        self.wait.ms > 0
    }
}

/// Reads; a blocking query waits for as long as its client does.
///
/// A half-closed connection cannot be told from a closed one, so both end the wait. The client then gets the current
/// result.
pub fn read<G: Gateway>(
    gateway: &G,
    connection: &Connection,
    asked: ReadOptions,
    body: &QueryBody,
) -> impl Future<Output = Result<Answer<G::Rows>, HttpError>> {
    read_while(gateway, asked.waits().then_some(connection), asked, body)
}

/// Reads without blocking.
pub async fn fresh<G: Gateway>(
    gateway: &G,
    freshness: Freshness,
    body: QueryBody,
) -> Result<Answer<G::Rows>, HttpError> {
    let wait = Wait::default();
    read_while(gateway, None, ReadOptions { freshness, wait }, &body).await
}

/// Reads, and waits no longer than `client` stays connected. A result that is older than `max_stale` is read again
/// on the leader.
///
/// All cases share one `await`, because a parked query's memory is the sum of the futures that it waits in.
async fn read_while<G: Gateway>(
    gateway: &G,
    mut client: Option<&Connection>,
    mut asked: ReadOptions,
    body: &QueryBody,
) -> Result<Answer<G::Rows>, HttpError> {
    let until = asked.waits().then(|| {
        asked.wait = with_jitter(asked.wait, fastrand::u32(..));
        Instant::now() + Duration::from_millis(asked.wait.ms.into())
    });
    loop {
        let mut reading = pin!(gateway.read(Query {
            mode: asked.freshness.mode,
            min_index: Index(0),
            wait: asked.wait,
            body: body.clone(),
        }));
        let answered = poll_fn(move |cx| match (reading.as_mut().poll(cx), client) {
            (Poll::Pending, Some(client)) => client.poll_ended(cx).map(|()| None),
            (polled, _) => polled.map(Some),
        });
        let Some(answer) = answered.await else {
            (client, asked) = (None, asked.at_once());
            continue;
        };
        let answer = answer?;
        if (asked.freshness.max_stale_ms).is_none_or(|most| answer.last_contact_ms <= most) {
            return Ok(answer);
        }
        asked.freshness = Freshness::default();
        if let Some(until) = until.filter(|_| asked.waits()) {
            asked.wait.ms = until.saturating_duration_since(Instant::now()).as_millis() as u32;
        }
    }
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
