//! The table of HTTP routes: one row for each, with its path, methods, permission and handler.
//!
//! A row has the rules of its group, except those that it lists after the handler. [`Route`] explains each rule.
//! Permissions follow Consul's documentation. Nothing is served that the table does not list, and tests compare it with
//! the OpenAPI description and with their own table of what each route does.
//!
//! A handler below `admin::` is in `curia-admin`, which depends on this crate. The rows are therefore macros, which both
//! crates expand: this one for the rules and its own handlers, and that one for its handlers.

use std::sync::LazyLock;

use curia_acl::{
    Access::{Read, Write},
    Resource::{Acl, Agent, Event, Node, Operator, Service},
};
use curia_fsm::replication::Kind;
use curia_gateway::metrics::{self, ROUTE_TIMERS_MAX, Timer};
use curia_query::catalog::About;
use curia_registry::local::Status;
use curia_runtime::pacing::Work;
use http::Method;

use super::{agent, catalog, queries, sessions};
use crate::{
    auth::{
        AclFilter,
        Need::{self, *},
        permissions,
    },
    handler::route::{Audit, Family, Handler, Leader, Replicated, Route, ServedBy},
    request::params,
};

/// Builds rows from `GROUP { "pattern" [METHODS] need => handler, rule: value, …; … }`.
macro_rules! routes {
    (@handler $variant:ident) => { Handler::$variant };
    (@handler admin::$($rest:tt)+) => { Handler::Call(|call| (call.context.admin)(call)) };
    (@handler $($function:ident)::+ $(($($argument:expr),+))?) => {
        Handler::Call(|call| Box::pin($($function)::+(call $($(, $argument)+)?)))
    };
    ($($group:ident { $(
        $pattern:literal [$($method:ident)+] $need:expr
            => $($handler:ident)::+ $(($($argument:expr),+))? $(, $rule:ident: $value:expr)*;
    )+ })+) => {
        &[$($(Route {
            pattern: $pattern,
            methods: &[$(Method::$method),+],
            need: $need,
            handler: routes!(@handler $($handler)::+ $(($($argument),+))?),
            $($rule: $value,)*
            ..$group
        },)+)+]
    };
}

/// Passes the rows of [`ROUTES`] to the macro `$expand`.
#[macro_export]
#[rustfmt::skip]
macro_rules! served_routes { ($expand:ident) => { $expand! {
    LOCAL {
        "/" [GET] Nothing => Root;
    }
    ACL {
        "/v1/acl/auth-method" [PUT] ReadOrWrite(Acl) => admin::acl::object(Object::Method), audit: Audit::Object("auth-method");
        "/v1/acl/auth-method/{name}" [GET PUT DELETE] ReadOrWrite(Acl) => admin::acl::object(Object::Method),
            audit: Audit::Object("auth-method");
        "/v1/acl/auth-methods" [GET] Global(Acl, Read) => admin::acl::methods::list_methods;
        "/v1/acl/binding-rule" [PUT] ReadOrWrite(Acl) => admin::acl::object(Object::Rule), audit: Audit::Object("binding-rule");
        "/v1/acl/binding-rule/{id}" [GET PUT DELETE] ReadOrWrite(Acl) => admin::acl::object(Object::Rule),
            audit: Audit::Object("binding-rule");
        "/v1/acl/binding-rules" [GET] Global(Acl, Read) => admin::acl::methods::list_rules;
        // It works only once.
        "/v1/acl/bootstrap" [PUT] Nothing => admin::acl::bootstrap, audit: Audit::NewToken;
        // The JWT, or the token that is deleted, is the credential.
        "/v1/acl/login" [POST] Nothing => admin::acl::login::login, audit: Audit::NewToken;
        "/v1/acl/logout" [POST] Nothing => admin::acl::login::logout, audit: Audit::Logout;
        // With ACLs off, a client agent may still enforce the mode of a lost cluster, which only this route lowers.
        "/v1/acl/mode" [GET PUT] Rule(permissions::acl_mode) => admin::acl::mode::answer, needs_acls: false;
        "/v1/acl/policies" [GET] Global(Acl, Read) => admin::acl::list_policies;
        "/v1/acl/policy" [PUT] ReadOrWrite(Acl) => admin::acl::object(Object::Policy),
            audit: Audit::Object("policy"), replicated: POLICY;
        "/v1/acl/policy/name/{name}" [GET] Global(Acl, Read) => admin::acl::policy_by_name;
        "/v1/acl/policy/{id}" [GET PUT DELETE] ReadOrWrite(Acl) => admin::acl::object(Object::Policy),
            audit: Audit::Object("policy"), replicated: POLICY;
        // The status holds no secrets.
        "/v1/acl/replication" [GET] Nothing => admin::replication::acl_status;
        "/v1/acl/role" [PUT] ReadOrWrite(Acl) => admin::acl::object(Object::Role), audit: Audit::Object("role"), replicated: ROLE;
        "/v1/acl/role/name/{name}" [GET] Global(Acl, Read) => admin::acl::role_by_name;
        "/v1/acl/role/{id}" [GET PUT DELETE] ReadOrWrite(Acl) => admin::acl::object(Object::Role),
            audit: Audit::Object("role"), replicated: ROLE;
        "/v1/acl/roles" [GET] Global(Acl, Read) => admin::acl::list_roles;
        "/v1/acl/templated-policies" [GET] Global(Acl, Read) => admin::acl::templates::list;
        "/v1/acl/templated-policy/name/{name}" [GET] Global(Acl, Read) => admin::acl::templates::read;
        // A preview changes nothing.
        "/v1/acl/templated-policy/preview/{name}" [POST] Global(Acl, Read) => admin::acl::templates::render;
    }
    TOKENS {
        "/v1/acl/token" [PUT] ReadOrWrite(Acl) => admin::acl::object(Object::Token), audit: Audit::Object("token");
        // The token's secret is the credential.
        "/v1/acl/token/self" [GET] Anyone => admin::acl::own_token, audit: Audit::OwnToken, reveals_secrets: false;
        "/v1/acl/token/{id}/clone" [PUT] Global(Acl, Write) => admin::acl::object(Object::TokenClone),
            audit: Audit::Token, replicated: Some(Replicated::TokenClone);
        "/v1/acl/token/{id}/explain" [GET] Global(Acl, Read) => admin::acl::object(Object::TokenRules), audit: Audit::Token;
        "/v1/acl/token/{id}" [GET PUT DELETE] ReadOrWrite(Acl) => admin::acl::object(Object::Token), audit: Audit::Token;
        "/v1/acl/tokens" [GET] Global(Acl, Read) => admin::acl::list_tokens;
    }
    AGENT {
        "/v1/agent/check/deregister/{id}" [PUT] OwnCheck => agent::deregister_check, removes: true;
        "/v1/agent/check/fail/{id}" [PUT] OwnCheck => agent::update_check(Some(Status::Critical)), is_vital: true;
        "/v1/agent/check/pass/{id}" [PUT] OwnCheck => agent::update_check(Some(Status::Passing)), is_vital: true;
        "/v1/agent/check/register" [PUT] Registration => agent::register_check;
        "/v1/agent/check/update/{id}" [PUT] OwnCheck => agent::update_check(None), is_vital: true;
        "/v1/agent/check/warn/{id}" [PUT] OwnCheck => agent::update_check(Some(Status::Warning)), is_vital: true;
        "/v1/agent/checks" [GET] Filter(AclFilter::OwnChecks) => agent::checks;
        "/v1/agent/connect/ca/roots" [GET] Nothing => admin::agent::ca_roots;
        "/v1/agent/force-leave/{node}" [PUT] Global(Operator, Write) => admin::agent::membership::force_leave,
            served_by: ServedBy::Server, leader: Leader::ForWrites, removes: true;
        "/v1/agent/health/service/id/{id}" [GET] OwnService(Read) => agent::health_by_id;
        "/v1/agent/health/service/name/{name}" [GET] Named(Service, Read) => agent::health_by_name;
        "/v1/agent/host" [GET] Global(Operator, Read) => admin::agent::host;
        "/v1/agent/join/{address}" [PUT] OwnNode(Agent, Write) => admin::agent::membership::join, family: Family::Join;
        "/v1/agent/leave" [PUT] OwnNode(Agent, Write) => admin::agent::membership::leave;
        "/v1/agent/maintenance" [PUT] OwnNode(Node, Write) => agent::maintain_node;
        "/v1/agent/members" [GET] Filter(AclFilter::Members) => admin::agent::list_members, served_by: ServedBy::ServerOrAgent;
        "/v1/agent/metrics" [GET] OwnNode(Agent, Read) => admin::agent::metrics::answer;
        "/v1/agent/metrics/stream" [GET] OwnNode(Agent, Read) => admin::agent::metrics::streamed;
        "/v1/agent/monitor" [GET] OwnNode(Agent, Read) => admin::agent::monitor::answer;
        // A probe has no token.
        "/v1/agent/ready" [GET] Nothing => admin::readiness::answer;
        "/v1/agent/reload" [PUT] OwnNode(Agent, Write) => admin::agent::reload, decisive: &[];
        "/v1/agent/self" [GET] OwnNode(Agent, Read) => admin::agent::describe;
        "/v1/agent/service/deregister/{id}" [PUT] OwnService(Write) => agent::deregister_service, removes: true;
        "/v1/agent/service/maintenance/{id}" [PUT] OwnService(Write) => agent::maintain_service;
        "/v1/agent/service/register" [PUT] Registration => agent::register_service;
        "/v1/agent/service/{id}" [GET] Filter(AclFilter::OwnService) => agent::service;
        "/v1/agent/services" [GET] Filter(AclFilter::OwnServices) => agent::services;
        "/v1/agent/token/{kind}" [PUT] OwnNode(Agent, Write) => agent::set_token, audit: Audit::HideUuids;
        "/v1/agent/version" [GET] Nothing => admin::agent::version;
    }
    CATALOG {
        "/v1/catalog/connect/{service}" [GET] Filter(AclFilter::ServiceRows) => catalog::service(true);
        "/v1/catalog/datacenters" [GET] Nothing => catalog::datacenters, ignores_dc: true;
        "/v1/catalog/deregister" [PUT] Command => catalog::deregister;
        "/v1/catalog/node-services/{node}" [GET] Filter(AclFilter::NodeServiceList) => catalog::node_services;
        "/v1/catalog/node/{node}" [GET] Filter(AclFilter::NodeServices) => catalog::node;
        "/v1/catalog/nodes" [GET] Filter(AclFilter::Nodes) => catalog::ask(About::Nodes);
        "/v1/catalog/register" [PUT] Command => catalog::register;
        "/v1/catalog/service/{service}" [GET] Filter(AclFilter::ServiceRows) => catalog::service(false);
        "/v1/catalog/services" [GET] Filter(AclFilter::ServiceNames) => catalog::ask(About::Services);
    }
    CONFIG {
        "/v1/config" [PUT] Command => admin::config::put;
        "/v1/config/{kind}" [GET DELETE] Rule(permissions::config_entry) => admin::config::get_or_delete;
    }
    COORDINATE {
        "/v1/coordinate/datacenters" [GET] Nothing => admin::coordinates::datacenters;
        "/v1/coordinate/node/{node}" [GET] Named(Node, Read) => admin::coordinates::node;
        "/v1/coordinate/nodes" [GET] Filter(AclFilter::Nodes) => admin::coordinates::nodes;
        "/v1/coordinate/update" [PUT] Command => admin::coordinates::update;
    }
    EVENT {
        "/v1/event/fire/{name}" [PUT] Named(Event, Write) => agent::fire_event;
        "/v1/event/list" [GET] Filter(AclFilter::Events) => agent::events,
            served_by: ServedBy::Agent, is_rated: false, ignores_dc: true;
    }
    HEALTH {
        "/v1/health/checks/{service}" [GET] Filter(AclFilter::Checks) => catalog::checks_of_service;
        "/v1/health/connect/{service}" [GET] Filter(AclFilter::CheckedServices) => catalog::health(true);
        "/v1/health/node/{node}" [GET] Filter(AclFilter::Checks) => catalog::checks_of_node;
        "/v1/health/service/{service}" [GET] Filter(AclFilter::CheckedServices) => catalog::health(false);
        "/v1/health/state/{state}" [GET] Filter(AclFilter::Checks) => catalog::checks_in_state;
    }
    // The handler filters the rows before it counts them.
    SUMMARIES {
        "/v1/internal/ui/nodes" [GET] Anyone => admin::summaries::answer(summaries::Of::Nodes);
        "/v1/internal/ui/services" [GET] Anyone => admin::summaries::answer(summaries::Of::Services);
    }
    // The handler authorizes the key.
    RECORDS {
        "/v1/kv/{key}" [GET PUT DELETE POST] Nothing => Key, family: Family::Key, work: Work::KeyRequest;
    }
    // Each request that follows the upgrade is authorized.
    LOCAL {
        "/v1/native" [GET] Nothing => Native;
    }
    AUTOPILOT {
        "/v1/operator/autopilot/configuration" [GET PUT] ReadOrWrite(Operator) => admin::autopilot::get_or_set;
        "/v1/operator/autopilot/health" [GET] Global(Operator, Read) => admin::autopilot::health::health;
        "/v1/operator/autopilot/may-stop" [GET] Global(Operator, Read) => admin::autopilot::health::may_stop;
        "/v1/operator/autopilot/state" [GET] Global(Operator, Read) => admin::autopilot::state::answer;
    }
    MONITORING {
        // The handler also filters the clients by `node:read`.
        "/v1/operator/clients" [GET] Global(Operator, Read) => admin::survey::clients, work: Work::Read;
        "/v1/operator/events" [GET] Global(Operator, Read) => admin::cluster_events::answer;
    }
    // The handlers authorize the key or prefix as `/v1/kv/` does.
    OPERATOR_KV {
        "/v1/operator/kv/history" [GET] Anyone => admin::operator_kv::history::answer;
        "/v1/operator/kv/usage" [GET] Anyone => admin::operator_kv::usage::answer;
    }
    // They need what a restore needs.
    MIGRATION {
        "/v1/operator/migration/attempt" [GET PUT] Rule(permissions::migration_attempt) => admin::migration::attempt;
        "/v1/operator/migration/attempt/{number}" [DELETE] Global(Acl, Write) => admin::migration::abort;
        "/v1/operator/migration/snapshot/{number}" [PUT] Global(Acl, Write) => admin::migration::restore;
        "/v1/operator/migration/standby/{node}" [PUT DELETE] Rule(permissions::standby) => admin::migration::standby;
        "/v1/operator/migration/status" [GET] Global(Acl, Write) => admin::migration::status;
    }
    CLUSTER {
        "/v1/operator/raft/activity" [GET] Global(Operator, Read) => admin::activity::answer, leader: Leader::ForWrites;
        "/v1/operator/raft/configuration" [GET] Global(Operator, Read) => admin::raft::configuration;
        "/v1/operator/raft/peer" [DELETE] Global(Operator, Write) => admin::raft::remove_peer;
        "/v1/operator/raft/transfer-leader" [POST] Global(Operator, Write) => admin::raft::transfer_leader;
    }
    // The handler also requires `acl`.
    REPLICATION {
        "/v1/operator/replication" [GET] Global(Operator, Read) => admin::replication::answer(Read);
        "/v1/operator/replication/confirm" [PUT] Global(Operator, Write) => admin::replication::answer(Write);
    }
    MONITORING {
        "/v1/operator/servers" [GET] Global(Operator, Read) => admin::survey::servers;
        "/v1/operator/status" [GET] Global(Operator, Read) => admin::status::answer, family: Family::Status;
        "/v1/operator/top" [GET] Global(Operator, Read) => admin::survey::top;
    }
    RECORDS {
        "/v1/operator/usage" [GET] Global(Operator, Read) => admin::usage::answer, is_rated: false;
    }
    // A read's handler authorizes the query that it finds.
    QUERY {
        "/v1/query" [GET POST] Rule(permissions::query) => queries::list_or_create;
        "/v1/query/{name}/execute" [GET] Nothing => queries::execute, audit: Audit::QueryByName, reveals_secrets: false;
        "/v1/query/{name}/explain" [GET] Nothing => queries::explain, audit: Audit::QueryByName;
        "/v1/query/{id}" [GET PUT DELETE] Rule(permissions::query) => queries::by_id;
    }
    SESSION {
        "/v1/session/create" [PUT] Command => sessions::create;
        "/v1/session/destroy/{id}" [PUT] Command => sessions::destroy, removes: true;
        // The handler filters the sessions and their keys.
        "/v1/session/ended" [GET] Anyone => admin::ended_sessions::answer, leader: Leader::Never;
        "/v1/session/info/{id}" [GET] Filter(AclFilter::Sessions) => sessions::info;
        "/v1/session/list" [GET] Filter(AclFilter::Sessions) => sessions::list;
        "/v1/session/node/{node}" [GET] Filter(AclFilter::Sessions) => sessions::of_node;
        "/v1/session/renew/{id}" [PUT] Command => sessions::renew, work: Work::Renewal, audit: Audit::Renewal;
    }
    // An archive contains all secrets.
    SNAPSHOT {
        "/v1/snapshot" [GET PUT] Global(Acl, Write) => admin::snapshot::answer;
    }
    CLUSTER {
        "/v1/status/leader" [GET] Nothing => admin::raft::leader;
        "/v1/status/peers" [GET] Nothing => admin::raft::peers;
        // The handler authorizes each operation, and applies the rate limit once it has parsed them.
        "/v1/txn" [PUT] Nothing => Txn, family: Family::Txn;
    }
    LOCAL {
        "/ui/{file}" [GET] Nothing => Dashboard, audit: Audit::HideUuids;
    }
} } }

/// As `served_routes`, for the paths that end before a placeholder and are not answered as if it were empty.
#[macro_export]
#[rustfmt::skip]
macro_rules! truncated_routes { ($expand:ident) => { $expand! {
    ACL {
        "/v1/acl/policy/name" [GET] Global(Acl, Read) => admin::acl::refuse_name_as_id("policy");
        "/v1/acl/role/name" [GET] Global(Acl, Read) => admin::acl::refuse_name_as_id("role");
    }
    AGENT {
        "/v1/agent/force-leave" [PUT] Global(Operator, Write) => admin::agent::membership::force_leave;
        "/v1/agent/health/service/id" [GET] Global(Operator, Write) => agent::health_by_id;
        "/v1/agent/health/service/name" [GET] Global(Operator, Write) => agent::health_by_name;
    }
} } }

/// Every route that is served. A path without a placeholder has precedence, and otherwise the first match applies.
pub static ROUTES: &[Route] = served_routes!(routes);

/// The routes of truncated paths. They are not documented.
pub(crate) static TRUNCATED: &[Route] = truncated_routes!(routes);

/// The groups that own all paths at and below their pattern. An unknown one has the group's rules, and no method.
pub(crate) static FAMILIES: &[Route] = &[
    ACL,
    AGENT,
    AUTOPILOT,
    CATALOG,
    CONFIG,
    COORDINATE,
    EVENT,
    HEALTH,
    MIGRATION,
    OPERATOR_KV,
    QUERY,
    REPLICATION,
    SESSION,
    SNAPSHOT,
    SUMMARIES,
];

/// The route of any other path that is not served.
pub(crate) static UNKNOWN: Route = LOCAL;

/// Requests about the replicated state.
const RECORDS: Route = Route {
    pattern: "",
    methods: &[],
    need: Need::Global(Operator, Write),
    handler: Handler::None,
    family: Family::Other,
    work: Work::Read,
    served_by: ServedBy::Server,
    leader: Leader::UnlessStale,
    audit: Audit::Plain,
    decisive: &[],
    replicated: None,
    reveals_secrets: false,
    is_rated: true,
    ignores_dc: false,
    needs_acls: false,
    is_vital: false,
    removes: false,
};

const POLICY: Option<Replicated> = Some(Replicated::Object(Kind::Policy));
const ROLE: Option<Replicated> = Some(Replicated::Object(Kind::Role));

/// Declares groups, each by the rules in which it differs from an earlier one.
macro_rules! groups {
    ($($name:ident: $base:ident { $($rule:ident: $value:expr),+ })+) => {
        $(const $name: Route = Route { $($rule: $value,)+ ..$base };)+
    };
}

groups! {
    // As in Consul, agent, status and operator endpoints have no rate limit. They must not wait behind a crowd of reads.
    CLUSTER: RECORDS { work: Work::OtherRequest, is_rated: false }
    MONITORING: CLUSTER { leader: Leader::ForWrites }
    LOCAL: CLUSTER { served_by: ServedBy::Agent, leader: Leader::Never, ignores_dc: true }

    ACL: RECORDS { pattern: "/v1/acl", family: Family::Acl, needs_acls: true }
    TOKENS: ACL { reveals_secrets: true, replicated: Some(Replicated::Object(Kind::Token)) }
    AGENT: LOCAL { pattern: "/v1/agent", decisive: params::OF_AGENTS }
    AUTOPILOT: CLUSTER { pattern: "/v1/operator/autopilot/", decisive: params::OF_ENTRIES }
    CATALOG: RECORDS { pattern: "/v1/catalog", family: Family::Discovery, leader: Leader::UnlessCached }
    CONFIG: RECORDS {
        pattern: "/v1/config", decisive: params::OF_ENTRIES, replicated: Some(Replicated::Object(Kind::ConfigEntry))
    }
    COORDINATE: RECORDS { pattern: "/v1/coordinate", family: Family::Coordinate }
    EVENT: RECORDS { pattern: "/v1/event", leader: Leader::Never, decisive: params::OF_EVENTS }
    HEALTH: CATALOG { pattern: "/v1/health" }
    MIGRATION: RECORDS { pattern: "/v1/operator/migration/", decisive: params::OF_RESTORES }
    OPERATOR_KV: RECORDS { pattern: "/v1/operator/kv/" }
    QUERY: RECORDS {
        pattern: "/v1/query", family: Family::Query, leader: Leader::UnlessCached, audit: Audit::Query, reveals_secrets: true
    }
    REPLICATION: RECORDS { pattern: "/v1/operator/replication" }
    SESSION: RECORDS { pattern: "/v1/session", family: Family::Session, is_vital: true }
    SNAPSHOT: RECORDS {
        pattern: "/v1/snapshot", family: Family::Snapshot, decisive: params::OF_RESTORES, reveals_secrets: true
    }
    SUMMARIES: RECORDS { pattern: "/v1/internal/ui/" }
}

/// The labels `method` and `path` of the request timers.
pub(crate) static TIMER_LABELS: LazyLock<Vec<(&str, String)>> = LazyLock::new(|| {
    let mut all = Vec::new();
    for labels in ROUTES.iter().flat_map(timer_labels) {
        if !all.contains(&labels) {
            all.push(labels);
        }
    }
    assert!(all.len() <= ROUTE_TIMERS_MAX, "raise ROUTE_TIMERS_MAX");
    all
});

/// The labels for each method of a route. As in Consul, the path ends before its placeholder and has `_` for `/`.
pub(crate) fn timer_labels(route: &Route) -> impl Iterator<Item = (&'static str, String)> {
    let fixed = route.pattern.split('{').next().unwrap_or_default();
    let path = fixed[1..].replace('/', "_");
    (route.methods.iter()).map(move |method| (method.as_str(), path.clone()))
}

/// All timers, in the order of their figures.
pub fn timers() -> impl Iterator<Item = Timer> {
    metrics::timers(&TIMER_LABELS)
}
