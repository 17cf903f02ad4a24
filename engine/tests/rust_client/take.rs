//! Tests of the deletion that claims a key, in the Rust clients and the command.

use curia_client::{Error, FailureKind, Index};
use engine::client::{ClientOptions, blocking};
use serde_json::json;

use super::{connect_with, run, through};
use crate::{
    cli_support::{curia, finish},
    cluster::{
        acl::{self, ROOT},
        group::Group,
    },
};

#[test]
fn one_worker_takes_a_job_and_a_denial_is_no_conflict() {
    let group = acl::guarded_with(1, json!({}), &["-shards=4"]);
    let reader = acl::bearer(&group[0], "jobs", r#"key_prefix "" { policy = "read" }"#);
    let command = |token: &str, index: Index| {
        let address = format!("-http-addr={}", group[0].http_address());
        let index = format!("-modify-index={index}");
        let mut command = curia(&["kv", "take", &address, &index, "jobs/1"]);
        command.env("CONSUL_HTTP_TOKEN", token);
        finish(command, "")
    };
    run(async {
        let client = connect_with(through(&group[0])).await.with_token(ROOT);
        let index = client.put("jobs/1", "a").await.unwrap().index;
        let denied = client.with_token(&*reader).take("jobs/1", index).await;
        assert!(
            matches!(&denied, Err(Error::Refused(why)) if why.kind == FailureKind::Forbidden),
            "{denied:?}"
        );
        command(&reader, index).has(1, "Permission denied");
        for (tried, is_taken) in [
            (0, false),
            (index.0 + 1, false),
            (index.0, true),
            (index.0, false),
        ] {
            assert_eq!(
                client.take("jobs/1", Index(tried)).await.unwrap().ok,
                is_taken
            );
        }

        let index = client.put("jobs/1", "b").await.unwrap().index;
        command(ROOT, index).says("Success! Took key: jobs/1\n");
        command(ROOT, index).has(1, "it is gone");
    });
}

#[test]
fn the_blocking_client_takes_a_key_once() {
    let group = Group::formed(1, &[]);
    let options = ClientOptions {
        seeds: vec![group[0].server_address()],
        ..ClientOptions::default()
    };
    let mut client = blocking::Client::connect(options).unwrap();
    let index = client.cas(b"job", b"", Index(0)).unwrap().index;
    let taken = [(); 2].map(|()| client.take(b"job", index).unwrap().ok);
    assert_eq!(taken, [true, false]);
}
