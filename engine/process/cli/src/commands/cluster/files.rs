//! The configuration files of one machine, at the paths of the package.
//!
//! `docs/operating/security.md` explains the settings.

use std::net::SocketAddr;

use curia_config::SERVER_PORT;

use super::plan::{Machine, Phase, Plan, Purpose, Role};

pub(super) const HTTPS_PORT: u16 = 8501;

/// The two directories below `/etc`.
pub(super) const AGENT_DIR: &str = "curia.d";
pub(super) const SNAPSHOT_DIR: &str = "curia-snapshot.d";
/// Only the bundles of a cluster that has yet to form have this file.
pub(super) const BOOTSTRAP: &str = "curia.d/bootstrap.hcl";
pub(super) const DATA_DIR: &str = "/var/lib/curia";

const HEADER: &str = "# Written by `curia cluster install`, which replaces this file. Put your own settings into another one.\n";

/// A path below `/etc`, and the file's text.
pub(super) type File = (String, String);

/// The files of a machine. `identity`: a server's certificate and key.
pub(super) fn of(
    plan: &Plan,
    name: &str,
    machine: &Machine,
    ca: String,
    identity: Option<[String; 2]>,
) -> Vec<File> {
    let hcl = |dir: &str, name: &str, text: String| {
        (format!("{dir}/{name}.hcl"), format!("{HEADER}{text}"))
    };
    let pem = |name: &str, text: String| (format!("{AGENT_DIR}/{name}.pem"), text);
    let role = match machine.role {
        Role::Server => server(plan, machine),
        Role::Client => CLIENT.to_owned(),
    };
    let mut files = vec![
        hcl(AGENT_DIR, "curia", common(plan, name, machine) + &role),
        hcl(AGENT_DIR, "secrets", secrets(plan, machine)),
        pem("ca", ca),
    ];
    if let Some([certificate, key]) = identity {
        files.extend([pem("server", certificate), pem("server-key", key)]);
    }
    if machine.role == Role::Server && plan.phase != Phase::Running {
        files.push((BOOTSTRAP.to_owned(), HEADER.to_owned() + &bootstrap(plan)));
    }
    if let Some(token) = machine.tokens.get(&Purpose::Backup) {
        let text = format!("snapshot_agent {{\n  token = \"{}\"\n}}\n", token.secret);
        files.push(hcl(SNAPSHOT_DIR, "token", text));
    }
    files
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
    ca_file         = "/etc/{AGENT_DIR}/ca.pem"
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
    format!(
        r#"
server = true
shards = {shards}

addresses {{ https = "{address}" }}
ports     {{ https = {HTTPS_PORT} }}
tls {{
  defaults {{
    cert_file = "/etc/{AGENT_DIR}/server.pem"
    key_file  = "/etc/{AGENT_DIR}/server-key.pem"
  }}
  internal_rpc {{ verify_incoming = true }}
}}
auto_encrypt {{ allow_tls = true }}
ui_config    {{ enabled = true }}
audit        {{ enabled = true, writes_only = true, omit_renewals = true }}
"#
    )
}

const CLIENT: &str = "
leave_on_terminate = false           # a restart within 3 s keeps this machine's locks

auto_encrypt { tls = true }
dns_config   { use_cache = true }    # known names resolve while no server answers
";

fn secrets(plan: &Plan, machine: &Machine) -> String {
    let secret = |purpose| {
        machine
            .tokens
            .get(&purpose)
            .map_or("", |token| &token.secret)
    };
    let (agent, dns) = (secret(Purpose::Agent), secret(Purpose::Dns));
    let (key, recovery) = (&plan.cluster_key, &machine.recovery_secret);
    format!(
        r#"encrypt = "{key}"

acl {{
  tokens {{
    agent          = "{agent}"
    dns            = "{dns}"
    agent_recovery = "{recovery}"
  }}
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
