//! Tests of ACL queries: which ones a change wakes, and what lists return.

use std::collections::BTreeSet;

use curia_fsm::{
    Fsm,
    acl::{PolicyDelete, PolicySet, RoleDelete, RoleSet, TokenSet},
    records::RecordOp,
};
use curia_state::{
    records::{RoleLink, TemplateVariables},
    schema::Change,
};
use proptest::prelude::*;
use wire::Term;

use super::*;
use crate::{RecordQuery, subjects::touched};

fn uuid(n: u8) -> String {
    format!("a0000000-0000-4000-8000-00000000000{n}")
}

/// Carries out a command; the subjects that it touched.
fn apply(fsm: &mut Fsm, op: &RecordOp) -> BTreeSet<Vec<u8>> {
    let next = Index(fsm.applied().0.0 + 1);
    let run = [(next, Term(1), op.encode())];
    let mut subjects = BTreeSet::new();
    let mut changed = |_, changes: &[Change]| {
        for change in changes {
            touched(change, &mut |subject| {
                subjects.insert(subject.as_bytes().to_vec());
            });
        }
    };
    fsm.apply_run_watched(&run, &mut Vec::new(), Some(&mut changed))
        .expect("a known command");
    subjects
}

fn answer(fsm: &Fsm, asked: &AclQuery) -> Vec<u8> {
    let question = RecordQuery::from(asked.clone());
    question.answer(fsm.store().tables()).expect("short")
}

fn set_policy(id: u8, name: &str, create: bool) -> RecordOp {
    let policy = AclPolicy {
        id: uuid(id),
        name: name.to_owned(),
        ..AclPolicy::default()
    };
    let policies = vec![policy];
    RecordOp::AclPolicySet(PolicySet { policies, create })
}

fn set_role(id: u8, name: &str, policies: Vec<PolicyLink>, create: bool) -> RecordOp {
    let role = AclRole {
        id: uuid(id),
        name: name.to_owned(),
        policies,
        ..AclRole::default()
    };
    let roles = vec![role];
    RecordOp::AclRoleSet(RoleSet { roles, create })
}

fn command() -> impl Strategy<Value = RecordOp> {
    let name = prop::sample::select(&["x", "Y"][..]);
    (0..4u8, 0..2u8, name, any::<bool>()).prop_map(|(what, id, name, create)| match what {
        0 => set_policy(id, name, create),
        1 => set_role(id, name, Vec::new(), create),
        2 => RecordOp::AclPolicyDelete(PolicyDelete {
            ids: vec![uuid(id)],
        }),
        _ => RecordOp::AclRoleDelete(RoleDelete {
            ids: vec![uuid(id)],
        }),
    })
}

/// Every kind of query on policies and roles.
fn questions() -> Vec<AclQuery> {
    let policy = String::new();
    let mut all = vec![AclQuery::Policies, AclQuery::Roles { policy }];
    for (id, name) in [(uuid(0), "x"), (uuid(1).to_uppercase(), "y")] {
        let name = name.to_owned();
        all.extend([
            AclQuery::Policy { id: id.clone() },
            AclQuery::PolicyByName { name: name.clone() },
            AclQuery::Role { id },
            AclQuery::RoleByName { name },
        ]);
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, ..ProptestConfig::default() })]
    /// As for the catalog: a query for one policy or role by id does not wake for changes to others.
    #[test]
    fn a_query_by_id_wakes_exactly_when_its_result_changes(
        commands in prop::collection::vec(command(), 1..20),
    ) {
        let mut fsm = Fsm::new();
        let questions = questions();
        for op in commands {
            let seen = |fsm: &Fsm| -> Vec<Vec<u8>> {
                questions.iter().map(|asked| answer(fsm, asked)).collect()
            };
            let before = seen(&fsm);
            let subjects = apply(&mut fsm, &op);
            for ((asked, old), new) in questions.iter().zip(before).zip(seen(&fsm)) {
                let woken = subjects.contains(asked.subject().as_bytes());
                let by_id = matches!(asked, AclQuery::Policy { .. } | AclQuery::Role { .. });
                if new != old {
                    prop_assert!(woken, "{asked:?} sleeps through {op:?}");
                    prop_assert_eq!(asked.index(fsm.store().tables()), fsm.applied().0);
                } else if by_id {
                    prop_assert!(!woken, "{asked:?} is woken for nothing by {op:?}");
                }
            }
        }
    }
}

/// Lists that are narrowed by a link are found by its index, and hold what a search through all would find.
#[test]
fn tokens_and_roles_are_found_by_what_they_link_to() {
    let mut fsm = Fsm::new();
    let to_policy = |n: u8| PolicyLink {
        id: uuid(n),
        ..PolicyLink::default()
    };
    let to_role = |n: u8| RoleLink {
        id: uuid(n),
        ..RoleLink::default()
    };
    let service = |name: &str| ServiceIdentity {
        service_name: name.to_owned(),
        ..ServiceIdentity::default()
    };
    let token = |n: u8, policies, roles, service_identities| AclToken {
        accessor_id: uuid(n),
        secret_id: format!("secret {n}"),
        policies,
        roles,
        service_identities,
        ..AclToken::default()
    };
    let tokens = vec![
        token(5, vec![to_policy(0)], vec![to_role(0)], vec![]),
        token(
            6,
            vec![to_policy(0), to_policy(1)],
            vec![],
            vec![service("web")],
        ),
        token(7, vec![], vec![to_role(0)], vec![service("Web")]),
        token(8, vec![], vec![], vec![]),
    ];
    for op in [
        set_policy(0, "x", true),
        set_policy(1, "y", true),
        set_role(0, "x", vec![to_policy(1)], true),
        set_role(1, "y", vec![], true),
        RecordOp::AclTokenSet(TokenSet {
            tokens,
            create: true,
            cas: false,
            now_ns: 0,
        }),
    ] {
        assert!(!apply(&mut fsm, &op).is_empty(), "{op:?}");
    }
    let found = |asked: AclQuery, key: &str| -> Vec<String> {
        let list: Vec<serde_json::Value> =
            serde_json::from_slice(&answer(&fsm, &asked)).expect("a list");
        let ids = list.iter().map(|row| row[key].as_str().expect("an id"));
        ids.map(str::to_owned).collect()
    };
    let ids = |numbers: &[u8]| -> Vec<String> { numbers.iter().map(|n| uuid(*n)).collect() };
    for (policy, role, service, expected) in [
        ("", "", "", &[5, 6, 7, 8][..]),
        (&uuid(0), "", "", &[5, 6]),
        (&uuid(1).to_uppercase(), "", "", &[6]),
        ("", &uuid(0), "", &[5, 7]),
        (&uuid(0), &uuid(0), "", &[5]),
        (&uuid(0), "", "web", &[6]),
        ("", "", "web", &[6]),
        ("", "", "Web", &[7]),
        (&uuid(2), "", "", &[]),
        ("no UUID", "", "", &[]),
    ] {
        let asked = AclQuery::Tokens {
            policy: policy.to_owned(),
            role: role.to_owned(),
            auth_method: String::new(),
            service: service.to_owned(),
            view: View::default(),
        };
        let what = format!("{asked:?}");
        assert_eq!(found(asked, "AccessorID"), ids(expected), "{what}");
    }
    for (policy, expected) in [
        (String::new(), &[0, 1][..]),
        (uuid(1).to_uppercase(), &[0]),
        (uuid(0), &[]),
        ("no UUID".to_owned(), &[]),
    ] {
        assert_eq!(found(AclQuery::Roles { policy }, "ID"), ids(expected));
    }
}

#[test]
fn templated_policies_of_a_token_and_its_roles_are_resolved() {
    let templated = |template: &str, name: &str, datacenters: &[&str]| TemplatedPolicy {
        template_name: format!("builtin/{template}"),
        template_variables: TemplateVariables { name: name.into() },
        datacenters: datacenters.iter().map(|name| (*name).to_owned()).collect(),
        ..TemplatedPolicy::default()
    };
    let roles = vec![AclRole {
        id: uuid(1),
        name: "r".into(),
        templated_policies: vec![templated("dns", "", &["dc1"])],
        ..AclRole::default()
    }];
    let tokens = vec![AclToken {
        accessor_id: uuid(2),
        secret_id: "s".into(),
        roles: vec![RoleLink {
            id: uuid(1),
            name: String::new(),
        }],
        templated_policies: vec![
            templated("service", "web", &[]),
            templated("node", "n", &["dc2"]),
            templated("node", "x\" {} acl = \"write", &[]),
            templated("unknown", "", &[]),
        ],
        ..AclToken::default()
    }];
    let mut fsm = Fsm::new();
    apply(
        &mut fsm,
        &RecordOp::AclRoleSet(RoleSet {
            roles,
            create: true,
        }),
    );
    apply(
        &mut fsm,
        &RecordOp::AclTokenSet(TokenSet {
            tokens,
            create: true,
            ..TokenSet::default()
        }),
    );
    let expected = [("builtin/service", "web"), ("builtin/dns", "")];
    assert_eq!(
        resolve(fsm.store().tables(), "s", "dc1").unwrap().rules,
        expected.map(|(template, name)| Template::rules_of(template, name).unwrap())
    );
    let listed = |service: &str| {
        let asked = AclQuery::Tokens {
            policy: String::new(),
            role: String::new(),
            auth_method: String::new(),
            service: service.into(),
            view: View::default(),
        };
        String::from_utf8(answer(&fsm, &asked)).unwrap()
    };
    let shown = r#"{"TemplateName":"builtin/service","TemplateVariables":{"name":"web"}}"#;
    assert!(listed("web").contains(shown));
    assert_eq!(listed("n"), "[]");
}
