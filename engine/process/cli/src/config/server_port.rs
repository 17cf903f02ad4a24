//! Decides whether an agent may start with the protection that its server port, or its link, has.
//!
//! | agent | without a key or mutual TLS |
//! |---|---|
//! | on loopback, and no server with ACLs | starts, and dials only loopback addresses |
//! | a lone server | generates a key |
//! | any other | is refused |
//!
//! The address that the port binds decides, never the caller's: behind a port forwarder, every caller is local.
//! An agent of a running cluster may also change each protection by only one step, or the others would refuse it.
//! Nor may it change between the certificates of the key and those of another CA in one step.

use std::net::{IpAddr, SocketAddr};

use curia_config::{
    AgentConfig, BootstrapMode,
    security::{Issuer, KEY_FILE, KEY_MARKER_FILE, KEY_VARIABLE, Step, Steps},
};
use curia_tls::verify::{has_name, server_name};

use super::{
    last_start::LastStart,
    layer::Layer,
    protection::Protection,
    security::{ONLY_FOR_HTTPS, explicit_tls_step, is_server_name_implied},
};

const OPT_OUT: &str =
    "On a network that is protected by other means, set insecure { server_port = true } instead.";

/// Whether a server without a key generates one.
pub(super) fn generates_key(config: &AgentConfig, last: &LastStart) -> bool {
    !config.security.insecure.server_port
        && config.has_open_server_port()
        && reason_to_protect(config, last).is_some()
        && is_lone(config, last)
}

/// Refuses a start that would let strangers in, or cut the agent off from its cluster.
pub(super) fn check(
    layer: &Layer,
    config: &AgentConfig,
    protection: &Protection,
    last: &LastStart,
) -> Result<(), String> {
    if let Protection::Insecure { .. } = protection {
        return Ok(());
    }
    if let Some(reason) = reason_to_protect(config, last) {
        check_protection(config, protection, last, &reason)?;
    }
    if is_lone(config, last) {
        return Ok(());
    }
    check_server_name(layer, config)?;
    if !last.has_others {
        return Ok(());
    }
    let now = Steps::of(&config.security.settings);
    let before = last.steps.unwrap_or_else(|| Steps {
        // Release 0.9 has used only what the configuration states.
        tls: explicit_tls_step(layer),
        key: match (last.had_key, now.key) {
            (false, _) => Step::Off,
            (true, Step::Off) => Step::Require,
            (true, key) => key,
        },
    });
    let change = Change {
        before,
        now,
        stated: protection.step(),
        is_upgrade: last.steps.is_none(),
    };
    if config.is_client {
        change.check_for_client()
    } else {
        change.check_for_server()
    }
}

/// Refuses certificates whose CA the other agents do not trust, as far as the last start tells.
pub(super) fn check_issuer(
    config: &AgentConfig,
    protection: &Protection,
    last: &LastStart,
) -> Result<(), String> {
    if matches!(protection, Protection::Insecure { .. }) || protection.step() == Some(Step::Require)
    {
        return Ok(());
    }
    if !last.has_others || last.steps.is_none_or(|steps| steps.tls < Step::Dial) {
        return Ok(());
    }
    let (change, remedy) = match (last.issuer, config.security.settings.issuer()) {
        (Some(Issuer::Key), Some(Issuer::Files)) => (
            "has run with the certificates of its cluster key, and would now use TLS files of another CA",
            "If the files are meant for HTTPS, move ca_file, cert_file and key_file to tls.https. To change the cluster \
             to your own CA, first give each agent files of the key's CA (`curia tls ca create -from-cluster-key`), \
             and then replace that CA.",
        ),
        (Some(Issuer::Files), Some(Issuer::Key)) => (
            "has run with TLS files, and would now use the certificates of its cluster key",
            "Set ca_file, cert_file and key_file in tls.defaults or tls.internal_rpc again. To do without them, first \
             replace their CA with the key's (`curia tls ca create -from-cluster-key`).",
        ),
        _ => return Ok(()),
    };
    Err(format!(
        "this agent {change}, which cuts it off from the other agents. {remedy} If all other agents are stopped or \
         have made this change, set server_port_tls = \"require\" for one start."
    ))
}

/// Whether this is a server that has, and looks for, no other agent.
fn is_lone(config: &AgentConfig, last: &LastStart) -> bool {
    let has_own_cluster = match config.bootstrap {
        BootstrapMode::Alone => true,
        BootstrapMode::None => last.has_cluster,
        BootstrapMode::Expect(_) => false,
    };
    !config.is_client
        && has_own_cluster
        && !last.has_others
        && !has_join_program(config)
        && join_addresses(config).next().is_none()
}

fn has_join_program(config: &AgentConfig) -> bool {
    !config.join_programs.is_empty() || !config.wan.join_programs.is_empty()
}

fn join_addresses(config: &AgentConfig) -> impl Iterator<Item = &String> {
    config.retry_join.iter().chain(&config.wan.retry_join)
}

/// Why the agent needs a key or mutual TLS, as the predicate of a sentence about it.
fn reason_to_protect(config: &AgentConfig, last: &LastStart) -> Option<String> {
    let is_local = |ip: IpAddr| ip.to_canonical().is_loopback();
    let is_bound_locally = is_local(config.server_bind.ip());
    if config.listens_for_servers() && !is_bound_locally {
        return Some(format!("would listen at {}", config.server_bind));
    }
    if config.listens_for_servers() && config.acl.enabled {
        return Some("has ACLs, which a caller that poses as a server would bypass".to_owned());
    }
    // A name is not resolved here. Whatever it gives, an agent without protection dials only loopback addresses.
    let is_remote = |address: &String| match address.parse::<SocketAddr>() {
        Ok(address) => !is_local(address.ip()),
        Err(_) => !is_bound_locally && !address.starts_with("localhost:"),
    };
    let known = last.servers.iter().map(SocketAddr::to_string);
    let mut all = join_addresses(config).cloned().chain(known);
    if let Some(address) = all.find(is_remote) {
        return Some(format!("would connect to {address}"));
    }
    (has_join_program(config) && !is_bound_locally)
        .then(|| "would connect to other machines".to_owned())
}

fn check_protection(
    config: &AgentConfig,
    protection: &Protection,
    last: &LastStart,
    reason: &str,
) -> Result<(), String> {
    let settings = &config.security.settings;
    let has_secret = settings.key.is_some() || settings.rpc.identity.is_some();
    let is_protected = if config.is_client {
        settings.verify_outgoing && (has_secret || settings.auto_encrypt.is_requested())
    } else {
        // A lone server dials nobody.
        let dials_safely = settings.verify_outgoing || is_lone(config, last);
        config.has_mutual_tls() || (dials_safely && settings.refuses_anonymous)
    };
    if is_protected || protection.is_stepping(settings) {
        return Ok(());
    }
    let has_files = matches!(protection, Protection::Files { .. });
    let remedy = if has_files && settings.rpc.verify_incoming {
        format!(
            "Without ACLs that deny, auto_encrypt gives anyone a certificate. Enable them, or give all agents the \
             output of `curia keygen` in {KEY_VARIABLE}."
        )
    } else if has_files {
        "Its TLS files keep a cluster key from bringing TLS. Complete them (ca_file, cert_file and key_file) \
         and remove any verify_ key that is false, or move them to tls.https and use a cluster key."
            .to_owned()
    } else if last.had_key || last.steps.is_some_and(|steps| steps.key > Step::Off) {
        format!("It had a cluster key. Set {KEY_VARIABLE} or encrypt again.")
    } else if last.has_others {
        upgrade_steps(false)
    } else if config.is_client {
        format!(
            "Give it the client key of its cluster:\n\n    \
             {KEY_VARIABLE}=… curia keygen -client    # once, with the servers' key\n    \
             {KEY_VARIABLE}=client:… curia agent …\n"
        )
    } else {
        format!(
            "Give all servers one key:\n\n    \
             curia keygen        # once\n    \
             {KEY_VARIABLE}=… curia agent -server …\n"
        )
    };
    let lack = if settings.key.is_some() {
        "would send plain text"
    } else {
        "has neither a cluster key nor mutual TLS"
    };
    Err(format!(
        "this agent {reason}, and {lack}. {remedy}\n{OPT_OUT}"
    ))
}

/// Refuses a certificate that the other agents would refuse only because of a default.
fn check_server_name(layer: &Layer, config: &AgentConfig) -> Result<(), String> {
    let settings = &config.security.settings;
    let name = server_name(&config.datacenter, &settings.domain);
    let is_implied = settings.verify_server_hostname && is_server_name_implied(layer);
    match &settings.rpc.identity {
        Some(own) if !config.is_client && is_implied && !has_name(&own.chain()[0], &name) => {
            let last_resort = if settings.key.is_some() {
                ""
            } else {
                ", or else set verify_server_hostname = false on all agents"
            };
            Err(format!(
                "{} is not valid for the name {name}, which the other agents verify by default. {ONLY_FOR_HTTPS}. \
                 Otherwise create a certificate with that name{last_resort}",
                own.file.display()
            ))
        }
        _ => Ok(()),
    }
}

/// How a running cluster gets TLS between its agents.
fn upgrade_steps(has_secret: bool) -> String {
    let [first, second, third] = if has_secret {
        ["", "", ""]
    } else {
        [
            " Give them the output of `curia keygen` as encrypt, and set encrypt_verify_incoming and \
             encrypt_verify_outgoing to false.",
            " Remove encrypt_verify_outgoing, and give the client agents their key (`curia keygen -client`).",
            " Remove encrypt_verify_incoming too.",
        ]
    };
    format!(
        "To protect the running cluster without an outage, restart its agents one by one for each step, in all \
         datacenters:\n  \
         1. Set server_port_tls = \"accept\" on the servers.{first}\n  \
         2. Set server_port_tls = \"dial\" on the servers and client agents.{second}\n  \
         3. Remove server_port_tls.{third}\n\
         If all other agents are stopped or have taken these steps, give this one its key or certificate, and set \
         server_port_tls = \"require\" for one start."
    )
}

/// The protections of an agent's last start and of this one, in a cluster with other agents.
struct Change {
    before: Steps,
    now: Steps,
    /// `server_port_tls`.
    stated: Option<Step>,
    /// Whether release 0.9 has made the last start.
    is_upgrade: bool,
}

impl Change {
    /// A client agent accepts no connection, so only the beginning of TLS can cut it off.
    fn check_for_client(&self) -> Result<(), String> {
        if self.before.tls < Step::Dial && self.now.tls >= Step::Dial && self.stated.is_none() {
            return Err(
                "this client agent has connected without TLS so far, and its servers may not accept TLS yet. \
                 Once they all have server_port_tls = \"accept\" or a later step, set server_port_tls = \"dial\" \
                 here."
                    .to_owned(),
            );
        }
        Ok(())
    }

    fn check_for_server(&self) -> Result<(), String> {
        let Self { before, now, .. } = *self;
        let may_skip = self.stated == Some(Step::Require);
        let is_unasked = self.is_upgrade && self.stated.is_none() && now.tls > before.tls;
        if !may_skip && (is_unasked || skips(before.tls, now.tls)) {
            return Err(format!(
                "this server has last run with TLS at the step \"{}\", and would now take \"{}\", which may cut it off \
                 from the other agents. {}\n{OPT_OUT}",
                before.tls.name(),
                now.tls.name(),
                upgrade_steps(before.key == Step::Require || now.key == Step::Off),
            ));
        }
        if !may_skip && skips(before.key, now.key) {
            let remedy = if before.key == Step::Off {
                "first set encrypt_verify_incoming and encrypt_verify_outgoing to false on all servers"
            } else {
                "first remove only encrypt_verify_outgoing on all agents"
            };
            return Err(format!(
                "this server would use or require the cluster key before the other agents do: {remedy}. If they \
                 all use it already, or are stopped, set server_port_tls = \"require\" for one start."
            ));
        }
        if now.key == Step::Off && skips(now.key, before.key) {
            return Err(format!(
                "this server had a cluster key, which the other agents require: set {KEY_VARIABLE} or encrypt again. \
                 To remove the key, undo its steps in reverse order, and then delete {KEY_FILE} and \
                 {KEY_MARKER_FILE} in the data directory."
            ));
        }
        if skips(now.tls, before.tls) || skips(now.key, before.key) {
            return Err(format!(
                "this server would give up more than one step of TLS or of the cluster key, which cuts it off from \
                 the other agents: go back one step at a time, on all agents.\n{OPT_OUT}"
            ));
        }
        Ok(())
    }
}

/// Whether `to` is more than one step above `from`.
fn skips(from: Step, to: Step) -> bool {
    to as u8 > from as u8 + 1
}
