//! Validates the `standby` block.

use std::net::SocketAddr;

use curia_config::{AgentConfig, DataDir, HttpAddress, acl::Secret, standby::StandbyOptions};

use super::{ConfigError, layer::Layer};

const HTTP: &str = "standby.consul_http_addr";
const DNS: &str = "standby.consul_dns_addr";
const DATA_DIR: &str = "standby.consul_data_dir";
const TOKEN: &str = "standby.token";

/// The block, if there is one. `config` has everything else.
pub(super) fn standby(
    layer: &Layer,
    config: &AgentConfig,
) -> Result<Option<StandbyOptions>, ConfigError> {
    if [HTTP, DNS, DATA_DIR, TOKEN]
        .iter()
        .all(|key| layer.nonempty_text(key).is_none())
    {
        return Ok(None);
    }
    let refuse = |why: &str| Err(ConfigError(format!("standby: {why}")));
    let (Some(http), Some(data_dir)) = (layer.nonempty_text(HTTP), layer.nonempty_text(DATA_DIR))
    else {
        return refuse(
            "needs consul_http_addr and consul_data_dir, those of this machine's Consul client",
        );
    };
    match &config.data_dir {
        DataDir::At(own) if own.starts_with(data_dir.value) => {
            return refuse("data_dir lies in consul_data_dir; choose another data_dir");
        }
        DataDir::At(_) if config.is_client => {}
        _ => return refuse("only a client agent stands by; remove the block, or -server and -dev"),
    }
    let own_http = (config.http_addresses.iter()).filter_map(|it| match it {
        HttpAddress::Tcp(address) => Some(*address),
        HttpAddress::Unix(_) => None,
    });
    let http = match http.value.strip_prefix("unix://") {
        Some(path) => HttpAddress::Unix(path.into()),
        None => HttpAddress::Tcp(address(http.value, &http.origin, own_http)?),
    };
    if config.http_addresses.contains(&http) {
        return refuse(
            "consul_http_addr is this agent's own socket; move Consul's client to another",
        );
    }
    let own_dns = config.dns.addresses.iter().copied();
    let dns = match layer.nonempty_text(DNS) {
        Some(dns) => Some(address(dns.value, &dns.origin, own_dns)?),
        None if config.dns.addresses.is_empty() => None,
        None => return refuse("needs consul_dns_addr, or ports.dns = -1"),
    };
    Ok(Some(StandbyOptions {
        http,
        dns,
        data_dir: data_dir.value.into(),
        token: (layer.nonempty_text(TOKEN)).map(|token| Secret::new(token.value.to_owned())),
    }))
}

/// An address of Consul's client. It is on loopback, because requests reach it without TLS.
fn address(
    text: &str,
    origin: &str,
    mut own: impl Iterator<Item = SocketAddr>,
) -> Result<SocketAddr, ConfigError> {
    let parsed = text.parse::<SocketAddr>().ok();
    let Some(address) = parsed.filter(|it| it.ip().is_loopback()) else {
        return Err(ConfigError(format!(
            "{origin}: {text:?} is not a loopback address with a port, such as 127.0.0.1:18500"
        )));
    };
    match own.any(|it| it == address || it.ip().is_unspecified() && it.port() == address.port()) {
        true => Err(ConfigError(format!(
            "{origin}: this agent listens at {address} itself; move Consul's client to another port"
        ))),
        false => Ok(address),
    }
}
