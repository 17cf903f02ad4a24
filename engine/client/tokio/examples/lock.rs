//! Works for a few seconds under the lock that `curia lock jobs/nightly` also takes, or that in the first argument.

use std::time::Duration;

use curia_client::{Client, Config, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::connect(Config::from_env()?).await?;
    let key = std::env::args().nth(1);
    let lock = client
        .lock(key.as_deref().unwrap_or("jobs/nightly/.lock"))
        .await?;
    println!("locked with the fencing token {}", lock.fencing_token());
    tokio::select! {
        () = tokio::time::sleep(Duration::from_secs(3)) => println!("done"),
        why = lock.lost() => println!("stopped: {why}"),
    }
    lock.unlock().await
}
