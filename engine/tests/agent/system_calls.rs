//! Counts the system calls of a server's executor per request, and compares them with a baseline.
//!
//! Under ordinary load the count depends on how many requests happen to arrive together. So the executor is traced, and
//! stands still while a burst of requests is sent. It then runs from call to call until all are answered.

use std::{
    collections::BTreeMap,
    env, fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use bytes::BytesMut;
use curia_fault::process::UNPACED_VARIABLE;
use curia_load::{
    Consistency, Event, Frames, Op, Session, Sessions, Verdict,
    http::{Http, KvDialect},
};

use crate::cluster::{PATIENCE, check, group::Group, server::Server, wait_for};

const BASELINE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../perf-reports/system-calls.json"
);
/// With this variable, the test replaces the baseline.
const UPDATE: &str = "CURIA_UPDATE_BASELINE";
const BURSTS: usize = 40;
const WORSE_PERCENT_MAX: f64 = 10.0;
/// A further allowance per request, for the timers that fire during a burst on a slow host.
const TIMER_CALLS_MAX: f64 = 0.1;

/// A traced thread, which runs only within [`Self::finish_call`].
struct Traced(libc::pid_t);

impl Traced {
    fn executor_of(server: &Server) -> io::Result<Self> {
        // The first executor runs on the main thread.
        let traced = Self(server.pid());
        traced.request(libc::PTRACE_SEIZE, 0, libc::PTRACE_O_TRACESYSGOOD as usize)?;
        traced.run_until_stop(libc::PTRACE_INTERRUPT);
        Ok(traced)
    }

    fn request(&self, request: libc::c_uint, address: usize, data: usize) -> io::Result<()> {
        // SAFETY: the only request with a pointer is that of `finish_call`, which passes a buffer and its size.
        match unsafe { libc::ptrace(request, self.0, address, data) } {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(()),
        }
    }

    fn run_until_stop(&self, request: libc::c_uint) {
        self.request(request, 0, 0).unwrap();
        let mut status = 0;
        // SAFETY: the pointer is to a local.
        unsafe { libc::waitpid(self.0, &mut status, libc::__WALL) };
        assert!(libc::WIFSTOPPED(status), "the server has ended");
    }

    /// Runs to the end of the next system call, and returns whether it [is counted](is_counted).
    fn finish_call(&self) -> bool {
        loop {
            self.run_until_stop(libc::PTRACE_SYSCALL);
            // `ptrace_syscall_info`: the kind of stop, two registers, and at an entry the call's number and arguments.
            let mut info = [0u64; 10];
            self.request(
                libc::PTRACE_GET_SYSCALL_INFO,
                size_of_val(&info),
                info.as_mut_ptr() as usize,
            )
            .unwrap();
            if info[0].to_ne_bytes()[0] == libc::PTRACE_SYSCALL_INFO_ENTRY {
                self.run_until_stop(libc::PTRACE_SYSCALL);
                return is_counted(info[3] as libc::c_long, &info[4..]);
            }
        }
    }
}

impl Drop for Traced {
    fn drop(&mut self) {
        let _ = self.request(libc::PTRACE_DETACH, 0, 0);
    }
}

/// Leaves out waiting and reading clocks, whose number of calls depends on the speed of the disk and of the host.
fn is_counted(number: libc::c_long, arguments: &[u64]) -> bool {
    /// The size of the signal mask that glommio passes, and the executor's own ring does not.
    const GLOMMIO_MASK_BYTES: u64 = 8;
    match (number, arguments) {
        (libc::SYS_io_uring_enter, &[_, submissions, .., mask_bytes]) => {
            submissions as u32 > 0 && mask_bytes != GLOMMIO_MASK_BYTES
        }
        (libc::SYS_clock_gettime | libc::SYS_membarrier, _) => false,
        _ => true,
    }
}

struct Connection {
    stream: TcpStream,
    session: Box<dyn Session>,
    unanswered: usize,
}

impl Connection {
    /// The connections for `requests` in flight.
    fn open<P: Sessions<Session: 'static>>(
        protocol: P,
        address: SocketAddr,
        requests: usize,
    ) -> Vec<Self> {
        let open = |_| {
            let mut stream = TcpStream::connect(address).unwrap();
            let mut session = Box::new(protocol.session(address));
            let mut greeting = BytesMut::new();
            let unanswered = usize::from(!session.greet(&mut greeting));
            stream.write_all(&greeting).unwrap();
            stream.set_nodelay(true).unwrap();
            stream.set_nonblocking(true).unwrap();
            Self {
                stream,
                session,
                unanswered,
            }
        };
        (0..protocol.connections(requests)).map(open).collect()
    }

    fn send(&mut self, op: Op, requests: usize, value: usize) {
        let mut out = BytesMut::new();
        for slot in 0..requests as u32 {
            match op {
                Op::Put => self
                    .session
                    .put(slot, b"key", &value.to_le_bytes(), &mut out),
                Op::Get => self
                    .session
                    .get(slot, b"key", Consistency::Default, &mut out),
            }
        }
        self.stream.write_all(&out).unwrap();
        self.unanswered += requests;
    }

    fn is_answered(&mut self, op: Op) -> bool {
        while self.unanswered > 0
            && let Ok(bytes) = self.stream.read(self.session.space())
        {
            assert!(bytes > 0, "the server has closed a connection");
            self.session.received(bytes);
            while let Some(event) = self.session.next(op, &mut BytesMut::new()).unwrap() {
                assert!(
                    matches!(
                        event,
                        Event::Ready
                            | Event::Answer {
                                verdict: Verdict::Done,
                                ..
                            }
                    ),
                    "{event:?}"
                );
                self.unanswered -= 1;
            }
        }
        self.unanswered == 0
    }
}

fn calls_until_answered(executor: &Traced, connections: &mut [Connection], op: Op) -> u32 {
    let began = Instant::now();
    let mut calls = 0;
    while !connections.iter_mut().all(|it| it.is_answered(op)) {
        assert!(began.elapsed() < PATIENCE, "a request is not answered");
        calls += u32::from(executor.finish_call());
    }
    calls
}

/// The calls per request in each of [`BURSTS`] bursts, sorted.
fn measure(server: &Server, is_native: bool, op: Op, requests: usize) -> Vec<f64> {
    let mut connections = match is_native {
        true => Connection::open(Frames, server.server_address(), requests),
        false => Connection::open(Http(KvDialect), server.http_address(), requests),
    };
    let executor = Traced::executor_of(server).unwrap();
    calls_until_answered(&executor, &mut connections, op);
    let share = requests / connections.len();
    let mut counts = Vec::from_iter((0..BURSTS).map(|burst| {
        connections
            .iter_mut()
            .for_each(|it| it.send(op, share, burst));
        f64::from(calls_until_answered(&executor, &mut connections, op)) / requests as f64
    }));
    counts.sort_by(f64::total_cmp);
    counts
}

/// Whether a watch has sent the end of `event`, which is then consumed.
fn has_received(watch: &mut TcpStream, event: &str) -> bool {
    let mut buffer = [0; 4096];
    let bytes = watch.peek(&mut buffer).unwrap_or(0);
    let text = String::from_utf8_lossy(&buffer[..bytes]);
    text.contains(event) && text.ends_with("\n\n\r\n") && watch.read(&mut buffer[..bytes]).is_ok()
}

/// The calls per event for each of [`BURSTS`] puts of a key that has `watchers`, sorted.
fn measure_events(server: &Server, watchers: usize) -> Vec<f64> {
    let mut watches = Vec::from_iter((0..watchers).map(|_| {
        let mut watch = TcpStream::connect(server.http_address()).unwrap();
        watch
            .write_all(&curia_testing::get("/v1/kv/key?watch"))
            .unwrap();
        watch.set_nonblocking(true).unwrap();
        curia_testing::eventually("a watch is synced", || has_received(&mut watch, "synced"));
        watch
    }));
    let mut writer = Connection::open(Frames, server.server_address(), 1);
    let executor = Traced::executor_of(server).unwrap();
    calls_until_answered(&executor, &mut writer, Op::Put);
    let mut counts = Vec::from_iter((0..BURSTS).map(|burst| {
        // A put of the current value would be no change.
        writer[0].send(Op::Put, 1, usize::MAX - burst);
        let began = Instant::now();
        let mut calls = calls_until_answered(&executor, &mut writer, Op::Put);
        for watch in &mut watches {
            while !has_received(watch, "change") {
                assert!(began.elapsed() < PATIENCE, "an event is not sent");
                calls += u32::from(executor.finish_call());
            }
        }
        f64::from(calls) / watchers as f64
    }));
    counts.sort_by(f64::total_cmp);
    counts
}

/// On a slow host, pacing would divide a burst into several rounds.
fn unpaced_server() -> Group {
    let mut group = Group::new(1, &["-executors=1", "-log-level=info"]);
    group[0].env.push((UNPACED_VARIABLE.into(), "1".into()));
    group.form();
    group
}

#[test]
fn a_request_takes_no_more_system_calls_than_in_the_baseline() {
    if !curia_fault::COMPILED_IN {
        return curia_testing::skip("needs the planted faults: run cargo test without --package");
    }
    let group = unpaced_server();
    let server = &group[0];
    server.put_until_true("/v1/kv/key", "");
    if server.metric("curia.executor.io_uring") == 0.0 || Traced::executor_of(server).is_err() {
        return curia_testing::skip("needs a host or container that allows io_uring and ptrace");
    }
    let mut baseline: BTreeMap<String, f64> =
        serde_json::from_slice(&fs::read(BASELINE).unwrap()).unwrap();
    let requests = |is_native, op, count| move || measure(server, is_native, op, count);
    let rows: [(&str, &dyn Fn() -> Vec<f64>); _] = [
        ("http/get-single", &requests(false, Op::Get, 1)),
        ("http/get-batch", &requests(false, Op::Get, 64)),
        ("http/put-single", &requests(false, Op::Put, 1)),
        ("http/put-batch", &requests(false, Op::Put, 64)),
        ("http/watch-event", &|| measure_events(server, 64)),
        ("native/get-single", &requests(true, Op::Get, 1)),
        ("native/get-batch", &requests(true, Op::Get, 64)),
        ("native/put-single", &requests(true, Op::Put, 1)),
        ("native/put-batch", &requests(true, Op::Put, 64)),
    ];
    for (name, measure) in rows {
        if env::var_os(UPDATE).is_some() {
            let counts = measure();
            let spread = [0, BURSTS / 10, BURSTS / 2, BURSTS * 9 / 10].map(|at| counts[at]);
            println!("{name}: least, 10 %, median and 90 %: {spread:?}");
            baseline.insert(name.into(), counts[BURSTS / 2]);
            fs::write(
                BASELINE,
                serde_json::to_string_pretty(&baseline).unwrap() + "\n",
            )
            .unwrap();
        }
        // Timers and delays add calls to some bursts, and a regression adds them to all.
        wait_for(name, || {
            let calls = measure()[BURSTS / 10];
            let recorded = baseline[name];
            check(
                calls <= recorded * (1.0 + WORSE_PERCENT_MAX / 100.0) + TIMER_CALLS_MAX,
                || {
                    format!(
                        "the calls per request rose from {recorded} to {calls}; if that is intended, run this test with {UPDATE}=1"
                    )
                },
            )
        });
    }
}

#[test]
fn a_burst_on_one_connection_shares_a_flush() {
    let mut group = unpaced_server();
    let server = &mut group[0];
    server.put_until_true("/v1/kv/key", "");
    let mut connections = Connection::open(Frames, server.server_address(), 1);
    let connection = &mut connections[0];
    curia_testing::eventually("it is greeted", || connection.is_answered(Op::Put));
    let mut flushes_of = |requests: usize| {
        let before = server.metric("curia.log.batches");
        server.pause();
        connection.send(Op::Put, requests, before as usize);
        server.resume();
        curia_testing::eventually("it is answered", || connection.is_answered(Op::Put));
        // The server records the commit, and publishes its metrics a few times a second.
        std::thread::sleep(Duration::from_millis(300));
        server.metric("curia.log.batches") - before
    };
    wait_for("no more flushes than for one request", || {
        // After 62 requests, a reader that kept counting would yield two requests into the burst.
        let [one, _, burst] = [1, 61, 130].map(&mut flushes_of);
        check(burst == one, || format!("{burst} flushes, not {one}"))
    });
}
