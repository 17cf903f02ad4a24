//! The operator's private folder: its files, its lock, and how it is created.

use std::{
    fs::{self, File},
    io,
    net::{IpAddr, SocketAddr},
    os::unix::fs::PermissionsExt,
    path::{self, Path, PathBuf},
};

use curia_io::{owned_dir::replace_file, private};
use serde_json::Value;

use super::{
    files::HTTPS_PORT,
    plan::{FORMAT, Phase, Plan, random_id},
    shell_word,
};
use crate::{
    client::Client,
    commands::tls::authority,
    error::{CliError, Context},
};

const PLAN: &str = "cluster.json";
/// The names of `curia tls ca create`, so that `curia tls cert create` works in the folder.
pub(super) const CA: &str = "consul-agent-ca.pem";
pub(super) const CA_KEY: &str = "consul-agent-ca-key.pem";
pub(super) const MANAGEMENT_TOKEN: &str = "management.token";
/// It exists during a rebuild, for the restore.
pub(super) const RESTORE_TOKEN: &str = "restore.token";
/// Shell variables for the other commands.
pub(super) const ENV: &str = "env";

/// An open folder. Other commands wait until it is dropped.
pub(super) struct Folder {
    /// As the operator has named it.
    path: PathBuf,
    pub(super) plan: Plan,
    lock: File,
}

impl Folder {
    /// Whether `path` is a cluster's folder.
    pub(super) fn exists(path: &Path) -> bool {
        fs::symlink_metadata(path.join(PLAN)).is_ok()
    }

    /// Creates the folder with a new CA, completely or not at all.
    pub(super) fn create(path: &Path, plan: &Plan) -> Result<Self, CliError> {
        let [ca, ca_key] = authority::usual()?;
        let files = [
            (CA, ca),
            (CA_KEY, ca_key),
            (MANAGEMENT_TOKEN, random_id() + "\n"),
            (PLAN, text_of(plan)),
        ];
        let create = || {
            let path = path::absolute(path)?;
            let parent = path.parent().unwrap_or(&path);
            let draft = tempfile::Builder::new()
                .prefix(".curia-cluster")
                .tempdir_in(parent)?;
            fs::set_permissions(draft.path(), fs::Permissions::from_mode(private::DIR_MODE))?;
            files
                .iter()
                .try_for_each(|(name, text)| replace_file(draft.path(), name, text.as_bytes()))?;
            fs::rename(draft.path(), &path)?;
            File::open(parent)?.sync_all()
        };
        create().map_err(|error| {
            CliError(format!(
                "Error: cannot create the folder {path:?}: {error}; name a new or empty directory"
            ))
        })?;
        Self::open(path)
    }

    pub(super) fn open(path: &Path) -> Result<Self, CliError> {
        let file = path.join(PLAN);
        let unreadable = |error: io::Error| {
            CliError(format!(
                "Error: cannot read {file:?}: {error}; name the folder that `curia cluster init` has created"
            ))
        };
        let lock = File::open(path).map_err(unreadable)?;
        lock.lock().map_err(unreadable)?;
        let damaged = |error| {
            CliError(format!(
                "Error: {file:?} is damaged: {error}; restore the folder from your copy"
            ))
        };
        let document: Value =
            serde_json::from_slice(&fs::read(&file).map_err(unreadable)?).map_err(damaged)?;
        if let Some(format) = document["format"]
            .as_u64()
            .filter(|it| *it != u64::from(FORMAT))
        {
            return Err(CliError(format!(
                "Error: {file:?} has format {format}, and this release reads {FORMAT}; use a newer curia"
            )));
        }
        // The error would quote the value that it cannot read.
        let plan = serde_json::from_value(document).map_err(|_| {
            CliError(format!(
                "Error: {file:?} has a wrong or missing field; restore the folder from your copy"
            ))
        })?;
        Ok(Self {
            path: path.to_owned(),
            plan,
            lock,
        })
    }

    /// Lets other commands use the folder, which this one then only reads.
    pub(super) fn unlock(&self) {
        // Otherwise the lock ends with this process.
        let _ = self.lock.unlock();
    }

    /// Writes the plan, and the files that follow from it.
    pub(super) fn save(&self) -> Result<(), CliError> {
        let write = || {
            replace_file(&self.path, PLAN, text_of(&self.plan).as_bytes())?;
            replace_file(&self.path, ENV, self.env().as_bytes())?;
            if self.plan.phase == Phase::Rebuilding {
                return replace_file(
                    &self.path,
                    RESTORE_TOKEN,
                    self.plan.bootstrap_secret.as_bytes(),
                );
            }
            fs::remove_file(self.path.join(RESTORE_TOKEN)).or_else(|error| match error.kind() {
                io::ErrorKind::NotFound => Ok(()),
                _ => Err(error),
            })
        };
        write().context(format_args!(
            "Error: cannot write to the folder {:?}",
            self.path
        ))
    }

    fn env(&self) -> String {
        let servers = self.plan.servers();
        let address = servers
            .first()
            .map(|(_, ip)| https_address(*ip).to_string())
            .unwrap_or_default();
        let [ca, token] =
            [CA, MANAGEMENT_TOKEN].map(|name| shell_word(&self.absolute(name)).into_owned());
        format!(
            "# Written by `curia cluster`. `. FOLDER/env` connects a shell's commands to the cluster.\n\
             # After the folder has moved, `curia cluster finish FOLDER` corrects the paths.\n\
             export CONSUL_HTTP_ADDR='https://{address}'\n\
             export CONSUL_CACERT={ca}\n\
             export CONSUL_HTTP_TOKEN=\"$(cat {token})\"\n"
        )
    }

    pub(super) fn read(&self, name: &str) -> Result<String, CliError> {
        let file = self.path.join(name);
        fs::read_to_string(&file).map_err(|error| {
            CliError(format!(
                "Error: cannot read {file:?}: {error}; restore it from your copy of the folder"
            ))
        })
    }

    /// A file's path from any directory.
    pub(super) fn absolute(&self, name: &str) -> String {
        let file = self.path.join(name);
        path::absolute(&file)
            .unwrap_or(file)
            .to_string_lossy()
            .into_owned()
    }

    /// The folder as an argument of a command.
    pub(super) fn word(&self) -> String {
        shell_word(&self.path.to_string_lossy()).into_owned()
    }

    /// A client of the server at `address`.
    pub(super) fn client(&self, address: IpAddr, secret: &str) -> Result<Client, CliError> {
        let client = Client::verified(https_address(address), &self.absolute(CA), secret)?;
        Ok(client.with_remedy("Install its bundle, and check its log and the firewall"))
    }
}

fn https_address(ip: IpAddr) -> SocketAddr {
    SocketAddr::new(ip, HTTPS_PORT)
}

fn text_of(plan: &Plan) -> String {
    serde_json::to_string_pretty(plan).expect("a plan is plain data") + "\n"
}
