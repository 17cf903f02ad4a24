//! Converts the config entries of an archive, and autopilot's configuration.

use curia_state::{
    records::{AutopilotConfig, ConfigEntry, RecordRow},
    schema::{AutopilotConfigs, ConfigEntries},
};
use rmp_serde::Deserializer;
use serde::Deserialize;
use serde_json::Value;

use super::{Found, InvalidRow};
use crate::{consul, shapes, values::Counted};

impl Found {
    pub(super) fn autopilot(&mut self, given: consul::Autopilot) -> Result<(), InvalidRow> {
        let [last_contact_threshold, server_stabilization_time] = [
            given.last_contact_threshold,
            given.server_stabilization_time,
        ]
        .map(|ns| self.losses.unsigned("autopilot duration", ns));
        self.record::<AutopilotConfigs, _>(AutopilotConfig {
            cleanup_dead_servers: given.cleanup_dead_servers,
            last_contact_threshold,
            max_trailing_logs: given.max_trailing_logs,
            min_quorum: given.min_quorum,
            server_stabilization_time,
            redundancy_zone_tag: given.redundancy_zone_tag,
            disable_upgrade_migration: given.disable_upgrade_migration,
            upgrade_version_tag: given.upgrade_version_tag,
            create_index: given.create_index,
            modify_index: given.modify_index,
        })
    }

    /// Its kind, and then the request that would write it.
    pub(super) fn entry(&mut self, bytes: &[u8]) -> Result<(), InvalidRow> {
        let mut value = Deserializer::new(Counted::new(bytes));
        let kind = String::deserialize(&mut value)
            .map_err(|error| InvalidRow::Malformed(error.to_string()))?;
        let request = consul::ConfigRequest::deserialize(&mut value);
        let request =
            request.map_err(|error| InvalidRow::Malformed(format!("{kind:?}: {error}")))?;
        let Value::Object(mut fields) = request.entry.0 else {
            return Err(InvalidRow::Malformed(format!(
                "{kind:?}: the config entry is missing"
            )));
        };
        let [create_index, modify_index] = ["CreateIndex", "ModifyIndex"]
            .map(|name| fields.remove(name).and_then(|it| it.as_u64()).unwrap_or(0));
        let name = match fields.get("Name").and_then(Value::as_str) {
            Some(name) if !name.is_empty() => name.to_owned(),
            // There is one, and Consul does not write its name.
            _ => match &*kind {
                "proxy-defaults" => "global".to_owned(),
                kind => kind.to_owned(),
            },
        };
        fields.insert("Kind".to_owned(), kind.clone().into());
        fields.insert("Name".to_owned(), name.clone().into());
        let entry = shapes::entry_from_go(&kind, fields).ok().and_then(|body| {
            let entry = ConfigEntry {
                kind,
                name,
                body,
                create_index,
                modify_index,
            };
            RecordRow::new(entry).ok()
        });
        self.row_or_skip::<ConfigEntries>("config entries", entry)
            .map(drop)
    }
}
