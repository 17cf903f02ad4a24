//! Validates the keys that decide how a server takes part in the peer set.
//!
//! An unusable value is a warning, not an error: the first release starts with any value of these keys.

use std::time::Duration;

use curia_config::{BootstrapMode, MembershipOptions};

use super::layer::{Layer, Sourced};

/// Shortest `reconnect_timeout`: the silence after which a server counts as failed.
const RECONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(10);

/// Reads the options. A read replica cannot create a cluster, so it gives up `bootstrap` if it `can_join` one.
pub(super) fn membership(
    layer: &Layer,
    bootstrap: &mut BootstrapMode,
    can_join: bool,
    warnings: &mut Vec<String>,
) -> MembershipOptions {
    let mut read_replica = layer.is_on("read_replica");
    if let Some(Sourced {
        value: true,
        origin,
    }) = layer.flag("read_replica")
        && *bootstrap != BootstrapMode::None
    {
        let consequence = if can_join {
            *bootstrap = BootstrapMode::None;
            "this server only joins through retry_join; remove bootstrap and bootstrap_expect"
        } else {
            read_replica = false;
            "the key is ignored; to use it, replace -dev, bootstrap or bootstrap_expect with retry_join"
        };
        warnings.push(format!(
            "{origin}: a read replica cannot bootstrap a cluster: {consequence}"
        ));
    }
    MembershipOptions {
        is_client: false,
        read_replica,
        leave_on_terminate: layer.is_on("leave_on_terminate"),
        leave_on_interrupt: layer
            .flag("skip_leave_on_interrupt")
            .is_some_and(|skip| !skip.value),
        rejoin_after_leave: layer.is_on("rejoin_after_leave"),
        reconnect_timeout: reconnect_timeout(layer, warnings),
    }
}

/// 0 is the default, as in Consul. So is a value that is too short, because the minimum would remove servers
/// during a restart.
fn reconnect_timeout(layer: &Layer, warnings: &mut Vec<String>) -> Duration {
    let default = MembershipOptions::default().reconnect_timeout;
    let Some(Sourced { value, origin }) = layer.number("reconnect_timeout") else {
        return default;
    };
    if value >= RECONNECT_TIMEOUT_MIN.as_nanos() as i64 {
        return Duration::from_nanos(value as u64);
    }
    if value != 0 {
        warnings.push(format!(
            "{origin}: too short: it must be at least {}s; using {}h",
            RECONNECT_TIMEOUT_MIN.as_secs(),
            default.as_secs() / 3600
        ));
    }
    default
}
