//! Tests that the Rust clients and the commands, with the addresses of all servers, choose as client agents do.

use std::{
    process::Command,
    thread,
    time::{Duration, Instant},
};

use curia_client::{Client, Config, KvRow, ReadMode};
use engine::client::{ClientOptions, blocking};
use tokio::runtime::Runtime;

use super::{KEY, SHORT_HOLD, recover_first};
use crate::{
    cli_support::{Running, curia, finish},
    cluster::{check, group::Group, wait_for},
    raft::status::wait_for_command,
};

/// Reads the key that tells the clusters apart.
type Reader<'r> = Box<dyn FnMut() -> Result<String, String> + Send + 'r>;

fn text(row: Result<Option<KvRow>, impl ToString>) -> Result<String, String> {
    let row = row.map_err(|error| error.to_string())?.ok_or("no key")?;
    Ok(row.value.escape_ascii().to_string())
}

fn command(list: &str, args: &[&str]) -> Command {
    let mut command = curia(args);
    command.env("CURIA_ADDRESSES", list);
    command
}

/// A new client of each kind, to which the first server is named first.
fn readers<'r>(group: &Group, list: &'r str, runtime: &'r Runtime) -> Vec<(&'r str, Reader<'r>)> {
    let seeds = [0, 1, 2].map(|at| group[at].server_address());
    let of_tokio = |config: Config| -> Reader<'r> {
        let client = runtime.block_on(Client::connect(config)).unwrap();
        Box::new(move || text(runtime.block_on(client.get("side"))))
    };
    let options = ClientOptions {
        seeds: seeds.to_vec(),
        connect_timeout: Duration::from_secs(30),
        ..ClientOptions::default()
    };
    let mut client = blocking::Client::connect(options).unwrap();
    let of_blocking = move || {
        text(
            client
                .get(b"side", ReadMode::Default)
                .map(|read| read.value),
        )
    };
    let of_command = move || -> Result<String, String> {
        let done = finish(command(list, &["kv", "get", "side"]), "");
        check(done.code == Some(0), || done.err.clone())?;
        Ok(done.out.trim().to_owned())
    };
    vec![
        ("agents", of_tokio(Config::agents(list.split(',')).unwrap())),
        ("servers", of_tokio(Config::new(seeds))),
        ("blocking", Box::new(of_blocking)),
        ("command", Box::new(of_command)),
    ]
}

/// Lets all readers read side by side, until `is_over` accepts a result. None may get `never` before.
fn read_until(
    readers: &mut [(&str, Reader<'_>)],
    never: &str,
    is_over: impl Fn(&str) -> bool + Sync,
) {
    let is_over = &is_over;
    thread::scope(|scope| {
        for (name, read) in readers {
            scope.spawn(move || {
                wait_for(name, || {
                    let found = read().unwrap_or_else(|error| error);
                    assert_ne!(found, never, "{name}");
                    check(is_over(&found), || found.clone())
                });
            });
        }
    });
}

#[test]
fn clients_and_commands_stay_with_the_majority_until_it_is_gone() {
    let mut group = Group::healthy(3, &[SHORT_HOLD]);
    group[0].put_until_true(KEY, "before");
    let list = [0, 1, 2].map(|at| group[at].http_address().to_string());
    let list = list.join(",");
    let runtime = Runtime::new().unwrap();
    let mut all = readers(&group, &list, &runtime);
    let watch = command(&list, &["kv", "watch", "side"]);
    let watch = Running::start(watch, group.home().join("watch"));
    watch.wait_for_output("synced");

    recover_first(&mut group);
    group[1].put_until_true(KEY, "majority");
    all.extend(readers(&group, &list, &runtime));
    read_until(&mut all, "recovered", |found| found == "majority");

    // The last server of the majority has no leader, but has seen both clusters work.
    wait_for_command(&group[1], "", 2, "critical other-cluster");
    wait_for("a second cluster", || {
        let answer = group[1].get_any("/v1/status/leader");
        let affiliation = answer.header("x-curia-affiliation");
        check(affiliation.contains(','), || affiliation.to_owned())
    });
    group[2].kill();
    wait_for("the loss of the leader", || {
        let leader = group[1].get_any("/v1/status/leader").json();
        check(leader == "", || leader.to_string())
    });
    all.extend(readers(&group, &list, &runtime));
    // After 10 s the clients' own wait ends, and that server refuses them.
    let since = Instant::now();
    read_until(&mut all, "recovered", |_| {
        since.elapsed() > Duration::from_secs(15)
    });
    const RECOVERED_IN_BASE64: &str = "cmVjb3ZlcmVk";
    assert!(!watch.output().contains(RECOVERED_IN_BASE64));

    group[1].kill();
    read_until(&mut all, "majority", |found| found == "recovered");
    watch.wait_for_output(RECOVERED_IN_BASE64);
}
