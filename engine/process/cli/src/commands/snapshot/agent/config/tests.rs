//! Tests of the snapshot agent's flags and files. None of them sends a request.

use std::fs;

use clap::{Args, Command, FromArgMatches};

use super::*;

const S3: &str = "--aws-s3-bucket=b --aws-s3-region=r --aws-s3-endpoint=http://127.0.0.1:1";

fn command_line(flags: &str) -> CommandLine {
    let command = CommandLine::augment_args(Command::new("agent").no_binary_name(true));
    CommandLine::from_arg_matches(&command.get_matches_from(flags.split_whitespace())).unwrap()
}

fn credentials(name: &str) -> Option<String> {
    matches!(name, "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY").then(|| "x".into())
}

/// `file` is HCL or JSON; an empty one is left out.
fn config(flags: &str, file: &str) -> Result<Config, String> {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("agent.hcl"), file).unwrap();
    fs::write(folder.path().join("server.hcl"), "server = true").unwrap();
    let flags = match file {
        "" => flags.to_owned(),
        _ => format!("--config-dir={} {flags}", folder.path().display()),
    };
    Config::new(&command_line(&flags), &credentials).map_err(|errors| errors.join("\n"))
}

fn destinations(config: &Config) -> Vec<String> {
    config
        .backup
        .destinations
        .iter()
        .map(ToString::to_string)
        .collect()
}

#[test]
fn a_file_with_consuls_defaults_equals_no_file() {
    let defaults = r#"{"snapshot_agent": {
        "token": "", "license_path": "", "login": {"auth_method": "", "meta": {}},
        "log": {"level": "INFO", "enable_syslog": false, "syslog_facility": "LOCAL0"},
        "snapshot": {"interval": "1h", "retain": 30, "stale": false, "service": "consul-snapshot",
            "deregister_after": "72h", "lock_key": "consul-snapshot/lock", "max_failures": 3},
        "local_storage": {"path": "."},
        "aws_storage": {"role_arn": "", "s3_key_prefix": "consul-snapshot", "s3_enable_kms": false,
            "s3_bucket": "", "s3_force_path_style": false},
        "azure_blob_storage": {"account_name": ""}, "google_storage": {"bucket": ""}}}"#;
    let [with, without] = [defaults, ""].map(|file| {
        let config = config("", file).unwrap();
        assert_eq!(destinations(&config), ["directory ."]);
        assert!(config.warnings.is_empty());
        let Config {
            interval,
            backup,
            election,
            service,
            log_level,
            ..
        } = config;
        let election = (election.key, election.max_failures);
        (
            interval,
            backup.retain,
            election,
            service.name,
            service.deregister_after,
            log_level,
        )
    });
    assert_eq!(with, without);
}

#[test]
fn flags_override_files() {
    let file = r#"snapshot_agent { snapshot { retain = 5 interval = "2m" } local_storage { path = "/" } }"#;
    let config = config(&format!("--retain=7 {S3} --aws-s3-key-prefix=/a/b/"), file).unwrap();
    assert_eq!((config.backup.retain, config.interval.as_secs()), (7, 120));
    assert_eq!(destinations(&config), ["s3://b/a/b/"]);
    assert!(config.warnings[0].contains("local_storage.path is ignored"));

    let mut values = Values::default();
    for key in ["http_addr", "token"] {
        let (text, origin) = ("file".into(), String::new());
        values.0.insert(key, values::Given { text, origin });
    }
    for (flags, expected) in [("", "file"), ("--http-addr=flag --token=flag", "flag")] {
        let flags = client_flags(&command_line(flags), &values).unwrap();
        assert_eq!(
            (&*flags.http_addr, flags.token.as_deref()),
            (expected, Some(expected))
        );
    }
}

#[test]
fn each_block_of_backup_destinations_is_a_destination() {
    let bucket = r#"s3_region = "r" s3_endpoint = "http://127.0.0.1:1" s3_bucket"#;
    let file = format!(
        r#"snapshot_agent {{ backup_destinations {{
            aws_storage {{ {bucket} = "a" s3_key_prefix = "/" }}
            aws_storage {{ {bucket} = "b" s3_static_snapshot_name = "x/last.snap" }}
            local_storage = [{{ path = "/" }}]
        }} }}"#
    );
    let config = config("", &file).unwrap();
    assert_eq!(
        destinations(&config),
        ["s3://a/", "s3://b/x/last.snap", "directory /"]
    );
    assert_eq!(config.backup.scratch_path, env::temp_dir());
}

#[test]
fn a_block_of_empty_strings_and_defaults_is_skipped() {
    let file = r#"{"snapshot_agent": {"backup_destinations": {
        "local_storage": [{"path": ""}, {"path": "/"}],
        "aws_storage": [{"s3_region": "", "s3_bucket": "", "s3_key_prefix": "consul-snapshot",
                         "s3_server_side_encryption": false}],
        "google_storage": [{"bucket": ""}]
    }}}"#;
    let config = config("", file).unwrap();
    assert_eq!(destinations(&config), ["directory /"]);
    let skipped = config
        .warnings
        .iter()
        .filter(|it| it.ends_with("is skipped"));
    assert_eq!(skipped.count(), 2, "{:?}", config.warnings);
}

#[test]
fn a_single_directory_is_also_the_scratch_path() {
    let config = config("--local-path=/", "").unwrap();
    assert_eq!(config.backup.scratch_path, PathBuf::from("/"));
}

#[test]
fn the_bucket_is_a_subdomain_where_that_can_work() {
    for (flags, expected) in [
        ("b", "https://b.s3.r.amazonaws.com/"),
        ("a.b", "https://s3.r.amazonaws.com/a.b/"),
        (
            "b --aws-s3-endpoint=s3.example:9000",
            "https://b.s3.example:9000/",
        ),
        (
            "b --aws-s3-endpoint=s3.example --aws-s3-force-path-style",
            "https://s3.example/b/",
        ),
        ("b --aws-s3-endpoint=http://[::1]:1", "http://[::1]:1/b/"),
        (
            "b --aws-s3-endpoint=s3.example/v1/s3",
            "https://s3.example/v1/s3/b/",
        ),
    ] {
        let given = command_line(&format!("--aws-s3-region=r --aws-s3-bucket={flags}"));
        let values = Merged::new(&given).values;
        let name = values.get("aws_storage.s3_bucket").unwrap();
        let bucket = destinations::bucket(name, &values, &credentials).unwrap();
        assert_eq!(bucket.base_url().as_str(), expected);
    }
}

#[test]
fn mistakes_are_refused_by_name_and_without_secrets() {
    let refused = |flags: &str, file: &str, expected: &str| {
        let why = config(flags, file).err().expect(expected);
        assert!(why.contains(expected) && !why.contains("hidden"), "{why}");
    };
    for (flags, expected) in [
        ("--aws-role-arn=x", "-aws-role-arn: IAM roles are not"),
        ("--aws-s3-enable-kms", "-aws-s3-enable-kms: KMS is not"),
        (
            "--azure-blob-account-key=hidden",
            "-azure-blob-account-key: Azure",
        ),
        ("--gcs-bucket=x", "-gcs-bucket: Google Cloud Storage is not"),
        ("--aws-secret-access-key= hidden", "takes only flags"),
        ("--aws-secret-access-key=hidden", "incomplete credentials"),
        (
            "--aws-s3-endpoint=http://a:hidden@127.0.0.1:1",
            "without credentials",
        ),
        ("--aws-s3-bucket=b/folder", "only the bucket's name"),
        ("--aws-s3-bucket=", "no bucket is set"),
        ("--aws-s3-region=", "needs a region"),
        ("--aws-s3-key-prefix=a/../b", "must not contain a segment"),
        ("--interval=5", "-interval: \"5\" must be a duration"),
        ("--retain=-1", "must be a number from 0 up"),
        ("--max-failures=0", "must be a number from 1 up"),
        ("--session-ttl=0", "must be a duration above 0"),
        ("--lock-key=/a", "-lock-key: Invalid key"),
        ("--local-scratch-path=/dev/null", "is not a directory"),
    ] {
        refused(&format!("{S3} {flags}"), "", expected);
    }
    for (block, expected) in [
        ("snapshot { retian = 1 }", "did you mean snapshot.retain?"),
        ("snapshot = 1", "snapshot_agent.snapshot: must be a block"),
        (r#"token = ["hidden"]"#, "token: must be a single value"),
        ("token = hidden", "put strings in quotes"),
        (
            r#"login { bearer_token = "hidden" }"#,
            "login: the snapshot agent does not log in",
        ),
        (
            r#"aws_storage { s3_kms_key = "x" }"#,
            "s3_kms_key: KMS is not",
        ),
        ("local_storage {} local_storage {}", "more than once"),
        (
            r#"backup_destinations { aws_storage { s3_bucket = "" s3_region = "r" } }"#,
            "no bucket is set",
        ),
        (
            r#"backup_destinations { google_storage { bucket = "x" } }"#,
            "Google Cloud",
        ),
        (
            r#"backup_destinations { tape_storage { path = "x" } }"#,
            "unknown key",
        ),
    ] {
        refused("", &format!("snapshot_agent {{ {block} }}"), expected);
    }
    refused("", "snapshot { retain = 1 }", "no configuration file has");
}
