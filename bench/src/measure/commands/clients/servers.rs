//! The servers of the scenes: default flags, mutual TLS and ACLs.

use std::{fs, net::SocketAddr, ops::Range, process::Command};

use curia_harness::{
    acl::{self, ROOT},
    output,
    pki::{Authority, Issued, merged},
};
use serde_json::json;

use super::{
    REQUEST_MAX, SERVERS,
    generator::{Plan, TlsFiles},
};
use crate::{
    Context, Result,
    harness::{
        cluster::{Cluster, Node, Product, curia, operator, wait_until},
        command::Site,
        guard::Scratch,
    },
};

/// The cluster and its certificates.
pub(super) struct Servers {
    pub(super) cluster: Cluster,
    authority: Authority,
    of_servers: Issued,
    of_clients: Issued,
    _home: Scratch,
}

impl Servers {
    /// Starts them. They are not ready yet.
    pub(super) fn start(product: Product, site: &Site) -> Result<Self> {
        let home = Scratch::create(site.data_dir(), "clients", site.keep_data)?;
        let authority = Authority::create(product.binary(), home.path().join("pki"))?;
        let (of_servers, of_clients) = (authority.issue("-server")?, authority.issue("-client")?);
        let acls = acl::config(json!({"initial_management": ROOT, "agent": ROOT}));
        let config = merged(&acls, authority.config(&of_servers));
        let file = home.path().join("server.json");
        fs::write(&file, config.to_string()).context(|| format!("write {}", file.display()))?;
        let mut cluster = site.place().cluster(product, SERVERS)?;
        cluster.start_all(&curia::Flags(vec![format!(
            "-config-file={}",
            file.display()
        )]))?;
        Ok(Self {
            cluster,
            authority,
            of_servers,
            of_clients,
            _home: home,
        })
    }

    /// Starts those that are down, waits until all are healthy voters, and returns the leader's HTTP address.
    pub(super) fn settle(&mut self) -> Result<SocketAddr> {
        (0..SERVERS).try_for_each(|server| self.cluster.start_server(server))?;
        self.cluster.wait_ready()?;
        wait_until("settled", || {
            operator::check_settled(&self.nodes()).map(Some)
        })?;
        let leader = self.cluster.wait_ready()?;
        Ok(self.cluster.http_addresses()[leader])
    }

    /// The HTTP addresses of those that run.
    pub(super) fn running(&self) -> Vec<SocketAddr> {
        let all = self.cluster.http_addresses();
        self.cluster.running().iter().map(|it| all[*it]).collect()
    }

    /// The plan for agents of this cluster.
    pub(super) fn plan(&self, numbers: Range<u32>) -> Plan {
        let Issued { cert, key } = self.of_clients.clone();
        let (ca, nodes) = (self.authority.file.clone(), self.cluster.nodes());
        Plan {
            numbers,
            servers: nodes.iter().map(|it| it.at(curia::SERVER_PORT)).collect(),
            tls: Some(TlsFiles { ca, cert, key }),
        }
    }

    /// Gives the running servers an RSA key. Its signatures cost them far more than their verification costs the agents.
    pub(super) fn use_rsa(&self, bits: &str) -> Result<()> {
        let arguments = format!(
            "req -x509 -config /dev/null -newkey rsa:{bits} -nodes -days 365 -subj /CN=server.dc1.consul \
             -addext subjectAltName=DNS:server.dc1.consul -addext extendedKeyUsage=serverAuth,clientAuth"
        );
        let (ca, own) = (self.authority.files("consul-agent-ca"), &self.of_servers);
        let mut openssl = Command::new("openssl");
        openssl.args(arguments.split(' '));
        openssl.arg("-CA").arg(ca.cert).arg("-CAkey").arg(ca.key);
        openssl
            .arg("-out")
            .arg(&own.cert)
            .arg("-keyout")
            .arg(&own.key);
        output(&mut openssl)
            .context(|| "create an RSA certificate (--rsa-bits needs OpenSSL 3)".into())?;
        for node in self.nodes() {
            operator::request(&node, "PUT", "/v1/agent/reload", REQUEST_MAX)?;
        }
        Ok(())
    }

    fn nodes(&self) -> Vec<Node> {
        let with_token = |node: &Node| Node {
            token: Some(ROOT),
            ..node.clone()
        };
        self.cluster.nodes().iter().map(with_token).collect()
    }
}
