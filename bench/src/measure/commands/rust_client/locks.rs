//! Contenders that take a lock and release it at once, through `curia-client` and by Consul's recipe over HTTP.
//!
//! Each contender has its own connection, and a new session for each acquisition, as Go's `api.Lock` has by default.
//! The recipe here never takes Go's pause of 5 s after a lost race, and does not monitor the key. Both favour Consul.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{Tally, connect, failed};
use crate::{Result, measure::start::barrier, verify::nemesis::http::Http};

const KEY: &str = "contended/.lock";
/// Consul's `LockFlagValue`.
const FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;

/// Counts the acquisitions within a slice that follow another contender's.
struct Handovers {
    slice: Duration,
    last: AtomicUsize,
    count: AtomicU64,
}

impl Handovers {
    fn new(slice: Duration) -> Self {
        Self {
            slice,
            last: AtomicUsize::new(0),
            count: AtomicU64::new(0),
        }
    }

    fn is_running(&self, began: Instant) -> bool {
        began.elapsed() < self.slice
    }

    fn acquired(&self, contender: usize, began: Instant) {
        if self.last.swap(contender, Ordering::Relaxed) != contender && self.is_running(began) {
            self.count.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn tally(&self) -> Tally {
        Tally {
            operations: self.count.load(Ordering::Relaxed),
            seconds: self.slice.as_secs_f64(),
        }
    }
}

pub(super) async fn by_client(
    server: SocketAddr,
    contenders: u16,
    slice: Duration,
) -> Result<Tally> {
    let mut clients = Vec::new();
    for _ in 0..contenders {
        clients.push(connect(server).await?);
    }
    let handovers = std::sync::Arc::new(Handovers::new(slice));
    let began = Instant::now();
    let tasks = clients.into_iter().enumerate().map(|(contender, client)| {
        let handovers = handovers.clone();
        tokio::spawn(async move {
            while handovers.is_running(began) {
                let lock = client.lock(KEY).await?;
                handovers.acquired(contender, began);
                lock.unlock().await?;
            }
            curia_client::Result::<()>::Ok(())
        })
    });
    for task in Vec::from_iter(tasks) {
        task.await.map_err(failed)?.map_err(failed)?;
    }
    Ok(handovers.tally())
}

pub(super) fn by_recipe(agent: SocketAddr, contenders: u16, slice: Duration) -> Result<Tally> {
    let ready = || {
        Http::new(agent)
            .document("PUT", "/v1/session/create", &terms())
            .ok_or(())
    };
    curia_harness::poll(curia_harness::PATIENCE, ready)
        .map_err(|()| failed("Consul creates no session"))?;
    let handovers = &Handovers::new(slice);
    thread::scope(|scope| {
        let (barrier, own) = barrier();
        let threads = (0..contenders.into()).map(|contender| {
            let participant = own.clone();
            scope.spawn(move || {
                let mut http = Http::new(agent);
                http.token.clear();
                // Opens the connection.
                http.ask("GET", "/v1/status/leader", b"")?;
                let began = participant.wait();
                while handovers.is_running(began) {
                    recipe(&mut http, || handovers.acquired(contender, began))?;
                }
                Some(())
            })
        });
        let threads = Vec::from_iter(threads);
        barrier.start(own);
        let mut results = threads.into_iter().map(|it| it.join().ok().flatten());
        results.try_for_each(|it| it.ok_or_else(|| failed("Consul did not follow the lock recipe")))
    })?;
    Ok(handovers.tally())
}

fn terms() -> Value {
    json!({"TTL": "15s", "NodeChecks": []})
}

/// One acquisition and release.
fn recipe(http: &mut Http, hold: impl FnOnce()) -> Option<()> {
    let created = http.document("PUT", "/v1/session/create", &terms())?;
    let (id, path) = (created["ID"].as_str()?, format!("/v1/kv/{KEY}"));
    let put = |http: &mut Http, path: String| http.document("PUT", &path, &Value::Null)?.as_bool();
    let mut index = 0;
    loop {
        let response = http.ask("GET", &format!("{path}?index={index}&wait=1s"), b"")?;
        let rows: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if rows[0]["Session"].is_string() {
            index = rows[0]["ModifyIndex"].as_u64()?;
        } else if put(http, format!("{path}?acquire={id}&flags={FLAGS}"))? {
            break;
        } else {
            index = 0;
        }
    }
    hold();
    put(http, format!("{path}?release={id}&flags={FLAGS}"))?.then_some(())?;
    put(http, format!("/v1/session/destroy/{id}")).map(drop)
}
