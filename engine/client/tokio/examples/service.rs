//! Registers an instance of `web` with the agent for ten seconds.

use std::time::Duration;

use curia_client::{Client, Config, Result, Service};

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::connect(Config::from_env()?).await?;
    let registration = client.register(Service::new("web", 8081)).await?;
    println!("registered");
    tokio::select! {
        () = tokio::time::sleep(Duration::from_secs(10)) => println!("deregistering"),
        why = registration.lapsed() => println!("not discoverable: {why}"),
    }
    registration.deregister().await
}
