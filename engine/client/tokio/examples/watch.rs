//! Keeps a copy of the keys below `app/`, or below the first argument, and prints it after each change.

use std::collections::BTreeMap;

use curia_client::{Client, Config, Event, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::connect(Config::from_env()?).await?;
    let prefix = std::env::args().nth(1);
    let mut events = client.watch_prefix(prefix.as_deref().unwrap_or("app/"));
    let mut copy = BTreeMap::new();
    while let Some(event) = events.next().await {
        match event? {
            Event::State(rows) => copy = rows.into_iter().map(|row| (row.key, row.value)).collect(),
            Event::Put(row) => drop(copy.insert(row.key, row.value)),
            Event::Delete { key, .. } => drop(copy.remove(&key)),
            Event::DeleteTree { prefix, .. } => copy.retain(|key, _| !key.starts_with(&prefix)),
        }
        println!("{copy:?}");
    }
    Ok(())
}
