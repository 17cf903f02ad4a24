//! Compares an archive with the cluster, and refuses a restore with a loss that its caller has not accepted.
//!
//! The rules are in [`curia_archive::guard`]. The reads are not filtered by ACLs, because the caller has `acl:write`.

use std::mem;

use curia_archive::{
    container::Meta,
    guard::{Comparison, LossKind, Tokens},
    summary::Summary,
};
use curia_gateway::{
    ClusterView, Gateway,
    auth::{accessor_of, ask, initial_management, unix_time_ns},
    dynamic::DynGateway,
    restores::replication_state,
};
use curia_http::support::HttpError;
use curia_query::{AclQuery, RecordQuery, acl::Duties};
use http::StatusCode;
use serde::Deserialize;
use wire::{ReadMode, ShardId};

use super::{
    about,
    spool::Staged,
    steps::index_of,
    user_data::{UserData, all_tokens, any_slice},
};

/// What an archive is compared by, and the losses that the caller accepts.
pub(super) struct Guard {
    meta: Meta,
    left_out: Vec<String>,
    tokens: Tokens,
    summary: Summary,
    accepted: Vec<LossKind>,
}

impl Guard {
    pub(super) fn new(staged: &mut Staged, accepted: Vec<LossKind>) -> Self {
        Self {
            meta: staged.meta.clone(),
            left_out: mem::take(&mut staged.left_out),
            tokens: mem::take(&mut staged.tokens),
            summary: mem::take(&mut staged.summary),
            accepted,
        }
    }

    /// Fails with 409 if a restore into the present state has a loss that is not accepted.
    pub(super) async fn check(&self, gateway: &DynGateway) -> Result<(), HttpError> {
        let mut comparison = Comparison {
            archive: self.meta.clone(),
            cluster: about(gateway, 0, 0),
            left_out: self.left_out.clone(),
            now_ns: unix_time_ns(),
            ..Comparison::default()
        };
        let is_ours = self.meta.is_of_same_cluster(&comparison.cluster);
        for shard in (0..gateway.info().shards).map(ShardId) {
            // No archive of this cluster has an index above the sum.
            comparison.cluster.index += index_of(gateway, shard).await?.0;
        }
        if !is_ours {
            comparison.user_data = UserData::find(&UserData::ALL, gateway, &self.summary).await?;
        }
        let may_revive = is_ours && !self.tokens.is_empty();
        let may_lock_out =
            gateway.info().has_acls() && self.summary.managed_until_ns <= comparison.now_ns;
        if may_revive || may_lock_out {
            let state = replication_state(gateway.server()?, ShardId(0)).await?;
            comparison.replicates_tokens = state.source.is_some_and(|source| source.acls);
        }
        if may_revive {
            comparison.absent_tokens = absent_tokens(gateway, self.tokens.clone()).await?;
        }
        if may_lock_out && !comparison.replicates_tokens {
            comparison.loses_management = !self.gets_initial_token(gateway).await?;
        }
        let checked = comparison.check(&self.accepted);
        checked.map_err(|why| HttpError::new(StatusCode::CONFLICT, why.to_string()))
    }

    /// Whether the leader would create the token of `acl.tokens.initial_management` after the restore.
    async fn gets_initial_token(&self, gateway: &DynGateway) -> Result<bool, HttpError> {
        let info = gateway.info();
        let secret = initial_management(&info.acl);
        if secret.is_empty() || self.summary.bars_initial_token {
            return Ok(false);
        }
        let question = RecordQuery::from(AclQuery::Duties {
            now_ns: 0,
            initial_management: secret.to_owned(),
        });
        // A token that is neither due nor there was deleted for good.
        let duties: Duties = ask(gateway, ReadMode::Default, &question).await?;
        Ok(duties.management
            || accessor_of(gateway, ReadMode::Default, secret)
                .await?
                .is_some())
    }
}

/// A note on data that the switch from Consul would discard, and not refuse to. Its preparation creates tokens and
/// policies, so those do not count.
pub(super) async fn discarded_by_switch(
    gateway: &DynGateway,
    archive: &Summary,
) -> Result<Option<String>, HttpError> {
    let kinds = [
        UserData::ConfigEntries,
        UserData::Roles,
        UserData::AuthMethods,
    ];
    let found = UserData::find(&kinds, gateway, archive).await?;
    Ok(found.map(|kind| format!("curia's cluster has {kind}, which a switch would discard")))
}

/// Those of `tokens` that the cluster lacks.
async fn absent_tokens(gateway: &DynGateway, mut tokens: Tokens) -> Result<Tokens, HttpError> {
    #[derive(Deserialize)]
    struct Listed {
        #[serde(rename = "SecretID")]
        secret: String,
    }
    let has_found_all = |slice: Vec<Listed>| {
        for listed in slice {
            tokens.remove(&listed.secret);
        }
        tokens.is_empty()
    };
    any_slice(gateway, all_tokens(0), has_found_all).await?;
    Ok(tokens)
}
