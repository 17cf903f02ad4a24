//! Applies changes to the autopilot configuration.
//!
//! There is one configuration, stored in one row from its first change on. Until then the configuration
//! files supply it. Consul: FSM command 9.

use curia_state::{
    Tables, Txn,
    records::{AutopilotConfig, RecordRow},
    schema::AutopilotConfigs,
};
use serde::{Deserialize, Serialize};
use wire::Index;

use crate::{
    Refusal,
    command::{Described, Properties, Sender, growth::Growth},
};

/// A command that sets the autopilot configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct AutopilotRequest {
    /// Check-and-set: the modify index in `config` must be the stored one (0 if none is stored).
    pub cas: bool,
    /// The new configuration.
    pub config: AutopilotConfig,
}

/// The stored configuration; `None` until it is first changed.
pub fn get(tables: &Tables) -> Option<&AutopilotConfig> {
    let row = tables.autopilot_config.get(AutopilotConfig::KEY)?;
    Some(row)
}

impl Described for AutopilotRequest {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Client,
        growth: |_, bytes| Growth::Keeps.with_length(bytes),
        need: |_, classifier| classifier.by_length(Growth::Keeps),
        expansion: |_, _| {},
    };
}

/// Applies a command at `index`.
pub(crate) fn apply(
    txn: &mut Txn<'_>,
    index: Index,
    request: &AutopilotRequest,
) -> Result<bool, Refusal> {
    let held = get(txn.tables()).map(|held| (held.create_index, held.modify_index));
    let (create_index, modify_index) = held.unwrap_or((index.0, 0));
    if request.cas && request.config.modify_index != modify_index {
        return Ok(false);
    }
    let config = AutopilotConfig {
        create_index,
        modify_index: index.0,
        ..request.config.clone()
    };
    let row = RecordRow::new(config)?;
    txn.put::<AutopilotConfigs>(row)?;
    txn.touch::<AutopilotConfigs>(index);
    Ok(true)
}

#[cfg(test)]
mod tests {
    use curia_state::Store;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Against the one value that there is, with its indexes.
        #[test]
        fn the_configuration_does_what_the_model_does(
            steps in prop::collection::vec((any::<bool>(), 0..3u64, 0..3u64), 1..20),
        ) {
            let mut store = Store::new();
            let mut model: Option<(u64, u64, u64)> = None;
            for ((cas, min_quorum, behind), index) in steps.into_iter().zip(1u64..) {
                let modified = model.map_or(0, |held| held.2);
                let expected = modified.saturating_sub(behind);
                let config = AutopilotConfig {
                    min_quorum,
                    modify_index: expected,
                    ..AutopilotConfig::default()
                };
                let fits = !cas || expected == modified;
                if fits {
                    model = Some((min_quorum, model.map_or(index, |held| held.1), index));
                }
                let mut txn = store.begin();
                let done = apply(&mut txn, Index(index), &AutopilotRequest { cas, config });
                txn.commit();
                store.tables().check();
                prop_assert_eq!(done, Ok(fits));
                let held = get(store.tables());
                let held = held.map(|it| (it.min_quorum, it.create_index, it.modify_index));
                prop_assert_eq!(held, model);
            }
        }
    }
}
