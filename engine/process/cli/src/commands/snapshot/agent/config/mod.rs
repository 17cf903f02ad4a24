//! Builds the snapshot agent's validated configuration from flags, files and the environment.

mod destinations;
pub(super) mod settings;
#[cfg(test)]
mod tests;
mod values;

use std::{env, path::PathBuf, time::Duration};

use curia_runtime::monitor::parse_level;
use log::LevelFilter;

use self::{
    settings::CommandLine,
    values::{Merged, Values},
};
use super::{backup::Backup, health::Service, local::Directory, storage::Storage};
use crate::{
    client::{Client, check_key, flags::ClientFlags},
    format::durations,
};

const INTERVAL: Duration = Duration::from_secs(3600);
const RETAIN: usize = 30;
const LOCK_KEY: &str = curia_membership::status::SNAPSHOT_LOCK_KEY;
const SESSION_TTL: Duration = Duration::from_secs(15);
const MAX_FAILURES: u32 = 3;
const SERVICE: &str = wire::texts::SNAPSHOT_SERVICE;
const DEREGISTER_AFTER: Duration = Duration::from_secs(72 * 3600);

/// Looks up a variable; `None` if it is unset or empty.
pub(crate) type Environment<'e> = &'e dyn Fn(&str) -> Option<String>;

pub(super) struct Config {
    /// Zero for a single backup.
    pub(super) interval: Duration,
    pub(super) backup: Backup,
    pub(super) election: Election,
    pub(super) service: Service,
    pub(super) log_level: LevelFilter,
    pub(super) log_json: bool,
    pub(super) warnings: Vec<String>,
}

/// How agents elect their leader.
pub(super) struct Election {
    pub(super) client: Client,
    pub(super) key: String,
    pub(super) session_ttl: Duration,
    /// Failed backups in a row after which the leader resigns; at least 1.
    pub(super) max_failures: u32,
}

impl Config {
    pub(super) fn new(
        given: &CommandLine,
        environment: Environment<'_>,
    ) -> Result<Self, Vec<String>> {
        let merged = Merged::new(given);
        match merged.errors.is_empty() {
            true => Self::validate(given, merged, environment).map_err(|error| vec![error]),
            false => Err(merged.errors),
        }
    }

    fn validate(
        given: &CommandLine,
        mut merged: Merged,
        environment: Environment<'_>,
    ) -> Result<Self, String> {
        let Destinations { all, directory } = Destinations::new(&mut merged, environment)?;
        // With several destinations, a full or missing directory must not stop the download for the others.
        let only_directory = directory.filter(|_| all.len() == 1);
        let Merged {
            values,
            mut warnings,
            ..
        } = merged;
        if let Some(license) = values.get("license_path") {
            warnings.push(format!(
                "{} is ignored: curia needs no license",
                license.origin
            ));
        }
        let flags = client_flags(given, &values)?;
        // The lock and the service are in the contacted agent's datacenter, and never read stale.
        let local = ClientFlags {
            stale: false,
            datacenter: None,
            ..flags.clone()
        };
        let local = client(&local)?;
        let scratch_path = values
            .get("snapshot.local_scratch_path")
            .map(destinations::directory);
        let retain = values.parsed("snapshot.retain", "a number from 0 up", |text| {
            text.parse().ok()
        })?;
        let interval = values.duration("snapshot.interval")?.unwrap_or(INTERVAL);
        let log_level =
            values.parsed("log.level", "trace, debug, info, warn or err", parse_level)?;
        Ok(Self {
            interval,
            backup: Backup {
                client: client(&flags)?,
                scratch_path: scratch_path
                    .transpose()?
                    .or(only_directory)
                    .unwrap_or_else(env::temp_dir),
                destinations: all,
                retain: retain.unwrap_or(RETAIN),
            },
            election: Election::new(&values, local.clone())?,
            service: Service {
                client: local,
                name: values
                    .text("snapshot.service")
                    .unwrap_or_else(|| SERVICE.into()),
                deregister_after: values
                    .duration("snapshot.deregister_after")?
                    .unwrap_or(DEREGISTER_AFTER),
                interval,
            },
            log_level: log_level.unwrap_or(LevelFilter::Info),
            log_json: values.is_on("log.json")?,
            warnings,
        })
    }
}

impl Election {
    fn new(values: &Values, client: Client) -> Result<Self, String> {
        let key = values.get("snapshot.lock_key");
        if let Some(key) = key {
            check_key(&key.text).map_err(|why| format!("{}: {why}", key.origin))?;
        }
        let session_ttl = values.parsed("snapshot.session_ttl", "a duration above 0", |text| {
            durations::parse(text).filter(|ttl| !ttl.is_zero())
        })?;
        let max_failures =
            values.parsed("snapshot.max_failures", "a number from 1 up", |text| {
                text.parse().ok().filter(|failures: &u32| *failures > 0)
            })?;
        Ok(Self {
            client,
            key: key.map_or(LOCK_KEY, |key| &key.text).to_owned(),
            session_ttl: session_ttl.unwrap_or(SESSION_TTL),
            max_failures: max_failures.unwrap_or(MAX_FAILURES),
        })
    }
}

#[derive(Default)]
struct Destinations {
    all: Vec<Box<dyn Storage>>,
    /// The last directory among them.
    directory: Option<PathBuf>,
}

impl Destinations {
    /// The top-level destination and those of `backup_destinations`, or else the working directory.
    fn new(merged: &mut Merged, environment: Environment<'_>) -> Result<Self, String> {
        let mut found = Self::default();
        for values in std::iter::once(&merged.values).chain(&merged.destinations) {
            let s3 = destinations::s3(values, environment, &mut merged.warnings)?;
            match (s3, values.get("local_storage.path")) {
                (Some(s3), path) => {
                    // Consul's rule. Its example configuration has the path `.` beside a bucket.
                    merged.warnings.extend(path.map(|path| {
                        let origin = &path.origin;
                        format!("{origin} is ignored, because a bucket is set; to save to both, use backup_destinations")
                    }));
                    found.all.push(Box::new(s3));
                }
                (None, Some(path)) => found.add_directory(destinations::directory(path)?),
                (None, None) => {}
            }
        }
        if found.all.is_empty() {
            found.add_directory(".".into());
        }
        Ok(found)
    }

    fn add_directory(&mut self, path: PathBuf) {
        self.directory = Some(path.clone());
        self.all.push(Box::new(Directory(path)));
    }
}

/// The client flags, with the files' values for those that were not given.
fn client_flags(given: &CommandLine, values: &Values) -> Result<ClientFlags, String> {
    let mut flags = given.client.clone();
    if let Some(address) = values.text("http_addr").filter(|_| !given.has_http_addr) {
        flags.http_addr = address;
    }
    flags.stale |= values.is_on("snapshot.stale")?;
    for (flag, key) in [
        (&mut flags.token, "token"),
        (&mut flags.datacenter, "datacenter"),
        (&mut flags.tls.ca_file, "ca_file"),
        (&mut flags.tls.ca_path, "ca_path"),
        (&mut flags.tls.client_cert, "cert_file"),
        (&mut flags.tls.client_key, "key_file"),
        (&mut flags.tls.tls_server_name, "tls_server_name"),
    ] {
        *flag = flag
            .take()
            .filter(|text| !text.is_empty())
            .or_else(|| values.text(key));
    }
    Ok(flags)
}

fn client(flags: &ClientFlags) -> Result<Client, String> {
    Client::without_error_prefix(flags).map_err(|error| error.0)
}
