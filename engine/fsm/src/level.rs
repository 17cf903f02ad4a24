//! The feature level, which switches new commands and outcomes on for a whole cluster at one log index.
//!
//! Every log starts at level 1, the rules of the first release. A leader raises the level by a command once
//! every member has reported that its build knows it. The level never falls.

use bytes::Bytes;
use curia_state::Txn;
use serde::{Deserialize, Serialize};
use wire::{Command, RecordCommand, RecordKind, WireError};

use crate::{FEATURE_LEVEL, Outcome, records::packed};

/// The kind of the command that raises the level. Only a leader proposes it.
pub(crate) const KIND: RecordKind = RecordKind::SystemMetadata;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Raise {
    feature_level: u32,
}

/// The encoded command that raises the feature level to `feature_level`.
pub fn raise(feature_level: u32) -> Bytes {
    let body = &packed(&Raise { feature_level });
    Command::Record(RecordCommand { kind: KIND, body }).encode()
}

/// Applies the command. A level that this build does not know is an error, which stops the server.
pub(crate) fn apply(txn: &mut Txn<'_>, command: &RecordCommand<'_>) -> Result<Outcome, WireError> {
    let malformed = |why| WireError::Malformed {
        what: "feature level",
        why,
    };
    let Raise { feature_level } =
        rmp_serde::from_slice(command.body).map_err(|error| malformed(error.to_string()))?;
    if feature_level > FEATURE_LEVEL {
        return Err(malformed(format!(
            "the cluster is at level {feature_level}, and this build knows level {FEATURE_LEVEL}"
        )));
    }
    let level_before = txn.feature_level();
    txn.raise_feature_level(feature_level);
    crate::sessions::restart_all(txn, level_before);
    Ok(Outcome::Done { ok: true })
}

#[cfg(test)]
mod tests {
    use wire::{Index, Term};

    use super::*;
    use crate::{Fsm, FsmError, records::check};

    fn apply(fsm: &mut Fsm, level: u32) -> Result<(), FsmError> {
        let index = Index(fsm.applied().0.0 + 1);
        fsm.apply_run(&[(index, Term(1), raise(level))], &mut Vec::new())
    }

    #[test]
    fn the_level_starts_at_one_and_only_rises() {
        let mut fsm = Fsm::new();
        assert_eq!(fsm.feature_level(), 1);
        apply(&mut fsm, FEATURE_LEVEL).unwrap();
        apply(&mut fsm, 1).unwrap();
        assert_eq!(fsm.view().feature_level, FEATURE_LEVEL);
    }

    #[test]
    fn an_unknown_level_stops_the_server() {
        let error = apply(&mut Fsm::new(), FEATURE_LEVEL + 1).unwrap_err();
        assert!(error.to_string().contains("this build knows"), "{error}");
    }

    #[test]
    fn no_client_or_peer_can_raise_the_level() {
        assert!(check(&raise(FEATURE_LEVEL)).is_err());
    }
}
