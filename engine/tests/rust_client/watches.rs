//! Tests of a watch as a cache follows it: whole transactions, cursors, shards, expiries and outages.

use std::time::Duration;

use curia_client::{Client, Error, Event, FailureKind, ReadMode, Txn, Update, Updates, Watch};
use serde_json::json;

use super::{config, connect, keys::shown, next, run, soon};
use crate::cluster::{acl, group::Group};

/// The events up to the next that is marked as the last, and that update.
async fn transaction(updates: &mut Updates<Update>) -> (Vec<Event>, Update) {
    let mut events = Vec::new();
    loop {
        let mut update = next(updates).await;
        events.extend(update.event.take());
        assert_eq!(update.is_last, update.cursor.is_some());
        if update.is_last && !events.is_empty() {
            return (events, update);
        }
    }
}

async fn texts(updates: &mut Updates<Update>) -> String {
    let (events, _) = transaction(updates).await;
    Vec::from_iter(events.into_iter().map(shown)).join(" ")
}

#[test]
fn a_cache_follows_transactions_keys_and_shards() {
    let flags = ["-shards=4", "-set=limits.watch_history_bytes=1048576"];
    let group = acl::guarded_with(1, json!({"enable_key_list_policy": true}), &flags);
    let rules = r#"key_prefix "app/" { policy = "list" } key_prefix "app/z" { policy = "deny" }
        key "top" { policy = "read" }"#;
    let narrow = acl::bearer(&group[0], "narrow", rules);
    run(async {
        let root = connect(&group).await.with_token(acl::ROOT);
        let narrow = root.with_token(&*narrow);
        let mut quiet = root.watch_with(Watch::prefix("app/quiet/"));
        let listed = next(&mut quiet).await.index;
        let quiet = tokio::spawn(async move { next(&mut quiet).await });

        // Several replies, of which the last ones have only hidden changes.
        let mut app = narrow.watch_with(Watch::prefix("app/"));
        assert_eq!(texts(&mut app).await, "[]");
        let keys = (0..50).map(|n| format!("app/a{n}"));
        let keys = keys.chain((0..50).map(|n| format!("app/z{n}")));
        let puts = keys.fold(Txn::new(), |txn, key| txn.put(key, vec![0; 1500]));
        let index = root.commit(puts).await.unwrap().index;
        let (events, last) = transaction(&mut app).await;
        let cursor = last.cursor.unwrap();
        assert_eq!((events.len(), last.index), (50, index));
        assert!(narrow.has_reached(&cursor, "app/a0", index));

        let later = root.put("app/b", "1").await.unwrap().index;
        assert!(!narrow.has_reached(&cursor, "app/b", later));
        let resumed = Watch::prefix("app/").after(cursor.to_string().parse().unwrap());
        assert_eq!(
            texts(&mut narrow.watch_with(resumed.clone())).await,
            "app/b=1"
        );
        // A cursor of release 0.10 names no keys. One of other keys starts over.
        let mut unnamed = cursor.clone();
        unnamed.0[0].origin = wire::WatchedKeys::new(b"app/", false).origin(cursor.0[0].origin);
        for (prefix, cursor, expected) in
            [("app/", unnamed, "app/b=1"), ("app/b", cursor, "[app/b=1]")]
        {
            let mut watch = narrow.watch_with(Watch::prefix(prefix).after(cursor));
            assert_eq!(texts(&mut watch).await, expected);
        }
        // The cursor is of other permissions.
        let (events, _) = transaction(&mut root.watch_with(resumed)).await;
        assert!(matches!(&events[..], [Event::State(rows)] if rows.len() == 101));
        assert_eq!(texts(&mut app).await, "app/b=1");

        // A transaction whose rows the history cannot hold comes as a state.
        let mut deletes = Txn::new();
        for key in ["app/c1", "app/c2", "app/c3"] {
            root.put(key, vec![0; 400_000]).await.unwrap();
            assert!(matches!(transaction(&mut app).await.0[..], [Event::Put(_)]));
            deletes = deletes.delete(key);
        }
        root.commit(deletes).await.unwrap();
        let (events, _) = transaction(&mut app).await;
        assert!(matches!(&events[..], [Event::State(rows)] if rows.len() == 51));

        // One key needs no permission to list.
        let mut top = narrow.watch_with(Watch::key("top"));
        assert_eq!(texts(&mut top).await, "[]");
        root.put("topic", "1").await.unwrap();
        root.put_with_ttl("top", "1", Duration::from_secs(1))
            .await
            .unwrap();
        assert_eq!(texts(&mut top).await, "top=1");
        let (events, last) = transaction(&mut top).await;
        assert!(matches!(events[..], [Event::Delete { .. }]) && last.is_expiry);
        let history = acl::get(&group[0], "/v1/operator/kv/history?key=top", acl::ROOT).json();
        assert_eq!(history["Changes"][0]["Expired"], true);
        let denied = soon(narrow.watch("topic").next()).await.unwrap();
        assert!(matches!(denied, Err(Error::Refused(why)) if why.kind == FailureKind::Forbidden));

        let keys = Vec::from_iter((0..8).map(|n| format!("s{n}/k")));
        let mut all = root.watch_with(Watch::prefix("s"));
        assert_eq!(texts(&mut all).await, "[]");
        for key in &keys {
            root.put(key, "1").await.unwrap();
            root.delete(key).await.unwrap();
        }
        // Each change comes from a new watch, after the cursor of the one before.
        let mut seen = Vec::new();
        for _ in 0..2 * keys.len() {
            let (mut events, last) = transaction(&mut all).await;
            assert!(!last.is_expiry);
            seen.push(shown(events.remove(0)));
            all = root.watch_with(Watch::prefix("s").after(last.cursor.unwrap()));
        }
        for key in &keys {
            let of_key = Vec::from_iter(seen.iter().filter(|text| text.contains(key)));
            assert_eq!(of_key, [&format!("{key}=1"), &format!("-{key}")]);
        }
        root.put("s0/k", "2").await.unwrap();
        assert_eq!(texts(&mut all).await, "s0/k=2");
        root.delete_tree("s").await.unwrap();
        assert_eq!(texts(&mut all).await, "[]");

        // The quiet watch was parked in the shard of all those writes.
        let progress = soon(quiet).await.unwrap();
        assert!(progress.event.is_none() && progress.has_leader && progress.index > listed);
    });
}

#[test]
fn a_watch_says_that_it_has_no_leader_and_a_stale_one_starts_without() {
    let mut group = Group::formed(2, &[]);
    run(async {
        let client = connect(&group).await;
        client.put("k", "1").await.unwrap();
        group.wait_for_equal_states();
        let mut current = client.watch_with(Watch::key("k"));
        assert_eq!(texts(&mut current).await, "[k=1]");
        group[1].kill();
        while next(&mut current).await.has_leader {}

        let stale = Client::connect(config(&group[0])).await.unwrap();
        let mut stale = stale
            .with_read_mode(ReadMode::Stale)
            .watch_with(Watch::key("k"));
        assert_eq!(texts(&mut stale).await, "[k=1]");
        group[1].start();
        group.wait_for_leader();
        group[0].put_through_elections("/v1/kv/k", b"2");
        assert_eq!(texts(&mut current).await, "k=2");
        assert_eq!(texts(&mut stale).await, "k=2");
    });
}
