//! A random test that cached results, deltas on links and DNS answers equal what the catalog holds.

use std::collections::{BTreeMap, BTreeSet};

use proptest::{prelude::*, strategy::ValueTree, test_runner::TestRunner};
use serde_json::{Value, json};

use crate::{
    cluster::{
        acl::{self, ROOT},
        check,
        dns::{Transport, lookup},
        server::Server,
        wait_for,
    },
    links::client_agents::client,
};

const WEB: &str = "/v1/health/service/web";
const NODES: u8 = 40;
/// The cached results of so small a limit have 4 MiB.
const MEMORY: &str = "-set=limits.memory_mb=64";
/// Lists of about 100 KB that are more than that.
const EVICTING_LISTS: usize = 60;

#[derive(Clone, Debug)]
enum Action {
    Register(u8, &'static str),
    Deregister(u8),
    /// The policy now denies these nodes.
    Deny(BTreeSet<u8>),
    Save,
    Restore,
    Evict,
}

fn action() -> impl Strategy<Value = Action> {
    let status = prop::sample::select(vec!["passing", "warning", "critical"]);
    prop_oneof![
        10 => (0..NODES, status).prop_map(|(node, status)| Action::Register(node, status)),
        4 => (0..NODES).prop_map(Action::Deregister),
        4 => prop::collection::btree_set(0..NODES, 0..4).prop_map(Action::Deny),
        1 => Just(Action::Save),
        1 => Just(Action::Restore),
        1 => Just(Action::Evict),
    ]
}

/// The status of each node's instance, and the nodes that the token may not read.
#[derive(Clone, Default)]
struct Model {
    statuses: BTreeMap<u8, &'static str>,
    denied: BTreeSet<u8>,
}

impl Model {
    fn visible(&self) -> impl Iterator<Item = (u8, &'static str)> {
        let all = self.statuses.iter().map(|(node, status)| (*node, *status));
        all.filter(|(node, _)| !self.denied.contains(node))
    }
}

fn name(node: u8) -> String {
    format!("n{node:02}")
}

fn address(node: u8) -> String {
    format!("10.0.0.{}", 100 + node)
}

fn rules(denied: &BTreeSet<u8>) -> String {
    let deny = |node: &u8| format!("node {:?} {{ policy = \"deny\" }}\n", name(*node));
    let read = r#"service "web" { policy = "read" } node_prefix "" { policy = "read" }"#;
    format!("{}{read}", String::from_iter(denied.iter().map(deny)))
}

fn register(server: &Server, node: u8, status: &str) {
    let check = json!({"CheckID": "c", "Name": "c", "ServiceID": "web", "Status": status, "Output": "o".repeat(2000)});
    let service = json!({"Service": "web", "Port": 80});
    let body =
        json!({"Node": name(node), "Address": address(node), "Service": service, "Check": check});
    server.put_ok(&acl::with("/v1/catalog/register", ROOT), body.to_string());
}

/// The same list under a query that no cache has seen.
fn uncached(number: usize) -> String {
    format!("{WEB}?filter=Service.Port!={}", 1000 + number)
}

#[test]
fn cached_results_equal_uncached_ones_through_changes_of_policies_evictions_and_restores() {
    let group = acl::guarded_with(1, json!({}), &[MEMORY]);
    let server = &group[0];
    let policy = acl::policy(server, "web", &rules(&BTreeSet::new()));
    // DNS has the anonymous token.
    let links = json!({"Policies": [{"ID": policy}]});
    server.put_ok(
        &acl::with("/v1/acl/token/00000000-0000-0000-0000-000000000002", ROOT),
        links.to_string(),
    );
    let token = acl::token(server, links)["SecretID"].take();
    let token = token.as_str().unwrap();
    let agent = client(
        &group,
        4,
        "a",
        0,
        &[&format!("-set=acl.tokens.agent={ROOT}"), MEMORY],
    );

    let mut model = Model::default();
    for node in 0..NODES {
        register(server, node, "passing");
        model.statuses.insert(node, "passing");
    }
    let save = |model: &Model| (acl::get(server, "/v1/snapshot", ROOT).body, model.clone());
    let mut saved = save(&model);
    let drawn = prop::collection::vec(action(), 40).new_tree(&mut TestRunner::default());
    let mut actions = drawn.unwrap().current();
    actions.extend([Action::Evict, Action::Deregister(0), Action::Restore]);
    let mut numbers = 0..;
    for (step, action) in actions.iter().enumerate() {
        match action {
            Action::Register(node, status) => {
                register(server, *node, status);
                model.statuses.insert(*node, status);
            }
            Action::Deregister(node) => {
                server.put_ok(
                    &acl::with("/v1/catalog/deregister", ROOT),
                    json!({"Node": name(*node)}).to_string(),
                );
                model.statuses.remove(node);
            }
            Action::Deny(nodes) => {
                let body = json!({"Name": "web", "Rules": rules(nodes)});
                server.put_ok(
                    &acl::with(&format!("/v1/acl/policy/{policy}"), ROOT),
                    body.to_string(),
                );
                model.denied.clone_from(nodes);
            }
            Action::Save => saved = save(&model),
            Action::Restore => {
                server.put_ok(&acl::with("/v1/snapshot", ROOT), &saved.0);
                model = saved.1.clone();
            }
            Action::Evict => {
                for number in numbers.by_ref().take(EVICTING_LISTS) {
                    assert_eq!(acl::get(&agent, &uncached(number), token).status, 200);
                }
            }
        }
        let so_far = &actions[..=step];
        let fresh = acl::get(server, &uncached(numbers.next().unwrap()), token);
        let row = |row: &Value| {
            (
                row["Node"]["Node"].clone(),
                row["Checks"][0]["Status"].clone(),
            )
        };
        let expected = model
            .visible()
            .map(|(node, status)| (json!(name(node)), json!(status)));
        assert!(
            fresh
                .json()
                .as_array()
                .unwrap()
                .iter()
                .map(row)
                .eq(expected),
            "{so_far:?}"
        );
        // A restore may close the link, and only a read with a result is compared.
        let through_agent = wait_for("a link", || {
            let answer = acl::get(&agent, WEB, token);
            check(answer.status == 200, || answer.text()).map(|()| answer)
        });
        assert_eq!(through_agent.text(), fresh.text(), "{so_far:?}");
        for (asked, path) in [(server, WEB), (&agent, &format!("{WEB}?cached"))] {
            assert_eq!(
                acl::get(asked, path, token).text(),
                fresh.text(),
                "{so_far:?}"
            );
        }
        let healthy = model.visible().filter(|(_, status)| *status != "critical");
        let addresses = Vec::from_iter(healthy.map(|(node, _)| address(node)));
        for asked in [server, &agent] {
            let (_, found) = lookup(asked, "web.service.consul.", Transport::Tcp).unwrap();
            assert_eq!(found, addresses, "{so_far:?}");
        }
    }
}
