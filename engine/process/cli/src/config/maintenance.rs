//! Validates the keys of the background scrub, of the rate of snapshot transfers and of the memory limit.

use std::time::Duration;

use curia_config::options::MaintenanceOptions;

use super::{
    check::{duration, range},
    definitions::Findings,
    layer::Layer,
};

/// Highest rate that can be configured, MiB/s.
const MB_PER_SECOND_MAX: i64 = 1 << 20;
/// Highest memory limit, MiB. A figure in bytes is above it.
const MEMORY_MB_MAX: i64 = 1 << 24;

pub(super) fn maintenance(layer: &Layer, out: &mut Findings) -> MaintenanceOptions {
    let default = MaintenanceOptions::default();
    let mut rate = |key, least, default| {
        let given = out.or(range(layer.number(key), least, MB_PER_SECOND_MAX), None);
        given.map_or(default, |mb| (mb as u64) << 20)
    };
    let scrub = rate("log.scrub_mb_per_second", 1, default.scrub_bytes_per_second);
    let transfer = rate(
        "log.transfer_mb_per_second",
        0,
        default.transfer_bytes_per_second,
    );
    let interval = layer.number("log.scrub_interval");
    let interval = duration(interval, default.scrub_interval, Duration::ZERO);
    let memory_mb = out.or(
        range(layer.number("limits.memory_mb"), 0, MEMORY_MB_MAX),
        None,
    );
    MaintenanceOptions {
        memory_bytes: memory_mb.map(|mb| (mb as u64) << 20),
        scrub_interval: out.or(interval, default.scrub_interval),
        scrub_bytes_per_second: scrub,
        transfer_bytes_per_second: transfer,
    }
}
