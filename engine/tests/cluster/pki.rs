//! Certificates from `curia tls` and `openssl`, and servers that are configured with them.

use std::{
    fs,
    io::{self, Write},
    net::TcpStream,
    ops::Deref,
    path::Path,
    process::Command,
};

use curia_config::AgentConfig;
use curia_harness::pki;
pub use curia_harness::pki::{Issued, merged};
use rcgen::{CertificateParams, Issuer, KeyPair};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, PrivateSec1KeyDer, pem::PemObject},
};
use serde_json::Value;

use super::{CURIA, PATIENCE, check, group::Group, must, server::Server, wait_for};

/// The DER that turns a P-256 key in SEC1 into PKCS #8, the only format that rcgen reads (RFC 5915, section 2).
const PKCS8_PREFIX: &[u8] = b"\x30\x81\x93\x02\x01\x00\x30\x13\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\
    \x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07\x04\x79";

/// The exit status of a program, and all that it printed.
pub fn run(command: &mut Command) -> (bool, String) {
    let output = command.output();
    let output = output.unwrap_or_else(|error| panic!("{command:?} must be installed: {error}"));
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&text).into_owned(),
    )
}

/// A certificate authority in a directory of its own.
pub struct Authority(pki::Authority);

impl Deref for Authority {
    type Target = pki::Authority;
    fn deref(&self) -> &pki::Authority {
        &self.0
    }
}

impl Authority {
    /// One from `curia tls ca create`.
    pub fn new(home: &Path, name: &str) -> Self {
        Self(must(pki::Authority::create(
            CURIA.as_ref(),
            home.join(name),
        )))
    }

    /// One whose files are still to be made.
    pub fn empty(home: &Path, name: &str) -> Self {
        Self(must(pki::Authority::empty(CURIA.as_ref(), home.join(name))))
    }

    /// Runs a program in the directory. It must succeed.
    pub fn tool(&self, program: &str, args: &str) -> String {
        let (succeeded, text) = run(Command::new(program)
            .args(args.split(' '))
            .current_dir(&self.dir));
        assert!(succeeded, "{program} {args}: {text}");
        text
    }

    /// A certificate from `curia tls cert create` with these flags.
    pub fn issue(&self, flags: &str) -> Issued {
        must(self.0.issue(flags))
    }

    /// A certificate for a server of dc1 that has expired.
    pub fn expired(&self) -> Issued {
        let read = |path: &Path| fs::read_to_string(path).unwrap();
        let own = self.files("consul-agent-ca");
        let sec1 = PrivateSec1KeyDer::from_pem_file(&own.key).unwrap();
        let own_key = KeyPair::try_from([PKCS8_PREFIX, sec1.secret_sec1_der()].concat()).unwrap();
        let issuer = Issuer::from_ca_cert_pem(&read(&own.cert), own_key).unwrap();
        let mut params = CertificateParams::new(["server.dc1.consul".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(2001, 1, 1);
        let (key, files) = (KeyPair::generate().unwrap(), self.files("expired"));
        fs::write(&files.cert, params.signed_by(&key, &issuer).unwrap().pem()).unwrap();
        fs::write(&files.key, key.serialize_pem()).unwrap();
        files
    }

    /// A connection to an agent's HTTPS port 8501, of a client that knows it as `name` and presents `own`.
    pub fn https_connect(
        &self,
        agent: &Server,
        name: &str,
        own: Option<&Issued>,
    ) -> io::Result<StreamOwned<ClientConnection, TcpStream>> {
        let certificate = |file: &Path| CertificateDer::from_pem_file(file).unwrap();
        let mut roots = RootCertStore::empty();
        roots.add(certificate(&self.file)).unwrap();
        #[expect(deprecated, reason = "ring is the only provider in the build")]
        let config = ClientConfig::builder().with_root_certificates(roots);
        let config = match own {
            None => config.with_no_client_auth(),
            Some(own) => {
                let chain = vec![certificate(&own.cert)];
                let key = PrivateKeyDer::from_pem_file(&own.key).unwrap();
                config.with_client_auth_cert(chain, key).unwrap()
            }
        };
        let session = ClientConnection::new(config.into(), name.to_owned().try_into().unwrap());
        let socket = TcpStream::connect(agent.at(8501))?;
        socket.set_read_timeout(Some(PATIENCE))?;
        Ok(StreamOwned::new(session.unwrap(), socket))
    }

    /// The body of a GET on such a connection.
    pub fn https_get(
        &self,
        agent: &Server,
        name: &str,
        own: Option<&Issued>,
        path: &str,
    ) -> io::Result<String> {
        let mut stream = self.https_connect(agent, name, own)?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let response = io::read_to_string(stream)?;
        let (_, body) = response.split_once("\r\n\r\n").expect("a response");
        Ok(body.to_owned())
    }

    /// The same request for `curl`, whose TLS library is not the agent's.
    pub fn curl(&self, agent: &Server, name: &str, own: Option<&Issued>, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.args([
            "-q",
            "-sS",
            "--noproxy",
            "*",
            "--max-time",
            "60",
            "--cacert",
        ]);
        curl.arg(&self.file).arg("--resolve");
        curl.args([
            format!("{name}:8501:{}", agent.ip),
            format!("https://{name}:8501{path}"),
        ]);
        if let Some(own) = own {
            curl.arg("--cert").arg(&own.cert).arg("--key").arg(&own.key);
        }
        curl
    }
}

/// A new key from `curia keygen`.
pub fn keygen() -> String {
    must(pki::keygen(CURIA.as_ref()))
}

/// The client key of a cluster key, from `curia keygen -client`.
pub fn client_key(key: &str) -> String {
    let mut command = Command::new(CURIA);
    command
        .args(["keygen", "-client"])
        .env("CURIA_CLUSTER_KEY", key);
    let (is_printed, text) = run(&mut command);
    assert!(is_printed, "{text}");
    text.trim().to_owned()
}

/// What `curia agent -dev` makes of a configuration.
pub fn parse(config: &Value) -> Result<AgentConfig, String> {
    let args = ["curia", "agent", "-dev", &format!("-hcl={config}")].map(Into::into);
    curia_cli::parse_agent(args).map_err(|error| error.to_string())
}

impl Group {
    /// Starts all servers with this configuration, and waits until each is ready.
    pub fn start_with(&mut self, config: &Value) {
        for server in &mut self.servers {
            server.configure(config);
        }
        self.form();
    }
}

impl Server {
    /// Replaces the configuration file, for the next start or reload.
    pub fn configure(&mut self, config: &Value) {
        let file = self.data.with_extension("json");
        fs::write(&file, config.to_string()).unwrap();
        self.set_flag("config-file", file.display());
    }

    /// Kills the agent, and deletes the cluster key that it has stored, if any.
    pub fn kill_and_forget_key(&mut self) {
        self.kill();
        let file = self.data.join("cluster.key");
        if file.exists() {
            fs::remove_file(file).unwrap();
        }
    }

    /// Waits for a line about TLS or the cluster key that has all these parts. Returns how many there are.
    pub fn wait_for_tls_line(&self, parts: &[&str]) -> usize {
        wait_for(&format!("{} logs {parts:?}", self.name), || {
            let log = self.log_text();
            let is_wanted = |line: &&str| parts.iter().all(|part| line.contains(part));
            let lines = log.lines().filter(|line| line.contains("agent.tls"));
            let count = lines.filter(is_wanted).count();
            check(count > 0, || "it has not".to_owned()).map(|()| count)
        })
    }
}
