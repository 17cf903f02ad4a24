//! Tests of the cluster events of recursive deletes.

use curia_client::{Client, Config, Txn};
use serde_json::{Value, json};

use crate::{
    cluster::{
        PATIENCE,
        acl::{self, ROOT},
        group::Group,
        requests::until,
        server::Server,
    },
    links::client_agents::client,
};

/// The recursive deletes that a token sees, oldest first.
fn deletes(server: &Server, token: &str) -> Vec<Value> {
    let listing = acl::get(server, "/v1/operator/events", token).json();
    let events = listing["Events"].as_array().unwrap().iter().rev();
    events
        .filter(|it| it["Kind"] == "delete-tree")
        .cloned()
        .collect()
}

/// Deletes a prefix in each way, and fails to delete another. Returns the deleted ones.
fn delete_in_each_way(agent: &Server, mut config: Config, token: &str) -> [&'static str; 5] {
    let delete = |prefix: &str| json!({"KV": {"Verb": "delete-tree", "Key": prefix}});
    let node = json!({"Node": {"Verb": "set", "Node": {"Node": "n", "Address": "127.0.0.9"}}});
    let missing = json!({"KV": {"Verb": "get", "Key": "app/missing"}});
    until(200, "true", || {
        acl::delete(agent, "/v1/kv/app/single", token)
    });
    assert!(acl::delete(agent, "/v1/kv/app/http?recurse", token).is_true());
    for (ops, status) in [
        (json!([delete("app/txn")]), 200),
        (json!([delete("app/mixed"), node]), 200),
        (json!([delete("app/failed"), missing]), 409),
        (json!([delete("app/failed"), node, missing]), 409),
    ] {
        assert_eq!(
            acl::put(agent, "/v1/txn", token, ops.to_string()).status,
            status
        );
    }
    config.token = token.into();
    config.timeout = PATIENCE;
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(config).await.unwrap();
        client
            .txn(Txn::new().delete_tree("app/native-txn"))
            .await
            .unwrap();
        client.delete_tree("app/native").await.unwrap();
        let failing = Txn::new()
            .delete_tree("app/failed")
            .check("app/missing", wire::Index(1));
        client.txn(failing).await.unwrap_err();
    });
    [
        "app/http",
        "app/txn",
        "app/mixed",
        "app/native-txn",
        "app/native",
    ]
}

#[test]
fn each_way_leaves_one_event_with_its_author_and_acls_filter_it() {
    let group = acl::guarded(1, json!({}));
    let server = &group[0];
    let agent_token = format!("-set=acl.tokens.agent={ROOT}");
    let agent = client(
        &group,
        4,
        "app",
        0,
        &[
            "-set=acl.enabled=true",
            "-set=acl.default_policy=deny",
            &agent_token,
        ],
    );
    let rules = "key_prefix \"app/\" { policy = \"write\" }\nnode \"n\" { policy = \"write\" }";
    let author = acl::bearer(server, "author", rules);
    let accessor = acl::accessor(server, &author);
    let config = Config::agent(&agent.http_address().to_string()).unwrap();
    let prefixes = delete_in_each_way(&agent, config, &author);
    assert_eq!(
        acl::delete(&agent, "/v1/kv/denied?recurse", &author).status,
        403
    );

    let events = deletes(&agent, ROOT);
    assert_eq!(
        Vec::from_iter(events.iter().map(|it| &it["Prefix"])),
        prefixes
    );
    for event in &events {
        let message = format!(
            "Prefix {} was deleted by token {accessor} from {}",
            event["Prefix"],
            group.ip(4)
        );
        assert_eq!(event["Message"], message);
        assert_eq!(
            (&event["AccessorID"], &event["Count"]),
            (&json!(accessor), &json!(1))
        );
    }
    let rules = "operator = \"read\"\nkey_prefix \"app/txn\" { policy = \"read\" }";
    let seen = deletes(server, &acl::bearer(server, "reader", rules));
    assert_eq!(
        Vec::from_iter(seen.iter().map(|it| &it["Prefix"])),
        ["app/txn"]
    );
    assert!(!seen[0].to_string().contains(&accessor));
}

#[test]
fn without_acls_the_author_is_an_address_and_many_deletes_displace_no_other_event() {
    let group = Group::healthy(1, &[]);
    let server = &group[0];
    let prefixes = delete_in_each_way(server, Config::new([server.server_address()]), "");
    let events = deletes(server, "");
    assert_eq!(
        Vec::from_iter(events.iter().map(|it| &it["Prefix"])),
        prefixes
    );
    assert!(
        events
            .iter()
            .all(|it| it["AccessorID"] == "" && it["Address"] != "")
    );
    for job in 0..150 {
        server.delete_true(&format!("/v1/kv/jobs/{job}/?recurse"));
    }
    assert_eq!(deletes(server, "").len(), 32);
    assert!(
        server
            .get_ok("/v1/operator/events")
            .text()
            .contains("was elected")
    );
}
