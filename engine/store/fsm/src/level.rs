//! The feature level, which switches new commands and outcomes on for a whole cluster at one log index.
//!
//! Every log starts at level 1, the rules of release 0.1. A leader raises the level by a command once
//! every member has reported that its build knows it. The level never falls.

use bytes::Bytes;
use curia_state::{Feature, Txn, locality, records::AclToken};
use serde::{Deserialize, Serialize};
use wire::{Command, RecordCommand, RecordKind, WireError};

use crate::{
    FEATURE_LEVEL, Outcome,
    records::{RecordOp, packed},
    replication::Replication,
    restore::piecewise,
    sessions::shards,
    txn_catalog::MixedOp,
};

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

/// The feature level that an encoded command needs, and the name of the feature. `None` for level 1, and for
/// a command that does not decode. Only the bodies of catalog, token and role writes and of restores are
/// decoded.
pub fn required(command: &[u8]) -> Option<(u32, &'static str)> {
    use RecordKind::{AclBootstrap, AclRoleSet, AclTokenSet, Register};

    let Command::Record(record) = Command::decode(command).ok()? else {
        return None;
    };
    if Replication::decode(&record).is_some() {
        return Some((
            Feature::Replication.level(),
            "Replication between datacenters",
        ));
    }
    if shards::OutboxStep::decode(&record).is_some() {
        return Some((
            Feature::ShardedSessions.level(),
            "A session in a cluster of several shards",
        ));
    }
    if crate::login::LoginCommand::decode(&record).is_some() {
        return Some((Feature::AuthMethods.level(), "An auth method"));
    }
    if crate::cluster_facts::ClusterFact::decode(&record).is_some() {
        return Some((
            Feature::ClusterFacts.level(),
            "A restore with -grace, or auto_encrypt,",
        ));
    }
    if piecewise::StagedStep::decode(&record).is_some() {
        return Some((
            Feature::StagedRestore.level(),
            "A restore into a staged state",
        ));
    }
    if !matches!(
        record.kind,
        Register | RecordKind::Txn | AclBootstrap | AclTokenSet | AclRoleSet
    ) {
        return None;
    }
    let located = |is_used: bool| is_used.then_some((Feature::Locality.level(), "Locality"));
    let templated = |is_used: bool| {
        is_used.then_some((Feature::TemplatedPolicies.level(), "TemplatedPolicies"))
    };
    let is_templated = |token: &AclToken| !token.templated_policies.is_empty();
    match RecordOp::decode(&record).ok()? {
        RecordOp::Register(request) => located(
            locality::is_in(&request.node_meta)
                || request
                    .service
                    .is_some_and(|service| locality::is_in(&service.meta)),
        ),
        RecordOp::Txn(txn) => located(txn.ops.iter().any(|op| match op {
            MixedOp::Node { node, .. } => locality::is_in(&node.meta),
            MixedOp::Service { service, .. } => locality::is_in(&service.meta),
            MixedOp::Kv(_) | MixedOp::Check { .. } => false,
        })),
        RecordOp::AclBootstrap(request) => templated(is_templated(&request.token)),
        RecordOp::AclTokenSet(request) => templated(request.tokens.iter().any(is_templated)),
        RecordOp::AclRoleSet(request) => templated(
            request
                .roles
                .iter()
                .any(|role| !role.templated_policies.is_empty()),
        ),
        _ => None,
    }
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
    crate::prefix_part::start_floor(txn, level_before);
    Ok(Outcome::Done { ok: true })
}

#[cfg(test)]
mod tests {
    use curia_state::{
        locality::Locality,
        records::{AclRole, Node, Service, TemplatedPolicy},
    };
    use wire::{Index, Term};

    use super::*;
    use crate::{
        Fsm, FsmError, acl,
        acl::{RoleSet, TokenSet},
        catalog::{CatalogVerb, RegisterRequest},
        records::check,
        txn_catalog::MixedTxn,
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
            assert_eq!(required(&op.encode()), Some((2, "Locality")));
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
            let needed = (!names.is_empty()).then_some((2, "TemplatedPolicies"));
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
    fn the_manual_lists_every_feature_with_its_level() {
        let manual = include_str!("../../../../docs/reference/compatibility.md");
        let without_links = |cell: &str| -> String {
            let mut parts = cell.split("](");
            let first = parts.next().into_iter();
            let texts = first.chain(parts.map(|part| part.split_once(')').unwrap().1));
            texts.collect::<String>().replace('[', "")
        };
        let (_, table) = manual.split_once("| Level | Switches on |").unwrap();
        let rows = table.lines().skip(2).take_while(|row| !row.is_empty());
        let listed = rows.map(|row| {
            let cells: Vec<_> = row.split('|').map(str::trim).collect();
            (cells[1].parse().unwrap(), without_links(cells[2]))
        });
        let known = (Feature::ALL.iter()).map(|it| (it.level(), it.title().to_owned()));
        assert_eq!(listed.collect::<Vec<(u32, _)>>(), Vec::from_iter(known));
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
