//! Validates the keys that enable script checks, and the script checks of configuration files against them.

use curia_config::{AgentConfig, options::ScriptChecks};
use curia_registry::local::{CheckKind, Origin, script_refusal};

use super::{definitions::Findings, layer::Layer};

/// Which script checks may run.
pub(super) fn script_checks(layer: &Layer) -> ScriptChecks {
    if layer.is_on("enable_script_checks") {
        ScriptChecks::All
    } else if layer.is_on("enable_local_script_checks") {
        ScriptChecks::Local
    } else {
        ScriptChecks::Disabled
    }
}

/// Refuses script checks that are not enabled, and warns if anyone may register one.
pub(super) fn check_scripts(config: &AgentConfig, out: &mut Findings) {
    let scripts = config.outputs.scripts;
    if let Some(why) = script_refusal(scripts, Origin::Configuration) {
        let of_services = config.services.iter().flat_map(|service| &service.checks);
        for check in of_services.chain(&config.checks) {
            if matches!(check.kind, CheckKind::Script { .. }) {
                out.error(format!("check {:?}: {why}", check.id));
            }
        }
    }
    let acl = &config.acl;
    let denies = acl.enabled && acl.default_policy == curia_config::acl::DefaultPolicy::Deny;
    if scripts == ScriptChecks::All && !denies && config.http_rules.allow_write_http_from.is_empty()
    {
        out.warnings.push(
            "enable_script_checks: anyone who reaches the HTTP API can run programs on this machine: use \
             enable_local_script_checks, ACLs with default_policy = \"deny\", or \
             http_config.allow_write_http_from"
                .to_owned(),
        );
    }
}
