//! The settings of a client agent that stands by in front of Consul's.

use std::{net::SocketAddr, path::PathBuf};

use crate::{HttpAddress, acl::Secret};

/// The `standby` block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StandbyOptions {
    /// `consul_http_addr`: where the machine's Consul client serves HTTP.
    pub http: HttpAddress,
    /// `consul_dns_addr`: where it serves DNS; `None` if the agent serves none.
    pub dns: Option<SocketAddr>,
    /// `consul_data_dir`: its data directory.
    pub data_dir: PathBuf,
    /// `token`: curia's token with `node:write`, for the time before the switch.
    pub token: Option<Secret>,
}
