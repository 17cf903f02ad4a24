//! Decides whether a restore would destroy something that its caller has not accepted.
//!
//! Every restore discards the writes since its archive, which is its purpose. The [kinds of loss](LossKind) here are
//! those that a caller is unlikely to expect.

use std::collections::BTreeMap;

use curia_state::records::AclToken;
use xxhash_rust::xxh3::xxh3_128;

use crate::container::Meta;

/// The parameter of the route, and the flag of the command, that accept losses.
pub const ACCEPT_LOSS: &str = "accept-loss";
/// Most tokens that a refusal names.
const NAMED_TOKENS_MAX: usize = 5;

/// A loss that a caller must accept by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LossKind {
    /// The archive is of another cluster, and users have written keys or other data to this one.
    Keys,
    /// The restore would leave out rows of the archive.
    Rows,
    /// The archive is this cluster's, and has tokens that were deleted since.
    Tokens,
    /// ACLs are on, and no token could manage them afterwards.
    Management,
}

/// A name that no [`LossKind`] has.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "Invalid {ACCEPT_LOSS} {0:?}: give keys, rows, tokens or management, with commas between them"
)]
pub struct UnknownLoss(String);

/// The refusal of a restore with a loss that its caller has not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "nothing was restored, because {reasons}. To accept that, add -{ACCEPT_LOSS}={names} to the command, \
     or ?{ACCEPT_LOSS}={names} to the request"
)]
pub struct UnacceptedLoss {
    reasons: String,
    /// All losses of the restore, also the accepted ones.
    names: String,
}

impl LossKind {
    const ALL: [Self; 4] = [Self::Keys, Self::Rows, Self::Tokens, Self::Management];

    fn name(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Rows => "rows",
            Self::Tokens => "tokens",
            Self::Management => "management",
        }
    }

    /// Parses names with commas between them.
    ///
    /// # Errors
    /// For any other text, also an empty one.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, UnknownLoss> {
        let parse = |name: &str| {
            let found = Self::ALL.into_iter().find(|kind| kind.name() == name);
            found.ok_or_else(|| UnknownLoss(name.to_owned()))
        };
        text.split(',').map(parse).collect()
    }
}

/// The tokens of an archive, by a digest of their secrets.
#[derive(Clone, Debug, Default)]
pub struct Tokens(BTreeMap<u128, Token>);

#[derive(Clone, Debug)]
struct Token {
    accessor: String,
    is_local: bool,
    /// ns since 1970; 0 for never.
    expires_ns: u64,
}

impl Tokens {
    pub(crate) fn add(&mut self, token: &AclToken) {
        let kept = Token {
            accessor: token.accessor_id.clone(),
            is_local: token.local,
            expires_ns: token.expiration_time,
        };
        self.0.insert(xxh3_128(token.secret_id.as_bytes()), kept);
    }

    /// Forgets a token that the cluster has too. The secret counts, because an accessor ID can be used again.
    pub fn remove(&mut self, secret: &str) {
        self.0.remove(&xxh3_128(secret.as_bytes()));
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// An archive beside the cluster that it is to be restored into.
#[derive(Clone, Debug, Default)]
pub struct Comparison {
    /// The archive's metadata.
    pub archive: Meta,
    /// The metadata of an archive that the cluster would save now.
    pub cluster: Meta,
    /// The notes on the rows that the restore would leave out.
    pub left_out: Vec<String>,
    /// A kind of data that users have written to the cluster, such as "keys".
    pub user_data: Option<&'static str>,
    /// Whether the cluster enforces ACLs, and would have no token with `acl = "write"`.
    pub loses_management: bool,
    /// The archive's tokens that the cluster lacks.
    pub absent_tokens: Tokens,
    /// Whether the cluster replicates its global tokens, which a restore then leaves as they are.
    pub replicates_tokens: bool,
    /// The time, ns since 1970.
    pub now_ns: u64,
}

impl Comparison {
    /// Checks that the restore has no loss beside the `accepted` ones.
    ///
    /// # Errors
    /// Each other loss, and how to accept it.
    pub fn check(&self, accepted: &[LossKind]) -> Result<(), UnacceptedLoss> {
        let mut names = Vec::new();
        let mut reasons = Vec::new();
        for kind in LossKind::ALL {
            let Some(reason) = self.loss(kind) else {
                continue;
            };
            names.push(kind.name());
            if !accepted.contains(&kind) {
                reasons.push(reason);
            }
        }
        if reasons.is_empty() {
            return Ok(());
        }
        Err(UnacceptedLoss {
            reasons: reasons.join("; "),
            names: names.join(","),
        })
    }

    fn loss(&self, kind: LossKind) -> Option<String> {
        match kind {
            LossKind::Keys => self.erased_data(),
            LossKind::Rows if self.left_out.is_empty() => None,
            LossKind::Rows => Some(format!(
                "rows of the archive would be left out: {}",
                self.left_out.join(", ")
            )),
            LossKind::Tokens => self.revived_tokens(),
            LossKind::Management => self.loses_management.then(|| {
                "the archive has no valid token with acl = \"write\", so nobody could manage this cluster until its \
                 ACL bootstrap is reset"
                    .to_owned()
            }),
        }
    }

    fn erased_data(&self) -> Option<String> {
        let kind = self.user_data?;
        if self.archive.is_of_same_cluster(&self.cluster) {
            return None;
        }
        let sign = match &self.archive.cluster_id {
            Some(id) => format!("{id:.36}"),
            None => "it names none of these servers".to_owned(),
        };
        Some(format!(
            "the archive is of another cluster ({sign}), and would replace all data of this one, which has {kind}"
        ))
    }

    fn revived_tokens(&self) -> Option<String> {
        // A new cluster with the old node IDs has not reached the archive's index, and has deleted nothing since.
        let is_rebuild =
            self.archive.cluster_id.is_none() && self.archive.index > self.cluster.index;
        if is_rebuild || !self.archive.is_of_same_cluster(&self.cluster) {
            return None;
        }
        let would_be_valid = |token: &&Token| {
            let has_expired = token.expires_ns != 0 && token.expires_ns <= self.now_ns;
            !has_expired && (token.is_local || !self.replicates_tokens)
        };
        let revived = self.absent_tokens.0.values().filter(would_be_valid);
        let count = revived.clone().count();
        let named = revived.take(NAMED_TOKENS_MAX);
        let named = Vec::from_iter(named.map(|token| token.accessor.as_str())).join(", ");
        (count > 0).then(|| {
            format!(
                "ACL tokens that were deleted since the archive would be valid again ({count}), such as {named:.200}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::{Configuration, Server};

    const NOW_NS: u64 = 100;

    fn meta(cluster: Option<&str>, server: &str, index: u64) -> Meta {
        let servers = vec![Server {
            id: server.to_owned(),
            ..Server::default()
        }];
        Meta {
            cluster_id: cluster.map(str::to_owned),
            configuration: Configuration { servers },
            index,
            ..Meta::default()
        }
    }

    /// The cluster `own` at index 50, with the server `s`, keys, and without the archive's token.
    fn comparison(archive: Meta, local: bool, expiration_time: u64) -> Comparison {
        let mut absent_tokens = Tokens::default();
        absent_tokens.add(&AclToken {
            accessor_id: "accessor".to_owned(),
            secret_id: "hidden".to_owned(),
            local,
            expiration_time,
            ..AclToken::default()
        });
        Comparison {
            archive,
            cluster: meta(Some("own"), "s", 50),
            user_data: Some("keys"),
            absent_tokens,
            now_ns: NOW_NS,
            ..Comparison::default()
        }
    }

    fn losses(comparison: &Comparison) -> Vec<LossKind> {
        let kinds = LossKind::ALL.into_iter();
        Vec::from_iter(kinds.filter(|kind| comparison.loss(*kind).is_some()))
    }

    #[test]
    fn another_clusters_archive_endangers_keys_and_our_own_revives_tokens() {
        for (cluster, server, index, expected) in [
            (Some("own"), "replaced", 10, &[LossKind::Tokens][..]),
            (Some("own"), "s", 90, &[LossKind::Tokens]),
            (Some("other"), "s", 10, &[LossKind::Keys]),
            (None, "s", 50, &[LossKind::Tokens]),
            (None, "s", 51, &[]),
            (None, "other", 10, &[LossKind::Keys]),
        ] {
            let mut found = comparison(meta(cluster, server, index), false, 0);
            assert_eq!(losses(&found), expected, "{cluster:?} {server} {index}");
            found.user_data = None;
            found.absent_tokens.remove("hidden");
            assert_eq!(found.check(&[]), Ok(()));
        }
    }

    #[test]
    fn an_expired_or_replicated_token_is_not_revived() {
        for (local, expires_ns, replicates_tokens, is_revived) in [
            (false, NOW_NS, false, false),
            (false, NOW_NS + 1, false, true),
            (false, 0, true, false),
            (true, 0, true, true),
        ] {
            let found = Comparison {
                replicates_tokens,
                ..comparison(meta(Some("own"), "s", 10), local, expires_ns)
            };
            let refusal = found.check(&[]).err();
            let refusal = refusal.map(|why| why.to_string()).unwrap_or_default();
            assert_eq!(refusal.contains("(1), such as accessor"), is_revived);
            assert!(!refusal.contains("hidden"), "{refusal}");
        }
    }

    #[test]
    fn each_loss_is_accepted_only_by_its_own_name() {
        let found = Comparison {
            left_out: vec!["checks (1)".to_owned()],
            ..comparison(meta(Some("other"), "s", 10), false, 0)
        };
        let check = |names| found.check(&LossKind::parse_list(names).unwrap());
        let refusal = check("keys,tokens").unwrap_err().to_string();
        assert!(refusal.contains("checks (1)") && !refusal.contains("another cluster"));
        assert!(refusal.contains("-accept-loss=keys,rows "), "{refusal}");
        assert!(
            check("rows")
                .unwrap_err()
                .to_string()
                .contains("another cluster")
        );
        assert_eq!(check("rows,keys"), Ok(()));
        let locked_out = Comparison {
            loses_management: true,
            ..found.clone()
        };
        let refusal = locked_out
            .check(&LossKind::ALL[..3])
            .unwrap_err()
            .to_string();
        assert!(refusal.contains("-accept-loss=keys,rows,management "));
        assert_eq!(locked_out.check(&LossKind::ALL), Ok(()));
        for text in ["", "all", "true", "keys,"] {
            assert!(LossKind::parse_list(text).is_err(), "{text}");
        }
    }
}
