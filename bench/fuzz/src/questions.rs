//! Generates state queries from a fuzzer's input.

use curia_fsm::{records::RecordOp, txn_catalog::MixedTxn};
use curia_query::{
    AclQuery, AgentQuery, CatalogQuery, ConfigQuery, CoordinatesQuery, RecordQuery, SessionQuery,
    acl::View,
    catalog::{About, Instances, Narrow},
};

use crate::{commands, feed::Feed};

const FILTERS: [&str; 5] = [
    "",
    "",
    "Node == \"n1\"",
    "ServiceTags contains \"v1\" or Meta is empty",
    "not Service.Tags is empty",
];

/// A query.
pub fn question(feed: &mut Feed<'_>) -> RecordQuery {
    match feed.below(8) {
        0 => RecordQuery::Acl(acl(feed)),
        1 => RecordQuery::Agent(match feed.flag() {
            true => AgentQuery::Node { node: feed.name() },
            false => AgentQuery::Health {
                nodes: vec![[feed.below(3) as u8; 16]],
                check: feed.name(),
            },
        }),
        2 => RecordQuery::Config(match feed.flag() {
            true => ConfigQuery::List {
                kind: "service-defaults".into(),
            },
            false => ConfigQuery::Get {
                kind: "mesh".into(),
                name: feed.name(),
            },
        }),
        3 => RecordQuery::Coordinates(CoordinatesQuery::Nodes { segment: None }),
        4 => RecordQuery::Session(match feed.below(3) {
            0 => SessionQuery::Info { id: id(feed) },
            1 => SessionQuery::Node { node: feed.name() },
            _ => SessionQuery::List,
        }),
        5 => match commands::record(feed, 9) {
            RecordOp::Txn(ops) if MixedTxn::reads_only(&ops) => RecordQuery::Txn(ops),
            _ => RecordQuery::Session(SessionQuery::List),
        },
        _ => RecordQuery::Catalog(catalog(feed)),
    }
}

fn id(feed: &mut Feed<'_>) -> String {
    feed.pick(&commands::IDS).to_owned()
}

fn catalog(feed: &mut Feed<'_>) -> CatalogQuery {
    let instances = |feed: &mut Feed<'_>| Instances {
        service: feed.name(),
        connect: feed.flag(),
        tags: feed.several(1, |_| "v1".to_owned()),
        passing: feed.flag(),
    };
    let about = match feed.below(9) {
        0 => About::Nodes,
        1 => About::Services,
        2 => About::Service(instances(feed)),
        3 => About::Node { node: feed.name() },
        4 => About::NodeServices { node: id(feed) },
        5 => About::Health(instances(feed)),
        6 => About::ChecksOfNode { node: feed.name() },
        7 => About::ChecksOfService {
            service: feed.name(),
        },
        _ => About::ChecksInState {
            status: feed.pick(&["any", "passing", "critical", "x"]).into(),
        },
    };
    let narrow = Narrow {
        filter: feed.pick(&FILTERS).into(),
        node_meta: feed.several(1, |feed| (feed.name(), feed.name())),
        near: feed.name(),
    };
    CatalogQuery { about, narrow }
}

fn acl(feed: &mut Feed<'_>) -> AclQuery {
    let view = View {
        now_ns: feed.number(),
        hide_secrets: feed.flag(),
    };
    match feed.below(12) {
        0 => AclQuery::Token {
            accessor: id(feed),
            view,
        },
        1 => AclQuery::TokenSelf {
            secret: id(feed),
            view,
        },
        2 => AclQuery::Tokens {
            policy: id(feed),
            role: id(feed),
            auth_method: String::new(),
            service: feed.name(),
            view,
        },
        3 => AclQuery::Policy { id: id(feed) },
        4 => AclQuery::PolicyByName { name: feed.name() },
        5 => AclQuery::Policies,
        6 => AclQuery::Role { id: id(feed) },
        7 => AclQuery::Roles { policy: id(feed) },
        8 => AclQuery::Resolve {
            secret: id(feed),
            datacenter: "dc1".into(),
        },
        9 => AclQuery::Duties {
            now_ns: feed.number(),
            initial_management: id(feed),
        },
        10 => AclQuery::ServiceOf {
            node: feed.name(),
            service_id: feed.name(),
            check_id: feed.name(),
        },
        _ => AclQuery::SessionNode { id: id(feed) },
    }
}
