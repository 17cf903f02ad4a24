//! Writes the state as the rows of a snapshot archive.
//!
//! The rows are produced a slice at a time, like any long result, and all from one point in time: each
//! part reads a view of its table that was taken in the shard's turn. Unlike a list, an archive also
//! reads the keys, so each value that is overwritten meanwhile stays in memory. The caller therefore
//! spools the archive to a file at once (`engine/api/admin/src/snapshot/spool.rs`), so a slow
//! client cannot prolong that.
//!
//! The order is Consul's: a row comes before the rows that depend on it.

use std::collections::{BTreeMap, VecDeque};

use curia_collections::Collect;
use curia_fsm::catalog::nodes;
use curia_state::{
    Tables, locality,
    records::{
        AclPolicy, AclRole, AclToken, AutopilotConfig, Check, ConfigEntry, Coordinate, Node,
        NodeIdentity, PolicyLink, PreparedQuery, RoleLink, Service, ServiceIdentity, Session,
        TemplatedPolicy,
    },
    schema::{
        AclAuthMethods, AclBindingRules, AclPolicies, AclRoles, AclTokens, AutopilotConfigs,
        Checks, ConfigEntries, Coordinates, InSchema, Indexes, Kvs, Nodes, PreparedQueries,
        Services, Sessions, Tombstones,
    },
    tree::{Cursor, Keyed},
};
use rmp::encode::{
    ValueWriteError, write_bin, write_map_len, write_str, write_str_len, write_uint,
};
use serde::Serialize;
use serde_bytes::ByteBuf;
use serde_json::Value;
use wire::KvRowRef;

use super::{consul, export, shapes, shapes::Timed};

/// The rows of an archive in the making.
pub struct Stream {
    /// Until it was written.
    header: Option<consul::Header>,
    parts: VecDeque<Box<dyn Part>>,
}

/// The rows of one table.
trait Part {
    /// Writes rows until `left` of them were written, or `out` is `full`. False at the end.
    fn write(&mut self, tables: &Tables, left: &mut usize, full: usize, out: &mut Vec<u8>) -> bool;
}

struct Rows<D: InSchema, W> {
    rows: Cursor<D::Row>,
    kind: u8,
    write: W,
}

impl<D, W> Part for Rows<D, W>
where
    D: InSchema,
    W: Fn(&Tables, &D::Row, &mut Vec<u8>),
{
    fn write(&mut self, tables: &Tables, left: &mut usize, full: usize, out: &mut Vec<u8>) -> bool {
        let (kind, write) = (self.kind, &self.write);
        self.rows.scan(|row| {
            let start = out.len();
            out.push(kind);
            write(tables, row, out);
            // A row for which nothing was written is left out.
            if out.len() == start + 1 {
                out.pop();
            }
            *left -= 1;
            *left > 0 && out.len() < full
        })
    }
}

fn part<D: InSchema>(
    tables: &Tables,
    kind: u8,
    write: impl Fn(&Tables, &D::Row, &mut Vec<u8>) + 'static,
) -> Box<dyn Part> {
    let rows = D::of(tables).view().cursor();
    Box::new(Rows::<D, _> { rows, kind, write })
}

/// A part whose rows are structures of Consul's.
fn packed<D: InSchema, T: Serialize>(
    tables: &Tables,
    kind: u8,
    row: impl Fn(&Tables, &D::Row) -> T + 'static,
) -> Box<dyn Part> {
    part::<D>(tables, kind, move |tables, held, out| {
        pack(&row(tables, held), out);
    })
}

pub(super) fn pack(value: &impl Serialize, out: &mut Vec<u8>) {
    rmp_serde::encode::write_named(out, value).expect("plain structures can be written to memory");
}

impl Stream {
    /// All of the state as it is now.
    pub fn new(tables: &Tables) -> Self {
        let last_index = crate::index(tables).0;
        let ttls = tables.ttl_view(b"");
        let parts = [
            packed::<Nodes, _>(tables, consul::REGISTER, |_, node| register(node)),
            packed::<Services, _>(tables, consul::REGISTER, |tables, held| consul::Register {
                service: Some(service(held)),
                ..node_of(tables, &held.node)
            }),
            packed::<Checks, _>(tables, consul::REGISTER, |tables, held| {
                let mut row = node_of(tables, &held.node);
                // Consul compares the two names case-sensitively.
                row.check = Some(check(held, &row.node));
                row
            }),
            packed::<Coordinates, _>(tables, consul::COORDINATES, |_, place| [coordinate(place)]),
            packed::<Sessions, _>(tables, consul::SESSION, |_, held| session(held)),
            packed::<AclTokens, _>(tables, consul::ACL_TOKEN, |_, held| token(held)),
            packed::<AclPolicies, _>(tables, consul::ACL_POLICY, |_, held| policy(held)),
            packed::<AclRoles, _>(tables, consul::ACL_ROLE, |_, held| role(held)),
            packed::<AclBindingRules, _>(tables, consul::ACL_BINDING_RULE, |_, held| {
                super::auth_methods::Rule::new(held)
            }),
            packed::<AclAuthMethods, _>(tables, consul::ACL_AUTH_METHOD, |_, held| {
                super::auth_methods::Method::new(held)
            }),
            part::<Kvs>(tables, consul::KVS, move |_, row, out| {
                let ttl_ms = ttls.as_ref().and_then(|ttls| ttls.ttl_ms(row.key()));
                let ttl_ms = ttl_ms.map_or(0, u64::from);
                key(row.as_ref(), ttl_ms, out);
            }),
            part::<Tombstones>(tables, consul::TOMBSTONE, |_, row, out| {
                let gone = KvRowRef {
                    key: row.key(),
                    value: b"",
                    flags: 0,
                    create_index: wire::Index(0),
                    modify_index: row.index(),
                    lock_index: 0,
                    session: b"",
                };
                key(gone, 0, out);
            }),
            packed::<PreparedQueries, _>(tables, consul::PREPARED_QUERY, |_, held| query(held)),
            packed::<AutopilotConfigs, _>(tables, consul::AUTOPILOT, |_, held| autopilot(held)),
            packed::<ConfigEntries, _>(tables, consul::CONFIG_ENTRY, |_, held| entry(held)),
            part::<Indexes>(tables, consul::INDEX, |_, row, out| {
                if !curia_fsm::sessions::delays::is_delayed_key(row) {
                    let key = String::from_utf8_lossy(row.key()).into_owned();
                    let value = row.index().0;
                    pack(&consul::IndexEntry { key, value }, out);
                }
            }),
        ];
        Self {
            header: Some(consul::Header { last_index }),
            parts: parts.into(),
        }
    }

    /// Appends rows until there are `rows_max` of them or they exceed `bytes_max`. Returns whether more may follow.
    /// `tables` must be the state that the stream was made from.
    pub fn next_slice(
        &mut self,
        tables: &Tables,
        rows_max: usize,
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let full = out.len() + bytes_max;
        let mut left = rows_max;
        if let Some(header) = self.header.take() {
            pack(&header, out);
        }
        while let Some(part) = self.parts.front_mut() {
            if left == 0 || out.len() >= full {
                return true;
            }
            if !part.write(tables, &mut left, full, out) {
                self.parts.pop_front();
            }
        }
        false
    }
}

/// A key, field by field: there may be very many, and one is any bytes, which Go takes for text.
fn key(row: KvRowRef<'_>, ttl_ms: u64, out: &mut Vec<u8>) {
    try_key(row, ttl_ms, out).expect("memory takes everything");
}

fn try_key(row: KvRowRef<'_>, ttl_ms: u64, out: &mut Vec<u8>) -> Result<(), ValueWriteError> {
    write_map_len(out, 7 + u32::from(ttl_ms > 0))?;
    write_str(out, "CreateIndex")?;
    write_uint(out, row.create_index.0)?;
    if ttl_ms > 0 {
        write_str(out, "CuriaTtlMs")?;
        write_uint(out, ttl_ms)?;
    }
    write_str(out, "Flags")?;
    write_uint(out, row.flags)?;
    write_str(out, "Key")?;
    write_str_len(out, row.key.len() as u32)?;
    out.extend_from_slice(row.key);
    write_str(out, "LockIndex")?;
    write_uint(out, row.lock_index)?;
    write_str(out, "ModifyIndex")?;
    write_uint(out, row.modify_index.0)?;
    write_str(out, "Session")?;
    write_str_len(out, row.session.len() as u32)?;
    out.extend_from_slice(row.session);
    write_str(out, "Value")?;
    write_bin(out, row.value)
}

fn register(node: &Node) -> consul::Register {
    consul::Register {
        datacenter: node.datacenter.clone(),
        id: export::node_id(&node.id),
        node: node.node.clone(),
        address: node.address.clone(),
        tagged_addresses: node.tagged_addresses.clone(),
        node_meta: locality::without(&node.meta).into_owned(),
        locality: locality_of(&node.meta),
        create_index: node.create_index,
        modify_index: node.modify_index,
        ..consul::Register::default()
    }
}

fn locality_of(meta: &BTreeMap<String, String>) -> Option<consul::Locality> {
    locality::of(meta).map(|held| consul::Locality {
        region: held.region,
        zone: held.zone,
    })
}

fn node_of(tables: &Tables, name: &str) -> consul::Register {
    nodes::get(tables, name).map_or_else(consul::Register::default, |node| register(node))
}

fn service(held: &Service) -> consul::Service {
    let address = |(tag, address): (&String, &curia_state::records::ServiceAddress)| {
        let place = consul::Address {
            address: address.address.clone(),
            port: address.port.into(),
        };
        (tag.clone(), place)
    };
    consul::Service {
        kind: held.kind.clone(),
        id: held.id.clone(),
        service: held.service.clone(),
        tags: held.tags.clone(),
        address: held.address.clone(),
        tagged_addresses: held.tagged_addresses.iter().map(address).collect_map(),
        meta: export::service_meta(held),
        locality: locality_of(&held.meta),
        port: held.port.into(),
        socket_path: held.socket_path.clone(),
        weights: Some(consul::Weights {
            passing: held.weights.passing.into(),
            warning: held.weights.warning.into(),
        }),
        enable_tag_override: held.enable_tag_override,
        proxy: export::PROXY.of(&held.proxy),
        connect: export::CONNECT.of(&held.connect),
        create_index: held.create_index,
        modify_index: held.modify_index,
        ..consul::Service::default()
    }
}

fn check(held: &Check, node: &str) -> consul::Check {
    consul::Check {
        node: node.to_owned(),
        check_id: held.check_id.clone(),
        name: held.name.clone(),
        status: held.status.clone(),
        notes: held.notes.clone(),
        output: held.output.clone(),
        service_id: held.service_id.clone(),
        service_name: held.service_name.clone(),
        service_tags: held.service_tags.clone(),
        kind: held.kind.clone(),
        interval: held.interval.clone(),
        timeout: held.timeout.clone(),
        exposed_port: held.exposed_port.into(),
        definition: export::DEFINITION.of(&held.definition),
        create_index: held.create_index,
        modify_index: held.modify_index,
    }
}

fn coordinate(held: &Coordinate) -> consul::Coordinate {
    consul::Coordinate {
        node: held.node.clone(),
        segment: held.segment.clone(),
        coord: consul::Place {
            vec: held.coord.vec.clone(),
            error: held.coord.error,
            adjustment: held.coord.adjustment,
            height: held.coord.height,
        },
    }
}

fn session(held: &Session) -> consul::Session {
    let service_checks = held.service_checks.iter();
    consul::Session {
        id: held.id.clone(),
        name: held.name.clone(),
        node: held.node.clone(),
        lock_delay: held.lock_delay.into(),
        behavior: held.behavior.clone(),
        ttl: held.ttl.clone(),
        node_checks: held.node_checks.clone(),
        service_checks: service_checks
            .map(|check| consul::ServiceCheck {
                id: check.id.clone(),
                namespace: check.namespace.clone(),
            })
            .collect(),
        checks: Vec::new(),
        create_index: held.create_index,
        modify_index: held.modify_index,
    }
}

fn policy_link(link: &PolicyLink) -> consul::Link {
    let (id, name) = (link.id.clone(), link.name.clone());
    consul::Link { id, name }
}

fn role_link(link: &RoleLink) -> consul::Link {
    let (id, name) = (link.id.clone(), link.name.clone());
    consul::Link { id, name }
}

fn service_identity(held: &ServiceIdentity) -> consul::ServiceIdentity {
    consul::ServiceIdentity {
        service_name: held.service_name.clone(),
        datacenters: held.datacenters.clone(),
    }
}

fn node_identity(held: &NodeIdentity) -> consul::NodeIdentity {
    consul::NodeIdentity {
        node_name: held.node_name.clone(),
        datacenter: held.datacenter.clone(),
    }
}

fn templated_policy(held: &TemplatedPolicy) -> consul::TemplatedPolicy {
    consul::TemplatedPolicy {
        template_id: held.template_id.clone(),
        template_name: held.template_name.clone(),
        template_variables: consul::TemplateVariables {
            name: held.template_variables.name.clone(),
        },
        datacenters: held.datacenters.clone(),
    }
}

/// What an archive calls each of these.
fn all<T, U>(held: &[T], one: fn(&T) -> U) -> Vec<U> {
    held.iter().map(one).collect()
}

fn token(held: &AclToken) -> consul::Token {
    let ends = held.expiration_time;
    consul::Token {
        accessor_id: held.accessor_id.clone(),
        secret_id: held.secret_id.clone(),
        description: held.description.clone(),
        policies: all(&held.policies, policy_link),
        roles: all(&held.roles, role_link),
        service_identities: all(&held.service_identities, service_identity),
        node_identities: all(&held.node_identities, node_identity),
        templated_policies: all(&held.templated_policies, templated_policy),
        rules: String::new(),
        local: held.local,
        auth_method: held.auth_method.clone(),
        expiration_time: (ends > 0).then(|| consul::go_time(ends)),
        create_time: consul::go_time(held.create_time),
        hash: ByteBuf::from(held.hash.clone()),
        create_index: held.create_index,
        modify_index: held.modify_index,
    }
}

fn policy(held: &AclPolicy) -> consul::Policy {
    consul::Policy {
        id: held.id.clone(),
        name: held.name.clone(),
        description: held.description.clone(),
        rules: held.rules.clone(),
        datacenters: held.datacenters.clone(),
        hash: ByteBuf::from(held.hash.clone()),
        create_index: held.create_index,
        modify_index: held.modify_index,
    }
}

fn role(held: &AclRole) -> consul::Role {
    consul::Role {
        id: held.id.clone(),
        name: held.name.clone(),
        description: held.description.clone(),
        policies: all(&held.policies, policy_link),
        service_identities: all(&held.service_identities, service_identity),
        node_identities: all(&held.node_identities, node_identity),
        templated_policies: all(&held.templated_policies, templated_policy),
        hash: ByteBuf::from(held.hash.clone()),
        create_index: held.create_index,
        modify_index: held.modify_index,
    }
}

/// With the indexes, which Go's structures have among their other fields.
fn indexed(mut value: Value, create: u64, modify: u64) -> Value {
    if let Value::Object(fields) = &mut value {
        fields.insert("CreateIndex".to_owned(), create.into());
        fields.insert("ModifyIndex".to_owned(), modify.into());
    }
    value
}

fn query(held: &PreparedQuery) -> Value {
    let query = serde_json::from_str(held.body.as_str()).unwrap_or_default();
    indexed(query, held.create_index, held.modify_index)
}

fn autopilot(held: &AutopilotConfig) -> consul::Autopilot {
    consul::Autopilot {
        cleanup_dead_servers: held.cleanup_dead_servers,
        last_contact_threshold: held.last_contact_threshold.into(),
        max_trailing_logs: held.max_trailing_logs,
        min_quorum: held.min_quorum,
        server_stabilization_time: held.server_stabilization_time.into(),
        redundancy_zone_tag: held.redundancy_zone_tag.clone(),
        disable_upgrade_migration: held.disable_upgrade_migration,
        upgrade_version_tag: held.upgrade_version_tag.clone(),
        create_index: held.create_index,
        modify_index: held.modify_index,
    }
}

/// Its kind, and then the request that would write it, as bytes: by the kind Consul knows which structure
/// follows. One kind stands as bytes in there once more.
fn entry(held: &ConfigEntry) -> ByteBuf {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Request<T> {
        entry: T,
    }
    let body = shapes::entry_to_go(&held.kind, &held.body);
    let body = indexed(body, held.create_index, held.modify_index);
    let mut out = Vec::new();
    pack(&held.kind, &mut out);
    if held.kind == "proxy-defaults" {
        let mut bytes = Vec::new();
        pack(&Timed(&body), &mut bytes);
        let entry = ByteBuf::from(bytes);
        pack(&Request { entry }, &mut out);
    } else if held.kind == "bound-api-gateway" {
        let entry = shapes::BoundGateway(&body);
        pack(&Request { entry }, &mut out);
    } else {
        let entry = Timed(&body);
        pack(&Request { entry }, &mut out);
    }
    ByteBuf::from(out)
}
