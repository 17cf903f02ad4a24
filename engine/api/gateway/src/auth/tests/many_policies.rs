//! Tests that what is kept for a token with many policies follows its rules.

use super::*;

/// A long policy for the folder with this number.
fn policy(number: u8, access: &str) -> String {
    format!(
        "{:2000}",
        format!("key_prefix \"app/{number}/\" {{ policy = \"{access}\" }}")
    )
}

#[test]
fn merged_policies_and_a_kept_scope_follow_a_change_and_a_deletion() {
    let fake = Fake::default();
    let resolver = acl_resolver(&options());
    let mut token = AclToken {
        accessor_id: uuid(50),
        secret_id: uuid(150),
        ..AclToken::default()
    };
    for number in 1..=10 {
        (fake.0.borrow_mut().here).policy(number, &policy(number, "read"), true);
        token.policies.push(PolicyLink {
            id: uuid(number),
            name: String::new(),
        });
    }
    let create = RecordOp::AclTokenSet(TokenSet {
        tokens: vec![token],
        create: true,
        cas: false,
        now_ns: 0,
    });
    fake.0.borrow_mut().here.apply(&create);
    let principal = || fake.principal(&resolver, &uuid(150));
    let scope = |prefix: &[u8]| WatchScope::of(&principal().unwrap(), prefix, false);
    let reads = |key: &[u8]| principal().unwrap().may(Resource::Key, key, Access::Read);

    let first = scope(b"app/");
    assert!(first.hides_keys() && reads(b"app/7/a"));
    assert!(first == scope(b"app/") && first != scope(b"app/1") && !scope(b"app/7/").hides_keys());
    let bearer = principal().unwrap().0.unwrap();
    assert_eq!(bearer.visibilities.get().unwrap().borrow().len(), 2);

    fake.0
        .borrow_mut()
        .here
        .policy(7, &policy(7, "deny"), false);
    assert!(first != scope(b"app/") && !reads(b"app/7/a") && reads(b"app/8/a"));
    fake.0
        .borrow_mut()
        .here
        .policy(7, &policy(7, "write"), false);
    assert_eq!(first, scope(b"app/"));

    let delete = RecordOp::AclTokenDelete(TokenDelete {
        ids: vec![uuid(50)],
    });
    fake.0.borrow_mut().here.apply(&delete);
    assert!(principal().is_err());
}
