//! Refuses the requests that the shard's feature level does not allow.
//!
//! Below [`SERVING_MIN`] a shard serves no client. It refuses as during an election, so that routers and clients hold
//! the request until the raise. A dead member holds that raise up, so what an operator needs to remove it passes.

use curia_fsm::{
    FEATURE_LEVEL, Feature,
    command::ClassifiedCommand,
    level::{SERVING_MIN, too_low},
};
use curia_query::{AclQuery, RecordQuery, ShardQuery, wan::WanQuery};
use wire::{Failure, FailureKind, Query, QueryBody, texts};

use super::Shard;
use crate::reads::not_leader;

impl Shard {
    /// Whether the feature level is too low to serve clients.
    #[inline]
    pub(super) fn awaits_level(&self) -> bool {
        self.fsm.feature_level() < SERVING_MIN
    }

    /// The refusal of a request that must wait for the raise.
    #[cold]
    pub(super) fn not_serving(&self) -> Failure {
        Failure {
            message: too_low(self.fsm.feature_level()),
            ..not_leader(&self.replica)
        }
    }

    /// The refusal of a command that needs a higher feature level than the cluster has.
    #[inline]
    pub(super) fn above_level(&self, command: &ClassifiedCommand) -> Option<Failure> {
        let level = Some(self.fsm.feature_level()).filter(|level| *level < FEATURE_LEVEL)?;
        if self.awaits_level() {
            return Some(self.not_serving());
        }
        let feature = command.feature().filter(|feature| !feature.is_on(level))?;
        Some(needs_level(feature, level))
    }
}

/// The refusal of a command with `feature` in a cluster at `level`.
#[cold]
fn needs_level(feature: Feature, level: u32) -> Failure {
    let why = format!(
        "{} needs feature level {}, and the cluster is at level {level}{}",
        feature.subject(),
        feature.level(),
        texts::NEEDS_LEVEL
    );
    Failure {
        refusal: wire::RefusalCode::NeedsLevel,
        ..Failure::new(FailureKind::Refused, why)
    }
}

/// Whether a read is answered at any level: the status, and the lookups of an operator's token.
#[cold]
pub(super) fn is_for_operators(query: &Query) -> bool {
    let QueryBody::Record(question) = &query.body else {
        return matches!(query.body, QueryBody::Status);
    };
    match ShardQuery::decode(question) {
        Ok(ShardQuery::Record(RecordQuery::Acl(query))) => {
            // The lookup of the initial management token asks for the duties too.
            matches!(
                query,
                AclQuery::Resolve { .. } | AclQuery::Duties { .. } | AclQuery::TokenSelf { .. }
            )
        }
        Ok(ShardQuery::Wan(WanQuery::State)) => true,
        _ => false,
    }
}
