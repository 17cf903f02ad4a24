//! Flags that all client commands share: address, token, datacenter and TLS.

use clap::Args;

/// Where and how to reach a running server.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Client flags")]
pub(crate) struct ClientFlags {
    /// Address of a server's HTTP API: HOST:PORT, http://HOST:PORT, https://HOST:PORT or unix://PATH
    #[arg(
        long,
        value_name = "ADDR",
        env = "CONSUL_HTTP_ADDR",
        default_value = super::DEFAULT_ADDRESS
    )]
    pub(crate) http_addr: String,
    /// Token to send with the request
    #[arg(long, value_name = "TOKEN")]
    pub(crate) token: Option<String>,
    /// File that holds the token to send; wins over -token
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<String>,
    /// Name of the datacenter to ask [default: the server's]
    #[arg(long, value_name = "NAME")]
    pub(crate) datacenter: Option<String>,
    /// Any server may answer, from what it has, also without a leader
    #[arg(long)]
    pub(crate) stale: bool,
    /// Namespace to speak of; there is one, default
    #[arg(long, value_name = "NAME", env = "CONSUL_NAMESPACE")]
    pub(crate) namespace: Option<String>,
    /// Partition to speak of; there is one, default
    #[arg(long, value_name = "NAME", env = "CONSUL_PARTITION")]
    pub(crate) partition: Option<String>,
    #[command(flatten)]
    pub(crate) tls: TlsFlags,
}

/// Consul's flags for HTTPS. Scripts give them whatever the address is; without HTTPS they change nothing.
#[derive(Args, Clone, Debug, Default)]
pub struct TlsFlags {
    /// With HTTPS: certificate of the authority to believe, in PEM [default: whom the machine believes]
    #[arg(long, value_name = "FILE")]
    pub(super) ca_file: Option<String>,
    /// With HTTPS: directory of such certificates; -ca-file wins
    #[arg(long, value_name = "DIR")]
    pub(super) ca_path: Option<String>,
    /// With HTTPS: certificate to show, in PEM, if it is asked for; needs -client-key
    #[arg(long, value_name = "FILE")]
    pub(super) client_cert: Option<String>,
    /// With HTTPS: key of -client-cert, in PEM
    #[arg(long, value_name = "FILE")]
    pub(super) client_key: Option<String>,
    /// With HTTPS: name that the server's certificate must have [default: the address's host]
    #[arg(long, value_name = "NAME")]
    pub(super) tls_server_name: Option<String>,
}
