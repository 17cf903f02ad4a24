//! Tests of the choice of an agent, against mocks: the table that the Go client follows too, and names.

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use curia_client::{Client, Config, Error, Event, ReadMode, Result};
use engine::client::{ClientError, ClientOptions, PutOptions, blocking};
use serde::Deserialize;
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{interval, sleep, timeout},
};

use super::{
    mock::{
        Condition::{self, CutOff, Down, Foreign, Frozen, HandingOver, Healthy},
        Mock, Port, TIMEOUT, percent,
    },
    next, run, soon,
};

#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    name: String,
    agents: Vec<Condition>,
    then: Option<Vec<Condition>>,
    call: String,
    every: Option<u32>,
    deadline: Option<u32>,
    outcome: String,
    #[serde(default)]
    at: Vec<u64>,
    within: u32,
}

impl Case {
    /// A server has no upgrade to refuse, and is left on the word of the other servers, which the mocks do not list.
    fn suits_servers(&self) -> bool {
        use Condition::{Refusing, Removed, Stopping};
        let differs = |condition: &Condition| matches!(condition, Frozen | Removed | Stopping);
        !self.agents.contains(&Refusing) && !self.then.iter().flatten().any(differs)
    }

    fn is_met_by(&self, result: &Result<u64>) -> bool {
        match (&*self.outcome, result) {
            ("served", Ok(number)) => self.at.contains(number),
            ("unavailable", Err(Error::Unavailable(_)))
            | ("refused", Err(Error::Invalid(_)))
            | ("unknown", Err(Error::OutcomeUnknown(_))) => true,
            _ => false,
        }
    }
}

fn config(port: Port, addresses: impl IntoIterator<Item = impl ToString>) -> Config {
    let addresses = addresses.into_iter().map(|address| address.to_string());
    let mut config = match port {
        Port::Http => Config::agents(addresses).unwrap(),
        Port::Server => Config::new(addresses),
    };
    config.timeout = TIMEOUT;
    config
}

async fn connect(port: Port, mocks: &[Arc<Mock>]) -> Result<Client> {
    Client::connect(config(port, mocks.iter().map(|mock| mock.address))).await
}

/// Mocks of which the first has served the client. The others are frozen, so that a slow machine cannot let one win.
async fn at_first(port: Port, count: usize) -> (Vec<Arc<Mock>>, Client) {
    let mocks = Mock::start(port, &vec![Frozen; count]).await;
    mocks[0].set(Healthy);
    let client = connect(port, &mocks).await.unwrap();
    assert_eq!(call(&client, "read").await, Ok(0));
    (mocks, client)
}

/// The number of the mock that has served a call.
async fn call(client: &Client, kind: &str) -> Result<u64> {
    let mode = match kind {
        "read" => ReadMode::Default,
        "stale read" => ReadMode::Stale,
        "write" => return Ok(client.put("k", "").await?.index.0),
        other => panic!("unknown call {other:?}"),
    };
    Ok(client.with_read_mode(mode).get("k").await?.unwrap().flags)
}

/// Makes the calls of a case, and returns the last result and the number of calls.
async fn calls(case: &Case, client: &Client) -> (Result<u64>, usize) {
    let Some(every) = case.every else {
        return (call(client, &case.call).await, 1);
    };
    let deadline = percent(case.deadline.unwrap_or(200));
    let mut ticks = interval(percent(every));
    let mut count = 0;
    loop {
        ticks.tick().await;
        count += 1;
        match timeout(deadline, call(client, &case.call)).await {
            Ok(result) if case.is_met_by(&result) => return (result, count),
            _ => {}
        }
    }
}

/// Returns what is wrong, if anything.
async fn play(case: Case, port: Port) -> Option<String> {
    let within = percent(case.within);
    let (mocks, played) = if let Some(then) = &case.then {
        assert!(case.agents.iter().all(|agent| *agent == Healthy));
        let (mocks, client) = at_first(port, then.len()).await;
        let mut watch = client.watch("k");
        if case.call == "watch" {
            next(&mut watch).await;
        }
        for (mock, condition) in mocks.iter().zip(then) {
            mock.set(*condition);
        }
        let calling = async {
            if case.call != "watch" {
                return calls(&case, &client).await;
            }
            match next(&mut watch).await {
                Event::Put(row) => (Ok(row.flags), 0),
                other => panic!("{other:?}"),
            }
        };
        let played = timeout(within, calling).await;
        (mocks, played)
    } else {
        let mocks = Mock::start(port, &case.agents).await;
        let calling = async {
            match connect(port, &mocks).await {
                Ok(client) => calls(&case, &client).await,
                Err(error) => (Err(error), 0),
            }
        };
        let played = timeout(within, calling).await;
        (mocks, played)
    };
    let writes = mocks.iter().map(|mock| mock.writes.load(Ordering::SeqCst));
    let writes: usize = writes.sum();
    let is_right = played.as_ref().is_ok_and(|(result, count)| {
        case.is_met_by(result) && writes <= if result.is_ok() { *count } else { 0 }
    });
    (!is_right).then(|| format!("{} ({port:?}): {played:?}, {writes} writes", case.name))
}

#[test]
fn the_table_of_cases_is_followed() {
    let table = include_str!("../../../wire/golden/agent-choice.json");
    let cases: Vec<Case> = serde_json::from_str(table).unwrap();
    assert!(!cases.is_empty());
    run(async {
        let mut playing = JoinSet::new();
        for case in cases {
            if case.suits_servers() {
                playing.spawn(play(case.clone(), Port::Server));
            }
            playing.spawn(play(case, Port::Http));
            // If all connected at once, they could delay a healthy mock until the client passes it.
            sleep(Duration::from_millis(50)).await;
        }
        let wrong = Vec::from_iter(playing.join_all().await.into_iter().flatten());
        assert!(wrong.is_empty(), "{wrong:#?}");
    });
}

#[test]
fn a_write_that_a_cut_off_agent_holds_delays_no_other_call() {
    run(async {
        let (mocks, client) = at_first(Port::Http, 2).await;
        mocks[0].set(CutOff);
        mocks[1].set(Healthy);
        let read = timeout(percent(65), call(&client, "read"));
        let (written, read) = tokio::join!(call(&client, "write"), read);
        assert_eq!((written, read), (Ok(1), Ok(Ok(1))));
    });
}

#[test]
fn a_cut_off_agent_with_an_abandoned_write_is_reset_although_it_holds_another() {
    // The write is abandoned before the client moves, or after.
    let play = |deadline| async move {
        let (mocks, client) = at_first(Port::Http, 2).await;
        mocks[0].set(CutOff);
        mocks[1].set(Healthy);
        let abandoned = timeout(percent(deadline), call(&client, "write"));
        let (abandoned, awaited) = tokio::join!(abandoned, call(&client, "write"));
        assert!(abandoned.is_err());
        assert!(
            matches!(awaited, Err(Error::OutcomeUnknown(_))),
            "{awaited:?}"
        );
    };
    run(async {
        tokio::join!(play(8), play(45));
    });
}

#[test]
fn an_agent_of_another_cluster_is_the_last_resort() {
    run(async {
        let (mocks, client) = at_first(Port::Http, 3).await;
        for (mock, condition) in mocks.iter().zip([Down, Foreign, Healthy]) {
            mock.set(condition);
        }
        assert_eq!(call(&client, "read").await, Ok(2));
        mocks[2].set(Down);
        let gone = Instant::now();
        soon(async { while call(&client, "read").await != Ok(1) {} }).await;
        assert!(gone.elapsed() >= percent(90));
    });
}

/// Resolves `KIND.PORT.PORT…` to those ports on loopback.
fn resolver(host: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
    static ASKED: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let mut asked = ASKED.lock().unwrap();
    let is_repeated = asked.iter().any(|earlier| earlier == host);
    asked.push(host.into());
    drop(asked);
    let (kind, ports) = host.split_once('.').unwrap();
    match kind {
        "slow" => thread::sleep(percent(50)),
        "hangs" if is_repeated => thread::sleep(percent(80)),
        "fails" if is_repeated => return Err(io::Error::other("no name server")),
        "dead" => {
            thread::sleep(percent(80));
            return Err(io::Error::other("no name server"));
        }
        _ => {}
    }
    let at = |port: &str| SocketAddr::from(([127, 0, 0, 1], port.parse().unwrap()));
    Ok(ports.split('.').map(at).collect())
}

/// Connects by names of these kinds, which all have the addresses of all mocks, and then again.
async fn by_names(port: Port, kinds: &[&str], conditions: &[Condition], within: u32) {
    let mocks = Mock::start(port, conditions).await;
    let ports = String::from_iter(mocks.iter().map(|mock| format!(".{}", mock.address.port())));
    let mut config = config(port, kinds.iter().map(|kind| format!("{kind}{ports}:1")));
    config.resolver = resolver;
    let client = timeout(percent(within), Client::connect(config)).await;
    let client = client.expect(kinds[0]).unwrap();
    let last = mocks.len() - 1;
    mocks[last].set(HandingOver);
    let written = timeout(percent(60), call(&client, "write")).await;
    assert_eq!(written, Ok(Ok(last as u64)), "{kinds:?} at {port:?}");
}

#[test]
fn slow_and_dead_name_servers_and_dead_addresses_are_passed() {
    run(async {
        let mut playing = JoinSet::new();
        for port in [Port::Http, Port::Server] {
            playing.spawn(by_names(port, &["slow"], &[Healthy], 100));
            playing.spawn(by_names(port, &["hangs"], &[Healthy], 60));
            playing.spawn(by_names(port, &["fails"], &[Healthy], 60));
            playing.spawn(by_names(port, &["dead", "good"], &[Healthy], 60));
            let many = &[Frozen, Frozen, Down, Frozen, Frozen, Healthy];
            playing.spawn(by_names(port, &["good"], many, 60));
        }
        playing.join_all().await;
    });
}

/// Lets a frozen mock go on, which must find the connection reset, and its write not worth reading.
async fn assert_reset(mock: &Mock) {
    mock.set(Healthy);
    let counts =
        || [&mock.resets, &mock.writes].map(|count: &AtomicUsize| count.load(Ordering::SeqCst));
    let woken = async {
        while counts() == [0, 0] {
            sleep(Duration::from_millis(10)).await;
        }
    };
    soon(woken).await;
    assert_eq!(counts()[1], 0, "the abandoned write was applied");
}

#[test]
fn a_connection_is_abandoned_with_a_reset() {
    run(async {
        let (mocks, client) = at_first(Port::Http, 2).await;
        mocks[0].set(Frozen);
        mocks[1].set(Healthy);
        let unknown = call(&client, "write").await;
        assert!(matches!(unknown, Err(Error::OutcomeUnknown(_))));
        assert_eq!(call(&client, "write").await, Ok(1));
        assert_reset(&mocks[0]).await;
    });
}

/// A call of the blocking client, whose first server gets into `condition`, and that server.
async fn call_blocking(
    condition: Condition,
    is_write: bool,
) -> (Result<u64, ClientError>, Arc<Mock>) {
    let mocks = Mock::start(Port::Server, &[Healthy, Frozen]).await;
    let options = ClientOptions {
        seeds: mocks.iter().map(|mock| mock.address).collect(),
        request_timeout: TIMEOUT,
        ..ClientOptions::default()
    };
    let first = Arc::clone(&mocks[0]);
    let calling = spawn_blocking(move || {
        let mut client = blocking::Client::connect(options)?;
        mocks[0].set(condition);
        mocks[1].set(Healthy);
        if is_write {
            return Ok(client.put(b"k", b"", PutOptions::default())?.index.0);
        }
        Ok(client.get(b"k", ReadMode::Default)?.value.unwrap().flags)
    });
    (calling.await.unwrap(), first)
}

#[test]
fn the_blocking_client_leaves_frozen_and_cut_off_servers_and_keeps_a_slow_one() {
    run(async {
        let (frozen, cut_off, written, slow, abandoned) = tokio::join!(
            call_blocking(Frozen, false),
            call_blocking(CutOff, false),
            call_blocking(CutOff, true),
            call_blocking(Condition::Slow, false),
            call_blocking(Frozen, true),
        );
        let served = [frozen.0, cut_off.0, written.0, slow.0];
        assert_eq!(served, [Ok(1), Ok(1), Ok(1), Ok(0)]);
        assert!(matches!(abandoned.0, Err(ClientError::OutcomeUnknown(_))));
        // A child that another test is starting holds a copy of the socket until it executes.
        soon(abandoned.1.reset_arrived.notified()).await;
        assert_reset(&abandoned.1).await;
    });
}
