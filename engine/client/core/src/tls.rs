//! The TLS settings of a client, and its socket with or without TLS.
//!
//! A request counts as sent as soon as it is encrypted. Part of its record may have left by the time a
//! connection breaks, and a write must never be sent twice.

use std::{
    io,
    io::{Read, Write},
    path::Path,
};

use curia_tls::{
    Connector, Session,
    pem::{self, FileError, Identity},
};

use crate::{ClientError, error::Lost};

/// How a client verifies servers, and proves who it is. The files are PEM, and are read once.
#[derive(Clone, Debug)]
pub struct ClientTls {
    connector: Connector,
    server_name: String,
}

impl ClientTls {
    /// Trusts the servers whose certificates a CA in `ca_file` has issued for `server_name`, which usually
    /// is `server.<datacenter>.consul`. A directory stands for all files below it.
    ///
    /// # Errors
    ///
    /// [`ClientError::Invalid`] if the file or the name cannot be used.
    pub fn new(ca_file: impl AsRef<Path>, server_name: &str) -> Result<Self, ClientError> {
        Self::load(ca_file.as_ref(), server_name, None)
    }

    /// As [`Self::new`], and presents a certificate, as servers with `verify_incoming` require.
    ///
    /// # Errors
    ///
    /// [`ClientError::Invalid`] if a file or the name cannot be used, or the key does not match.
    pub fn with_certificate(
        ca_file: impl AsRef<Path>,
        server_name: &str,
        cert_file: impl AsRef<Path>,
        key_file: impl AsRef<Path>,
    ) -> Result<Self, ClientError> {
        let identity = Identity::load(cert_file.as_ref(), key_file.as_ref());
        let identity = identity.and_then(Identity::for_agents).map_err(invalid)?;
        Self::load(ca_file.as_ref(), server_name, Some(identity))
    }

    fn load(ca_file: &Path, name: &str, identity: Option<Identity>) -> Result<Self, ClientError> {
        let authorities = match ca_file.is_dir() {
            true => pem::authorities_in(ca_file),
            false => pem::authorities(ca_file),
        };
        let connector = Connector::new(authorities.map_err(invalid)?, identity);
        Self::of_connector(connector, name)
    }

    #[doc(hidden)]
    pub fn of_connector(connector: Connector, name: &str) -> Result<Self, ClientError> {
        connector.connect(name).map_err(ClientError::Invalid)?;
        Ok(Self {
            connector,
            server_name: name.to_owned(),
        })
    }
}

fn invalid(error: FileError) -> ClientError {
    ClientError::Invalid(error.to_string())
}

/// The TLS session of one connection, if it has one. The handshake advances with the first writes and reads.
#[derive(Debug)]
pub struct Encryption(Option<Box<Session>>);

impl Encryption {
    pub fn start(tls: Option<&ClientTls>) -> Result<Self, Lost> {
        let session = tls.map(|tls| tls.connector.connect(&tls.server_name));
        session.transpose().map(Self).map_err(Lost::Refused)
    }

    pub fn read(&mut self, socket: &mut (impl Read + Write), buf: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            None => socket.read(buf),
            Some(session) => session.read(socket, buf),
        }
    }

    /// Returns how many bytes count as sent. After an error none were.
    pub fn write(&mut self, socket: &mut impl Write, buf: &[u8]) -> io::Result<usize> {
        match &mut self.0 {
            None => socket.write(buf),
            Some(session) => session.write(socket, buf),
        }
    }

    /// Sends what is encrypted and has not left yet.
    pub fn flush(&mut self, socket: &mut impl Write) -> io::Result<()> {
        (self.0.as_mut()).map_or(Ok(()), |session| session.flush(socket))
    }
}
