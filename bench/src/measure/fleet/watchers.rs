//! Blocking queries on the health of services, and the time from a change to its last watcher.

use std::{
    net::SocketAddr,
    time::{Duration, Instant},
};

use super::Sample;
use crate::{
    Error, Result,
    harness::http,
    measure::discovery::clients::{Answer, Clients},
};

/// An acknowledged write to the health of some services.
pub(super) struct Change {
    pub sent: Instant,
    pub index: u64,
    pub services: Vec<usize>,
}

/// One client's repeated blocking query.
pub(super) struct Watcher {
    service: usize,
    token: String,
    /// The index and arrival of each result.
    results: Vec<(u64, Instant)>,
}

impl Watcher {
    pub fn new(service: usize, token: String) -> Self {
        Self {
            service,
            token,
            results: Vec::new(),
        }
    }

    fn request(&self, server: SocketAddr) -> Vec<u8> {
        let Self { service, token, .. } = self;
        let index = self.results.last().map_or(0, |(index, _)| *index);
        let path = format!("/v1/health/service/svc-{service}?token={token}&index={index}&wait=10m");
        http::get(&path, server)
    }

    fn saw(&self, change: &Change) -> Option<Instant> {
        let first = self
            .results
            .iter()
            .find(|(index, _)| *index >= change.index);
        first.map(|(_, arrival)| *arrival)
    }
}

/// The watchers of one server, each on its own connection.
pub(super) struct Watchers<'w> {
    server: SocketAddr,
    clients: Clients,
    watchers: &'w mut [Watcher],
}

impl<'w> Watchers<'w> {
    /// Reads each watcher's first result, and sends its blocking query.
    pub fn park(server: SocketAddr, watchers: &'w mut [Watcher]) -> Result<Self> {
        let clients = Clients::open(server, 0)?;
        let mut this = Self {
            server,
            clients,
            watchers,
        };
        for at in 0..this.watchers.len() {
            this.clients.connect()?;
            this.clients.send(at, &this.watchers[at].request(server))?;
            while this.watchers[at].results.is_empty() {
                let answer = this.clients.answer()?;
                if let Some(why) = this.repeat(answer)? {
                    return Err(Error::Server(format!("a first read at {server}: {why}")));
                }
            }
        }
        Ok(this)
    }

    /// Repeats each query that returns before `end`. Returns those that failed.
    pub fn follow(mut self, end: Instant) -> Result<Vec<Sample>> {
        let mut failed = Vec::new();
        while let Some(answer) = self.clients.answer_before(end)? {
            failed.extend(self.repeat(answer)?.map(|why| (Instant::now(), Err(why))));
        }
        Ok(failed)
    }

    /// Records an answer, and asks again. Returns why the query failed, if it did.
    fn repeat(&mut self, answer: Answer) -> Result<Option<String>> {
        let (watcher, status) = (&mut self.watchers[answer.client], answer.summary.status);
        if status == 200 {
            watcher.results.push((answer.summary.index, Instant::now()));
        }
        self.clients
            .send(answer.client, &watcher.request(self.server))?;
        Ok((status != 200).then(|| format!("status {status}")))
    }
}

/// The time from a change until all watchers of its services had a result that contains it.
pub(super) fn delivery(change: &Change, watchers: &[Watcher]) -> Sample {
    let mut concerned = watchers
        .iter()
        .filter(|it| change.services.contains(&it.service));
    let longest = concerned.try_fold(Duration::ZERO, |longest, watcher| {
        Some(longest.max(watcher.saw(change)? - change.sent))
    });
    (
        change.sent,
        longest.ok_or_else(|| "not delivered by the end of the run".into()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_delivered_when_its_last_watcher_has_its_index() {
        let (sent, ms) = (Instant::now(), Duration::from_millis);
        let watcher = |service, results: &[(u64, u64)]| Watcher {
            results: Vec::from_iter(results.iter().map(|(index, at)| (*index, sent + ms(*at)))),
            ..Watcher::new(service, String::new())
        };
        let watchers = [
            watcher(0, &[(4, 1), (6, 7), (9, 30)]),
            watcher(0, &[(5, 2)]),
            watcher(1, &[(9, 50)]),
        ];
        let time = |index| {
            delivery(
                &Change {
                    sent,
                    index,
                    services: vec![0],
                },
                &watchers,
            )
            .1
            .ok()
        };
        assert_eq!([time(5), time(6)], [Some(ms(7)), None]);
    }
}
