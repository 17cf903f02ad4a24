//! Reads certificates and private keys from PEM files.
//!
//! Everything is validated here, where an error can still name the file.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    Error, RootCertStore,
    crypto::ring::sign::any_supported_type,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    sign::CertifiedKey,
};

/// One X.509 certificate.
pub type Certificate = CertificateDer<'static>;

/// Why a file cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {why}", path.display())]
pub struct FileError {
    /// The file or directory.
    pub path: PathBuf,
    /// The cause and the remedy.
    pub why: String,
}

fn wrong(path: &Path, why: impl fmt::Display) -> FileError {
    FileError {
        path: path.to_owned(),
        why: why.to_string(),
    }
}

fn read(file: &Path) -> Result<Vec<u8>, FileError> {
    fs::read(file).map_err(|error| wrong(file, error))
}

/// The certificates in a file, at least one.
pub fn certificates(file: &Path) -> Result<Vec<Certificate>, FileError> {
    let text = read(file)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let found = found.map_err(|error| wrong(file, error))?;
    match found.is_empty() {
        true => Err(wrong(
            file,
            "the file contains no certificate; a PEM certificate begins with -----BEGIN CERTIFICATE-----",
        )),
        false => Ok(found),
    }
}

/// The CA certificates in a file, of which at least one is valid.
pub fn authorities(file: &Path) -> Result<Vec<Certificate>, FileError> {
    let found = certificates(file)?;
    match root_store(&found).is_empty() {
        true => Err(wrong(file, "the file contains no valid certificate")),
        false => Ok(found),
    }
}

/// The CA certificates in all files below a directory. As in Consul, each file must hold one.
pub fn authorities_in(dir: &Path) -> Result<Vec<Certificate>, FileError> {
    let files = files_below(dir).map_err(|error| wrong(dir, error))?;
    if files.is_empty() {
        return Err(wrong(dir, "the directory contains no files"));
    }
    let mut found = Vec::new();
    for file in files {
        found.extend(authorities(&file)?);
    }
    Ok(found)
}

fn files_below(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut files, mut dirs) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let path = entry.path();
            // A symbolic link to a directory is skipped: it may form a cycle.
            match entry.file_type()?.is_dir() {
                true => dirs.push(path),
                false if !path.is_dir() => files.push(path),
                false => {}
            }
        }
    }
    files.sort();
    Ok(files)
}

pub(crate) fn root_store(authorities: &[Certificate]) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities.iter().cloned());
    roots
}

/// A certificate, the intermediate certificates that lead to its CA, and its private key.
#[derive(Clone)]
pub struct Identity {
    /// The certificate's file.
    pub file: PathBuf,
    /// The certificates, the agent's own first, and the key.
    pub certified: Arc<CertifiedKey>,
}

impl Identity {
    /// Reads both files, and checks that the key belongs to the certificate. The key is PKCS #8, SEC1 or
    /// PKCS #1.
    pub fn load(cert_file: &Path, key_file: &Path) -> Result<Self, FileError> {
        let chain = certificates(cert_file)?;
        let key = PrivateKeyDer::from_pem_slice(&read(key_file)?).map_err(|error| {
            let why = format!("cannot read the private key: {error}");
            wrong(key_file, why + "; it must be PEM, and not encrypted")
        })?;
        let key = any_supported_type(&key).map_err(|_| {
            let supported = "ECDSA P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits";
            wrong(
                key_file,
                format!("unsupported private key; use {supported}"),
            )
        })?;
        let certified = CertifiedKey::new(chain, key);
        certified.keys_match().map_err(|error| match error {
            Error::InconsistentKeys(_) => {
                let why = format!("the key does not match {}", cert_file.display());
                wrong(key_file, why + "; use the key that it was issued for")
            }
            error => {
                let remedy = "it must be X.509 v3 (`openssl x509 -req` needs -extfile for that)";
                wrong(
                    cert_file,
                    format!("unusable certificate: {error}; {remedy}"),
                )
            }
        })?;
        Ok(Self {
            file: cert_file.to_owned(),
            certified: Arc::new(certified),
        })
    }

    /// The certificates, the agent's own first.
    pub fn chain(&self) -> &[Certificate] {
        &self.certified.cert
    }
}

/// The certificate determines the key.
impl PartialEq for Identity {
    fn eq(&self, other: &Self) -> bool {
        (&self.file, self.chain()) == (&other.file, other.chain())
    }
}

impl Eq for Identity {}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({})", self.file.display())
    }
}
