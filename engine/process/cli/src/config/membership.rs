//! Validates the keys that decide whether an agent is a server, and how it takes part in the peer set.

use std::{collections::BTreeMap, time::Duration};

use curia_config::{
    AgentConfig, BootstrapMode, DataDir, Leave, MembershipOptions, acl::DefaultPolicy,
    setting::at_least,
};
use curia_membership::clients::{FAILED_AFTER_MIN, RECONNECT_TIMEOUT_KEY};
use curia_state::metadata::META_PAIRS_MAX;

use super::{
    ConfigError,
    addresses::to_join,
    check::checked,
    definitions::Findings,
    layer::{Layer, Sourced},
};

/// Keys that only a server acts on. Fleets share files between servers and clients, so they are no errors.
const SERVER_NUMBERS: [&str; 8] = [
    "client_failure_timeout",
    "executors",
    "shards",
    "reconnect_timeout",
    "session_ttl_min",
    "raft_snapshot_threshold",
    "raft_snapshot_interval",
    "raft_trailing_logs",
];

/// Whether the configuration is that of a client agent. With `-dev` nothing is kept, so an agent that joins others must
/// never vote.
pub(super) fn is_client(layer: &Layer) -> bool {
    let server = layer.flag("server").map(|it| it.value);
    if layer.dev {
        return server == Some(false) || to_join(layer).next().is_some();
    }
    server != Some(true)
}

/// Refuses the keys that show that a server was meant.
pub(super) fn check_client(layer: &Layer) -> Result<(), ConfigError> {
    let on = |key| layer.flag(key).filter(|it| it.value).map(|it| it.origin);
    let expect = layer.number("bootstrap_expect").filter(|it| it.value != 0);
    let expect = expect.map(|it| it.origin);
    match on("bootstrap").or(expect).or(on("read_replica")) {
        Some(origin) if layer.dev => Err(ConfigError(format!(
            "{origin} needs a server, and with -dev an agent that joins others is a client agent: remove one of them"
        ))),
        Some(origin) => Err(ConfigError(format!(
            "{origin} needs a server, and this is a client agent: add -server (server = true), or remove it"
        ))),
        None => Ok(()),
    }
}

/// The warning for a client that has no token with which to register its node.
pub(super) fn missing_agent_token(config: &AgentConfig) -> Option<String> {
    let acl = &config.acl;
    let denies = acl.enabled && acl.default_policy == DefaultPolicy::Deny;
    let has_token = acl.tokens.agent.is_some() || acl.tokens.default.is_some();
    let may_have_stored_one = || {
        acl.enable_token_persistence
            && matches!(&config.data_dir, DataDir::At(path) if path.join(curia_registry::tokens::FILE).exists())
    };
    (config.is_client && denies && !has_token && !may_have_stored_one()).then(|| {
        "acl.tokens.agent: not set, and the default policy is deny: this client agent's node, services and checks \
         do not reach the catalog until it has an agent token with node:write on its node; set the key, or run \
         `curia acl set-agent-token agent`"
            .to_owned()
    })
}

/// Reads the options. A read replica cannot create a cluster, so it gives up `bootstrap` if it `can_join` one.
pub(super) fn membership(
    layer: &Layer,
    bootstrap: &mut BootstrapMode,
    can_join: bool,
    out: &mut Findings,
) -> MembershipOptions {
    let is_client = is_client(layer);
    if is_client {
        out.warnings.extend(layer.flag("server").filter(|flag| flag.value).map(|flag| {
            format!("{}: has no effect: with -dev nothing is kept, so this agent joins as a client agent", flag.origin)
        }));
        let given = SERVER_NUMBERS.iter().filter_map(|key| layer.number(key));
        out.warnings.extend(
            given.map(|number| format!("{}: has no effect on a client agent", number.origin)),
        );
    }
    if let Some(Sourced {
        value: true,
        origin,
    }) = layer.flag("read_replica")
        && *bootstrap != BootstrapMode::None
    {
        let why = format!("{origin}: a read replica cannot bootstrap a cluster");
        if can_join {
            *bootstrap = BootstrapMode::None;
            out.warnings.push(format!(
                "{why}: this server only joins through retry_join; remove bootstrap and bootstrap_expect"
            ));
        } else {
            out.error(format!(
                "{why}: remove the key, or replace -dev, bootstrap or bootstrap_expect with retry_join"
            ));
        }
    }
    let leave = |chosen: Option<bool>| match chosen {
        Some(true) => Leave::Always,
        None if is_client => Leave::WithoutSessions,
        _ => Leave::Never,
    };
    MembershipOptions {
        leave_on_terminate: leave(layer.flag("leave_on_terminate").map(|flag| flag.value)),
        leave_on_interrupt: leave(
            layer
                .flag("skip_leave_on_interrupt")
                .map(|skip| !skip.value),
        ),
        client_failure_timeout: out.or(client_failure_timeout(layer), None),
        ..out.read(layer)
    }
}

/// At least a second more than a client that is alive may be silent: a heartbeat's interval and its timeout.
fn client_failure_timeout(layer: &Layer) -> Result<Option<Duration>, ConfigError> {
    let given = layer.number("client_failure_timeout");
    checked(given, |nanos| at_least(nanos, FAILED_AFTER_MIN))
}

/// Adds a client's own reconnect timeout to the `meta` of its node. 0 leaves it to the servers, as in Consul.
pub(super) fn advertise_reconnect_timeout(
    layer: &Layer,
    meta: &mut BTreeMap<String, String>,
    out: &mut Findings,
) {
    // This pair and `consul-network-segment` must fit too.
    const OTHER_PAIRS_MAX: usize = META_PAIRS_MAX - 2;
    let given = layer.number("advertise_reconnect_timeout");
    let Some(Sourced { value, origin }) = given.filter(|given| given.value != 0) else {
        return;
    };
    if !is_client(layer) {
        out.warnings
            .push(format!("{origin}: has no effect on a server"));
    } else if value < 0 {
        out.error(format!(
            "{origin}: must not be negative: give a duration such as 5m"
        ));
    } else if meta.len() > OTHER_PAIRS_MAX {
        out.error(format!("{origin}: is stored in the node's metadata, which is full: keep at most {OTHER_PAIRS_MAX} pairs in node_meta"));
    } else {
        let seconds = value
            .unsigned_abs()
            .div_ceil(1_000_000_000)
            .min(u32::MAX.into());
        meta.insert(RECONNECT_TIMEOUT_KEY.to_owned(), seconds.to_string());
    }
}
