//! Configuration files with TLS and a cluster key, and the load generator's side of them.

use std::{fs, path::Path};

use curia_harness::pki::{Authority, keygen, merged};
use curia_tls::{
    Connector,
    pem::{self, FileError, Identity},
};
use serde_json::{Value, json};

use crate::{Context, Error, Result};

/// A CA and a cluster key.
#[derive(Debug)]
pub struct Pki {
    /// The CA.
    pub authority: Authority,
    cluster_key: String,
}

impl Pki {
    /// Creates the files below `dir`, with the curia executable `binary`.
    pub fn create(binary: &Path, dir: &Path) -> Result<Self> {
        Ok(Self {
            authority: Authority::create(binary, dir.join("pki"))?,
            cluster_key: keygen(binary)?,
        })
    }

    /// Writes `config` with a new certificate for `role`, `server` or `client`, in the configuration's
    /// datacenter. Returns the flag that loads it.
    pub fn config_flag(&self, role: &str, mut config: Value) -> Result<String> {
        let datacenter = config["datacenter"].as_str().unwrap_or("dc1");
        let own = self.authority.issue(&format!("-{role} -dc={datacenter}"))?;
        config["encrypt"] = json!(self.cluster_key);
        let config = merged(&config, self.authority.config(&own));
        let file = own.cert.with_extension("json");
        fs::write(&file, config.to_string()).context(|| format!("write {}", file.display()))?;
        Ok(format!("-config-file={}", file.display()))
    }

    /// What the load generator connects with.
    pub fn connector(&self) -> Result<Connector> {
        let unusable = |error: FileError| Error::Server(error.to_string());
        let own = self.authority.issue("-cli")?;
        let identity = Identity::load(&own.cert, &own.key).map_err(unusable)?;
        let authorities = pem::authorities(&self.authority.file).map_err(unusable)?;
        Ok(Connector::new(authorities, Some(identity)))
    }
}
