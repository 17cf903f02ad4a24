//! Tests that a server refuses each kind of agent that is older than the oldest peer.

use bytes::Bytes;
use curia_datapath::transport::link::dial;
use curia_link::{LinkBody, LinkRequest, open};
use curia_membership::{Details, LinkDetails};
use futures_lite::{StreamExt, stream};
use serde_json::json;

use crate::{
    cluster::{group::Group, server::Server},
    kv::listings::greet_as_peer,
    links::routes::greeter,
};

fn assert_too_old(refusal: Option<String>, cause: &str) {
    let why = refusal.expect("a refusal");
    assert!(
        why.contains(cause) && why.contains("upgrade to 0.10 first"),
        "{why}"
    );
}

#[test]
fn a_member_is_refused_by_its_greeting_until_it_is_upgraded() {
    let mut group = Group::formed(2, &[]);
    group[1].kill();
    let server = &group[0];
    let refusal =
        |change: fn(&mut Details)| greet_as_peer(server, change).1.details.unwrap().refusal;
    assert_too_old(
        refusal(|details| details.feature_level = 9),
        "feature level 9",
    );
    assert_eq!(refusal(|details| details.feature_level = 10), None);
    server.wait_for_log("upgrade to 0.10 first");
}

/// Why `server` refuses a call to an internal route, on a link from `caller`.
fn refusal(
    server: &Server,
    caller: LinkDetails,
    route: &'static str,
    body: LinkBody,
) -> Option<String> {
    curia_runtime::executor::block_on(async {
        let (link, _) = dial(&greeter(), server.server_address(), caller)
            .await
            .unwrap();
        let request = LinkRequest::internal(route, Bytes::new(), false);
        let failure = open(&link, &request, body).await.err();
        failure.map(|failure| failure.message)
    })
}

#[test]
fn a_client_agent_is_refused_before_its_node_is_registered() {
    let group = Group::formed(1, &[]);
    let server = &group[0];
    server.put_until_true("/v1/kv/k", "");
    let attach = |version: &str| {
        let id = "11111111-2222-3333-4444-555555555555";
        let node = json!({"ID": id, "Node": "old", "Address": "127.0.0.9", "Datacenter": "dc1"});
        // A client sends no heartbeat before the answer.
        let start = Bytes::from(format!("{node}\n{version}"));
        let body = stream::once(Ok(start)).chain(stream::pending());
        refusal(
            server,
            LinkDetails::default(),
            "heartbeat",
            LinkBody::streamed(body),
        )
    };
    assert_too_old(attach("0.9.0"), "client agent \"old\" runs curia 0.9");
    assert_too_old(attach(""), "does not name its version");
    assert_eq!(
        server.document("/v1/catalog/node/old").unwrap(),
        json!(null)
    );
    assert_eq!(attach("0.10.0"), None);
}

#[test]
fn a_server_of_another_datacenter_is_refused() {
    let group = Group::formed(1, &[]);
    group[0].put_until_true("/v1/kv/k", "");
    let probe = |version: &str| {
        let caller = LinkDetails {
            is_server: true,
            node: "far".to_owned(),
            datacenter: "dc2".to_owned(),
        };
        let server = json!({
            "name": {"datacenter": "dc2", "node": "far"}, "id": "", "cluster": "c", "primary": "dc1",
            "address": format!("{}:8300", group.ip(1)), "version": version, "acls": false,
        });
        let report = json!({"server": server, "peers": ["far"], "alive": [], "left": []});
        refusal(
            &group[0],
            caller,
            "wan/probe",
            Bytes::from(report.to_string()).into(),
        )
    };
    assert_too_old(probe("0.9.0"), "server far.dc2 runs curia 0.9");
    assert_eq!(probe("0.10.0"), None);
}
