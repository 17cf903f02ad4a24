//! The configuration files of one machine, at the paths of the package.
//!
//! `docs/operating/security.md` explains the settings.

use std::net::SocketAddr;

use curia_config::{AgentConfig, SERVER_PORT};
use wire::texts::GENERATED_FILE;

use super::{
    folder::Folder,
    plan::{Machine, Phase, Plan, Purpose, Role},
    rotation::Rotation,
};

pub(super) const HTTPS_PORT: u16 = 8501;
pub(super) const DOMAIN: &str = "consul";
/// The keys of `node_meta` by which an agent reports its bundle.
pub(super) const ROUND_META: &str = "curia-cluster-round";
pub(super) const TOKENS_META: &str = "curia-cluster-tokens";

/// The two directories below `/etc`.
pub(super) const AGENT_DIR: &str = "curia.d";
pub(super) const SNAPSHOT_DIR: &str = "curia-snapshot.d";
pub(super) const SETTINGS: &str = "curia.d/curia.hcl";
pub(super) const SECRETS: &str = "curia.d/secrets.hcl";
pub(super) const AUTHORITIES: &str = "curia.d/ca.pem";
pub(super) const CERTIFICATE: &str = "curia.d/server.pem";
pub(super) const CERTIFICATE_KEY: &str = "curia.d/server-key.pem";
pub(super) const BACKUP_TOKEN: &str = "curia-snapshot.d/token.hcl";
/// Only the bundles of a cluster that has yet to form have this file.
pub(super) const BOOTSTRAP: &str = "curia.d/bootstrap.hcl";
pub(super) const DATA_DIR: &str = "/var/lib/curia";

/// A path below `/etc`, and the file's text.
pub(super) type File = (String, String);

/// The files of a machine. `identity`: a server's certificate and key.
pub(super) fn of(
    folder: &Folder,
    name: &str,
    ca: String,
    identity: Option<[String; 2]>,
) -> Vec<File> {
    let (plan, machine) = (&folder.plan, &folder.plan.machines[name]);
    let hcl = |path: &str, text: String| {
        let header = format!(
            "{GENERATED_FILE}, which replaces this file. Put your own settings into another one.\n"
        );
        (path.to_owned(), header + &text)
    };
    let role = match machine.role {
        Role::Server => server(plan, machine),
        Role::Client => CLIENT.to_owned(),
    };
    let mut files = vec![
        hcl(SETTINGS, common(plan, name, machine) + &role),
        (AUTHORITIES.to_owned(), ca),
    ];
    if let Some([certificate, key]) = identity {
        files.extend([
            (CERTIFICATE.to_owned(), certificate),
            (CERTIFICATE_KEY.to_owned(), key),
        ]);
    }
    if machine.role == Role::Server && plan.phase != Phase::Running {
        files.push(hcl(BOOTSTRAP, bootstrap(plan)));
    }
    if let Some(token) = machine.tokens.get(&Purpose::Backup) {
        let text = format!("snapshot_agent {{\n  token = \"{}\"\n}}\n", token.secret);
        files.push(hcl(BACKUP_TOKEN, text));
    }
    // Last, so that an agent never reports a bundle whose installation was interrupted.
    files.push(hcl(SECRETS, secrets(folder, machine)));
    files
}

/// The round of the bundle in a configuration.
pub(super) fn round_of(config: &AgentConfig) -> u32 {
    config
        .node_meta
        .get(ROUND_META)
        .and_then(|it| it.parse().ok())
        .unwrap_or(0)
}

fn common(plan: &Plan, name: &str, machine: &Machine) -> String {
    let (
        Machine {
            address, node_id, ..
        },
        datacenter,
    ) = (machine, &plan.datacenter);
    let servers = plan.servers();
    let servers = Vec::from_iter(
        servers
            .iter()
            .map(|(_, ip)| SocketAddr::new(*ip, SERVER_PORT).to_string()),
    );
    format!(
        r#"node_name  = "{name}"
node_id    = "{node_id}"
bind_addr  = "{address}"
datacenter = "{datacenter}"
data_dir   = "{DATA_DIR}"
retry_join = {servers:?}

tls {{
  defaults {{
    ca_file         = "/etc/{AUTHORITIES}"
    verify_outgoing = true
  }}
  internal_rpc {{ verify_server_hostname = true }}
}}
acl {{
  enabled        = true
  default_policy = "deny"
}}
telemetry {{
  prometheus_retention_time = "60s"
  disable_hostname          = true
}}
"#
    )
}

fn server(plan: &Plan, machine: &Machine) -> String {
    let (address, shards) = (machine.address, plan.shards);
    let depths = match &plan.shard_depth[..] {
        [] => String::new(),
        depths => format!("\nshard_depth = {}", serde_json::json!(depths)),
    };
    format!(
        r#"
server = true
shards = {shards}{depths}

addresses {{ https = "{address}" }}
ports     {{ https = {HTTPS_PORT} }}
tls {{
  defaults {{
    cert_file = "/etc/{CERTIFICATE}"
    key_file  = "/etc/{CERTIFICATE_KEY}"
  }}
  internal_rpc {{ verify_incoming = true }}
}}
auto_encrypt {{ allow_tls = true }}
ui_config    {{ enabled = true }}
audit        {{ enabled = true, writes_only = true, omit_renewals = true, omit_starts = true }}
"#
    )
}

const CLIENT: &str = "
leave_on_terminate = false           # a restart within 3 s keeps this machine's locks

auto_encrypt { tls = true }
dns_config   { use_cache = true }    # known names resolve while no server answers
";

fn secrets(folder: &Folder, machine: &Machine) -> String {
    let secret = |purpose| {
        machine
            .tokens
            .get(&purpose)
            .map_or("", |token| &token.secret)
    };
    let (agent, dns) = (secret(Purpose::Agent), secret(Purpose::Dns));
    let (key, recovery) = (&folder.plan.cluster_key, &machine.recovery_secret);
    let accepted = folder.rotation.as_ref().and_then(Rotation::accepted_key);
    let accepted = accepted.map_or_else(String::new, |it| format!("encrypt_accept = [\"{it}\"]\n"));
    let (round, mark) = (folder.state.round, machine.tokens_mark());
    format!(
        r#"encrypt = "{key}"
{accepted}
acl {{
  tokens {{
    agent          = "{agent}"
    dns            = "{dns}"
    agent_recovery = "{recovery}"
  }}
}}
node_meta {{
  {ROUND_META}  = "{round}"
  {TOKENS_META} = "{mark}"
}}
"#
    )
}

fn bootstrap(plan: &Plan) -> String {
    let (servers, secret) = (plan.bootstrap_expect, &plan.bootstrap_secret);
    format!(
        r#"# `curia cluster finish` deletes this token. Then remove this file, which the next bundle also does.
bootstrap_expect = {servers}

acl {{
  tokens {{ initial_management = "{secret}" }}
}}
"#
    )
}
