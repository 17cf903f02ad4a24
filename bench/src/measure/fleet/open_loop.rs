//! Requests at a fixed rate, over many blocking connections that have a thread each.
//!
//! Latency counts from when a request was due, so a stall shows in every request that it delays.

use std::{
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use super::{GRACE, Sample, join, sample};
use crate::{
    Result,
    measure::{
        load::Schedule,
        start::{Participant, sleep_until},
    },
};

/// Connections to each server. With few, requests would queue here, as a fleet's do not.
const CONNECTIONS_PER_SERVER: usize = 64;

/// `count` requests in each `period`, for `time`. They are numbered from 0, and go to the servers in turn.
pub(super) struct OpenLoop<'a> {
    pub servers: &'a [SocketAddr],
    pub count: usize,
    pub period: Duration,
    pub time: Duration,
}

impl OpenLoop<'_> {
    /// Connects before the start. `send` gets a connection, the request's number and the start time.
    pub fn run<C>(
        &self,
        participant: Participant,
        connect: fn(SocketAddr) -> Result<C>,
        send: impl Fn(&mut C, usize, Instant) -> Result<()> + Sync,
    ) -> Result<Vec<Sample>> {
        let connections = CONNECTIONS_PER_SERVER * self.servers.len();
        let serve = &|first: usize, participant: Participant| -> Result<Vec<Sample>> {
            let mut connection = connect(self.servers[first % self.servers.len()])?;
            let start = participant.start_time();
            let end = start + self.time;
            let schedule = Schedule::new(start, self.count as u64, self.period);
            let mut samples = Vec::new();
            for number in (first..).step_by(connections) {
                let due = schedule.due(number as u64);
                if due >= end {
                    break;
                }
                if Instant::now() >= end + GRACE {
                    samples.push((due, Err("not sent by the end of the run".into())));
                    continue;
                }
                sleep_until(due);
                samples.push(sample(due, send(&mut connection, number, start)));
            }
            Ok(samples)
        };
        thread::scope(|scope| {
            let participants = vec![participant; connections].into_iter().enumerate();
            let threads =
                Vec::from_iter(participants.map(|(at, it)| scope.spawn(move || serve(at, it))));
            Ok(Result::<Vec<_>>::from_iter(threads.into_iter().map(join))?.concat())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::start::barrier;

    #[test]
    fn no_request_is_due_before_its_connection_is_open() {
        let servers = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let load = OpenLoop {
            servers: &servers,
            count: 100,
            period: Duration::from_millis(10),
            time: Duration::from_millis(30),
        };
        let connect_slowly = |server| {
            thread::sleep(Duration::from_millis(200));
            Ok((server, Instant::now()))
        };
        let (barrier, own) = barrier();
        let participant = own.clone();
        let starter = thread::spawn(move || barrier.start(own));
        let samples = load.run(
            participant,
            connect_slowly,
            |(server, opened), number, start| {
                assert!(*opened <= start);
                assert_eq!(*server, servers[number % 2]);
                Ok(())
            },
        );
        let samples = samples.unwrap();
        assert_eq!(samples.len(), 300);
        assert_eq!(
            samples.iter().map(|(due, _)| *due).min(),
            starter.join().ok()
        );
    }
}
