//! Runs one real client agent for a benchmark.

use std::{
    net::Ipv4Addr,
    path::Path,
    process::{Command, Stdio},
};

use serde_json::Value;

use super::{REQUEST_MAX, document, wait_until};
use crate::{
    Context, Error, Result,
    harness::{
        cluster::{Node, curia::HTTP_PORT, operator},
        guard::ChildGuard,
        http,
    },
};

/// A `curia agent` process without `-server`.
pub(super) struct ClientAgent {
    pub(super) name: &'static str,
    pub(super) node: Node,
    command: Command,
    child: Option<ChildGuard>,
}

impl ClientAgent {
    /// Starts a client at `ip` that joins `server`, with its data below `home`.
    pub(super) fn start(
        binary: &Path,
        name: &'static str,
        ip: Ipv4Addr,
        server: &Node,
        home: &Path,
    ) -> Result<Self> {
        let node = Node {
            position: 0,
            ip,
            data_dir: home.join(name),
        };
        let mut command = Command::new(binary);
        command
            .arg("agent")
            .arg(format!("-node={name}"))
            .arg(format!("-bind={ip}"))
            .arg(format!("-client={ip}"))
            .arg(format!("-retry-join={}", server.ip))
            .arg(format!("-data-dir={}", node.data_dir.display()))
            .arg("-log-level=err")
            .stdin(Stdio::null());
        let mut agent = Self {
            name,
            node,
            command,
            child: None,
        };
        agent.restart()?;
        Ok(agent)
    }

    /// Starts the process, after [`Self::kill`].
    pub(super) fn restart(&mut self) -> Result<()> {
        let child = ChildGuard::spawn(&mut self.command);
        self.child = Some(child.context(|| format!("start the client {}", self.name))?);
        Ok(())
    }

    /// `kill -9`.
    pub(super) fn kill(&mut self) {
        self.child = None;
    }

    /// SIGSTOP.
    pub(super) fn pause(&self) {
        // SAFETY: a plain system call on a child that has not been reaped.
        unsafe { libc::kill(self.pid(), libc::SIGSTOP) };
    }

    pub(super) fn pid(&self) -> i32 {
        self.child.as_ref().expect("the client runs").pid()
    }

    /// Locks the key with this client's name, with a session of its node.
    pub(super) fn lock(&self) -> Result<()> {
        let put = |path: &str| operator::request(&self.node, "PUT", path, REQUEST_MAX);
        let host = self.node.at(HTTP_PORT);
        // While a lock-delay runs, the leader writes its clock to the log.
        let create = http::request("PUT", "/v1/session/create", host, br#"{"LockDelay":"1ms"}"#);
        let created: Value = wait_until("a session", || {
            let response = http::fetch(host, &create, REQUEST_MAX)?;
            Ok(serde_json::from_slice(&response.body).ok())
        })?;
        let session = created["ID"].as_str().unwrap_or_default();
        match &put(&format!("/v1/kv/{}?acquire={session}", self.name))?[..] {
            b"true" => Ok(()),
            _ => Err(Error::Server(format!("{} got no lock", self.name))),
        }
    }

    /// Whether `server` shows this client's lock as held.
    pub(super) fn holds_lock(&self, server: &Node) -> Result<bool> {
        let rows = document(server, &format!("/v1/kv/{}", self.name))?;
        Ok(rows[0]["Session"].is_string())
    }
}
