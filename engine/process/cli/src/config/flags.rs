//! The flags of `curia agent`, including those that clap's derive cannot describe.
//!
//! `-config-file` and `-config-dir` form one list, because their order decides precedence. Consul's flags
//! for features that curia lacks (or offers only as a configuration key) are treated as the corresponding
//! keys, so a start script works unchanged and gets the key's warning. The help shows those in [`FLAG_HELP`].

use std::{collections::BTreeSet, path::PathBuf};

use clap::{Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches};
use curia_collections::ColdSort;

use super::{Named, keys_read};

/// `-config-file`, `-config-dir` and `-config-format`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sources {
    /// In the order given.
    pub(crate) named: Vec<Named>,
    pub(crate) config_format: Option<String>,
}

impl Args for Sources {
    fn augment_args(command: Command) -> Command {
        let named = |long: &'static str, value, help| {
            Arg::new(long)
                .long(long)
                .value_name(value)
                .action(ArgAction::Append)
                .help(help)
        };
        command
            .arg(named(
                "config-file",
                "FILE",
                "Configuration file with Consul's keys, in JSON or HCL according to its \
                 extension. Repeatable: later values override earlier ones, lists are appended, \
                 and flags override files",
            ))
            .arg(named(
                "config-dir",
                "DIR",
                "Directory from which all *.json and *.hcl files are loaded, in name order. Repeatable",
            ))
            .arg(
                Arg::new("config-format")
                    .long("config-format")
                    .value_name("FORMAT")
                    .help("Parses all files as json or hcl, regardless of their extensions"),
            )
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Sources {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let mut named = Vec::new();
        for (long, flag) in [
            ("config-file", "-config-file"),
            ("config-dir", "-config-dir"),
        ] {
            let places = matches.indices_of(long).into_iter().flatten();
            let paths = matches.get_many::<String>(long).into_iter().flatten();
            for (place, path) in places.zip(paths) {
                let path = PathBuf::from(path);
                named.push((place, Named { flag, path }));
            }
        }
        named.cold_sort_by_key(|(place, _)| *place);
        Ok(Self {
            named: named.into_iter().map(|(_, named)| named).collect(),
            config_format: matches.get_one::<String>("config-format").cloned(),
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Consul's flags that are taken as keys: flag, key, and whether the flag needs no value.
pub(crate) const FOREIGN_FLAGS: &[(&str, &str, bool)] = &[
    ("advertise-wan", "advertise_addr_wan", false),
    (
        "allow-write-http-from",
        "http_config.allow_write_http_from",
        false,
    ),
    ("alt-domain", "alt_domain", false),
    ("auto-reload-config", "auto_reload_config", true),
    ("check_output_max_size", "check_output_max_size", false),
    ("default-query-time", "default_query_time", false),
    ("disable-host-node-id", "disable_host_node_id", true),
    ("disable-keyring-file", "disable_keyring_file", true),
    ("dns-port", "ports.dns", false),
    ("domain", "domain", false),
    (
        "enable-local-script-checks",
        "enable_local_script_checks",
        true,
    ),
    ("enable-script-checks", "enable_script_checks", true),
    ("encrypt", "encrypt", false),
    ("grpc-port", "ports.grpc", false),
    ("grpc-tls-port", "ports.grpc_tls", false),
    ("https-port", "ports.https", false),
    ("join", "start_join", false),
    ("join-wan", "start_join_wan", false),
    ("log-file", "log_file", false),
    ("log-json", "log_json", true),
    ("log-rotate-bytes", "log_rotate_bytes", false),
    ("log-rotate-duration", "log_rotate_duration", false),
    ("log-rotate-max-files", "log_rotate_max_files", false),
    ("max-query-time", "max_query_time", false),
    ("non-voting-server", "non_voting_server", true),
    ("partition", "partition", false),
    ("primary-gateway", "primary_gateways", false),
    ("protocol", "protocol", false),
    ("raft-protocol", "raft_protocol", false),
    ("read-replica", "read_replica", true),
    ("recursor", "recursors", false),
    ("rejoin", "rejoin_after_leave", true),
    ("retry-interval-wan", "retry_interval_wan", false),
    ("retry-max", "retry_max", false),
    ("retry-max-wan", "retry_max_wan", false),
    ("segment", "segment", false),
    ("serf-lan-allowed-cidrs", "serf_lan_allowed_cidrs", false),
    ("serf-lan-bind", "serf_lan", false),
    ("serf-lan-port", "ports.serf_lan", false),
    ("serf-wan-allowed-cidrs", "serf_wan_allowed_cidrs", false),
    ("serf-wan-bind", "serf_wan", false),
    ("serf-wan-port", "ports.serf_wan", false),
    ("syslog", "enable_syslog", true),
    ("ui-content-path", "ui_content_path", false),
    ("ui-dir", "ui_dir", false),
];

/// The flags of [`FOREIGN_FLAGS`] that the help shows: flag, name of the value, and text.
const FLAG_HELP: &[(&str, &str, &str)] = &[
    (
        "advertise-wan",
        "IP",
        "IP address at which other datacenters reach this server [default: the -advertise address]",
    ),
    ("alt-domain", "DOMAIN", "A second domain for DNS queries"),
    (
        "auto-reload-config",
        "BOOL",
        "Reloads when a configuration or TLS file changes",
    ),
    ("syslog", "BOOL", "Sends the log to syslog, too"),
    (
        "dns-port",
        "PORT",
        "Port for DNS queries; -1 disables it [default: 8600]",
    ),
    (
        "domain",
        "DOMAIN",
        "Domain for DNS queries [default: consul.]",
    ),
    (
        "enable-local-script-checks",
        "BOOL",
        "Allows script checks in configuration files",
    ),
    (
        "enable-script-checks",
        "BOOL",
        "Allows script checks, also from the HTTP API, whose callers can then run programs",
    ),
    (
        "encrypt",
        "KEY",
        "Cluster key from `curia keygen`. Other users can see it in the process list, so prefer the variable CURIA_CLUSTER_KEY",
    ),
    (
        "https-port",
        "PORT",
        "Port of the HTTP API over TLS [default: none]",
    ),
    (
        "log-file",
        "FILE",
        "File that gets the log, in addition to standard output",
    ),
    ("log-json", "BOOL", "Writes the log as JSON lines"),
    ("read-replica", "BOOL", "Keeps this server a non-voter"),
    (
        "recursor",
        "ADDR",
        "DNS server for names outside the domain. Repeatable",
    ),
];

/// Columns of the list of keys in the help.
const HELP_WIDTH: usize = 90;

/// Those that were given: which of the table, and the value.
#[derive(Clone, Debug, Default)]
pub(crate) struct ForeignFlags(pub(crate) Vec<(usize, String)>);

impl Args for ForeignFlags {
    fn augment_args(command: Command) -> Command {
        FOREIGN_FLAGS
            .iter()
            .fold(command, |command, (flag, _, bare)| {
                let arg = Arg::new(*flag).long(*flag).action(ArgAction::Append);
                let arg = match FLAG_HELP.iter().find(|(shown, ..)| shown == flag) {
                    Some((_, value, help)) => arg.value_name(*value).help(*help),
                    None => arg.hide(true),
                };
                command.arg(match bare {
                    true => arg
                        .num_args(0..=1)
                        .require_equals(true)
                        .default_missing_value("true"),
                    false => arg,
                })
            })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ForeignFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let given = |(at, (flag, ..)): (usize, &(&str, _, _))| {
            let values = matches.get_many::<String>(flag).into_iter().flatten();
            values.map(|value| (at, value.clone())).collect::<Vec<_>>()
        };
        Ok(Self(
            FOREIGN_FLAGS.iter().enumerate().flat_map(given).collect(),
        ))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// The end of the help: which keys of configuration files are read.
pub(crate) fn keys_help() -> String {
    let mut text = String::from("Configuration keys that curia supports:");
    let mut room = 0;
    for key in BTreeSet::from_iter(keys_read()) {
        let needed = key.len() + 2;
        if needed > room {
            text.push_str("\n ");
            room = HELP_WIDTH;
        }
        room -= needed;
        text.push(' ');
        text.push_str(key);
        text.push(',');
    }
    text.pop();
    text.push_str(
        "\n\nConsul's other keys are accepted with a warning, except auto_config, which is an error.\n\
         Consul's other flags are treated as the corresponding keys.",
    );
    text
}

/// Runs a server or a client agent.
///
/// A server needs -data-dir and a way to create or find its cluster. A single server:
///
///   curia agent -server -bootstrap -data-dir=/var/lib/curia -bind=10.0.0.1
///
/// Three servers (run this on each, with its own -bind and -node):
///
///   curia agent -server -bootstrap-expect=3 -data-dir=/var/lib/curia \
///         -bind=10.0.0.1 -node=s1 -retry-join=10.0.0.1,10.0.0.2,10.0.0.3
///
/// A further server for a running cluster (with -read-replica it never becomes a voter):
///
///   curia agent -server -data-dir=/var/lib/curia -bind=10.0.0.4 -node=s4 -retry-join=10.0.0.1
///
/// A client agent, which forwards to the servers:
///
///   curia agent -data-dir=/var/lib/curia -bind=10.0.1.1 -retry-join=10.0.0.1
///
/// A stopped or killed server needs only its data directory to restart. SIGINT and SIGTERM shut it
/// down cleanly. SIGHUP and `curia reload` make it reload its configuration files.
#[derive(Args, Clone, Debug, Default)]
#[command(verbatim_doc_comment, after_long_help = keys_help())]
pub(crate) struct AgentFlags {
    /// Development mode: runs a single server on 127.0.0.1 that is ready immediately. Its data is kept
    /// in a temporary directory and deleted on exit. With -join or -retry-join, it is a client agent.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true, value_name = "BOOL")]
    pub(crate) dev: Option<bool>,
    /// Runs as a server. Without this flag and without -dev, the agent is a client that forwards requests to
    /// the servers of -retry-join.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true, value_name = "BOOL")]
    pub(crate) server: Option<bool>,
    /// Creates a single-server cluster if this server has no data yet. Use it on at most one server of
    /// a cluster.
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true, value_name = "BOOL")]
    pub(crate) bootstrap: Option<bool>,
    /// Creates a cluster as soon as N servers without data have found each other. All that set it must
    /// use the same N. Cannot be combined with -bootstrap.
    #[arg(long, value_name = "N")]
    pub(crate) bootstrap_expect: Option<String>,
    /// Address of another server, HOST or HOST:PORT, retried until it responds. Repeatable, or a
    /// comma-separated list. The port defaults to this server's -server-port.
    #[arg(long, value_name = "ADDR", action = ArgAction::Append)]
    pub(crate) retry_join: Vec<String>,
    /// Address of a server in another datacenter, HOST or HOST:PORT, retried until it responds.
    /// Repeatable, or a comma-separated list.
    #[arg(long, value_name = "ADDR", action = ArgAction::Append)]
    pub(crate) retry_join_wan: Vec<String>,
    /// Minimum time between log messages about a -retry-join address that cannot be resolved or does
    /// not respond. The address itself is retried several times a second until a cluster is found
    /// [default: 30s]
    #[arg(long, value_name = "DURATION")]
    pub(crate) retry_interval: Option<String>,
    /// Name of this server, unique in its cluster [default: host name]
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// ID of this server, a UUID [default: generated at the first start and stored in the data
    /// directory]
    #[arg(long, value_name = "UUID")]
    pub(crate) node_id: Option<String>,
    /// IP address to listen on for other servers and native protocol clients, and the source address of
    /// connections to other servers [default: 0.0.0.0; 127.0.0.1 with -dev]
    #[arg(long, value_name = "IP")]
    pub(crate) bind: Option<String>,
    /// IP address at which other servers reach this one [default: the -bind address, or, if that is
    /// 0.0.0.0, this machine's only private IPv4 address]
    #[arg(long, value_name = "IP")]
    pub(crate) advertise: Option<String>,
    /// IP address of HTTP and DNS. DNS answers anyone who reaches it [default: 127.0.0.1]
    #[arg(long, value_name = "IP")]
    pub(crate) client: Option<String>,
    /// Port of the HTTP API; -1 disables it [default: 8500]
    #[arg(long, value_name = "PORT")]
    pub(crate) http_port: Option<String>,
    /// Serves the dashboard at /ui/ of the HTTP address [default: only with -dev]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true, value_name = "BOOL", action = ArgAction::Append)]
    pub(crate) ui: Vec<String>,
    /// Port for other servers and native protocol clients; -1 disables it, which is allowed only in a
    /// single-server cluster [default: 8300]
    #[arg(long, value_name = "PORT")]
    pub(crate) server_port: Option<String>,
    /// Directory for this server's write-ahead log, snapshots and identity. Required, except with -dev.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<String>,
    /// Name of the datacenter [default: dc1]
    #[arg(long, value_name = "NAME")]
    pub(crate) datacenter: Option<String>,
    #[command(flatten)]
    pub(crate) sources: Sources,
    /// Configuration fragment in HCL, such as 'log_level = "debug"'. Overrides files and other flags.
    /// Repeatable.
    #[arg(long, value_name = "HCL", action = ArgAction::Append)]
    pub(crate) hcl: Vec<String>,
    /// Sets any configuration key, such as performance.raft_multiplier=1. Repeatable.
    #[arg(long, value_name = "KEY=VALUE", action = ArgAction::Append)]
    pub(crate) set: Vec<String>,
    /// Log level: trace, debug, info, warn or err [default: info]
    #[arg(long, value_name = "LEVEL")]
    pub(crate) log_level: Option<String>,
    /// Number of executors, the threads that own shards and connections [default: one per processor]
    #[arg(long, value_name = "N")]
    pub(crate) executors: Option<String>,
    /// Most requests in one message between two executors, for measurements [default: 64]
    #[arg(long, value_name = "N")]
    pub(crate) crossing_batch_max: Option<String>,
    /// Number of shards, fixed at bootstrap [default: 1]
    #[arg(long, value_name = "N")]
    pub(crate) shards: Option<String>,
    /// Below PREFIX, a key's first N path segments decide its shard, as in objects/=2. Fixed at bootstrap. Repeatable.
    #[arg(long, value_name = "PREFIX=N", action = ArgAction::Append)]
    pub(crate) shard_depth: Vec<String>,
    /// File to write the process ID to
    #[arg(long, value_name = "FILE")]
    pub(crate) pid_file: Option<String>,
    /// Metadata of this server's node. Repeatable.
    #[arg(long, value_name = "KEY:VALUE", action = ArgAction::Append)]
    pub(crate) node_meta: Vec<String>,
    #[command(flatten)]
    pub(crate) foreign: ForeignFlags,
}

#[cfg(test)]
mod tests {
    use curia_config::keys::find;

    use super::*;

    #[test]
    fn every_flag_of_consuls_has_a_key() {
        for (flag, key, _) in FOREIGN_FLAGS {
            assert!(find(key).is_some(), "-{flag}: {key}");
        }
    }

    #[test]
    fn the_help_shows_only_flags_that_act() {
        for (shown, ..) in FLAG_HELP {
            let (_, key, _) = FOREIGN_FLAGS.iter().find(|it| it.0 == *shown).unwrap();
            assert!(keys_read().any(|read| read == *key), "-{shown}");
        }
    }
}
