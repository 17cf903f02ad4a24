//! `curia operator raft recover`: writes the `raft/peers.json` that forces a peer set on a stopped server.
//!
//! The server applies the file at its next start. This command runs the same checks beforehand, and shows what
//! the recovery may lose while the operator can still choose other servers.

mod left_out;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use clap::Args;
use curia_cluster::identity::Identity;
use curia_io::Dir;
use curia_membership::{
    peers_file::{Listed, PEERS_FILE, complete, parse},
    recovery::{newest_peer_set, recovered},
};
use curia_runtime::resolve::resolve_ips;
use curia_wal::{Log, Recovered};
use wire::{Member, PeerSet, ServerId};

use self::left_out::Running;
use super::log_tools::{Stopped, in_path};
use crate::{
    error::CliError,
    format::output::{columns, say},
};

/// Forces a new peer set on a stopped server, after the cluster has lost its quorum for good.
///
/// Stop all surviving servers, run this command on each with the same list, and start them again.
/// Acknowledged writes may be lost; -dry-run shows which. The command only writes raft/peers.json in
/// the data directory. The server applies that file at its next start, and deletes it. The command
/// refuses while a majority of the servers that it leaves out is running.
///
/// Show what this server has, and continue with it alone:
///
///   curia operator raft recover -data-dir=/var/lib/curia -dry-run
///   curia operator raft recover -data-dir=/var/lib/curia
///
/// Continue with two servers, one of which has a new address:
///
///   curia operator raft recover -data-dir=/var/lib/curia s1 s2=10.0.0.7:8300
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct Recover {
    /// The server's data directory. Without this flag, it is the first argument
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Shows what would happen, and writes nothing
    #[arg(long)]
    dry_run: bool,
    /// Recovers even if the left-out servers are running, which makes a second cluster
    #[arg(long)]
    force: bool,
    /// The surviving servers by node name or node ID, each with an optional new address. All become
    /// voters [default: this server alone]
    #[arg(value_name = "NAME[=HOST:PORT]")]
    servers: Vec<String>,
}

pub(crate) fn run(flags: &Recover) -> Result<(), CliError> {
    recover(flags, left_out::answers)
}

/// `answers` tells whether a left-out server is running.
fn recover(flags: &Recover, answers: fn(&Member) -> bool) -> Result<(), CliError> {
    let (dir, servers) = arguments(flags)?;
    let stopped = Stopped::hold(dir)?;
    let refused = |why: String| in_path(&stopped.data_dir)(&why);
    let joined = stopped.identity.bootstrap().ok_or_else(|| {
        refused("this server has no data to recover; recover the others, and let it join".into())
    })?;
    let joined = PeerSet::decode(&joined).map_err(|error| refused(error.to_string()))?;
    let logs = read_logs(&stopped)?;
    let current = newest_peer_set(&logs[0], &joined);
    say(describe_server(&stopped.identity, &current, &logs))?;
    if logs.iter().any(is_damaged) {
        return Err(refused(
            "the log is damaged, and only a leader could repair it; recover without this server. If no other \
             server is left, restore a backup, or as a last resort run `curia log repair -cut-tail` first"
                .into(),
        ));
    }
    let own = stopped.identity.server_id();
    let mut listed = list(&current, own, servers).map_err(refused)?;
    complete(&mut listed, &current, resolve_ips).map_err(|why| refused(why.to_string()))?;
    let forced = recovered(&current, own, &listed).map_err(|why| refused(why.to_string()))?;
    say(describe_recovery(&current, &forced, own, &logs))?;
    if let Some(Running { names, is_majority }) = left_out::running(&current, &forced, answers) {
        let needs_force = is_majority && !flags.force;
        let remedy = "If a majority of the voters can run, start them instead of a recovery. Otherwise stop these \
                      servers and list them";
        if needs_force && !flags.dry_run {
            return Err(refused(format!(
                "left-out servers are running: {names}. A recovery without them would make a second cluster. \
                 {remedy}, or use -force"
            )));
        }
        say(format!(
            "Warning: left-out servers are running: {names}. {remedy}."
        ))?;
        if needs_force {
            say("Without -force, this recovery would be refused.")?;
        }
    }
    say(store(&stopped.data_dir, &listed, flags.dry_run)?)
}

/// The directory and the servers.
fn arguments(flags: &Recover) -> Result<(&Path, &[String]), CliError> {
    if let Some(flag) = flags.servers.iter().find(|arg| arg.starts_with('-')) {
        return Err(CliError(format!(
            "Error: flag {flag:?} follows an argument; put all flags first"
        )));
    }
    match (&flags.data_dir, &flags.servers[..]) {
        (Some(dir), servers) => Ok((dir, servers)),
        (None, [dir, servers @ ..]) => Ok((Path::new(dir), servers)),
        (None, []) => Err(CliError(
            "Error: no data directory given: specify -data-dir=DIR".into(),
        )),
    }
}

fn read_logs(stopped: &Stopped) -> Result<Vec<Recovered>, CliError> {
    let mut logs = Vec::new();
    for log in stopped.logs() {
        let disk = Dir::open(&log.path).map_err(|error| in_path(&log.path)(&error))?;
        logs.push(Log::peek(&disk, log.identity).map_err(|error| {
            in_path(&log.path)(&format!("{error}; or recover without this server"))
        })?);
    }
    Ok(logs)
}

/// Whether the log lacks data that it needs. Other damage does not prevent a recovery.
fn is_damaged(log: &Recovered) -> bool {
    let mut shards = log.shards.values();
    log.report.end.is_none()
        || log.report.unlisted_in_doubt
        || shards.any(|shard| shard.hard_state_in_doubt || !shard.gaps.is_empty())
}

/// The file's entries. All are voters: survivors may disagree on a server's suffrage, but need the same file.
fn list(current: &PeerSet, own: ServerId, servers: &[String]) -> Result<Vec<Listed>, String> {
    let this = current.member(own).ok_or(
        "this server is not a member of its cluster; recover the members, then move this directory aside and let it join",
    )?;
    let listed = |member: &Member, address: Option<String>| Listed {
        id: member.node_id.to_string(),
        address: address.unwrap_or_else(|| member.address.clone()),
        non_voter: false,
    };
    if servers.is_empty() {
        return Ok(vec![listed(this, None)]);
    }
    let entry = |server: &String| {
        let Some((name, address)) = server.split_once('=') else {
            return Ok(listed(look_up(current, own, server)?, None));
        };
        let member = look_up(current, own, name)?;
        Ok(listed(member, Some(address.to_owned())))
    };
    servers.iter().map(entry).collect()
}

/// The server with this name or node id. Of several incarnations it is this server, or else the latest.
fn look_up<'p>(current: &'p PeerSet, own: ServerId, name: &str) -> Result<&'p Member, String> {
    // A recovery that no leader has confirmed can be repeated with the servers that it left out.
    let departed = current.departed.iter().map(|it| &it.member);
    let known = departed
        .filter(|_| current.is_recovering())
        .chain(&current.members);
    let found = known.filter(|member| {
        member.name.eq_ignore_ascii_case(name)
            || member.node_id.to_string().eq_ignore_ascii_case(name)
    });
    found.max_by_key(|it| it.raft_id == own).ok_or_else(|| {
        format!(
            "server {name:?} is not in this server's peer set, which has {}; a new server joins after the recovery",
            names(current.members.iter())
        )
    })
}

fn names<'m>(members: impl Iterator<Item = &'m Member>) -> String {
    let names: Vec<String> = members.map(name).collect();
    names.join(", ")
}

fn name(member: &Member) -> String {
    member.name.escape_debug().to_string()
}

fn peer_table(peers: &PeerSet) -> String {
    let heading = ["Node", "ID", "Raft ID", "Address", "Suffrage"];
    let mut rows = vec![heading.map(String::from).to_vec()];
    rows.extend(peers.members.iter().map(|member| {
        vec![
            name(member),
            member.node_id.to_string(),
            member.raft_id.to_string(),
            member.address.escape_debug().to_string(),
            if member.voter { "voter" } else { "non-voter" }.to_owned(),
        ]
    }));
    columns(&rows)
}

fn describe_server(identity: &Identity, current: &PeerSet, logs: &[Recovered]) -> String {
    let heading = [
        "Shard",
        "Term",
        "Last Index",
        "Last Term",
        "Commit Index",
        "Snapshot Index",
    ];
    let mut rows = vec![heading.map(String::from).to_vec()];
    let mut damage = String::new();
    for (no, log) in logs.iter().enumerate() {
        for at in &log.report.corrupt {
            damage += &format!("Damage in log-{no}: {at}\n");
        }
        for (shard, found) in &log.shards {
            let state = found.checkpoint.hard_state;
            rows.push(vec![
                shard.to_string(),
                state.term.to_string(),
                found.last_index.to_string(),
                found.last_term.to_string(),
                state.commit.to_string(),
                found.checkpoint.snapshot_index.to_string(),
            ]);
            for gap in &found.gaps {
                let first = gap.first;
                damage += &format!("Shard {shard}: entries are missing from index {first}\n");
            }
            if found.hard_state_in_doubt {
                damage += &format!("Shard {shard}: its term, vote or last entries may be lost\n");
            }
        }
    }
    let own = identity.server_id();
    format!(
        "Cluster: {} in {}\nServer:  {} (node ID {}, Raft ID {own})\n\nCurrent peer set:\n{}\n{}{damage}",
        current.cluster_id,
        identity.datacenter,
        current.member(own).map_or("not a member".into(), name),
        identity.node_id,
        peer_table(current),
        columns(&rows),
    )
}

fn describe_recovery(
    current: &PeerSet,
    forced: &PeerSet,
    own: ServerId,
    logs: &[Recovered],
) -> String {
    let members = current.members.iter();
    let left_out = names(members.filter(|it| forced.member(it.raft_id).is_none()));
    let others = names(forced.members.iter().filter(|it| it.raft_id != own));
    let mut out = format!("Peer set after the recovery:\n{}\n", peer_table(forced));
    for (shard, found) in logs.iter().flat_map(|log| &log.shards) {
        let (commit, last) = (found.checkpoint.hard_state.commit, found.last_index);
        if !left_out.is_empty() {
            out += &format!(
                "Shard {shard}: writes after index {last} are lost if only left-out servers have them, even if \
                 they were acknowledged.\n"
            );
        }
        if commit < last {
            out += &format!(
                "Shard {shard}: entries {} to {last} are not known to be committed, and may become committed even \
                 if their writes failed. Left-out servers may have committed other entries in their place.\n",
                commit.0 + 1
            );
        }
    }
    if !left_out.is_empty() {
        out += &format!(
            "Warning: left out: {left_out}. These servers must stay down, or they may form a second cluster. \
             Keep their data directories until you have checked the recovered data; they can join again with empty \
             ones.\n"
        );
    }
    if !others.is_empty() {
        out += &format!(
            "Warning: run this command with the same list on {others}. No leader is elected until all listed \
             servers run with it.\n"
        );
    }
    out
}

/// Writes the file, unless this is a dry run. Returns the outcome in words.
fn store(data_dir: &Path, listed: &[Listed], dry_run: bool) -> Result<String, CliError> {
    let path = data_dir.join(PEERS_FILE);
    let failed = |error: io::Error| {
        in_path(&path)(&format!(
            "{error}; check the data directory's owner, permissions and free space"
        ))
    };
    let differs = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => false,
        read => parse(&read.map_err(failed)?).as_deref() != Ok(listed),
    };
    if !dry_run {
        let mut json = serde_json::to_vec_pretty(listed).expect("a list is plain data");
        json.push(b'\n');
        curia_io::owned_dir::replace_file(data_dir, PEERS_FILE, &json).map_err(failed)?;
    }
    let path = path.display();
    let next = "Start the server to apply it, or delete it to cancel the recovery.";
    Ok(match (dry_run, differs) {
        (true, false) => format!("Dry run: {path} was not written."),
        (true, true) => format!("Dry run: {path} has another list, and would be replaced."),
        (false, false) => format!("Wrote {path}. {next}"),
        (false, true) => format!("Replaced {path}, which had another list. {next}"),
    })
}

#[cfg(test)]
mod tests;
