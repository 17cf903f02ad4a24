//! Adds and moves test servers, and observes the peer set and the data while membership changes.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{check, group::Group, server::Server, wait_for};

/// Promotes a new server soon, also on a loaded machine.
pub const FAST_PROMOTION: [&str; 2] = [
    "-set=autopilot.server_stabilization_time=200ms",
    "-set=autopilot.last_contact_threshold=800ms",
];

impl Server {
    /// Gives the next start another node name.
    pub fn rename(&mut self, name: &str) {
        self.set_flag("node", name);
        self.name = name.to_owned();
    }

    pub fn node_id(&self) -> String {
        let own = wait_for("a node id", || self.document("/v1/agent/self"));
        text(&own["Config"]["NodeID"])
    }

    /// Waits until the autopilot state, asked of this server, meets a condition; that state.
    pub fn wait_for_autopilot(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        wait_for(what, || {
            let state = self.document("/v1/operator/autopilot/state")?;
            check(holds(&state), || state.to_string())?;
            Ok(state)
        })
    }

    /// Waits for the log line `server EVENT: …` about another server.
    pub fn wait_for_event(&self, event: &str, about: &Server) {
        let (name, address) = (&about.name, about.server_address());
        self.wait_for_log(&format!("server {event}: name={name} address={address}"));
    }

    /// Waits until the list of members has exactly these names and Serf statuses.
    pub fn wait_for_members(&self, wanted: &[(&str, u64)]) {
        let wanted = wanted
            .iter()
            .map(|(name, status)| ((*name).to_owned(), *status));
        let row = |it: &Value| (text(&it["Name"]), it["Status"].as_u64().expect("a status"));
        wait_for("the list of members", || {
            let members = self.document("/v1/agent/members")?;
            same_items(self, items(&members).map(row), wanted.clone())
        });
    }
}

impl Group {
    /// `size` voters with [`FAST_PROMOTION`] and `flags`, all healthy.
    pub fn healthy(size: usize, flags: &[&str]) -> Self {
        let group = Self::formed(size, &[&FAST_PROMOTION, flags].concat());
        group.wait_until_healthy();
        group
    }

    /// One more server with [`FAST_PROMOTION`] and `flags`, not started. It knows no other server.
    pub fn add_unjoined(&mut self, flags: &[&str]) -> &mut Server {
        let flags = FAST_PROMOTION.iter().chain(flags);
        self.add_plain(&flags.map(|flag| (*flag).to_owned()).collect::<Vec<_>>())
    }

    /// The same with `-retry-join` to the server at `seed`.
    pub fn add_joining(&mut self, seed: usize, flags: &[&str]) -> &mut Server {
        let seed = self[seed].server_address();
        let server = self.add_unjoined(flags);
        server.set_flag("retry-join", seed);
        server
    }

    /// Waits until all members are healthy, at a feature level that lets the peer set change.
    pub fn wait_until_healthy(&self) {
        self[self.wait_for_leader()].wait_for_autopilot("a healthy cluster", |state| {
            state["Healthy"] == true && state["FeatureLevel"].as_u64() >= Some(2)
        });
    }

    /// Waits until one server leads all `shards`, and returns its position.
    pub fn wait_until_gathered(&self, shards: u16) -> usize {
        wait_for("one leader of all shards", || {
            let leader = self.leader()?;
            let led = self[leader].metric("curia.raft.shards_led");
            check(led == f64::from(shards), || format!("{led} shards"))?;
            Ok(leader)
        })
    }

    /// Waits until the peer set has exactly the servers at these positions, on each of them that runs.
    pub fn wait_for_peers(&self, voters: &[usize], non_voters: &[usize]) {
        let members = || voters.iter().chain(non_voters);
        let wanted = |at: &usize| {
            let address = self[*at].server_address().to_string();
            (self[*at].name.clone(), address, voters.contains(at))
        };
        let row = |it: &Value| (text(&it["Node"]), text(&it["Address"]), it["Voter"] == true);
        wait_for("the peer set", || {
            for server in members().map(|at| &self[*at]).filter(|it| it.is_running()) {
                let peers = server.document("/v1/operator/raft/configuration?stale")?;
                let found = items(&peers["Servers"]).map(row);
                same_items(server, found, members().map(wanted))?;
            }
            Ok(())
        });
    }

    /// Waits until the catalog has exactly the servers at these positions, each with a passing `consul` service.
    pub fn wait_for_catalog(&self, members: &[usize]) {
        let servers = members.iter().map(|at| &self[*at]);
        let wanted = servers.map(|it| (it.name.clone(), it.ip.to_string(), it.node_id()));
        let wanted: Vec<_> = wanted.collect();
        let row = |it: &Value| (text(&it["Node"]), text(&it["Address"]), text(&it["ID"]));
        let asked = &self[members[0]];
        wait_for("the servers in the catalog", || {
            let nodes = asked.document("/v1/catalog/nodes")?;
            same_items(asked, items(&nodes).map(row), wanted.iter().cloned())?;
            let passing = asked.document("/v1/health/service/consul?passing")?;
            let found = items(&passing).map(|it| row(&it["Node"]));
            same_items(asked, found, wanted.iter().cloned())
        });
    }
}

fn text(value: &Value) -> String {
    let text = value.as_str();
    text.unwrap_or_else(|| panic!("not a string: {value}"))
        .to_owned()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Compares what `server` shows with what is wanted, in any order.
fn same_items<T: Ord + std::fmt::Debug>(
    server: &Server,
    found: impl Iterator<Item = T>,
    wanted: impl Iterator<Item = T>,
) -> Result<(), String> {
    let (mut found, mut wanted): (Vec<T>, Vec<T>) = (found.collect(), wanted.collect());
    found.sort();
    wanted.sort();
    check(found == wanted, || {
        format!("{} shows {found:?}, not {wanted:?}", server.name)
    })
}

/// The keys that a test has written between its steps. Every write was acknowledged.
#[derive(Default)]
pub struct Written(BTreeMap<String, Vec<u8>>);

impl Written {
    /// Writes `count` new keys through `server`, and repeats a write that an election interrupts.
    pub fn add(&mut self, server: &Server, count: usize) {
        for _ in 0..count {
            let key = format!("written/{:04}", self.0.len());
            let value = format!("{key} through {}", server.name).into_bytes();
            wait_for(&format!("a write through {}", server.name), || {
                let answer = server.http().put(&format!("/v1/kv/{key}"), &value);
                let answer = answer.map_err(|why| format!("{why:?}"))?;
                check(answer.is_true(), || answer.text())
            });
            self.0.insert(key, value);
        }
    }

    /// Asserts that every running server holds these keys and no others.
    #[track_caller]
    pub fn check(&self, group: &Group) {
        let rows = group.wait_for_equal_states().into_iter();
        let held: BTreeMap<_, _> = rows.map(|row| (row.key, row.value)).collect();
        assert!(!held.is_empty(), "no key is held");
        assert_eq!(held, self.0);
    }
}
