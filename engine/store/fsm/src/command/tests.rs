//! Tests of how commands are told apart, and of who may send them.

use super::*;
use crate::{Feature, level, records, replication::Source, restore::RestoreStep};

/// One command of each name, its feature, and whether a server may send it.
fn named_commands() -> Vec<(Bytes, Option<Feature>, bool)> {
    let id = || "x".to_owned();
    let source = Source {
        datacenter: id(),
        cluster: id(),
        acls: true,
        restore: id(),
    };
    let follow = Replication::Follow { source, index: 1 };
    let ca = ClusterFact::ClientCa {
        certificate: id(),
        key: id(),
    };
    let grace = ClusterFact::RestoreGrace {
        restore: id(),
        until_s: 1,
    };
    let load = StagedStep::Load {
        id: id(),
        number: 1,
        bytes: vec![0],
    };
    let abort = RecordOp::Restore(RestoreStep::Abort { id: id() });
    let (open, rule) = (
        OutboxStep::Open { epoch: 1 },
        LoginCommand::DeleteRule(id()),
    );
    let unfollow = Replication::Unfollow;
    vec![
        (level::raise(2), None, false),
        (follow.encode(), Some(Feature::Replication), true),
        (unfollow.encode(), Some(Feature::Replication), false),
        (open.encode(), Some(Feature::ShardedSessions), true),
        (rule.encode(), Some(Feature::AuthMethods), true),
        (ca.encode(), Some(Feature::ClusterFacts), true),
        (grace.encode(), Some(Feature::ClusterFacts), true),
        (load.encode(), Some(Feature::StagedRestore), true),
        (abort.encode(), None, true),
        (IndexRaise::To(9).encode(), Some(Feature::Watermark), true),
        (
            MigrationStep::Abort(1).encode(),
            Some(Feature::Migration),
            true,
        ),
    ]
}

#[test]
fn each_name_has_its_feature_and_no_client_may_send_it() {
    for (bytes, feature, from_server) in named_commands() {
        assert_eq!(LogCommand::decode(&bytes).unwrap().feature(), feature);
        assert_eq!(records::check(&bytes).is_ok(), from_server, "{bytes:?}");
        assert!(records::check_sent(&bytes).is_err(), "{bytes:?}");
    }
}

#[test]
fn a_truncated_body_is_refused() {
    for (bytes, ..) in named_commands() {
        let Ok(Command::Record(record)) = Command::decode(&bytes) else {
            panic!("a record command");
        };
        for length in 0..record.body.len() {
            let body = &record.body[..length];
            assert!(LogCommand::of(Command::Record(RecordCommand { body, ..record })).is_err());
        }
    }
}

#[test]
fn the_error_names_a_command_of_a_later_version() {
    let error = LogCommand::decode(&encode_system("Later", &1)).err();
    assert!(
        error
            .unwrap()
            .to_string()
            .contains("\"Later\" is not known")
    );
}
