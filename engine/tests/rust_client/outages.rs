//! Tests of what the client keeps, and what it tells, when servers, agents, clusters and tokens go away.

use std::time::Duration;

use curia_client::{
    Client, Config, ConnectionState, Error, Event, Lost, ReadMode, SessionOptions, Txn, Updates,
};
use serde_json::json;

use super::{
    agents::environment, config, connect, connect_with, next, patient, run, soon, through,
};
use crate::{
    cluster::{
        acl::{self, ROOT},
        group::{Group, STEADY},
        network::Network,
    },
    links::client_agents::{client, wait_until},
};

/// Repeats a call that may be applied twice, through an outage.
async fn eventually<T, F: Future<Output = curia_client::Result<T>>>(call: impl Fn() -> F) -> T {
    let repeating = async {
        loop {
            match call().await {
                Err(Error::Unavailable(_) | Error::OutcomeUnknown(_)) => {}
                result => return result.unwrap(),
            }
        }
    };
    soon(repeating).await
}

async fn reaches(states: &mut Updates<ConnectionState>, is_wanted: fn(&ConnectionState) -> bool) {
    soon(async { while !is_wanted(&next(states).await) {} }).await;
}

#[test]
fn locks_outlive_the_server_that_they_were_taken_at() {
    let mut group = Group::formed(3, &[STEADY]);
    let leader = group.wait_for_leader();
    let (name, other) = (group[leader].name.clone(), group.followers()[0]);
    let agent = client(&group, 4, "a", leader, &[]);
    run(async {
        let (direct, carried) = (connect(&group).await, connect_with(through(&agent)).await);
        let at_http_address = connect_with(through(&group[leader])).await;
        let node = Some(name.clone());
        let named = direct.with_session_options(SessionOptions { node, ..patient() });
        let mut locks = Vec::new();
        for (client, key) in [
            (&direct, "a"),
            (&carried, "b"),
            (&at_http_address, "c"),
            (&named, "d"),
        ] {
            locks.push(soon(client.lock(key)).await.unwrap());
        }
        group[leader].put_ok("/v1/agent/leave", "");
        group[leader].wait_for_exit();
        wait_until(&group[other], &format!("/v1/catalog/node/{name}"), |it| {
            it.is_null()
        });
        soon(locks.pop().unwrap().lost()).await;
        // An archive keeps such a session, although its node is gone.
        group[other].put_ok("/v1/snapshot", group[other].get_ok("/v1/snapshot").body);
        for lock in &locks {
            eventually(|| carried.txn(Txn::new().check_lock(lock))).await;
        }
        assert!(locks[0].is_held() && locks[1].is_held());
        let sessions = group[other]
            .document(&format!("/v1/session/node/{name}"))
            .unwrap();
        assert_eq!(sessions.as_array().unwrap().len(), 2);
        drop(soon(direct.lock("e")).await.unwrap());
    });
}

#[test]
fn writes_and_watches_go_on_through_an_agent_whose_server_is_paused_or_killed() {
    let mut group = Group::formed(3, &[STEADY]);
    let mut agent = client(&group, 4, "a", 0, &["-set=leave_on_terminate=false"]);
    run(async {
        let client = connect_with(through(&agent)).await;
        let (lock, mut events) = (soon(client.lock("lock")).await.unwrap(), client.watch("k"));
        next(&mut events).await;
        for fault in ["pause", "kill", "restart"] {
            let at = crate::links::client_agents::server_of(&group, &agent);
            match fault {
                "pause" => group[at].pause(),
                "kill" => group[at].kill(),
                _ => {
                    agent.stop();
                    agent.start();
                }
            }
            eventually(|| client.put("k", fault)).await;
            while !matches!(next(&mut events).await, Event::Put(row) if row.value == fault) {}
            if fault == "pause" {
                group[at].signal(libc::SIGCONT);
            }
        }
        assert!(lock.is_held());
        lock.unlock().await.unwrap();
    });
}

#[test]
fn a_paused_agent_is_left_and_does_not_apply_the_abandoned_write() {
    let group = Group::formed(1, &[]);
    let mut agent = client(&group, 4, "a", 0, &[]);
    let addresses =
        [agent.http_address(), group[0].http_address()].map(|address| address.to_string());
    run(async {
        let mut config = environment(&[("CURIA_ADDRESSES", &addresses.join(","))]);
        config.timeout = Duration::from_secs(4);
        agent.put_until_ok("/v1/kv/k", "first");
        let client = eventually(|| Client::connect(config.clone())).await;
        agent.pause();
        let abandoned = client.put("k", "abandoned").await;
        eventually(|| client.put("k", "newer")).await;
        agent.signal(libc::SIGCONT);
        agent.put_until_ok("/v1/kv/later", "");
        let row = eventually(|| client.get("k")).await.unwrap();
        assert_eq!(row.value, "newer", "after {abandoned:?}");
    });
}

#[test]
fn a_cut_off_server_is_left_by_stale_reads_and_passed_by_new_clients() {
    let Some(network) = Network::enter() else {
        return;
    };
    let group = acl::guarded_with(3, json!({}), &[STEADY]);
    let token = acl::bearer(&group[0], "app", r#"key "k" { policy = "write" }"#);
    let cut_off = group.followers()[0];
    let order = [0, 1, 2].map(|step| &group[(cut_off + step) % 3]);
    let agents = Config::agents(order.map(|server| server.http_address().to_string()));
    let mut configs = [
        agents.unwrap(),
        Config::new(order.map(|server| server.server_address())),
    ];
    for config in &mut configs {
        config.token = (*token).into();
    }
    run(async {
        let reader = eventually(|| Client::connect(configs[0].clone())).await;
        let reader = reader.with_read_mode(ReadMode::Stale);
        for other in &order[1..] {
            network.cut(order[0].ip, other.ip);
        }
        wait_until(order[0], "/v1/status/leader", |leader| leader == "");
        for config in configs {
            let writer = Client::connect(config).await.unwrap();
            writer.put("k", "new").await.unwrap();
        }
        let reading = async {
            while !matches!(reader.get("k").await, Ok(Some(_))) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        soon(reading).await;
    });
}

#[test]
fn an_outage_shows_in_the_states_and_hides_the_leader() {
    let mut group = Group::formed(1, &[]);
    let agent = client(&group, 4, "a", 0, &[]);
    run(async {
        let _leadership = soon(connect(&group).await.campaign("leader", "a"))
            .await
            .unwrap();
        let mut streams = Vec::new();
        for mut config in [config(&group[0]), through(&agent)] {
            config.timeout = Duration::from_secs(2);
            let client = eventually(|| Client::connect(config.clone())).await;
            let (mut states, mut leaders) = (client.states(), client.observe("leader"));
            reaches(&mut states, |it| *it == ConnectionState::Connected).await;
            while next(&mut leaders).await.is_none() {}
            streams.push((states, leaders));
        }
        group[0].pause();
        for (states, leaders) in &mut streams {
            reaches(
                states,
                |it| matches!(it, ConnectionState::Lost(why) if !why.is_empty()),
            )
            .await;
            assert_eq!(next(leaders).await, None);
        }
        group[0].signal(libc::SIGCONT);
        for (states, leaders) in &mut streams {
            reaches(states, |it| *it == ConnectionState::Connected).await;
            assert_eq!(next(leaders).await.unwrap().value, "a");
        }
    });
}

#[test]
fn a_rebuilt_cluster_is_followed_through_an_agent_and_is_an_error_otherwise() {
    let mut group = Group::formed(1, &[]);
    let agent = client(&group, 4, "a", 0, &[]);
    run(async {
        let (direct, carried) = (connect(&group).await, connect_with(through(&agent)).await);
        // The old cluster's indexes are above any that the new one reaches.
        for _ in 0..200 {
            direct.put("app/k", "old").await.unwrap();
        }
        let locks = [
            soon(direct.lock("a")).await.unwrap(),
            soon(carried.lock("b")).await.unwrap(),
        ];
        let [mut ending, mut following] = [&direct, &carried].map(|it| it.watch_prefix("app/"));
        let mut leaders = carried.observe("b");
        next(&mut ending).await;
        next(&mut following).await;
        next(&mut leaders).await.unwrap();
        let waiter = tokio::spawn({
            let direct = direct.clone();
            async move { direct.lock("a").await }
        });

        group[0].kill();
        group[0].wipe();
        group[0].start();
        group.wait_for_leader();
        group[0].put_through_elections("/v1/kv/app/k", b"new");
        let error = soon(ending.next()).await.unwrap().unwrap_err();
        assert!(
            matches!(&error, Error::Invalid(why) if why.contains("were replaced")),
            "{error}"
        );
        assert_eq!(soon(waiter).await.unwrap().unwrap_err(), error);
        assert_eq!(direct.get("app/k").await.unwrap_err(), error);
        assert_eq!(direct.states().next().await, Some(Err(error)));

        agent.put_until_ok(&format!("/v1/agent/join/{}", group.ip(0)), "");
        assert!(matches!(next(&mut following).await, Event::State(rows) if rows[0].value == "new"));
        assert_eq!(next(&mut leaders).await, None);
        assert_eq!(soon(locks[0].lost()).await, Lost::SessionEnded);
        assert_eq!(soon(locks[1].lost()).await, Lost::KeyChanged);
    });
}

#[test]
fn a_revoked_token_is_the_cause_of_a_loss_and_ends_a_wait() {
    let group = acl::guarded_with(1, json!({}), &["-set=session_ttl_min=1s"]);
    let flags = [
        "-set=acl.enabled=true",
        "-set=acl.default_policy=deny",
        &format!("-set=acl.tokens.agent={ROOT}"),
    ];
    let agent = client(&group, 4, "a", 0, &flags);
    let rules = r#"key_prefix "" { policy = "write" } session "a" { policy = "write" }"#;
    let token = acl::bearer(&group[0], "app", rules);
    run(async {
        let ttl = Duration::from_secs(4);
        let client = connect_with(through(&agent)).await.with_token(&*token);
        let client = client.with_session_options(SessionOptions { ttl, ..patient() });
        let lock = soon(client.lock("lock")).await.unwrap();
        let waiter = tokio::spawn({
            let client = client.with_ordered_waiters();
            async move { client.lock("lock").await }
        });
        let path = format!("/v1/acl/token/{}", acl::accessor(&group[0], &token));
        assert_eq!(acl::delete(&group[0], &path, ROOT).status, 200);
        let why = soon(lock.lost()).await;
        assert!(
            matches!(why, Lost::NotRenewed | Lost::KeyUnreadable) && lock.is_denied(),
            "{why}"
        );
        let error = soon(waiter).await.unwrap().unwrap_err();
        assert_eq!(error.to_string(), "ACL not found");
    });
}
