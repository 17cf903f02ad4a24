//! Validates the use of the host: the I/O backend and the file system.

use curia_config::{AgentConfig, DataDir, HttpAddress, options::IoBackend};
use curia_runtime::executor::Backend;

use super::{ConfigError, layer::Layer};

/// The types of file systems in memory, as `statfs` reports them.
const IN_MEMORY: [(u32, &str); 2] = [(0x0102_1994, "tmpfs"), (0x8584_58f6, "ramfs")];

/// Refuses a data directory in memory for a server that other machines can depend on.
pub(super) fn check_durable(config: &AgentConfig) -> Result<(), ConfigError> {
    let DataDir::At(dir) = &config.data_dir else {
        return Ok(());
    };
    if config.is_client || is_local(config) || config.security.insecure.volatile_data_dir {
        return Ok(());
    }
    // The directory may not exist yet.
    let absolute = std::path::absolute(dir).unwrap_or_default();
    let found = absolute
        .ancestors()
        .find_map(|path| rustix::fs::statfs(path).ok());
    let kind = found.map(|found| found.f_type as u32);
    match IN_MEMORY.iter().find(|(known, _)| Some(*known) == kind) {
        Some((_, name)) => Err(ConfigError(format!(
            "data_dir: {} is on {name}, where a reboot loses acknowledged writes: put it on ext4 or XFS, or set \
             insecure {{ volatile_data_dir = true }} if the data may be lost",
            dir.display()
        ))),
        None => Ok(()),
    }
}

/// Whether all ports of the agent are on loopback.
fn is_local(config: &AgentConfig) -> bool {
    let http = config
        .http_addresses
        .iter()
        .filter_map(|address| match address {
            HttpAddress::Tcp(address) => Some(address),
            HttpAddress::Unix(_) => None,
        });
    http.chain(&config.security.https_addresses)
        .chain(&config.dns.addresses)
        .chain([&config.server_bind])
        .all(|address| address.ip().to_canonical().is_loopback())
}

pub(super) fn io_backend(layer: &Layer) -> Result<IoBackend, ConfigError> {
    let forced = match layer.text("io_backend") {
        Some(it) => Backend::from_setting(it.value).map_err(|why| format!("{}: {why}", it.origin)),
        None => Backend::from_environment(),
    };
    Ok(match forced.map_err(ConfigError)? {
        None => IoBackend::Auto,
        Some(Backend::IoUring) => IoBackend::IoUring,
        Some(Backend::Epoll) => IoBackend::Epoll,
    })
}
