//! A real S3 server on a loopback address: SeaweedFS, which `scripts/install-seaweedfs` installs.

use std::{fs, net::IpAddr, path::Path, process::Command, time::Duration};

use curia_harness::network::reserve_port_at;
use rusty_s3::{Bucket, Credentials, S3Action, UrlStyle, actions::ListObjectsV2};
use serde_json::json;
use ureq::Agent;

use crate::{
    cli_support::Running,
    cluster::{PATIENCE, wait_for},
};

/// The secret key of all access keys: `admin`, `read-only` and `write-only`.
pub const SECRET: &str = "s3cr3t-of-the-test";
/// Relative to the repository, so that builds in all target folders find it.
const PROGRAM: &str = "target/seaweedfs/bin/weed";
const SIGNATURE_TTL: Duration = Duration::from_secs(600);
const PARTS: [&str; 4] = ["master", "volume", "filer", "s3"];

/// A server with the bucket `backups`.
pub struct Seaweedfs {
    _process: Running,
    pub endpoint: String,
    bucket: Bucket,
    admin: Credentials,
    http: Agent,
}

impl Seaweedfs {
    /// If it is not installed, the test is reported as skipped.
    pub fn start(home: &Path, ip: IpAddr) -> Option<Self> {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(PROGRAM);
        if !program.exists() {
            curia_testing::skip("needs SeaweedFS: run scripts/install-seaweedfs");
            return None;
        }
        let folder = home.join("seaweedfs");
        fs::create_dir(&folder).unwrap();
        let identity = |name: &str, actions: &[&str]| {
            let credentials = [json!({"accessKey": name, "secretKey": SECRET})];
            json!({"name": name, "credentials": credentials, "actions": actions})
        };
        let identities = [
            identity("admin", &["Admin", "Read", "Write", "List"]),
            identity("read-only", &["Read", "List"]),
            identity("write-only", &["Write", "List"]),
        ];
        fs::write(
            folder.join("s3.json"),
            json!({ "identities": identities }).to_string(),
        )
        .unwrap();

        // Each part has an HTTP port and a gRPC port.
        let ports = PARTS.map(|_| [(); 2].map(|()| reserve_port_at(ip).port()));
        let mut command = Command::new(program);
        command
            .env_clear()
            .env("HOME", &folder)
            .current_dir(&folder);
        command.args(["-logtostderr", "server", "-dir=.", &format!("-ip={ip}")]);
        command.args(["-master.telemetry=false", "-master.peers=none"]);
        command.args([
            "-master.volumeSizeLimitMB=256",
            "-volume.max=32",
            "-volume.minFreeSpace=0",
        ]);
        command.args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        for (part, [http, grpc]) in PARTS.iter().zip(ports) {
            command.args([
                format!("-{part}.port={http}"),
                format!("-{part}.port.grpc={grpc}"),
            ]);
        }
        let endpoint = format!("http://{ip}:{}", ports[3][0]);
        let http = Agent::config_builder()
            .proxy(None)
            .accept_encoding("identity");
        let s3 = Self {
            _process: Running::start(command, home.join("seaweedfs.out")),
            bucket: Bucket::new(
                endpoint.parse().unwrap(),
                UrlStyle::Path,
                "backups",
                "us-east-1",
            )
            .unwrap(),
            endpoint,
            admin: Credentials::new("admin", SECRET),
            http: http.timeout_global(Some(PATIENCE)).build().into(),
        };
        let create = s3.bucket.create_bucket(&s3.admin).sign(SIGNATURE_TTL);
        wait_for("a bucket", || {
            s3.http
                .put(create.as_str())
                .send_empty()
                .map_err(|error| error.to_string())
        });
        Some(s3)
    }

    pub fn put(&self, key: &str, value: &str) {
        let url = self
            .bucket
            .put_object(Some(&self.admin), key)
            .sign(SIGNATURE_TTL);
        self.http.put(url.as_str()).send(value).unwrap();
    }

    /// Writes an object to a file, and returns its ETag.
    pub fn download(&self, key: &str, file: &Path) -> String {
        let url = self
            .bucket
            .get_object(Some(&self.admin), key)
            .sign(SIGNATURE_TTL);
        let mut response = self.http.get(url.as_str()).call().unwrap();
        let mut file = fs::File::create(file).unwrap();
        std::io::copy(&mut response.body_mut().as_reader(), &mut file).unwrap();
        response.headers()["etag"].to_str().unwrap().to_owned()
    }

    /// The keys with this prefix, sorted.
    pub fn keys(&self, prefix: &str) -> Vec<String> {
        let mut list = self.bucket.list_objects_v2(Some(&self.admin));
        list.with_prefix(prefix);
        let mut response = self
            .http
            .get(list.sign(SIGNATURE_TTL).as_str())
            .call()
            .unwrap();
        let page = ListObjectsV2::parse_response(&response.body_mut().read_to_string().unwrap());
        let mut keys: Vec<String> = page
            .unwrap()
            .contents
            .into_iter()
            .map(|object| object.key)
            .collect();
        keys.sort();
        keys
    }
}
