//! Upgrades all agents with the feature level held, goes back, upgrades again, and ends the hold.
//!
//! Before the way back, the new build restores an archive and writes a Raft snapshot of each shard. So the former release
//! starts from files that it has not written. Client agents hold locks throughout.

use std::{collections::BTreeSet, fs, path::Path};

use curia_harness::acl::{self, ROOT};
use curia_membership::hold;
use serde_json::json;

use super::{KEYS, Membership, SERVERS, holder::Holder, phase, roll, settle, wait_for_raise};
use crate::{
    Context, Error, Result,
    harness::{
        cluster::{Cluster, Node, Product, READY_MAX, curia, operator, wait_until},
        guard::Scratch,
        http,
    },
};

const CLIENT_AGENTS: usize = 2;

pub fn measure(membership: &mut Membership<'_>, old: &Product, shards: u16) -> Result<()> {
    let new = membership.product.clone();
    let place = membership.run.site.place();
    let home = Scratch::create(place.data_dir, "upgrade", place.keep_data)?;
    let config = home.path().join("server.json");
    write_config(&config, None)?;
    let mut cluster = place.cluster(old.clone(), SERVERS)?;
    cluster.add_argument(&format!("-shards={shards}"));
    cluster.add_argument(&format!("-config-file={}", config.display()));
    let mut subject = membership.start(cluster, KEYS)?;
    subject.ledger().place_on_shards(shards);
    settle(subject.cluster())?;
    let nodes = subject.cluster().nodes().to_vec();
    let start = |server| Holder::start(old, server, home.path(), shards);
    let mut holders: Vec<_> = Result::from_iter(nodes[..CLIENT_AGENTS].iter().map(start))?;
    let held = operator::feature_level(&nodes[0])?;
    let name = |step| format!("upgrade, shards={shards}: {step}");

    membership.scenario = name("held");
    phase(membership, &mut subject, held, |cluster| {
        write_config(&config, Some(held))?;
        reload(cluster);
        upgrade(cluster, &mut holders, &new, held)
    })?;
    // Without load, because a restore discards the writes since its archive.
    restore(&nodes[0])?;
    subject.verify()?;

    membership.scenario = name("back");
    phase(membership, &mut subject, held, |cluster| {
        nodes
            .iter()
            .try_for_each(|it| wait_for_snapshots(it, shards))?;
        holders.iter_mut().try_for_each(|it| it.restart_with(old))?;
        roll(cluster, old, || holders.iter().try_for_each(Holder::check))
    })?;

    membership.scenario = name("completed");
    phase(
        membership,
        &mut subject,
        operator::FEATURE_LEVEL,
        |cluster| {
            upgrade(cluster, &mut holders, &new, held)?;
            write_config(&config, None)?;
            reload(cluster);
            wait_for_raise(cluster)
        },
    )?;
    holders.iter().try_for_each(Holder::check)
}

fn upgrade(cluster: &mut Cluster, holders: &mut [Holder], new: &Product, held: u64) -> Result<()> {
    wait_for_hold(cluster, held)?;
    roll(cluster, new, || holders.iter().try_for_each(Holder::check))?;
    holders.iter_mut().try_for_each(|it| it.restart_with(new))
}

/// Writes the servers' file. With ACLs, a server proposes a command of the new level as soon as it may. The load uses the
/// server port in plain text, which needs the opt-out.
fn write_config(path: &Path, held: Option<u64>) -> Result<()> {
    let mut config = json!({
        "acl": {"enabled": true, "default_policy": "allow", "tokens": {"initial_management": ROOT}},
        "raft_snapshot_threshold": 128,
        "raft_snapshot_interval": "2s",
        "insecure": {"server_port": true},
    });
    if let Some(level) = held {
        config["node_meta"][hold::KEY] = level.to_string().into();
    }
    fs::write(path, config.to_string()).context(|| format!("write {}", path.display()))
}

fn reload(cluster: &Cluster) {
    (0..SERVERS).for_each(|position| cluster.signal(position, libc::SIGHUP));
}

fn wait_for_hold(cluster: &Cluster, held: u64) -> Result<()> {
    for node in cluster.nodes() {
        wait_until("the hold", || {
            let mut connection = http::Connection::open(node.at(curia::HTTP_PORT), READY_MAX)?;
            let own = curia::json(&mut connection, "GET", "/v1/agent/self")?;
            Ok((own["Meta"][hold::KEY] == held.to_string().as_str()).then_some(()))
        })?;
    }
    Ok(())
}

/// Saves an archive and restores it, which must remove a key that was written in between.
fn restore(node: &Node) -> Result<()> {
    let host = node.at(curia::HTTP_PORT);
    let expect = |status, method, path, body: &[u8]| {
        let request = http::request(method, &acl::with(path, ROOT), host, body);
        let response = http::fetch(host, &request, READY_MAX)?;
        match response.status == status {
            true => Ok(response.body),
            false => Err(Error::Server(format!(
                "{method} {path}: {} instead of {status}: {}",
                response.status,
                String::from_utf8_lossy(&response.body)
            ))),
        }
    };
    let archive = expect(200, "GET", "/v1/snapshot", b"")?;
    expect(200, "PUT", "/v1/kv/after-archive", b"")?;
    expect(200, "PUT", "/v1/snapshot", &archive)?;
    expect(404, "GET", "/v1/kv/after-archive", b"").map(drop)
}

/// Waits until a server has a new Raft snapshot of each shard. Their files are named `SHARD-INDEX-TERM.image`.
fn wait_for_snapshots(node: &Node, shards: u16) -> Result<()> {
    let dir = node.data_dir.join("images");
    let list = || -> Result<BTreeSet<String>> {
        let entries = fs::read_dir(&dir).context(|| format!("list {}", dir.display()))?;
        let names = entries.filter_map(|it| it.ok()?.file_name().into_string().ok());
        Ok(names.filter(|it| it.ends_with(".image")).collect())
    };
    let before = list()?;
    wait_until("a new Raft snapshot of each shard", || {
        let now = list()?;
        let done = BTreeSet::from_iter(now.difference(&before).map(|it| it.split('-').next()));
        Ok((done.len() == usize::from(shards)).then_some(()))
    })
}
