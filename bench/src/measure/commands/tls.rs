//! `curia-bench tls`: the cost of TLS on every connection.
//!
//! This is a preset of `curia-bench pairs`, for both protocols. The second cluster verifies certificates
//! in both directions, between its servers and from the load generator, and has a cluster key.

use clap::Args;
use curia_tls::Connector;
use serde_json::json;

use super::pairs::Pairs;
use crate::{
    Result,
    harness::{
        cluster::{
            curia::{KvDialect, SERVER_PORT},
            pki::Pki,
        },
        command::{Common, CuriaBinary, CuriaFlags, LadderOptions, Progress, ShapeOptions},
        guard::Scratch,
    },
    measure::{
        load::{Frames, Http, Load, Mux},
        subject::{Protocol, Subject},
    },
};

const HTTPS_PORT: u16 = 8501;
const SERVER_NAME: &str = "server.dc1.consul";

/// Options of the subcommand.
#[derive(Args, Debug)]
#[command(
    mut_arg("in_flight", |arg| arg.default_value("256")),
    mut_arg("seconds", |arg| arg.default_value("2"))
)]
pub struct Options {
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    curia: CuriaBinary,
    #[command(flatten)]
    server: CuriaFlags,
    #[command(flatten)]
    shape: ShapeOptions,
    #[command(flatten)]
    ladder: LadderOptions,
    /// Servers of each cluster.
    #[arg(long, default_value_t = 3)]
    servers: usize,
    /// Number of pairs of runs, with and without TLS, for each protocol.
    #[arg(long, default_value_t = 8)]
    pairs: usize,
}

/// Runs it.
pub fn run(options: &Options) -> Result<()> {
    let pairs = Pairs::new(&options.ladder, options.pairs)?;
    let product = options.curia.product()?;
    let site = options.common.site()?;
    let mut report = options.common.report("tls", &site);
    let mut progress = Progress::new();
    let files = Scratch::create(site.data_dir(), "tls", false)?;
    let pki = Pki::create(product.binary(), files.path())?;
    let config_flag = pki.config_flag("server", json!({"ports": {"https": HTTPS_PORT}}))?;
    let connector = pki.connector()?;
    let mut secured = options.server.flags.clone();
    secured.0.push(config_flag);
    let mut subjects = Vec::new();
    for (at, flags) in [&options.server.flags, &secured].into_iter().enumerate() {
        progress.say(format!("start cluster {}", at + 1));
        let (shape, place) = (options.shape.shape(), site.place().beside(at));
        let (product, servers) = (product.clone(), options.servers);
        let mut subject =
            Subject::start_with(product, flags, Protocol::Http, servers, shape, &place)?;
        subject.fill(&mut progress)?;
        subjects.push(subject);
    }
    for protocol in [Protocol::Native, Protocol::Http] {
        subjects[0].switch(protocol)?;
        let load = encrypted_load(&mut subjects[1], protocol, connector.clone())?;
        subjects[1].set_load(load)?;
        let title = format!(
            "{:?} over {}, {} servers, {} pairs: with TLS (after) to without (before)",
            options.ladder.op,
            protocol.name(),
            options.servers,
            options.pairs,
        );
        let table = pairs.measure(title, &mut subjects, &mut progress, |row| {
            report.raw(&json!({"protocol": protocol, "pair": row}));
        })?;
        report.table(table);
    }
    progress.clear();
    report.note(format!("{}.", options.shape.shape()));
    report.note(
        "Figures are medians over the pairs. CPU time is per operation: of all servers together, and \
         of the load generator with TLS, which shares the processors with the servers.",
    );
    options.common.finish(&report)
}

fn encrypted_load(
    subject: &mut Subject,
    protocol: Protocol,
    connector: Connector,
) -> Result<Box<dyn Load>> {
    let nodes = subject.cluster().nodes();
    let at = |port| nodes.iter().map(|node| node.at(port)).collect();
    Ok(match protocol {
        Protocol::Native => {
            Box::new(Mux::new(Frames, at(SERVER_PORT))?.with_tls(connector, SERVER_NAME))
        }
        Protocol::Http => {
            Box::new(Mux::new(Http(KvDialect), at(HTTPS_PORT))?.with_tls(connector, SERVER_NAME))
        }
    })
}
