//! Creates and renews the session of a lock, and detects its expiry no later than the server.
//!
//! The session is renewed every half TTL. The server invalidates it no earlier than two TTLs after the last
//! renewal that it answered, but at feature level 1 after one. So the client considers it lost one TTL after
//! the last answered renewal *was sent*. Consul's library relies on the watch of the lock's key instead,
//! which detects nothing while the connection hangs.

use std::{
    sync::{mpsc, mpsc::RecvTimeoutError},
    thread,
    time::{Duration, Instant},
};

use serde::Deserialize;
use serde_json::json;

use crate::{
    client::{Client, path_of},
    error::{CliError, Context},
    format::durations,
};

/// TTL of the session, as in Consul's library.
pub(super) const TTL: Duration = Duration::from_secs(15);
/// Between a renewal that failed and the next.
const RENEW_RETRY: Duration = Duration::from_secs(1);

/// What a session is created with.
pub(super) struct Terms<'a> {
    pub(super) name: &'a str,
    pub(super) ttl: Duration,
    /// Whether its keys are deleted when it ends, rather than released.
    pub(super) deletes_keys: bool,
    /// `None` for the server's default.
    pub(super) lock_delay: Option<Duration>,
}

pub(super) struct Session {
    client: Client,
    pub(super) id: String,
    /// Dropped to end the renewals.
    keeper: Option<mpsc::Sender<()>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Created {
    #[serde(rename = "ID")]
    id: String,
}

impl Session {
    /// Makes a session and keeps it; `lost` is told once if that comes to an end.
    pub(super) fn create(
        client: &Client,
        terms: &Terms<'_>,
        lost: impl FnOnce(String) + Send + 'static,
    ) -> Result<Self, CliError> {
        let sent = Instant::now();
        let ttl = terms.ttl;
        let behavior = if terms.deletes_keys {
            "delete"
        } else {
            "release"
        };
        let mut body =
            json!({ "Name": terms.name, "TTL": durations::print(ttl), "Behavior": behavior });
        if let Some(delay) = terms.lock_delay {
            body["LockDelay"] = durations::print(delay).into();
        }
        let created: Created = client
            .put("/v1/session/create", &[], body.to_string().as_bytes())
            .and_then(|reply| reply.json())
            .context("failed to create session")?;
        let (keeper, stop) = mpsc::channel();
        let (renewing, id) = (client.clone(), created.id.clone());
        thread::spawn(move || {
            if let Some(why) = keep(&renewing, &id, ttl, sent, &stop) {
                lost(why);
            }
        });
        Ok(Self {
            client: client.clone(),
            id: created.id,
            keeper: Some(keeper),
        })
    }

    /// Ends the session, and with it all that it holds.
    pub(super) fn destroy(&mut self) -> Result<(), CliError> {
        self.keeper = None;
        let path = path_of("/v1/session/destroy", &self.id);
        let reply = self.client.put(&path, &[], b"");
        reply.and_then(|reply| reply.success()).map(drop)
    }
}

/// Renews until told to stop (`None`), or until the session is over or may be.
fn keep(
    client: &Client,
    id: &str,
    ttl: Duration,
    created: Instant,
    stop: &mpsc::Receiver<()>,
) -> Option<String> {
    let path = path_of("/v1/session/renew", id);
    let mut good_until = created + ttl;
    let mut pause = ttl / 2;
    let mut trouble = String::new();
    loop {
        let left = good_until.saturating_duration_since(Instant::now());
        match stop.recv_timeout(pause.min(left)) {
            Err(RecvTimeoutError::Timeout) => {}
            _ => return None,
        }
        let sent = Instant::now();
        let left = good_until.saturating_duration_since(sent);
        if left.is_zero() {
            return Some(format!(
                "session {id} could not be renewed for {} s: {trouble}",
                ttl.as_secs_f64()
            ));
        }
        match client.put_within(&path, &[], b"", left) {
            Ok(reply) if reply.status == 404 => return Some(format!("session {id} has ended")),
            Ok(reply) if reply.status == 200 => {
                good_until = sent + ttl;
                pause = ttl / 2;
            }
            Ok(reply) => {
                trouble = reply.refusal().0;
                pause = RENEW_RETRY;
            }
            Err(CliError(why)) => {
                trouble = why;
                pause = RENEW_RETRY;
            }
        }
    }
}
