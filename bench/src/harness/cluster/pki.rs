//! Certificates and a cluster key for agents that verify each other, made by `curia tls`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use curia_tls::{
    Connector,
    cluster_key::ClusterKey,
    pem::{self, FileError, Identity},
};
use serde_json::{Value, json};

use crate::{Context, Error, Result};

const CA_FILE: &str = "consul-agent-ca.pem";

/// A directory with a CA, and one certificate for each of the roles `server`, `client` and `cli`.
pub struct Pki {
    dir: PathBuf,
    cluster_key: String,
}

impl Pki {
    /// Creates the files in `dir`, with the curia executable `binary`.
    pub fn create(binary: &Path, dir: &Path) -> Result<Self> {
        let binary = fs::canonicalize(binary).context(|| format!("find {}", binary.display()))?;
        for command in [
            "tls ca create",
            "tls cert create -server",
            "tls cert create -client",
            "tls cert create -cli",
        ] {
            let output = Command::new(&binary)
                .args(command.split(' '))
                .current_dir(dir)
                .output();
            let output = output.context(|| format!("run curia {command}"))?;
            if !output.status.success() {
                let why = String::from_utf8_lossy(&output.stderr);
                return Err(Error::Server(format!("curia {command}: {why}")));
            }
        }
        Ok(Self {
            dir: dir.into(),
            cluster_key: ClusterKey::generate(),
        })
    }

    /// Writes `config` with the TLS settings of `role` added, and returns the flag that loads it.
    pub fn config_flag(&self, role: &str, mut config: Value) -> Result<String> {
        let [cert_file, key_file] = self.files(role);
        config["encrypt"] = json!(self.cluster_key);
        config["tls"] = json!({"defaults": {
            "ca_file": self.dir.join(CA_FILE),
            "cert_file": cert_file,
            "key_file": key_file,
            "verify_incoming": true,
            "verify_outgoing": true,
            "verify_server_hostname": true,
        }});
        let file = self.dir.join(format!("{role}.json"));
        fs::write(&file, config.to_string()).context(|| format!("write {}", file.display()))?;
        Ok(format!("-config-file={}", file.display()))
    }

    /// What the load generator connects with.
    pub fn connector(&self) -> Result<Connector> {
        let unusable = |error: FileError| Error::Server(error.to_string());
        let [cert, key] = self.files("cli");
        let identity = Identity::load(&cert, &key).map_err(unusable)?;
        let authorities = pem::authorities(&self.dir.join(CA_FILE)).map_err(unusable)?;
        Ok(Connector::new(authorities, Some(identity)))
    }

    /// The certificate and the key of `role`.
    fn files(&self, role: &str) -> [PathBuf; 2] {
        ["", "-key"].map(|kind| self.dir.join(format!("dc1-{role}-consul-0{kind}.pem")))
    }
}
