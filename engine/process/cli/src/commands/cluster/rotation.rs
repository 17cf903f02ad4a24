//! The content of a folder's `rotation.json`, which exists while the CA, the cluster key and the tokens are replaced.
//!
//! Writing this file takes a step. The folder's other files follow from it by rules that can be applied again, so an
//! interruption leaves no half of a step. Machines that are one step apart work together.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{plan::Plan, state::State};

/// The rounds of bundles in one rotation.
pub(super) const ROUNDS: u32 = 4;

#[derive(Clone, Copy, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Step {
    Trust,
    Use,
    Drop,
    /// A server of release 0.10 keeps the open connections of a dropped CA.
    Restart,
    /// Last, because until now a stolen server could have replicated the new secrets.
    Tokens,
}

#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rotation {
    pub(super) step: Step,
    /// When the step was taken, in milliseconds since 1970.
    pub(super) since_ms: u64,
    /// The folder's round before this rotation.
    pub(super) base_round: u32,
    pub(super) old_ca: String,
    pub(super) new_ca: String,
    pub(super) new_ca_key: String,
    pub(super) old_cluster_key: String,
    pub(super) new_cluster_key: String,
    pub(super) new_management: String,
    /// The accessor IDs of the machines' tokens before the last step.
    pub(super) exposed: BTreeSet<String>,
    /// The values of `-without`.
    pub(super) left_out: BTreeSet<String>,
    /// The values of `-trust-token`.
    pub(super) trusted: BTreeSet<String>,
}

impl Step {
    pub(super) fn next(self) -> Option<Self> {
        [Self::Use, Self::Drop, Self::Restart, Self::Tokens]
            .into_iter()
            .find(|it| *it > self)
    }

    /// The round of its bundles, within the rotation.
    pub(super) fn round(self) -> u32 {
        match self {
            Self::Trust => 1,
            Self::Use => 2,
            Self::Drop | Self::Restart => 3,
            Self::Tokens => ROUNDS,
        }
    }

    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Trust => "Step 1 of 5: trust the new CA and cluster key too",
            Self::Use => "Step 2 of 5: use the new CA and cluster key",
            Self::Drop => "Step 3 of 5: drop the old CA and cluster key",
            Self::Restart => "Step 4 of 5: restart the servers, which ends the old connections",
            Self::Tokens => "Step 5 of 5: replace the tokens",
        }
    }
}

impl Rotation {
    /// The bundles' `encrypt_accept`.
    pub(super) fn accepted_key(&self) -> Option<&str> {
        match self.step {
            Step::Trust => Some(&self.new_cluster_key),
            Step::Use => Some(&self.old_cluster_key),
            _ => None,
        }
    }

    /// The CAs to trust, the signing one first. Those that the operator has added to `present` stay.
    pub(super) fn authorities(&self, mut present: Vec<String>) -> Vec<String> {
        let (old, new) = (self.old_ca.clone(), self.new_ca.clone());
        present.retain(|it| *it != old && *it != new);
        let own = match self.step {
            Step::Trust => vec![old, new],
            Step::Use => vec![new, old],
            _ => vec![new],
        };
        [own, present].concat()
    }

    /// Brings the plan and the state to this step.
    pub(super) fn apply(&self, plan: &mut Plan, state: &mut State) {
        state.round = self.base_round + self.step.round();
        if self.step >= Step::Use {
            plan.cluster_key.clone_from(&self.new_cluster_key);
        }
        for (name, machine) in plan.machines.clone() {
            if machine.accessors().any(|it| self.exposed.contains(&it)) {
                state.record_change(&name, plan.renew(&name), self.since_ms / 1000);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../../../golden/rotation-1.json");

    fn at(step: Step) -> Rotation {
        Rotation {
            step,
            ..serde_json::from_str(GOLDEN).unwrap()
        }
    }

    fn plan() -> Plan {
        let mut plan = Plan::new("dc1", 1, &[("s1".into(), [10, 0, 0, 1].into())]).unwrap();
        plan.cluster_key = "old-key".into();
        plan
    }

    #[test]
    fn the_golden_file_is_read_and_written_unchanged() {
        assert_eq!(
            serde_json::to_string_pretty(&at(Step::Use)).unwrap(),
            GOLDEN.trim_end()
        );
    }

    #[test]
    fn machines_one_step_apart_accept_each_other_and_foreign_cas_stay() {
        let mut plan = plan();
        let mut before = [
            vec!["old-ca".to_owned(), "foreign".into()],
            vec!["old-key".into()],
        ];
        for rotation in std::iter::successors(Some(Step::Trust), |it| it.next()).map(at) {
            rotation.apply(&mut plan, &mut State::default());
            let mut keys = vec![plan.cluster_key.clone()];
            keys.extend(rotation.accepted_key().map(String::from));
            let after = [rotation.authorities(before[0].clone()), keys];
            for (before, after) in before.iter().zip(&after) {
                assert!(
                    before.contains(&after[0]) && after.contains(&before[0]),
                    "{:?}",
                    rotation.step
                );
            }
            assert_eq!(rotation.authorities(after[0].clone()), after[0]);
            before = after;
        }
        assert_eq!(before.concat(), ["new-ca", "foreign", "new-key"]);
    }

    #[test]
    fn the_tokens_are_replaced_once() {
        let (mut plan, mut state, mut rotation) = (plan(), State::default(), at(Step::Tokens));
        let old = Vec::from_iter(plan.accessors());
        rotation.exposed.extend(old.clone());
        rotation.apply(&mut plan, &mut state);
        rotation.apply(&mut plan, &mut state);
        assert!(plan.revoked == old && state.superseded("s1") == old);
        assert_eq!(state.round, 2 * ROUNDS);
    }
}
