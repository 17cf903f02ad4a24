//! Tests that a program can tell a lost permission, a refused certificate and a too large result from "nothing there".

use std::{fs, time::Duration};

use curia_client::{
    Client, ConnectionState, Error, Event, FailureKind, Range, Result, Txn, TxnErrorCode, Watch,
};
use serde_json::json;
use tokio::time::sleep;

use super::{agents::environment, connect, connect_with, next, run, soon, through};
use crate::cluster::{
    acl::{self, ROOT},
    group::Group,
    pki::{Authority, Issued},
};

const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";

/// Whether each kind of listing of `prefix` has rows.
async fn listings(client: &Client, prefix: &str) -> [Result<bool>; 5] {
    let range = || Range::prefix(prefix);
    let pages = client.pages(prefix, 10).next().await.transpose();
    let scan = client.scan(range()).next().await.transpose();
    [
        client.list(prefix).await.map(|rows| !rows.is_empty()),
        client.page(range()).await.map(|page| !page.rows.is_empty()),
        client.count(range()).await.map(|count| count > 0),
        pages.map(|page| page.is_some()),
        scan.map(|row| row.is_some()),
    ]
}

fn is_denied<T>(result: &Result<T>) -> bool {
    matches!(result, Err(Error::Refused(why)) if why.kind == FailureKind::Forbidden)
}

#[test]
fn a_lost_permission_does_not_look_like_an_empty_prefix() {
    let group = acl::guarded_with(1, json!({}), &["-shards=4"]);
    let token = acl::bearer(&group[0], "jobs", r#"key_prefix "job" { policy = "read" }"#);
    let worker = acl::bearer(&group[0], "worker", r#"key "jobs/own" { policy = "read" }"#);
    let grant = json!({"Policies": [{"Name": "jobs"}]}).to_string();
    let granted = acl::put(
        &group[0],
        &format!("/v1/acl/token/{ANONYMOUS}"),
        ROOT,
        grant,
    );
    assert_eq!(granted.status, 200);
    let policy = acl::get(&group[0], "/v1/acl/policy/name/jobs", ROOT).json();
    run(async {
        let anonymous = connect_with(through(&group[0])).await;
        let [root, named, worker] =
            [ROOT, &token, &worker].map(|token| anonymous.with_token(token));
        for key in ["jobs/other", "jobs/own"] {
            root.put(key, "").await.unwrap();
        }
        let all = |has_rows| [(); 5].map(|()| Ok(has_rows));
        // A token that is meant to see a part of the prefix has lost nothing when that part is empty.
        assert_eq!(listings(&worker, "jobs/").await, all(true));
        root.delete("jobs/own").await.unwrap();
        assert_eq!(worker.list("jobs/").await, Ok(Vec::new()));
        let mut own = worker.watch_prefix("jobs/");
        assert_eq!(next(&mut own).await, Event::State(Vec::new()));

        // The second prefix spans the shards.
        let readers = [(&named, "jobs/"), (&named, "job"), (&anonymous, "jobs/")];
        let mut watches = Vec::new();
        for (client, prefix) in readers {
            assert_eq!(listings(client, prefix).await, all(true));
            let mut watch = client.watch_prefix(prefix);
            assert!(matches!(next(&mut watch).await, Event::State(rows) if rows.len() == 1));
            watches.push(watch);
        }
        let mut cache = named.watch_with(Watch::prefix("job"));
        assert!(!next(&mut cache).await.is_filtered);

        let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap());
        assert_eq!(acl::delete(&group[0], &path, ROOT).status, 200);
        // A watch notices at the next change, or else at the end of its query's wait.
        root.put("jobs/later", "").await.unwrap();
        for ((client, prefix), mut watch) in readers.into_iter().zip(watches) {
            let ended = soon(watch.next()).await.unwrap();
            assert!(is_denied(&ended), "{ended:?}");
            let found = listings(client, prefix).await;
            assert!(found.iter().all(is_denied), "{found:?}");
        }
        let mut update = next(&mut cache).await;
        while update.event.is_none() {
            update = next(&mut cache).await;
        }
        assert!(update.is_filtered && update.event == Some(Event::State(Vec::new())));

        assert!(is_denied(&named.add("jobs/count", 1).await));
        let put = || Txn::new().put("jobs/new", "");
        assert!(is_denied(&named.commit(put()).await));
        assert!(matches!(named.txn(put()).await, Err(Error::Aborted(_))));
        for key in 0..8 {
            let missing = root.commit(Txn::new().get(format!("{key}/missing"))).await;
            assert_eq!(missing.unwrap_err().code(), Some(TxnErrorCode::NotFound));
        }

        // The client need not have been shown a key.
        let unnamed = connect(&group).await;
        let new = unnamed.with_token(&*token);
        for client in [&new, &unnamed] {
            let found = listings(client, "jobs/").await;
            assert!(found.iter().all(is_denied), "{found:?}");
            let ended = soon(client.watch_prefix("job").next()).await.unwrap();
            assert!(is_denied(&ended), "{ended:?}");
            assert!(is_denied(&client.count(Range::prefix("")).await));
            assert!(
                next(&mut client.watch_with(Watch::prefix("jobs/")))
                    .await
                    .is_filtered
            );
        }
        let committed = new.commit(Txn::new().list("jobs/")).await;
        assert!(committed.unwrap().is_filtered);
    });
}

#[test]
fn a_result_that_is_too_large_has_a_code_and_changes_nothing() {
    let group = Group::formed(1, &[]);
    run(async {
        let client = connect_with(through(&group[0])).await;
        for key in 0..9 {
            client
                .put(format!("a/{key}"), vec![0; 500_000])
                .await
                .unwrap();
        }
        for txn in [Txn::new(), Txn::new().put("a/written", "")] {
            let error = client.commit(txn.list("a/")).await.map(drop).unwrap_err();
            assert_eq!(error.code(), Some(TxnErrorCode::TooLarge), "{error:?}");
        }
        assert_eq!(client.get("a/written").await, Ok(None));
    });
}

#[test]
fn a_refused_certificate_is_named_and_its_renewal_is_read() {
    let mut group = Group::new(1, &[]);
    let ca = Authority::new(group.home(), "ca");
    let server = ca.issue("-server");
    group.start_with(&json!({
        "ports": {"https": 8501},
        "tls": {"https": {"ca_file": ca.file, "cert_file": server.cert, "key_file": server.key, "verify_incoming": true}},
    }));
    let authorities = group.home().join("authorities");
    fs::create_dir_all(authorities.join("subfolder")).unwrap();
    fs::copy(&ca.file, authorities.join("subfolder/ca.pem")).unwrap();
    let own = ca.files("own");
    let install = |issued: Issued| {
        fs::copy(issued.cert, &own.cert).unwrap();
        fs::copy(issued.key, &own.key).unwrap();
    };
    install(ca.issue("-cli"));
    let config = environment(&[
        ("CURIA_ADDRESSES", &format!("{},", group[0].at(8501))),
        ("CONSUL_CACERT", ""),
        ("CONSUL_CAPATH", authorities.to_str().unwrap()),
        ("CONSUL_CLIENT_CERT", own.cert.to_str().unwrap()),
        ("CONSUL_CLIENT_KEY", own.key.to_str().unwrap()),
        ("CONSUL_TLS_SERVER_NAME", "server.dc1.consul"),
    ]);
    run(async {
        let client = connect_with(config).await;
        let mut watch = client.watch("k");
        next(&mut watch).await;

        // The files are read again a second after their last read.
        fs::write(&own.key, "half written").unwrap();
        sleep(Duration::from_secs(1)).await;
        client.session().await.unwrap().close().await.unwrap();

        install(ca.expired());
        sleep(Duration::from_secs(1)).await;
        group[0].kill();
        group[0].start();
        let named = async {
            while !matches!(
                next(&mut client.states()).await,
                ConnectionState::Suspended(why) if why.contains("it has expired")
            ) {
                sleep(Duration::from_millis(20)).await;
            }
        };
        soon(named).await;

        install(ca.issue("-cli"));
        soon(client.put("k", "renewed")).await.unwrap();
        match next(&mut watch).await {
            Event::Put(row) => assert_eq!(row.value, "renewed"),
            state => assert!(matches!(state, Event::State(rows) if rows.len() == 1)),
        }
    });
}
