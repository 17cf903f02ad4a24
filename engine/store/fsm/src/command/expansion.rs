//! Estimates the memory that a command takes beyond what its length suggests.
//!
//! Admission reserves [`MEMORY_PER_PENDING_BYTE`] for each byte of a command. Records can take far more:
//!
//! - a check copies the name and the tags of its service;
//! - checks, the bindings of a session and the index of metadata repeat the name of their node;
//! - a short item of a list, or a record that omits its fields, has a fixed size in memory.
//!
//! The estimate is an upper bound. It does not subtract replaced rows, which a view may keep. No outcome depends on it.

use curia_state::{
    RecordRow, Tables,
    records::{AclRole, AclToken, Check, Node, Record, Service, Session},
    row::Row,
    schema::{Nodes, Sessions},
    table::TableDef,
    tree::Keyed,
};
use wire::limits;

use super::{ClassifiedCommand, CommandClass, growth::MEMORY_PER_PENDING_BYTE};
use crate::{
    catalog::{CatalogVerb, RegisterRequest, services},
    restore::staged::split_row,
    sessions::SessionVerb,
    txn_catalog::MixedOp,
};

/// A row with its index entries, without its texts and lists, bytes.
const ROW_BYTES: usize = 1280;
/// An entry of a map or a link to an ACL object, with its index entry and without its texts, bytes.
const ENTRY_BYTES: usize = 256;
/// A string in a list, without its text, bytes.
const STRING_BYTES: usize = 40;
/// How often a row, its key and its index entries hold one name, with the allocator's rounding.
const NAME_COPIES: usize = 13;
/// The part of [`MEMORY_PER_PENDING_BYTE`] that the command's own texts leave over.
const SPARE_PER_BYTE: usize = MEMORY_PER_PENDING_BYTE as usize / 2;
/// Memory of the tags that one registration can copy, bytes. The state machine refuses one that would copy more.
const REGISTERED_TAGS_BYTES_MAX: usize = 2 * limits::RECORD_BYTES_MAX;

/// What a check copies from its service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ServiceCopy {
    name_bytes: usize,
    tags_bytes: usize,
}

impl ServiceCopy {
    fn of(service: &Service) -> Self {
        let tags = service.tags.iter();
        Self {
            name_bytes: names_bytes([&service.service]),
            tags_bytes: tags.map(|tag| STRING_BYTES + tag.len() * 5 / 4).sum(),
        }
    }

    /// An upper bound of both.
    pub fn max(self, other: Self) -> Self {
        Self {
            name_bytes: self.name_bytes.max(other.name_bytes),
            tags_bytes: self.tags_bytes.max(other.tags_bytes),
        }
    }
}

/// What admission must know of a command beside its length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expansion {
    /// The memory that it may take beyond [`MEMORY_PER_PENDING_BYTE`] for each of its bytes.
    pub bytes: usize,
    /// Whether `bytes` depends on the services that earlier commands write.
    pub reads_services: bool,
    /// The most that a later check copies from a service that it writes.
    pub written: ServiceCopy,
    /// Whether it replaces all services by those of a restore.
    pub replaces_services: bool,
}

impl Expansion {
    /// Estimates a command. `pending` bounds the services that are written before it, and are not in `tables` yet.
    #[inline]
    pub fn of(command: &ClassifiedCommand, tables: &Tables, pending: ServiceCopy) -> Self {
        use CommandClass::{
            Deregistration, Kv, KvTxn, MixedTxn, Other, PerShard, Renewals, Session,
        };
        match command.class() {
            Kv(_)
            | KvTxn
            | Deregistration
            | Renewals
            | Session(SessionVerb::Renew | SessionVerb::Destroy) => Self::default(),
            Session(SessionVerb::Create) | MixedTxn | PerShard | Other => {
                Self::of_records(command, tables, pending)
            }
        }
    }

    fn of_records(command: &ClassifiedCommand, tables: &Tables, pending: ServiceCopy) -> Self {
        let mut estimate = Estimate {
            tables,
            pending,
            tags_bytes: 0,
            sum: Self::default(),
        };
        if let Ok(content) = command.content() {
            content.expand(&mut estimate);
        }
        let spare = SPARE_PER_BYTE * command.bytes().len();
        Self {
            bytes: (estimate.sum.bytes + estimate.tags_bytes).saturating_sub(spare),
            ..estimate.sum
        }
    }
}

/// The memory of names that are parts of a row's keys. Escaping or case folding can double a byte there.
fn names_bytes<'a>(names: impl IntoIterator<Item = &'a String>) -> usize {
    let bytes = names.into_iter().flat_map(|name| name.bytes());
    let lengths = bytes.map(|byte| 1 + usize::from(!matches!(byte, 2..0x80)));
    NAME_COPIES * lengths.sum::<usize>()
}

/// The expansion of the records that a command has named so far.
pub(crate) struct Estimate<'a> {
    tables: &'a Tables,
    pending: ServiceCopy,
    /// The tags that checks copy. They are not part of `sum`.
    tags_bytes: usize,
    sum: Expansion,
}

impl Estimate<'_> {
    /// Notes that a restore replaces all services.
    pub(crate) fn replace_services(&mut self) {
        self.sum.replaces_services = true;
    }

    /// A piece begins within a row, so this looks at each byte that could begin a short MessagePack string, a node or a
    /// session. Of a row that spans pieces, only the strings count.
    pub(crate) fn piece(&mut self, mut bytes: &[u8]) {
        let strings = bytes.iter().filter(|byte| matches!(byte, 0xa0..=0xa5));
        self.sum.bytes += STRING_BYTES * strings.count();
        let may_begin = |byte: &u8| [Nodes::ID, Sessions::ID].contains(&u16::from(*byte));
        while let Some(start) = bytes.iter().position(may_begin) {
            let mut rest = &bytes[start..];
            match split_row(&mut rest) {
                // A record is a MessagePack map.
                Some((Nodes::ID, row @ [0x80..=0x8f | 0xde, ..])) => {
                    if let Ok(it) = RecordRow::<Node>::decode(row) {
                        self.node(
                            names_bytes([&it.node]),
                            it.meta.len(),
                            it.tagged_addresses.len(),
                        );
                    }
                }
                Some((Sessions::ID, row @ [0x80..=0x8f | 0xde, ..])) => {
                    if let Ok(session) = RecordRow::<Session>::decode(row) {
                        self.session(&session);
                    }
                }
                _ => rest = &bytes[start + 1..],
            }
            bytes = rest;
        }
    }

    pub(crate) fn registration(&mut self, request: &RegisterRequest) {
        let node_bytes = names_bytes([&request.node]);
        self.node(
            node_bytes,
            request.node_meta.len(),
            request.tagged_addresses.len(),
        );
        if let Some(service) = &request.service {
            self.service(node_bytes, service);
        }
        for check in request.check.iter().chain(&request.checks) {
            self.check(&request.node, node_bytes, check);
        }
        self.tags_bytes = self.tags_bytes.min(REGISTERED_TAGS_BYTES_MAX);
    }

    pub(crate) fn txn_op(&mut self, op: &MixedOp) {
        use CatalogVerb::{Cas, Set};
        match op {
            MixedOp::Node {
                verb: Set | Cas,
                node,
            } => {
                self.node(
                    names_bytes([&node.node]),
                    node.meta.len(),
                    node.tagged_addresses.len(),
                );
            }
            MixedOp::Service {
                verb: Set | Cas,
                service,
            } => {
                self.service(names_bytes([&service.node]), service);
            }
            MixedOp::Check {
                verb: Set | Cas,
                check,
            } => {
                self.check(&check.node, names_bytes([&check.node]), check);
            }
            _ => {}
        }
    }

    pub(crate) fn row(&mut self, record: &impl Record) {
        self.sum.bytes += ROW_BYTES + record.collections_bytes();
    }

    fn node(&mut self, node_bytes: usize, meta_pairs: usize, addresses: usize) {
        let pair_bytes = ENTRY_BYTES + 2 * node_bytes / NAME_COPIES;
        self.sum.bytes +=
            ROW_BYTES + node_bytes + meta_pairs * pair_bytes + addresses * ENTRY_BYTES;
    }

    fn service(&mut self, node_bytes: usize, service: &Service) {
        self.row(service);
        self.sum.bytes += node_bytes + names_bytes([&service.id, &service.service, &service.kind]);
        self.sum.written = self.sum.written.max(ServiceCopy::of(service));
    }

    fn check(&mut self, node: &str, node_bytes: usize, check: &Check) {
        let id = match check.check_id.is_empty() {
            true => &check.name,
            false => &check.check_id,
        };
        self.row(check);
        self.sum.bytes += node_bytes + names_bytes([id, &check.service_id]);
        if check.service_id.is_empty() {
            return;
        }
        // The size of the whole row is known, whereas that of its tags would take a pass over them for each check.
        let stored = services::get(self.tables, node, &check.service_id).map(|row| ServiceCopy {
            name_bytes: names_bytes([&row.service]),
            tags_bytes: if row.tags.is_empty() {
                0
            } else {
                row.heap_bytes()
            },
        });
        let copy = stored
            .unwrap_or_default()
            .max(self.pending)
            .max(self.sum.written);
        self.sum.bytes += copy.name_bytes;
        self.tags_bytes += copy.tags_bytes;
        self.sum.reads_services = true;
    }

    pub(crate) fn session(&mut self, session: &Session) {
        let of_services = session.service_checks.iter().map(|check| &check.id);
        let bindings = session.node_checks.len() + of_services.len();
        self.row(session);
        self.sum.bytes += bindings * (ROW_BYTES + names_bytes([&session.node, &session.id]));
        self.sum.bytes += names_bytes(session.node_checks.iter().chain(of_services));
    }

    pub(crate) fn token(&mut self, token: &AclToken) {
        self.row(token);
        self.sum.bytes += ENTRY_BYTES * (token.policies.len() + token.roles.len());
    }

    pub(crate) fn role(&mut self, role: &AclRole) {
        self.row(role);
        self.sum.bytes += ENTRY_BYTES * role.policies.len();
    }
}
