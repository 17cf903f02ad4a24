//! Finds the clients that are heavy now, from the last 5 to 15 s of their accounts.

use std::net::IpAddr;

use ahash::AHashMap;
use curia_collections::ColdSort;
use curia_membership::status::{Client, ClientRate};

use super::Entry;
use crate::metrics::{INTERVAL, Meters};

/// Most heavy clients that a server reports.
const HEAVY_CLIENTS_MAX: usize = 3;
/// An account with less work per second is passed over, so that thousands of light ones cost little.
const WORK_MS_PER_S_MIN: f64 = 1.0;

impl Entry {
    /// The rate in the current interval, which is `open_s` old, and in the one before while that is less than half.
    fn rate(&self, address: Option<IpAddr>, open_s: f64) -> Option<ClientRate> {
        let closed = usize::from(open_s < INTERVAL.as_secs_f64() / 2.0);
        let span_s = open_s + closed as f64 * INTERVAL.as_secs_f64();
        let before = self
            .intervals
            .iter()
            .nth_back(closed)
            .map_or(self.before, |it| it.0);
        let now = self.account.totals();
        let work_ms = (now.work_ns - before.work_ns) as f64 / 1e6 / span_s;
        if work_ms < WORK_MS_PER_S_MIN {
            return None;
        }
        let current = self.account.with_requests(|it| it.clone());
        let earlier = self
            .intervals
            .iter()
            .rev()
            .take(closed)
            .flat_map(|it| &it.1);
        let requests = earlier.chain(&current);
        let most_used = requests.clone().max_by_key(|(_, count)| *count);
        Some(ClientRate {
            client: Client {
                accessor_id: self.account.accessor().to_owned(),
                address: address.map_or_else(|| "unix".to_owned(), |ip| ip.to_string()),
                route: most_used.map_or("", |(route, _)| route).to_owned(),
            },
            work_ms,
            requests: requests.map(|(_, count)| *count as f64).sum::<f64>() / span_s,
            bytes: (now.bytes - before.bytes + now.received_bytes - before.received_bytes) as f64
                / span_s,
        })
    }
}

/// Sums the parts of each client, and keeps the heavy ones, with the most work first.
fn heavy(mut parts: Vec<ClientRate>) -> Vec<ClientRate> {
    // The first part gives the route.
    parts.cold_sort_by(|a, b| b.requests.total_cmp(&a.requests));
    let mut sums = AHashMap::new();
    for part in parts {
        let key = (part.client.accessor_id.clone(), part.client.address.clone());
        let sum = sums.entry(key).or_insert(ClientRate {
            client: part.client,
            ..ClientRate::default()
        });
        sum.work_ms += part.work_ms;
        sum.requests += part.requests;
        sum.bytes += part.bytes;
    }
    let mut heavy = Vec::from_iter(sums.into_values().filter(ClientRate::is_heavy));
    heavy.cold_sort_by(|a, b| b.work_ms.total_cmp(&a.work_ms));
    heavy.truncate(HEAVY_CLIENTS_MAX);
    heavy
}

impl Meters {
    /// The [heavy](ClientRate::is_heavy) clients of all executors.
    pub fn heavy_clients(&self) -> Vec<ClientRate> {
        let mut parts = Vec::new();
        for block in &self.blocks {
            let table = block.accounts.table();
            let open_s = table
                .closed
                .map_or(self.uptime(), |at| at.elapsed())
                .as_secs_f64();
            parts.extend(
                table
                    .entries
                    .iter()
                    .filter_map(|(key, entry)| entry.rate(key.1, open_s)),
            );
        }
        heavy(parts)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_executors_are_summed_and_heavy_clients_max_are_kept() {
        let part = |number: usize| ClientRate {
            client: Client {
                address: number.to_string(),
                ..Client::default()
            },
            work_ms: 150.0 + number as f64,
            requests: 1.0,
            bytes: 0.0,
        };
        let parts = || (0..=HEAVY_CLIENTS_MAX).map(part);
        assert_eq!(heavy(parts().collect()), []);
        let found = heavy(parts().chain(parts()).collect());
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| it.work_ms)),
            [306.0, 304.0, 302.0]
        );
    }
}
