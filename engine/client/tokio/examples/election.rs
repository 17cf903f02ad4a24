//! Campaigns under the name in the first argument, leads for ten seconds, and prints each leader meanwhile.
//! A second argument replaces the key.

use std::time::Duration;

use curia_client::{Client, Config, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let name = std::env::args().nth(1).unwrap_or_else(|| "nameless".into());
    let key = std::env::args()
        .nth(2)
        .unwrap_or_else(|| "scheduler/leader".into());
    let client = Client::connect(Config::from_env()?).await?;
    let mut leaders = client.observe(&key);
    tokio::spawn(async move {
        while let Some(Ok(leader)) = leaders.next().await {
            println!("leader: {:?}", leader.map(|leader| leader.value));
        }
    });
    let leadership = client.campaign(&key, name).await?;
    tokio::select! {
        () = tokio::time::sleep(Duration::from_secs(10)) => println!("resigning"),
        why = leadership.lost() => println!("deposed: {why}"),
    }
    leadership.resign().await
}
