//! Builds one validated [`AgentConfig`] from configuration files and flags.
//!
//! ```text
//! flags          the flags of `curia agent`
//! sources        the files to read, their order and their format
//!   tree           JSON and HCL as one tree, indexed by key
//! layer          the merged values, each with its origin: later ones win, lists are appended
//!   secrets        secrets in files and in the environment
//! check          the fields that `curia_config` declares as computed, and the combinations of values
//!   addresses      addresses to listen on and to join
//!     templates      address templates
//!     interfaces     this machine's addresses
//!   by_ip_version  advertise_addr_ipv6, …
//!   http_options   the names and the header limit of HTTP
//!   membership     read_replica, leave_on_terminate, …
//!   options        acl, telemetry, …
//!   tokens         the text of ACL tokens
//!   dns            the DNS interface
//!   security       tls, server_port_tls, insecure
//!   cluster_key    encrypt, and the other sources of the key
//!   protection     what protects the server port
//!   server_port    whether the agent may start with that protection
//!     last_start     what the data directory records
//!   audit          the audit log
//!   standby        the move from Consul
//!   definitions    services and checks
//!   scripts        script checks
//!   watches        watch definitions
//!   entries        config entries
//!   unsupported    Consul's keys whose lack of effect may matter
//! overrides      the settings that lose to a file of `curia cluster`
//! warnings       the warnings, and the settings that `curia status` reports
//! ```
//!
//! Sources are applied in this order: files as given, `-set`, flags, `-hcl`. Each error names the origin
//! of the value and the remedy, and all errors are reported together.

pub(crate) mod addresses;
mod audit;
mod by_ip_version;
mod check;
pub(crate) mod cluster_key;
mod definitions;
pub(crate) mod depths;
mod dns;
mod entries;
pub(crate) mod flags;
mod host;
mod http_options;
pub(crate) mod interfaces;
mod join_programs;
mod last_start;
mod layer;
mod membership;
mod options;
pub(crate) mod overrides;
mod protection;
mod scripts;
mod secrets;
mod security;
mod server_port;
mod sinks;
pub(crate) mod sources;
mod standby;
mod templates;
mod tokens;
mod tree;
mod unsupported;
mod wan;
mod warnings;
mod watches;

use std::path::{Path, PathBuf};

pub(crate) use check::Purpose;
use check::check;
use curia_config::{
    AgentConfig,
    keys::{KEYS, Kind},
};
use curia_definitions::registration::ServiceDefinition;
use definitions::{Findings, definitions};
use flags::{AgentFlags, FOREIGN_FLAGS};
use layer::Layer;
use sources::Format;
pub(crate) use sources::Named;
pub(crate) use watches::watch_of_agent;

/// A mistake. Its text names flag, or file and key, and says what to do. What it quotes may be a misplaced secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", wire::secret::hide(.0))]
pub(crate) struct ConfigError(pub(crate) String);

/// Reads a document in HCL, or in JSON if it opens with a brace, as configuration files are read.
pub(crate) fn parse_hcl(text: &str) -> Result<serde_json::Value, String> {
    sources::parse(text, Format::Hcl).map(|tree| tree.value)
}

/// Refuses a `.json` file that is not JSON, as the agent does, unless it is HCL.
pub(crate) fn check_json(path: &Path, text: &str) -> Result<(), String> {
    match Format::of(path) {
        Some(Format::Json) if !sources::is_hcl(text) => {
            sources::parse(text, Format::Json).map(drop)
        }
        _ => Ok(()),
    }
}

/// The services that a text defines as a configuration file would, and the warnings.
pub(crate) fn services(
    text: &str,
) -> Result<(Vec<ServiceDefinition>, Vec<String>), Vec<ConfigError>> {
    let tree = sources::parse(text, Format::Hcl).map_err(|why| vec![ConfigError(why)])?;
    let mut layer = Layer::default();
    layer.set_tree(tree, &|key| key.to_string());
    let mut out = Findings {
        errors: std::mem::take(&mut layer.errors),
        warnings: std::mem::take(&mut layer.warnings),
    };
    let found = definitions(&layer, &mut out);
    match out.errors.is_empty() {
        true => Ok((found.services, out.warnings.texts)),
        false => Err(out.errors),
    }
}

/// The files at some paths: of a directory those that the agent would read.
pub(crate) fn files_at(paths: &[String]) -> Result<Vec<String>, ConfigError> {
    let mut files = Vec::new();
    for path in paths {
        let found = sources::files_at(path.into())?;
        files.extend(found.iter().map(|file| file.display().to_string()));
    }
    Ok(files)
}

/// The files that a command line names, in order, each with its content. Adds to `warnings`.
pub(crate) fn documents(
    given: &flags::Sources,
    warnings: &mut Vec<String>,
) -> Result<Vec<(PathBuf, serde_json::Value)>, Vec<ConfigError>> {
    let format = given.config_format.as_deref().map(Format::parse);
    let format = format.transpose().map_err(|error| vec![error])?;
    let (mut documents, mut errors) = (Vec::new(), Vec::new());
    for named in &given.named {
        errors.extend(sources::read(named, format, warnings, |path, tree| {
            documents.push((path.to_owned(), tree.value));
        }));
    }
    match errors.is_empty() {
        true => Ok(documents),
        false => Err(errors),
    }
}

/// Makes a configuration of the flags and the files that they name, or says all that is wrong.
pub(crate) fn build(flags: &AgentFlags, purpose: Purpose) -> Result<AgentConfig, Vec<ConfigError>> {
    let mut layer = Layer::default();
    let format = format(flags.sources.config_format.as_deref(), &mut layer);
    read(&flags.sources.named, format, &mut layer);
    for pair in &flags.set {
        layer.set_pair(pair);
    }
    take_flags(&mut layer, flags);
    for text in &flags.hcl {
        match sources::parse(text, Format::Hcl) {
            Ok(tree) => layer.set_tree(tree, &|key| format!("-hcl: {key}")),
            Err(why) => layer.errors.push(ConfigError(format!("-hcl: {why}"))),
        }
    }
    check(layer, purpose)
}

/// Checks files and directories as [`build`] does when no other flag is given.
pub(crate) fn validated(
    paths: &[PathBuf],
    config_format: Option<&str>,
) -> Result<AgentConfig, Vec<ConfigError>> {
    let mut layer = Layer::default();
    let format = format(config_format, &mut layer);
    read(&unflagged(paths), format, &mut layer);
    layer.warnings.extend(overrides::warnings(paths));
    check(layer, Purpose::Validate)
}

/// The `data_dir` of these files and directories, whatever else is wrong with them.
pub(crate) fn data_dir_in(paths: &[PathBuf]) -> Option<PathBuf> {
    let mut layer = Layer::default();
    read(&unflagged(paths), None, &mut layer);
    Some(layer.nonempty_text("data_dir")?.value.into())
}

fn unflagged(paths: &[PathBuf]) -> Vec<Named> {
    let named = |path: &PathBuf| Named {
        flag: "",
        path: path.clone(),
    };
    paths.iter().map(named).collect()
}

/// Checks the text of one file for itself.
#[cfg(feature = "fuzzing")]
pub(crate) fn of_text(text: &str, hcl: bool) -> Result<Vec<String>, Vec<ConfigError>> {
    let mut layer = Layer::default();
    let format = if hcl { Format::Hcl } else { Format::Json };
    match sources::parse(text, format) {
        Ok(tree) => layer.set_tree(tree, &|key| format!("file: {key}")),
        Err(why) => layer.errors.push(ConfigError(why)),
    }
    check(layer, Purpose::Validate).map(|config| config.warnings)
}

fn format(text: Option<&str>, layer: &mut Layer) -> Option<Format> {
    match Format::parse(text?) {
        Ok(format) => Some(format),
        Err(error) => {
            layer.errors.push(error);
            None
        }
    }
}

fn read(named: &[Named], format: Option<Format>, layer: &mut Layer) {
    for named in named {
        let mut warnings = Vec::new();
        let errors = sources::read(named, format, &mut warnings, |path: &Path, tree| {
            layer.set_tree(tree, &|key| format!("{}: {key}", path.display()));
        });
        let mut watched = named.path.clone();
        watched.extend(format.map(|_| curia_config::watched::ALL_IN));
        layer.paths.push(watched);
        layer.warnings.extend(warnings);
        layer.errors.extend(errors);
    }
}

fn take_flags(layer: &mut Layer, flags: &AgentFlags) {
    layer.dev = flags.dev.unwrap_or(false);
    let shown = |flag: &Option<bool>| flag.map(|flag| flag.to_string());
    let given: [(&'static str, &str, Option<String>); _] = [
        ("server", "-server", shown(&flags.server)),
        ("bootstrap", "-bootstrap", shown(&flags.bootstrap)),
        (
            "bootstrap_expect",
            "-bootstrap-expect",
            flags.bootstrap_expect.clone(),
        ),
        (
            "retry_interval",
            "-retry-interval",
            flags.retry_interval.clone(),
        ),
        ("node_name", "-node", flags.node.clone()),
        ("node_id", "-node-id", flags.node_id.clone()),
        ("bind_addr", "-bind", flags.bind.clone()),
        ("advertise_addr", "-advertise", flags.advertise.clone()),
        ("client_addr", "-client", flags.client.clone()),
        ("ports.http", "-http-port", flags.http_port.clone()),
        ("ports.server", "-server-port", flags.server_port.clone()),
        ("data_dir", "-data-dir", flags.data_dir.clone()),
        ("datacenter", "-datacenter", flags.datacenter.clone()),
        ("log_level", "-log-level", flags.log_level.clone()),
        ("executors", "-executors", flags.executors.clone()),
        (
            "crossing_batch_max",
            "-crossing-batch-max",
            flags.crossing_batch_max.clone(),
        ),
        ("shards", "-shards", flags.shards.clone()),
        ("pid_file", "-pid-file", flags.pid_file.clone()),
    ];
    for (key, flag, text) in given {
        if let Some(text) = text {
            layer.set_flag(key, flag, text);
        }
    }
    let lists = [
        ("retry_join", "-retry-join", &flags.retry_join),
        ("retry_join_wan", "-retry-join-wan", &flags.retry_join_wan),
        ("shard_depth", "-shard-depth", &flags.shard_depth),
        ("node_meta", "-node-meta", &flags.node_meta),
        ("ui_config.enabled", "-ui", &flags.ui),
    ];
    for (key, flag, texts) in lists {
        for text in texts {
            layer.set_flag(key, flag, text.clone());
        }
    }
    for (at, text) in &flags.foreign.0 {
        let (flag, key, _) = FOREIGN_FLAGS[*at];
        layer.set_flag(key, &format!("-{flag}"), text.clone());
    }
}

/// The keys of configuration files, for `curia agent -help`: those that are read.
pub(crate) fn keys_read() -> impl Iterator<Item = &'static str> {
    let is_read = |kind: &Kind| {
        !matches!(
            kind,
            Kind::Object | Kind::Ignored | Kind::Unsupported(_) | Kind::Protection | Kind::Old(_)
        )
    };
    KEYS.iter()
        .filter(move |(_, kind)| is_read(kind))
        .map(|(key, _)| *key)
}
