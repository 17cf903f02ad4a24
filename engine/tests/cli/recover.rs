//! Tests `curia operator raft recover` on a cluster that has lost its quorum.

use crate::{
    cli_support::{curia, finish},
    cluster::group::Group,
};

#[test]
fn the_last_of_three_servers_recovers_with_its_data() {
    let mut group = Group::formed(3, &[]);
    group[0].put_through_elections("/v1/kv/before", b"kept");
    group.wait_for_equal_states();
    let dir = group[0].data.clone();
    let (path, file) = (dir.to_str().unwrap(), dir.join("raft/peers.json"));
    let recover = |args: &[&str]| {
        let line = [&["operator", "raft", "recover"], args].concat();
        finish(curia(&line), "")
    };
    let running = recover(&[path]);
    assert_eq!(running.code, Some(1));
    assert!(running.err.contains("is in use"), "{running:?}");

    group[1].kill();
    group[2].kill();
    group[0].stop();
    let dry = recover(&["-dry-run", path]);
    assert_eq!(dry.code, Some(0), "{dry:?}");
    assert!(dry.out.contains("must stay down"), "{dry:?}");
    assert!(!file.exists());
    let done = recover(&["-data-dir", path, "s1"]);
    assert_eq!(done.code, Some(0), "{done:?}");
    assert!(file.exists());

    group[0].start();
    group.wait_for_leader();
    assert!(!file.exists());
    group[0].put_through_elections("/v1/kv/after", b"new");
    let get = |path: &str| group[0].http().get(path).unwrap();
    assert_eq!(get("/v1/kv/before?raw").text(), "kept");
    assert_eq!(get("/v1/kv/after?raw").text(), "new");
    assert_eq!(
        get("/v1/status/peers").json(),
        serde_json::json!([group[0].server_address().to_string()])
    );
}
