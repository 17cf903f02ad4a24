//! The feature level, which switches new commands and outcomes on for a whole cluster at one log index.
//!
//! Every log starts at level 1, the rules of release 0.1. A leader raises the level by a command once
//! every member has reported that its build knows it. The level never falls.

use bytes::Bytes;
use curia_state::{Feature, Txn};
use wire::{Index, WireError};

use crate::{
    FEATURE_LEVEL, LogCommand, Outcome,
    command::{self, Described, Properties, Sender, growth::Growth, need::Need},
    legacy::upgrade,
};

/// The lowest level at which a shard serves clients: a cluster of 0.10 may still hold it. Lower levels exist only in
/// old logs, and at the start of a new one.
pub const SERVING_MIN: u32 = 9;

/// Why a cluster at `level`, below [`SERVING_MIN`], serves no request.
pub fn too_low(level: u32) -> String {
    format!(
        "the cluster is at feature level {level}, and serves requests from level {SERVING_MIN}; upgrade and start \
         all servers, end any hold of the level, and remove servers that are gone with `curia force-leave`"
    )
}

/// The encoded command that raises the feature level to `feature_level`.
pub fn raise(feature_level: u32) -> Bytes {
    command::encode_system(command::RAISE_LEVEL, &feature_level)
}

/// The feature that an encoded command needs. `None` for level 1, and for a command that does not decode.
pub fn required(command: &[u8]) -> Option<Feature> {
    LogCommand::decode(command).as_ref().ok()?.feature()
}

/// The command that [`raise`] encodes.
pub(crate) struct RaiseLevel;

impl Described for RaiseLevel {
    const PROPERTIES: Properties<Self> = Properties {
        feature: |_| None,
        sender: |_| Sender::Leader("FeatureLevel"),
        growth: |_, _| Growth::Grows,
        need: |_, _| Need::Data,
        expansion: |_, _| {},
    };
}

/// Applies the command. A level that this build does not know is an error, which stops the server.
pub(crate) fn apply(txn: &mut Txn<'_>, index: Index, level: u32) -> Result<Outcome, WireError> {
    if level > FEATURE_LEVEL {
        return Err(WireError::Malformed {
            what: "feature level",
            why: format!(
                "the cluster is at level {level}, and this build knows level {FEATURE_LEVEL}"
            ),
        });
    }
    let level_before = txn.feature_level();
    txn.raise_feature_level(level);
    upgrade::after_raise(txn, index, level_before);
    Ok(Outcome::Done { ok: true })
}

#[cfg(test)]
mod tests {
    use curia_state::{
        locality::{self, Locality},
        records::{AclRole, AclToken, Node, Service, TemplatedPolicy},
    };
    use wire::Term;

    use super::*;
    use crate::{
        Fsm, FsmError, acl,
        acl::{RoleSet, TokenSet},
        catalog::{CatalogVerb, RegisterRequest},
        records::{RecordOp, check},
        txn_catalog::{MixedOp, MixedTxn},
    };

    const ID: &str = "a0000000-0000-4000-8000-000000000001";

    /// Applies a command to an empty state at this level.
    fn outcome_at(level: u32, op: &RecordOp) -> (Fsm, Outcome) {
        let mut fsm = Fsm::new();
        apply(&mut fsm, level).unwrap();
        let mut outcomes = Vec::new();
        fsm.apply_run(&[(Index(2), Term(1), op.encode())], &mut outcomes)
            .unwrap();
        (fsm, outcomes.remove(0))
    }

    #[test]
    fn a_locality_needs_level_two() {
        let plain = RegisterRequest {
            node: "n".into(),
            address: "10.0.0.1".into(),
            ..RegisterRequest::default()
        };
        assert_eq!(required(&RecordOp::Register(plain.clone()).encode()), None);
        let mut node = Node {
            node: "n".into(),
            ..Node::default()
        };
        let (region, zone) = ("eu".to_owned(), String::new());
        locality::set(&mut node.meta, Locality { region, zone });
        let service = Service {
            service: "web".into(),
            meta: node.meta.clone(),
            ..Service::default()
        };
        let of_node = RegisterRequest {
            node_meta: node.meta.clone(),
            ..plain.clone()
        };
        let of_service = RegisterRequest {
            service: Some(service),
            ..plain
        };
        let ops = vec![MixedOp::Node {
            verb: CatalogVerb::Set,
            node: Box::new(node),
        }];
        for op in [
            RecordOp::Register(of_node),
            RecordOp::Register(of_service),
            RecordOp::Txn(MixedTxn { ops }),
        ] {
            assert_eq!(required(&op.encode()), Some(Feature::Locality));
            let (fsm, outcome) = outcome_at(1, &op);
            assert!(format!("{outcome:?}").contains("Key contains invalid characters"));
            assert_eq!(fsm.store().tables().nodes.len(), 0);
            assert_eq!(outcome_at(2, &op).0.store().tables().nodes.len(), 1);
        }
    }

    #[test]
    fn hashes_cover_templated_policies_from_level_two() {
        let hashes = |level: u32, names: &[&str]| {
            let templated = |name: &&str| TemplatedPolicy {
                template_name: (*name).to_owned(),
                ..TemplatedPolicy::default()
            };
            let templated_policies: Vec<_> = names.iter().map(templated).collect();
            let token = AclToken {
                accessor_id: ID.into(),
                secret_id: "s".into(),
                templated_policies: templated_policies.clone(),
                ..AclToken::default()
            };
            let role = AclRole {
                id: ID.into(),
                name: "r".into(),
                templated_policies,
                ..AclRole::default()
            };
            let token = RecordOp::AclTokenSet(TokenSet {
                tokens: vec![token],
                create: true,
                ..TokenSet::default()
            });
            let role = RecordOp::AclRoleSet(RoleSet {
                roles: vec![role],
                create: true,
            });
            let needed = (!names.is_empty()).then_some(Feature::TemplatedPolicies);
            assert_eq!(
                [required(&token.encode()), required(&role.encode())],
                [needed; 2]
            );
            let (with_token, with_role) = (outcome_at(level, &token).0, outcome_at(level, &role).0);
            [
                acl::token(with_token.store().tables(), ID)
                    .unwrap()
                    .hash
                    .clone(),
                acl::role(with_role.store().tables(), ID)
                    .unwrap()
                    .hash
                    .clone(),
            ]
        };
        assert_eq!(hashes(1, &["a"]), hashes(1, &[]));
        assert_eq!(hashes(2, &[]), hashes(1, &[]));
        assert_eq!(hashes(2, &["a", "a"]), hashes(2, &["a"]));
        for other in [hashes(2, &[]), hashes(2, &["b"])] {
            assert!(hashes(2, &["a"]).iter().zip(&other).all(|(a, b)| a != b));
        }
    }

    fn apply(fsm: &mut Fsm, level: u32) -> Result<(), FsmError> {
        let index = Index(fsm.applied().0.0 + 1);
        fsm.apply_run(&[(index, Term(1), raise(level))], &mut Vec::new())
    }

    #[test]
    fn the_features_are_in_order_and_the_manual_describes_the_last_level() {
        let manual = include_str!("../../../../docs/reference/compatibility.md");
        assert!(Feature::ALL.is_sorted_by_key(|it| it.level()));
        assert!(manual.contains(&format!("describes level {FEATURE_LEVEL}.")));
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
