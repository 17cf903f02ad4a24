//! Opens the HTTPS port, and reports what the security settings leave open.

use std::path::Path;

use curia_config::{AgentConfig, HttpAddress, UnixSocketOptions};
use curia_http::bind_after_predecessor;
use curia_io::private;
use socket2::Socket;

use super::error::StartError;

/// The socket in the data directory for the watches of an agent that serves only HTTPS.
const WATCH_SOCKET: &str = "watches.sock";

/// Binds the addresses of HTTPS.
pub fn listen(config: &AgentConfig) -> Result<Vec<Socket>, StartError> {
    let mut listeners = Vec::new();
    let addresses = &config.security.https_addresses;
    // A wildcard's socket has the port at every address of both families.
    let wildcard = addresses.iter().find(|it| it.ip().is_unspecified());
    for address in wildcard.map_or(&addresses[..], std::slice::from_ref) {
        let listener = bind_after_predecessor(*address, "addresses.https, ports.https");
        listeners.push(listener.map_err(StartError::of)?.into());
        log::info!(target: "agent", "serving HTTPS: address={address}");
    }
    Ok(listeners)
}

/// Adds a Unix socket for the configured watches if only HTTPS is served. They then need no certificate, and
/// only the owner of the data directory can use the socket.
pub fn serve_watches(config: &mut AgentConfig, data_dir: &Path) {
    if config.http_addresses.is_empty() && !config.watches.is_empty() {
        let socket = HttpAddress::Unix(data_dir.join(WATCH_SOCKET));
        config.http_addresses.push(socket);
        config.unix_sockets = UnixSocketOptions {
            mode: Some(private::FILE_MODE),
            ..UnixSocketOptions::default()
        };
    }
}

/// Warns if the security settings let others impersonate a server on the server port.
pub fn warn_of_exposure(config: &AgentConfig) {
    let exposure = config.security.settings.exposure(config.acl.enabled);
    if let Some(exposure) = exposure.filter(|_| config.listens_for_servers()) {
        log::warn!(target: "agent.server", "{exposure}");
    }
}
