//! Certificates and cluster keys from `curia tls` and `curia keygen`, and the configuration that uses them.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};

use crate::{Context, Error, Result, output};

/// The files of a certificate and of its key.
#[derive(Clone, Debug)]
pub struct Issued {
    /// The certificate.
    pub cert: PathBuf,
    /// Its key.
    pub key: PathBuf,
}

/// A certificate authority in a directory of its own.
#[derive(Debug)]
pub struct Authority {
    /// The directory.
    pub dir: PathBuf,
    /// The authority's certificate.
    pub file: PathBuf,
    binary: PathBuf,
}

impl Authority {
    /// One in the new directory `dir`, from the curia executable `binary`.
    pub fn create(binary: &Path, dir: PathBuf) -> Result<Self> {
        let authority = Self::empty(binary, dir)?;
        authority.curia("tls ca create")?;
        Ok(authority)
    }

    /// One whose files are still to be made.
    pub fn empty(binary: &Path, dir: PathBuf) -> Result<Self> {
        fs::create_dir(&dir).context(|| format!("create {}", dir.display()))?;
        Ok(Self {
            file: dir.join("consul-agent-ca.pem"),
            binary: fs::canonicalize(binary).context(|| format!("find {}", binary.display()))?,
            dir,
        })
    }

    fn curia(&self, line: &str) -> Result<String> {
        let mut command = Command::new(&self.binary);
        output(command.args(line.split(' ')).current_dir(&self.dir))
            .context(|| format!("run curia {line}"))
    }

    /// The files `STEM.pem` and `STEM-key.pem`.
    pub fn files(&self, stem: &str) -> Issued {
        Issued {
            cert: self.dir.join(format!("{stem}.pem")),
            key: self.dir.join(format!("{stem}-key.pem")),
        }
    }

    /// A certificate from `curia tls cert create` with these flags.
    pub fn issue(&self, flags: &str) -> Result<Issued> {
        let text = self.curia(&format!("tls cert create {flags}"))?;
        let key = text.rsplit("==> Saved ").next();
        let stem = key.and_then(|key| key.strip_suffix("-key.pem"));
        let stem = stem.ok_or_else(|| Error::Server(format!("no key was saved: {text}")))?;
        Ok(self.files(stem))
    }

    /// The configuration of an agent that presents `own` and verifies everything.
    pub fn config(&self, own: &Issued) -> Value {
        json!({"tls": {
            "defaults": {
                "ca_file": self.file,
                "cert_file": own.cert,
                "key_file": own.key,
                "verify_incoming": true,
                "verify_outgoing": true,
            },
            "internal_rpc": {"verify_server_hostname": true},
        }})
    }
}

/// A new cluster key from `curia keygen`.
pub fn keygen(binary: &Path) -> Result<String> {
    output(Command::new(binary).arg("keygen")).context(|| "run curia keygen".into())
}

/// The configuration `base` with the top-level keys of `more`.
pub fn merged(base: &Value, more: Value) -> Value {
    let keys = [base, &more].map(Value::as_object);
    Value::from_iter(keys.into_iter().flatten().flat_map(Clone::clone))
}
