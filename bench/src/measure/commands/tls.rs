//! `curia-bench tls`: the CPU time of a put on protected clusters, as a ratio to plain text.
//!
//! Three clusters take short turns: one in plain text, one with only a cluster key, and one with all that
//! `curia cluster` installs. The load is that of `curia benchmark`, at the leader's HTTP or HTTPS address.

use std::{sync::Arc, thread::sleep, time::Duration};

use clap::{Args, value_parser};
use curia_harness::{HTTP_PORT, acl, flags};
use curia_load::{
    Address,
    benchmark::{Agent, Protocol},
};
use curia_tls::Connector;
use serde_json::{Value, json};

use crate::{
    Result,
    harness::{
        cluster::{Cluster, curia, pki::Pki, secured::SERVER_NAME, wait_until},
        command::{Common, CuriaBinary, CuriaFlags},
        guard::Scratch,
        http::Api,
        report::table::cells,
    },
    measure::{
        counters::Meter,
        load::{Ledger, Load, Op, Shape, Until, Unwatched, rung},
        run::Run,
        runner::{Runner, ratios},
        slice::Slice,
    },
};

const SERVERS: usize = 3;
const HTTPS_PORT: u16 = 8501;
/// The token of the load, which may write only its keys.
const TOKEN: &str = "b0000000-0000-4000-8000-000000000002";
const RECOVERY_TOKEN: &str = "b0000000-0000-4000-8000-000000000003";
const REQUEST_MAX: Duration = Duration::from_secs(15);
const SLICE_TIME: Duration = Duration::from_millis(200);
/// Follows a slice's last reply, so that the work of the followers and of the audit log's thread counts.
const SETTLE_TIME: Duration = Duration::from_millis(10);
/// Rounds that fill the watch history and format the segments.
const WARM_UP_ROUNDS: usize = 4;

/// The protocol, the bytes of a value, the requests in flight, and the keys.
const LOADS: [(Protocol, usize, usize, usize); 4] = [
    (Protocol::Native, 256, 256, 1024),
    (Protocol::Http, 256, 256, 1024),
    (Protocol::Native, 64 << 10, 32, 32),
    (Protocol::Http, 64 << 10, 32, 32),
];
const SETUPS: [&str; 3] = ["plain text", "cluster key", "curia cluster"];

/// A cluster, the load on it, and its keys.
type Generator<'a> = (&'a Cluster, Box<dyn Load>, Ledger);

/// Options of the subcommand.
#[derive(Args, Debug)]
#[command(mut_arg("flags", |arg| arg.default_value("default")))]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    server: CuriaFlags,
    /// Slices of 0.2 s for each load and cluster.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(1..))]
    rounds: u16,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let product = options.curia.product()?;
    let mut run = Run::new(&options.common, "tls")?;
    let files = Scratch::create(run.site.data_dir(), "tls", false)?;
    let pki = Pki::create(product.binary(), files.path())?;
    let protections = [
        None,
        Some(flags::CLUSTER_KEY.to_owned()),
        Some(pki.config_flag("server", production())?),
    ];
    let mut clusters = Vec::new();
    for (at, protection) in protections.into_iter().enumerate() {
        let mut flags = options.server.flags.clone();
        flags.0.extend(protection);
        // Early snapshots keep the nine logs short.
        let settings = [
            "raft_snapshot_interval=5s",
            "raft_snapshot_threshold=500",
            "log.segment_mb=16",
            "limits.http_max_conns_per_client=2000",
        ];
        flags.0.extend(settings.map(|text| format!("-set={text}")));
        clusters.push(run.cluster(at, &product, &flags, SERVERS)?);
    }
    create_token(&mut clusters[2])?;
    let connectors = [None, None, Some(pki.connector()?)];
    let title = format!("Puts on {SERVERS} servers with {}", options.server.flags);
    for (protocol, value_bytes, in_flight, keys) in LOADS {
        let name = format!("{protocol:?}").to_lowercase();
        let shape = Shape {
            key_bytes: 64,
            value_bytes,
            keys,
        };
        let mut generators: Vec<Generator<'_>> = Vec::new();
        for (cluster, connector) in clusters.iter_mut().zip(&connectors) {
            let mut load = leader(cluster, connector.clone())?.load(protocol)?;
            load.connect(in_flight)?;
            generators.push((&*cluster, load, Ledger::new(shape)?));
        }
        let rung = rung(Op::Put, in_flight, Until::Time(SLICE_TIME));
        let take = |(cluster, load, ledger): &mut Generator<'_>| {
            Meter::of(cluster.pids()).measure(|| {
                let outcome = load.run(&rung, ledger, &mut Unwatched)?;
                cluster.check_succeeded(&outcome)?;
                sleep(SETTLE_TIME);
                Ok(outcome)
            })
        };
        let scenario = format!("{name}, {value_bytes} bytes");
        let runner = Runner::new(options.rounds.into());
        run.alternate(
            &scenario,
            Runner::new(WARM_UP_ROUNDS),
            &mut generators,
            take,
        )?;
        let slices = run.alternate(&scenario, runner, &mut generators, take)?;
        for (setup, own) in SETUPS.into_iter().zip(&slices) {
            let cpu_us = Vec::from_iter(own.iter().map(Slice::cpu_us));
            run.report.raw(&json!({"protocol": name, "value_bytes": value_bytes, "setup": setup, "cpu_us": cpu_us}));
            // The ratio is that of the totals, because a median would leave out the rotations of the audit log.
            let (total, plain) = (Slice::total(own), Slice::total(&slices[0]));
            let cells = cells! {
                "protocol" => name,
                "value bytes" => value_bytes,
                "in flight" => in_flight,
                "set-up" => setup,
                "per s" => total.rate(),
                "CPU µs" => total.cpu_us(),
                "CPU ratio" => total.cpu_us().zip(plain.cpu_us()).map(|(own, plain)| own / plain),
                "ratio of a round" => ratios(own, &slices[0], Slice::cpu_us),
            };
            run.row(&title, cells);
        }
    }
    check_audit_log(&clusters[2])?;
    run.note(
        "CPU time is that of all servers for one put, as a mean over all slices. `curia cluster` has mutual TLS \
         between the servers, HTTPS, ACLs and the audit log, which has dropped no event.",
    );
    run.finish()
}

/// The settings of `curia cluster` that a put passes, apart from the certificates and the cluster key.
fn production() -> Value {
    let tokens = json!({"initial_management": acl::ROOT, "agent": acl::ROOT, "agent_recovery": RECOVERY_TOKEN});
    let mut config = acl::config(tokens);
    config["ports"] = json!({"https": HTTPS_PORT});
    config["telemetry"] = json!({"prometheus_retention_time": "60s", "disable_hostname": true});
    config["audit"] =
        json!({"enabled": true, "writes_only": true, "omit_renewals": true, "omit_starts": true});
    config
}

fn as_root(cluster: &Cluster, at: usize, method: &str, path: &str, body: &Value) -> Result<Value> {
    Api::new(cluster.http_addresses()[at], REQUEST_MAX).call_once(method, path, acl::ROOT, body)
}

fn create_token(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.wait_ready()?;
    let put = |path, body: &Value| as_root(cluster, leader, "PUT", path, body);
    let policy = json!({"Name": "bench", "Rules": r#"key_prefix "bench/" { policy = "write" }"#});
    wait_until("a policy", || put("acl/policy", &policy).map(Some))?;
    let token = json!({"SecretID": TOKEN, "Description": "The load generator", "Policies": [{"Name": "bench"}]});
    put("acl/token", &token).map(drop)
}

/// The leader's address. With `connector` it is that of HTTPS, and the requests have [`TOKEN`].
fn leader(cluster: &mut Cluster, connector: Option<Connector>) -> Result<Arc<Agent>> {
    let position = cluster.wait_ready()?;
    let (port, token) = match connector {
        Some(_) => (HTTPS_PORT, format!("X-Consul-Token: {TOKEN}\r\n")),
        None => (HTTP_PORT, String::new()),
    };
    let address = cluster.nodes()[position].at(port);
    Ok(Arc::new(Agent {
        address: Address::Tcp(address),
        tls: connector.map(|connector| (connector, SERVER_NAME.to_owned())),
        base_path: String::new(),
        query: String::new(),
        headers: format!("Host: {address}\r\n{token}"),
    }))
}

/// Fails if events were dropped, which would have cost less.
fn check_audit_log(cluster: &Cluster) -> Result<()> {
    for at in 0..SERVERS {
        let metrics = as_root(cluster, at, "GET", "agent/metrics", &Value::Null)?;
        let dropped = curia::Metrics(metrics).get("curia.audit.dropped");
        if dropped != Some(0.0) {
            let what =
                format!("curia.audit.dropped is {dropped:?} instead of 0; use a faster disk");
            return Err(cluster.failure(&what));
        }
    }
    Ok(())
}
