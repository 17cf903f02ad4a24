//! Tests of the package `curia-client` against real servers.

mod agents;
mod choice;
mod failures;
mod keys;
mod locks;
mod mock;
mod outages;
mod ranges;
mod registrations;
mod take;
mod warnings;
mod watches;

use std::time::Duration;

use curia_client::{Client, Config, SessionOptions, Updates};

use crate::cluster::{PATIENCE, group::Group, server::Server};

/// Runs a test, which may block its thread. Call it after entering a network namespace.
fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Runtime::new().unwrap().block_on(test);
}

fn config(server: &Server) -> Config {
    let mut config = Config::new([server.server_address()]);
    config.timeout = PATIENCE;
    config
}

/// The way through an agent's HTTP address.
fn through(agent: &Server) -> Config {
    let mut config = Config::agent(&agent.http_address().to_string()).unwrap();
    config.timeout = PATIENCE;
    config
}

/// Sessions that no busy machine lets expire, and a lock-delay that no test waits for.
fn patient() -> SessionOptions {
    SessionOptions {
        ttl: Duration::from_secs(600),
        lock_delay: Duration::from_secs(60),
        ..SessionOptions::default()
    }
}

async fn connect(group: &Group) -> Client {
    connect_with(config(&group[0])).await
}

async fn connect_with(config: Config) -> Client {
    let client = Client::connect(config).await.unwrap();
    client.with_session_options(patient())
}

/// The output of a future, which must come before the lock-delay of [`patient`] ends.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    let timed = tokio::time::timeout(Duration::from_secs(50), future).await;
    timed.expect("no timeout")
}

async fn next<T: Send + 'static>(updates: &mut Updates<T>) -> T {
    soon(updates.next()).await.unwrap().unwrap()
}
