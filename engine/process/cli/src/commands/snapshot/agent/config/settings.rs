//! The table of the snapshot agent's settings, each with Consul's flag and configuration key.

use clap::{Arg, ArgAction, ArgMatches, Args, Command, Error, FromArgMatches, parser::ValueSource};

use crate::{client::flags::ClientFlags, config::flags::Sources};

/// A flag, its key below `snapshot_agent`, the name of its value in the help, and the help.
type Setting = (&'static str, &'static str, &'static str, &'static str);

/// The value name of a flag that needs no value.
const SWITCH: &str = "BOOL";

#[rustfmt::skip]
pub(super) const SETTINGS: &[Setting] = &[
    ("interval", "snapshot.interval", "DURATION", "Time between snapshots; 0 saves one and exits [default: 1h]"),
    ("retain", "snapshot.retain", "N", "Number of snapshots to keep; 0 keeps all [default: 30]"),
    ("lock-key", "snapshot.lock_key", "KEY", "Key of the lock by which agents elect a leader [default: consul-snapshot/lock]"),
    ("session-ttl", "snapshot.session_ttl", "DURATION", "TTL of the lock's session; a dead leader is replaced after about twice this time [default: 15s]"),
    ("max-failures", "snapshot.max_failures", "N", "Number of failed backups in a row after which the leader gives up the lock [default: 3]"),
    ("service", "snapshot.service", "NAME", "Name of the service that the agent registers [default: consul-snapshot]"),
    ("deregister-after", "snapshot.deregister_after", "DURATION", "Time after which the service of a dead agent is removed; 0 keeps it [default: 72h]"),
    ("local-scratch-path", "snapshot.local_scratch_path", "DIR", "Directory that holds a snapshot until it is stored [default: the local path if it is the only destination, or else $TMPDIR]"),
    ("log-level", "log.level", "LEVEL", "trace, debug, info, warn or err [default: info]"),
    ("log-json", "log.json", SWITCH, "Writes the log as JSON lines"),
    ("local-path", "local_storage.path", "DIR", "Directory for snapshots, unless a bucket is set [default: .]"),
    ("aws-s3-bucket", "aws_storage.s3_bucket", "NAME", "Bucket for snapshots"),
    ("aws-s3-region", "aws_storage.s3_region", "REGION", "Region of the bucket [default: $AWS_REGION or $AWS_DEFAULT_REGION]"),
    ("aws-s3-endpoint", "aws_storage.s3_endpoint", "URL", "Address of S3-compatible storage [default: $AWS_S3_ENDPOINT, or else AWS's for the region]"),
    ("aws-s3-force-path-style", "aws_storage.s3_force_path_style", SWITCH, "Puts the bucket into the path instead of the host name"),
    ("aws-s3-key-prefix", "aws_storage.s3_key_prefix", "PREFIX", "Folder of the snapshots in the bucket; / for none [default: consul-snapshot]"),
    ("aws-s3-static-snapshot-name", "aws_storage.s3_static_snapshot_name", "KEY", "Saves every snapshot under this one key and deletes nothing, for a bucket with versioning"),
    ("aws-s3-server-side-encryption", "aws_storage.s3_server_side_encryption", SWITCH, "Has S3 encrypt the snapshots with keys that it manages"),
    ("aws-access-key-id", "aws_storage.access_key_id", "ID", "Access key ID"),
    ("aws-secret-access-key", "aws_storage.secret_access_key", "SECRET", "Secret access key; other users can see a flag, so prefer a file or the environment"),
    ("aws-session-token", "aws_storage.session_token", "TOKEN", "Session token of temporary credentials"),
];

/// Keys whose flags are the client flags, and keys that are accepted without a flag.
pub(super) const OTHER_KEYS: [&str; 11] = [
    "http_addr",
    "token",
    "datacenter",
    "ca_file",
    "ca_path",
    "cert_file",
    "key_file",
    "tls_server_name",
    "snapshot.stale",
    "license_path",
    // Consul's default, which matters only with `enable_syslog`.
    "log.syslog_facility",
];

/// A feature of Consul's agent that is refused.
pub(super) struct Unsupported {
    /// Keys, or whole blocks.
    pub(super) keys: &'static [&'static str],
    flags: &'static [&'static str],
    switches: &'static [&'static str],
    pub(super) why: &'static str,
}

#[rustfmt::skip]
pub(super) const UNSUPPORTED: &[Unsupported] = &[
    Unsupported {
        keys: &["aws_storage.role_arn", "aws_storage.role_session_name", "aws_storage.web_identity_token_file", "aws_storage.iam_endpoint", "aws_storage.sts_endpoint"],
        flags: &["aws-role-arn", "aws-role-session-name", "aws-web-identity-token-file", "aws-iam-endpoint", "aws-sts-endpoint"],
        switches: &[],
        why: "IAM roles are not supported; use access keys, or temporary credentials in a shared credentials file",
    },
    Unsupported {
        keys: &["aws_storage.s3_enable_kms", "aws_storage.s3_kms_key"],
        flags: &["aws-s3-kms-key"],
        switches: &["aws-s3-enable-kms"],
        why: "KMS is not supported; use -aws-s3-server-side-encryption, or the bucket's default encryption",
    },
    Unsupported {
        keys: &["azure_blob_storage"],
        flags: &["azure-blob-account-name", "azure-blob-account-key", "azure-blob-container-name", "azure-blob-environment"],
        switches: &[],
        why: "Azure Blob Storage is not supported; use S3-compatible storage or a directory",
    },
    Unsupported {
        keys: &["google_storage"],
        flags: &["gcs-bucket"],
        switches: &[],
        why: "Google Cloud Storage is not supported; use S3-compatible storage or a directory",
    },
    Unsupported {
        keys: &["login"],
        flags: &["login-auth-method", "login-bearer-token", "login-bearer-token-file", "login-meta"],
        switches: &[],
        why: "the snapshot agent does not log in; run `curia login` and use -token-file",
    },
    Unsupported {
        keys: &["log.enable_syslog"],
        flags: &["syslog-facility"],
        switches: &["syslog"],
        why: "syslog is not supported; the log goes to standard output",
    },
];

/// The command line of the snapshot agent.
pub(crate) struct CommandLine {
    pub(super) sources: Sources,
    pub(super) client: ClientFlags,
    /// Whether `client.http_addr` is from the flag, and so overrides a file.
    pub(super) has_http_addr: bool,
    /// The flags of [`SETTINGS`] that were given, with their values.
    pub(super) values: Vec<(&'static Setting, String)>,
    /// Errors for what the command line must not have. They quote no value, which may be a secret.
    pub(super) refused: Vec<String>,
}

impl std::fmt::Debug for CommandLine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CommandLine").finish_non_exhaustive()
    }
}

fn flag(name: &'static str, value_name: &'static str) -> Arg {
    let flag = Arg::new(name).long(name).value_name(value_name);
    let flag = flag.action(ArgAction::Append);
    match value_name {
        SWITCH => flag
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true"),
        _ => flag,
    }
}

impl Args for CommandLine {
    fn augment_args(mut command: Command) -> Command {
        for &(name, _, value_name, help) in SETTINGS {
            command = command.arg(flag(name, value_name).help(help));
        }
        for feature in UNSUPPORTED {
            let flags = feature.flags.iter().map(|name| flag(name, "VALUE"));
            let switches = feature.switches.iter().map(|name| flag(name, SWITCH));
            command = command.args(flags.chain(switches).map(|flag| flag.hide(true)));
        }
        let command = command.arg(Arg::new("arguments").num_args(1..).hide(true));
        ClientFlags::augment_args(Sources::augment_args(command))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for CommandLine {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, Error> {
        let last = |name: &str| matches.get_many::<String>(name)?.next_back().cloned();
        let mut refused = Vec::new();
        for feature in UNSUPPORTED {
            let is_set =
                |name: &&&str| last(name).is_some_and(|value| !matches!(&*value, "" | "false"));
            let set = feature.flags.iter().chain(feature.switches).filter(is_set);
            refused.extend(set.map(|name| format!("-{name}: {}", feature.why)));
        }
        if last("arguments").is_some() {
            refused.push("curia snapshot agent takes only flags: write -flag=VALUE".into());
        }
        let values = SETTINGS
            .iter()
            .filter_map(|setting| Some((setting, last(setting.0)?)));
        Ok(Self {
            sources: Sources::from_arg_matches(matches)?,
            client: ClientFlags::from_arg_matches(matches)?,
            has_http_addr: matches.value_source("http_addr") == Some(ValueSource::CommandLine),
            values: values.collect(),
            refused,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
