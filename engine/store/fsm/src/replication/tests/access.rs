//! Tests of what a restore keeps, and of when a datacenter counts as bootstrapped.

use curia_state::{Feature, RecordRow, schema::AclTokens};

use super::*;
use crate::{
    acl::Bootstrap,
    restore::{RestoreStep, piecewise::StagedStep, stage},
};

const KEEPS: u32 = Feature::SecondaryRestore.level();

fn at_level(level: u32) -> Fsm {
    let mut fsm = Fsm::new();
    run(&mut fsm, &[level::raise(level)]);
    fsm
}

fn following(level: u32, tokens: &[AclToken]) -> Fsm {
    let mut fsm = at_level(level);
    run(&mut fsm, &[follow(dc1(), u64::MAX)]);
    let primary: Vec<Object> = tokens.iter().map(Object::from).collect();
    assert_eq!(replicate(&mut fsm, &primary), DONE);
    fsm
}

/// The commands of both kinds of restore, for an archive with these tokens and no bootstrap index.
fn restores(tokens: &[AclToken]) -> [Vec<Bytes>; 2] {
    let mut bytes = Vec::new();
    for token in tokens {
        stage::<AclTokens>(&RecordRow::new(token.clone()).unwrap(), &mut bytes);
    }
    let (id, digest) = (|| "r".to_owned(), xxhash_rust::xxh3::xxh3_64(&bytes));
    let piecewise = [
        StagedStep::Open {
            id: id(),
            last_index: 1,
            cluster_index: 0,
            reserve: 10,
        },
        StagedStep::Load {
            id: id(),
            number: 1,
            bytes: bytes.clone(),
        },
        StagedStep::Switch {
            id: id(),
            pieces: 1,
            servers: Vec::new(),
        },
    ];
    let at_once = [
        RestoreStep::Begin { id: id() },
        RestoreStep::Stage {
            id: id(),
            number: 1,
            bytes,
        },
        RestoreStep::Commit {
            id: id(),
            pieces: 1,
            digest,
            servers: Vec::new(),
            last_index: 1,
        },
    ];
    [
        piecewise.map(|step| step.encode()).to_vec(),
        at_once.map(|it| RecordOp::Restore(it).encode()).to_vec(),
    ]
}

fn bootstrap(local: bool, reset_index: u64) -> Bytes {
    let token = token(99, "bootstrap", local);
    RecordOp::AclBootstrap(Bootstrap { token, reset_index }).encode()
}

fn is_open(fsm: &mut Fsm) -> bool {
    run(fsm, &[Replication::Unfollow.encode(), bootstrap(false, 0)]) == DONE
}

#[test]
fn a_restore_in_a_secondary_keeps_its_source_and_its_global_tokens_from_level_four() {
    let archive = [token(1, "revoked", false), token(2, "local", true)];
    for (level, keeps) in [(Feature::Replication.level(), false), (KEEPS, true)] {
        for restore in restores(&archive) {
            let mut fsm = following(level, &[token(3, "later", false)]);
            assert_eq!(run(&mut fsm, &restore), DONE);
            let tables = fsm.store().tables();
            let has = |secret| acl::token_by_secret(tables, secret).is_some();
            assert_eq!(source(tables), keeps.then(dc1));
            assert_eq!(
                ["revoked", "local", "later"].map(has),
                [!keeps, true, keeps]
            );
        }
    }
}
curia_fault::pins!(a_restore_in_a_secondary_keeps_its_source_and_its_global_tokens_from_level_four: RestoreRevivesToken);

#[test]
fn a_datacenter_that_has_held_a_token_stays_bootstrapped_from_level_four() {
    let one = [token(1, "one", false)];
    let anonymous = [AclToken {
        accessor_id: ANONYMOUS_ACCESSOR.to_owned(),
        ..token(0, "anonymous", false)
    }];
    for (level, stays_open) in [(Feature::Replication.level(), true), (KEEPS, false)] {
        assert!(is_open(&mut following(level, &anonymous)));

        let mut emptied = following(level, &one);
        replicate(&mut emptied, &[]);
        assert_eq!(is_open(&mut emptied), stays_open);

        let mut created = at_level(level);
        run(&mut created, &[create_token(one[0].clone())]);
        assert_eq!(is_open(&mut created), stays_open);

        for restore in restores(&one) {
            let mut rebuilt = at_level(level);
            assert_eq!(run(&mut rebuilt, &restore), DONE);
            assert_eq!(is_open(&mut rebuilt), stays_open);
        }
        for restore in restores(&anonymous) {
            let mut rewound = at_level(level);
            assert_eq!(run(&mut rewound, &[bootstrap(false, 0)]), DONE);
            assert_eq!(run(&mut rewound, &restore), DONE);
            assert_eq!(is_open(&mut rewound), stays_open);
        }
    }
    let mut upgraded = following(Feature::Replication.level(), &one);
    run(&mut upgraded, &[level::raise(KEEPS)]);
    assert!(!is_open(&mut upgraded));
}

#[test]
fn a_secondary_can_bootstrap_only_a_local_token_and_only_from_level_four() {
    for (level, local, is_done) in [
        (Feature::Replication.level(), true, false),
        (KEEPS, false, false),
        (KEEPS, true, true),
    ] {
        let mut fsm = following(level, &[token(1, "one", false)]);
        let reset_index = acl::bootstrapped_index(fsm.store().tables()).0;
        let outcome = run(&mut fsm, &[bootstrap(local, reset_index)]);
        assert_eq!(outcome == DONE, is_done, "{outcome:?}");
    }
}
