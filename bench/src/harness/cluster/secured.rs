//! The protection of a cluster on real addresses: mutual TLS on both of its ports, from a CA of its own.
//!
//! The CA's key is deleted before any host is contacted, so only the run's servers and generator have certificates.

use std::{env, fs, path::Path};

use curia_harness::flags;
use curia_tls::Connector;
use serde_json::json;

use super::{Node, curia::Flags, pki::Pki};
use crate::{
    Context, Result,
    harness::{
        guard::Scratch,
        remote::{Ports, protocol::Launch},
    },
};

/// The name in the servers' certificate.
pub const SERVER_NAME: &str = "server.dc1.consul";
/// The name of a server's process on its host.
pub const PROCESS_NAME: &str = "server";

/// The certificates of a run, in memory.
#[derive(Clone)]
pub struct Credentials {
    /// The generator's side.
    pub connector: Connector,
    /// The name and content of each file of the servers' side.
    files: Vec<(String, String)>,
}

impl Credentials {
    /// Issues them with the curia executable `binary`.
    pub fn issue(binary: &Path) -> Result<Self> {
        let scratch = Scratch::create(&env::temp_dir(), "curia-bench", false)?;
        let pki = Pki::create(binary, scratch.path())?;
        let server = pki.authority.issue("-server")?;
        let read = |name: &str, path: &Path| {
            let text = fs::read_to_string(path).context(|| format!("read {}", path.display()))?;
            Result::Ok((name.to_owned(), text))
        };
        Ok(Self {
            connector: pki.connector()?,
            files: vec![
                read("ca.pem", &pki.authority.file)?,
                read("cert.pem", &server.cert)?,
                read("key.pem", &server.key)?,
            ],
        })
    }
}

/// How the servers of a cluster on other hosts are configured and reached.
pub struct Secured {
    /// The certificates.
    pub credentials: Credentials,
    /// The ports, which are the same on all hosts.
    pub ports: Ports,
}

impl Secured {
    /// The server at `node`, which forms a cluster with `founders`.
    pub(super) fn launch(&self, node: &Node, founders: &[Node], more: &Flags) -> Launch {
        let Ports { server, https, .. } = self.ports;
        let config = json!({
            "ports": {"server": server, "https": https, "http": -1, "dns": -1},
            "tls": {
                "defaults": {
                    "ca_file": "ca.pem",
                    "cert_file": "cert.pem",
                    "key_file": "key.pem",
                    "verify_incoming": true,
                    "verify_outgoing": true,
                },
                "internal_rpc": {"verify_server_hostname": true},
            },
        });
        let mut files = self.credentials.files.clone();
        files.push(("config.json".into(), config.to_string()));
        let mut arguments = vec!["agent".into(), "-config-file=config.json".into()];
        arguments.extend(flags::placed(&node.name(), node.ip.into(), &node.data_dir));
        arguments.extend(flags::server(
            founders.len(),
            founders.iter().map(|founder| founder.ip),
        ));
        arguments.extend_from_slice(&more.0);
        Launch {
            name: PROCESS_NAME.into(),
            program: "curia".into(),
            arguments,
            environment: Vec::new(),
            files,
            addresses: vec![node.at(server), node.at(https)],
        }
    }
}
