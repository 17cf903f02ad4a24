//! The row `responder`: an HTTP get against the least that answering over TCP costs on this host.
//!
//! The responder is one thread on epoll. It parses nothing: each `read` gets one `write` of a fixed response.

use std::{
    io::{self, Read, Write},
    net::SocketAddr,
    thread::{self, JoinHandle},
};

use mio::{Events, Interest, Poll, Token, Waker, net::TcpListener};

use super::{CONNECTIONS, SERVERS, run::Run, side::Sampled};
use crate::{
    Context, Result,
    harness::cluster::{Product, curia::KvDialect},
    measure::{
        counters::Meter,
        load::{Http, Ledger, Load, Mux, Op, Rung, Shape, Unwatched},
        slice::Slice,
        subject::Protocol,
        threads::Threads,
    },
};

const NAME: &str = "responder";
const LISTENER: Token = Token(usize::MAX - 1);
const STOP: Token = Token(usize::MAX - 2);
/// About what headers and JSON add to a key and its value in curia's response.
const ENVELOPE_BYTES: usize = 300;

pub(super) fn measure(run: &mut Run<'_>, baseline: &Product) -> Result<()> {
    let row = "get, responder";
    let curia = run.curia.clone();
    let mut responder = Responder::start(run.options.shape.shape())?;
    let mut old = run.start(
        0,
        ("baseline", baseline),
        "default",
        SERVERS,
        Protocol::Http,
    )?;
    let mut new = run.start(1, ("new", &curia), "default", SERVERS, Protocol::Http)?;
    old.subject.fill(&mut run.progress)?;
    new.subject.fill(&mut run.progress)?;
    let rung = run.rung(Op::Get, CONNECTIONS);
    let samples = run.measure(row, &mut [&mut responder, &mut old, &mut new], &rung)?;
    let (first, _) = &samples[0];
    for (side, (slices, _)) in [NAME, &old.name, &new.name].into_iter().zip(&samples) {
        run.record(row, side, slices, first, None);
    }
    Ok(())
}

struct Responder {
    load: Mux<Http<KvDialect>>,
    ledger: Ledger,
    stop: Waker,
    thread: Option<JoinHandle<io::Result<()>>>,
}

impl Responder {
    fn start(shape: Shape) -> Result<Self> {
        let length = ENVELOPE_BYTES + shape.key_bytes + shape.value_bytes.div_ceil(3) * 4;
        let body = "x".repeat(length);
        let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{body}");
        let spawn = || {
            let poll = Poll::new()?;
            let mut listener = TcpListener::bind(SocketAddr::from(([127, 0, 0, 1], 0)))?;
            (poll.registry()).register(&mut listener, LISTENER, Interest::READABLE)?;
            let (address, stop) = (listener.local_addr()?, Waker::new(poll.registry(), STOP)?);
            let thread = thread::Builder::new().name(NAME.into());
            let thread = thread.spawn(move || respond(poll, &listener, response.as_bytes()))?;
            io::Result::Ok((address, stop, thread))
        };
        let (address, stop, thread) = spawn().context(|| "start the responder".into())?;
        // Gets ask only for keys that were acknowledged.
        let mut ledger = Ledger::new(Shape { keys: 1, ..shape })?;
        let ticket = ledger.next_put(0, 1).expect("no fill is running");
        ledger.acknowledged(ticket);
        Ok(Self {
            load: Mux::new(Http(KvDialect), vec![address])?,
            ledger,
            stop,
            thread: Some(thread),
        })
    }
}

fn respond(mut poll: Poll, listener: &TcpListener, response: &[u8]) -> io::Result<()> {
    let mut events = Events::with_capacity(1024);
    let (mut streams, mut request) = (Vec::new(), [0; 4096]);
    loop {
        poll.poll(&mut events, None)?;
        for event in &events {
            match event.token() {
                STOP => return Ok(()),
                LISTENER => {
                    while let Ok((mut stream, _)) = listener.accept() {
                        stream.set_nodelay(true)?;
                        let token = Token(streams.len());
                        (poll.registry()).register(&mut stream, token, Interest::READABLE)?;
                        streams.push(stream);
                    }
                }
                Token(at) => {
                    if let Ok(1..) = streams[at].read(&mut request) {
                        streams[at].write_all(response)?;
                    }
                }
            }
        }
    }
}

impl Sampled for Responder {
    fn sample(&mut self, rung: &Rung) -> Result<Slice> {
        self.load.connect(rung.in_flight)?;
        let before = Threads::own(NAME)?;
        let load = || Ok(self.load.run(rung, &mut self.ledger, &mut Unwatched)?);
        let mut slice = Meter::of(Vec::new()).measure(load)?;
        // The server is a thread of the generator's process.
        let cost = &mut slice.cost;
        cost.threads = Threads::own(NAME)?.since(&before);
        cost.cpu_ns = cost.threads.total_ns;
        cost.generator_cpu_ns = cost.generator_cpu_ns.saturating_sub(cost.cpu_ns);
        Ok(slice)
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        if self.stop.wake().is_ok() {
            // If the thread failed, so did the requests to it.
            let _ = self.thread.take().map(JoinHandle::join);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::load::{Consistency, Until};

    #[test]
    fn every_request_is_answered_and_costs_the_responders_thread() {
        let shape = Shape {
            key_bytes: 64,
            value_bytes: 256,
            keys: 1,
        };
        let rung = Rung {
            op: Op::Get,
            consistency: Consistency::Default,
            in_flight: 8,
            until: Until::Requests(500),
        };
        let sample = Responder::start(shape).unwrap().sample(&rung).unwrap();
        assert_eq!(sample.outcome.succeeded(), 500);
        assert_eq!(sample.cost.threads.ranked()[0].0, NAME);
        assert!(sample.busiest_thread_us() > Some(0.0));
    }
}
