//! Tests of snapshot archives: the state survives a round trip, and damaged archives are rejected.

mod current_consul;
mod indexes;
mod memory;
mod migration;
mod ttls;

use std::{
    collections::BTreeMap,
    io::{BufReader, Read},
    path::PathBuf,
};

use curia_definitions::prepared::{Definition, ServiceQuery};
use curia_fsm::{
    Fsm, Outcome,
    acl::{PolicySet, RoleSet, TokenSet},
    autopilot::AutopilotRequest,
    catalog::{CoordinatesRequest, DeregisterRequest, RegisterRequest},
    config::{ConfigRequest, ConfigVerb},
    queries::{QueryRequest, QueryVerb},
    records::RecordOp,
    restore::{PIECE_BYTES, RestoreStep},
    sessions::{SessionRequest, SessionVerb},
};
use curia_state::{
    records::{
        AclPolicy, AclRole, AclToken, AutopilotConfig, Check, ConfigEntry, Coord, Coordinate,
        JsonText, NodeIdentity, PolicyLink, Record, RoleLink, Service, ServiceAddress, Session,
    },
    schema::InSchema,
};
use proptest::prelude::*;
use serde_json::{Value, json};
use wire::{Command, Index, KvCommand, KvVerb, Term};

use super::{
    container::{BESIDE_ROWS_BYTES_MAX, Meta, SMALL_FILE_BYTES_MAX, pack, unpack},
    losses::NOTED_POLICIES_MAX,
    rows::ROW_BYTES_MAX,
    values::ROW_READS_MAX,
    *,
};

/// Applies one command.
fn carry_out(fsm: &mut Fsm, command: &[u8]) -> Outcome {
    let index = Index(fsm.applied().0.0 + 1);
    let mut outcomes = Vec::new();
    fsm.apply_run(&[(index, Term(1), command)], &mut outcomes)
        .expect("a known command");
    outcomes.remove(0)
}

/// `state.bin` of a state.
fn rows(fsm: &Fsm) -> Vec<u8> {
    let (tables, mut rows) = (fsm.store().tables(), Vec::new());
    let mut stream = Stream::new(tables);
    while stream.next_slice(tables, 2, 1024, &mut rows) {}
    rows
}

/// An archive and its staged rows.
fn converted(state: &[u8]) -> Result<(Converted, Vec<u8>), ArchiveError> {
    let mut keys = Vec::new();
    let each_key = |_: &[u8], row: &[u8]| io::Write::write_all(&mut keys, row);
    let mut records = Vec::new();
    let converted = convert_for(state, each_key, &mut records, |_| true);
    let converted = converted.map_err(|error| ArchiveError(error.to_string()))?;
    let rehearsed = curia_fsm::restore::piecewise::Rehearsal::default().load(&records);
    rehearsed.map_err(conflict)?;
    Ok((converted, [records, keys].concat()))
}

/// Restores rows by the steps of an old log, in pieces of so many bytes.
fn restore(fsm: &mut Fsm, state: &[u8], piece_bytes: usize) -> Result<Vec<String>, ArchiveError> {
    let (found, staged) = converted(state)?;
    let begun = fsm.applied().0;
    let id = || format!("restore-{begun}");
    let mut steps = vec![RestoreStep::Begin { id: id() }];
    let pieces = staged.chunks(piece_bytes);
    let number = pieces.len() as u64;
    steps.extend((1..).zip(pieces).map(|(number, bytes)| RestoreStep::Stage {
        id: id(),
        number,
        bytes: bytes.to_vec(),
    }));
    steps.push(RestoreStep::Commit {
        id: id(),
        pieces: number,
        digest: xxhash_rust::xxh3::xxh3_64(&staged),
        servers: Vec::new(),
        last_index: 0,
    });
    for step in steps {
        match carry_out(fsm, &RecordOp::Restore(step).encode()) {
            Outcome::Done { ok: true } => {}
            other => return Err(ArchiveError(format!("{other:?}"))),
        }
    }
    fsm.store().tables().check();
    Ok(found.notes)
}

/// A table's rows without what a restore does anew.
fn comparable_rows<D, T>(tables: &Tables) -> Vec<Value>
where
    D: InSchema<Row = curia_state::RecordRow<T>>,
    T: Record,
{
    let mut all = Vec::new();
    let mut cursor = D::of(tables).view().cursor();
    while cursor.scan(|row| {
        let mut row = serde_json::to_value(&**row).expect("plain data");
        for anew in ["CreateIndex", "ModifyIndex", "RenewedAtMs", "Index"] {
            row.as_object_mut().expect("a map").remove(anew);
        }
        all.push(row);
        true
    }) {}
    all
}

/// All that an archive keeps, and what follows from it.
fn contents_of(fsm: &Fsm) -> BTreeMap<&'static str, Vec<Value>> {
    use curia_state::schema::*;
    let tables = fsm.store().tables();
    let mut keys = Vec::new();
    let mut cursor = tables.kvs.view().cursor();
    while cursor.scan(|row| {
        let (key, value, session) = (row.key(), row.value(), row.session());
        keys.push(json!([key, value, session, row.flags(), row.lock_index()]));
        true
    }) {}
    // A count of nothing may have a row or none.
    let mut counts = comparable_rows::<Usages, _>(tables);
    counts.retain(|count| count["Count"] != 0);
    [
        ("keys", keys),
        ("nodes", comparable_rows::<Nodes, _>(tables)),
        ("services", comparable_rows::<Services, _>(tables)),
        ("checks", comparable_rows::<Checks, _>(tables)),
        ("coordinates", comparable_rows::<Coordinates, _>(tables)),
        ("sessions", comparable_rows::<Sessions, _>(tables)),
        (
            "session checks",
            comparable_rows::<SessionChecks, _>(tables),
        ),
        (
            "config entries",
            comparable_rows::<ConfigEntries, _>(tables),
        ),
        ("queries", comparable_rows::<PreparedQueries, _>(tables)),
        ("autopilot", comparable_rows::<AutopilotConfigs, _>(tables)),
        ("tokens", comparable_rows::<AclTokens, _>(tables)),
        ("policies", comparable_rows::<AclPolicies, _>(tables)),
        ("roles", comparable_rows::<AclRoles, _>(tables)),
        ("counts", counts),
    ]
    .into()
}

fn uuid(what: u8, number: u8) -> String {
    format!("{what:02x}000000-0000-4000-8000-0000000000{number:02x}")
}

fn json_text(value: Value) -> JsonText {
    JsonText::parse(&value.to_string()).expect("it was written as JSON")
}

fn register(a: u8, b: u8) -> RecordOp {
    let (node, name) = (format!("n{}", a % 3), format!("web{}", b % 3));
    let proxy = json!({"Config": {"x": [1, 2.5, null]}, "DestinationServiceName": "web0"});
    let address = ServiceAddress {
        address: "1.2.3.4".into(),
        port: 80,
    };
    RecordOp::Register(RegisterRequest {
        id: match a % 3 {
            0 => String::new(),
            number => uuid(9, number),
        },
        node: node.clone(),
        address: format!("10.0.0.{}", a % 5),
        node_meta: [("a".to_owned(), a.to_string())].into(),
        service: Some(Service {
            node: node.clone(),
            id: name.clone(),
            service: if b.is_multiple_of(7) {
                "consul".into()
            } else {
                name.clone()
            },
            kind: if b.is_multiple_of(2) {
                "connect-proxy".into()
            } else {
                String::new()
            },
            tags: vec![b.to_string()],
            tagged_addresses: [("wan".to_owned(), address)].into(),
            port: b.into(),
            proxy: if b.is_multiple_of(2) {
                json_text(proxy)
            } else {
                JsonText::NONE
            },
            ..Service::default()
        }),
        check: Some(Check {
            node,
            check_id: format!("c{}", b % 4),
            status: ["passing", "warning", "critical"][usize::from(a / 3 % 3)].into(),
            service_id: name,
            definition: json_text(json!({"HTTP": "http://x", "Interval": "1m30s"})),
            ..Check::default()
        }),
        ..RegisterRequest::default()
    })
}

fn acl(kind: u8, a: u8, b: u8) -> RecordOp {
    let link = || PolicyLink {
        id: uuid(1, b % 3),
        name: String::new(),
    };
    let create = b.is_multiple_of(2);
    match kind {
        0 => RecordOp::AclPolicySet(PolicySet {
            policies: vec![AclPolicy {
                id: uuid(1, a % 3),
                name: format!("p{}", b % 4),
                rules: "key_prefix \"a\" { policy = \"read\" }".into(),
                ..AclPolicy::default()
            }],
            create,
        }),
        1 => RecordOp::AclRoleSet(RoleSet {
            roles: vec![AclRole {
                id: uuid(2, a % 3),
                name: format!("r{}", b % 4),
                policies: vec![link()],
                ..AclRole::default()
            }],
            create,
        }),
        _ => RecordOp::AclTokenSet(TokenSet {
            tokens: vec![AclToken {
                accessor_id: uuid(3, a % 4),
                secret_id: uuid(4, b % 4),
                policies: if b.is_multiple_of(3) {
                    vec![link()]
                } else {
                    Vec::new()
                },
                roles: match b % 5 {
                    0 => vec![RoleLink {
                        id: uuid(2, a % 3),
                        name: String::new(),
                    }],
                    _ => Vec::new(),
                },
                node_identities: vec![NodeIdentity {
                    node_name: "n1".into(),
                    datacenter: "dc1".into(),
                }],
                expiration_time: u64::from(a % 2) * 1_797_874_051_920_281_835,
                create_time: 1_700_000_000_000_000_001,
                ..AclToken::default()
            }],
            create,
            cas: false,
            now_ns: 0,
        }),
    }
}

/// A command of few names, so that they meet.
fn command((kind, a, b): (u8, u8, u8)) -> Vec<u8> {
    let op = match kind % 20 {
        0..3 => register(a, b),
        3 => RecordOp::Deregister(DeregisterRequest {
            node: format!("n{}", a % 3),
            service_id: if b.is_multiple_of(2) {
                format!("web{}", b % 3)
            } else {
                String::new()
            },
            check_id: String::new(),
        }),
        4..7 => RecordOp::Session(SessionRequest {
            op: match b % 5 {
                0 => SessionVerb::Destroy,
                _ => SessionVerb::Create,
            },
            session: Session {
                id: uuid(5, a % 6),
                node: format!("n{}", a % 3),
                lock_delay: 15_000_000_000,
                behavior: if b.is_multiple_of(3) {
                    "delete".into()
                } else {
                    String::new()
                },
                ttl: if b.is_multiple_of(2) {
                    "30s".into()
                } else {
                    String::new()
                },
                ttl_ms: if b.is_multiple_of(2) { 30_000 } else { 0 },
                node_checks: if b % 4 == 1 {
                    vec!["c1".into()]
                } else {
                    Vec::new()
                },
                ..Session::default()
            },
        }),
        7 => RecordOp::ConfigEntry(ConfigRequest {
            op: ConfigVerb::Upsert,
            entry: {
                let kind = ["service-defaults", "proxy-defaults", "service-resolver"];
                let (kind, name) = (kind[usize::from(a % 3)], format!("web{}", b % 3));
                // Of these kinds one has it, and as text.
                let timeout = match kind {
                    "service-resolver" => json!("15s"),
                    _ => json!(15_000_000_000_u64),
                };
                let body =
                    json!({"ConnectTimeout": timeout, "Kind": kind, "Name": name, "Weight": b});
                ConfigEntry {
                    kind: kind.into(),
                    name,
                    // What is 0 says nothing, and is left out by Consul's own JSON.
                    body: match b {
                        0 => json_text(json!({"Kind": kind, "Name": "web0"})),
                        _ => json_text(body),
                    },
                    ..ConfigEntry::default()
                }
            },
        }),
        8 => RecordOp::PreparedQuery(QueryRequest {
            op: QueryVerb::Create,
            query: Definition {
                id: uuid(6, a % 4),
                name: format!("q{}", b % 4),
                service: ServiceQuery {
                    service: "web0".into(),
                    tags: vec![b.to_string()],
                    ..ServiceQuery::default()
                },
                ..Definition::default()
            }
            .record(),
        }),
        9 => RecordOp::Autopilot(AutopilotRequest {
            cas: false,
            config: AutopilotConfig {
                min_quorum: a.into(),
                ..AutopilotConfig::default()
            },
        }),
        10 => RecordOp::Coordinates(CoordinatesRequest {
            updates: vec![Coordinate {
                node: format!("n{}", a % 3),
                segment: String::new(),
                coord: Coord {
                    vec: vec![f64::from(b) / 7.0; 8],
                    error: 1.5,
                    adjustment: 0.0,
                    height: 1e-5,
                },
            }],
        }),
        11 => acl(0, a, b),
        12 => acl(1, a, b),
        13 => acl(2, a, b),
        _ => {
            let verb = match kind % 4 {
                0 => KvVerb::Lock,
                1 if b.is_multiple_of(4) => KvVerb::Delete,
                _ => KvVerb::Set,
            };
            let session = match verb {
                KvVerb::Lock => uuid(5, b % 6),
                _ => String::new(),
            };
            return Command::Kv(KvCommand {
                verb,
                // Not all of them are text.
                key: &[b'a' + a % 4, b'/', 0xf8 + a % 8][..1 + usize::from(a % 3)],
                value: &vec![b; usize::from(b)],
                flags: b.into(),
                index: 0,
                session: session.as_bytes(),
            })
            .encode()
            .to_vec();
        }
    };
    op.encode().to_vec()
}

type Drawn = Vec<(u8, u8, u8)>;

fn some(length: usize) -> impl Strategy<Value = Drawn> {
    prop::collection::vec(any::<(u8, u8, u8)>(), 0..length)
}

fn after(commands: &Drawn) -> Fsm {
    let mut fsm = Fsm::new();
    for drawn in commands {
        carry_out(&mut fsm, &command(*drawn));
    }
    fsm
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    /// Whatever was there before, and however the archive is cut.
    #[test]
    fn a_restored_state_is_the_one_that_was_saved(
        saved in some(120),
        before in some(120),
        piece_bytes in 1..5_000usize,
    ) {
        let (saved, mut fsm) = (after(&saved), after(&before));
        let state = rows(&saved);
        let had = contents_of(&fsm);
        prop_assert_eq!(restore(&mut fsm, &state, piece_bytes), Ok(Vec::new()));
        let (expected, found) = (contents_of(&saved), contents_of(&fsm));
        for (what, expected) in &expected {
            prop_assert_eq!(&found[what], expected, "{}", what);
        }
        // No index is in the future, and each query whose result differs has a new one.
        let (tables, now) = (fsm.store().tables(), fsm.applied().0);
        let mut indexes = tables.indexes.view().cursor();
        while indexes.scan(|row| {
            assert!(row.index() <= now, "{row:?}");
            true
        }) {}
        if had["keys"] != found["keys"] {
            prop_assert_eq!(fsm.store().kv_prefix_index(b""), now);
        }
        // Once more changes nothing that is shown.
        let digests = (found, index(tables));
        prop_assert_eq!(restore(&mut fsm, &state, PIECE_BYTES), Ok(Vec::new()));
        prop_assert_eq!(contents_of(&fsm), digests.0);
        prop_assert!(index(fsm.store().tables()) > digests.1);
    }
}

fn packed(state: &[u8]) -> Vec<u8> {
    let meta = Meta {
        version: 1,
        id: "2-7-1797874051920".into(),
        index: 7,
        term: 2,
        size: state.len() as u64,
        ..Meta::default()
    };
    pack(&meta, 1_797_874_051, state, Vec::new()).expect("memory takes it")
}

/// Meta and rows of an archive.
fn unpacked(archive: &[u8]) -> Result<(Meta, Vec<u8>), ArchiveError> {
    let mut state = Vec::new();
    let meta = unpack(BufReader::new(archive), &mut state)?;
    Ok((meta, state))
}

fn small() -> Fsm {
    after(&(0..40u8).map(|n| (n, n.wrapping_mul(7), n * 3)).collect())
}

/// Release 0.10 and Consul read an archive with other implementations of gzip.
#[test]
fn another_gzip_reads_a_long_archive() {
    let mut state = Vec::new();
    for number in 0..60_000_u64 {
        let random = xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes());
        match number / 20_000 {
            0 => state.extend(random.to_le_bytes()),
            1 => state.extend(format!("key {number}: {random:x}").bytes()),
            _ => state.extend([b'x'; 20]),
        }
    }
    let archive = packed(&state);
    let mut tar = Vec::new();
    let mut gzip = flate2::read::GzDecoder::new(&archive[..]);
    gzip.read_to_end(&mut tar).expect("a valid gzip");
    // Before the rows come a block with `meta.json`, and two headers.
    assert!(tar[3 * 512..].starts_with(&state));
    assert!(unpacked(&archive).expect("whole").1 == state);
}

#[test]
fn archives_that_are_cut_or_damaged_anywhere_are_refused() {
    let state = rows(&small());
    let archive = packed(&state);
    let whole = unpacked(&archive).expect("whole");
    assert!(whole.1 == state);
    for length in 0..archive.len() {
        assert!(unpacked(&archive[..length]).is_err(), "cut to {length}");
    }
    for at in 0..archive.len() {
        for bit in [0x01, 0x10, 0x80] {
            let mut changed = archive.clone();
            changed[at] ^= bit;
            // A few bits mean nothing: when and by which system a gzip was made, codes that are not used.
            let read = unpacked(&changed);
            assert!(read.is_err() || read == Ok(whole.clone()), "byte {at}");
        }
    }
    let longer = [&archive[..], b"\0"].concat();
    assert!(unpacked(&longer).is_err());
}

/// A tar of these files, packed, with so many empty blocks behind them.
fn archive_of(files: &[(&str, &[u8])], blocks: usize) -> Vec<u8> {
    use flate2::{Compression, write::GzEncoder};
    let mut tar = tar::Builder::new(Vec::new());
    for (name, bytes) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        tar.append_data(&mut header, name, *bytes).expect("memory");
    }
    let mut tar = tar.into_inner().expect("memory");
    tar.truncate(tar.len() - 1024);
    tar.extend(vec![0; 512 * blocks]);
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    std::io::Write::write_all(&mut gzip, &tar).expect("memory");
    gzip.finish().expect("memory")
}

#[test]
fn what_is_wrong_with_an_archive_is_said_in_consuls_words() {
    let sum = |bytes: &[u8]| {
        let sum = ring::digest::digest(&ring::digest::SHA256, bytes);
        let hex = sum.as_ref().iter().map(|byte| format!("{byte:02x}"));
        hex.collect::<String>()
    };
    let (meta, state) = (&b"{}\n"[..], &b"rows"[..]);
    let of_meta = format!("{}  meta.json\n", sum(meta));
    let of_both = format!("{}  state.bin\n{of_meta}", sum(state));
    let three = |sums: &str| {
        let files = [
            ("meta.json", meta),
            ("state.bin", state),
            ("SHA256SUMS", sums.as_bytes()),
        ];
        archive_of(&files, 2)
    };
    assert!(unpacked(&three(&of_both)).is_ok());
    let (m, s, sums) = (
        ("meta.json", meta),
        ("state.bin", state),
        ("SHA256SUMS", of_both.as_bytes()),
    );
    // Any order will do, and one block at the end, or none.
    assert!(unpacked(&archive_of(&[sums, s, m], 1)).is_ok());
    assert!(unpacked(&archive_of(&[m, s, sums], 0)).is_ok());
    let long = vec![b' '; SMALL_FILE_BYTES_MAX as usize + 1];
    let wrong = |files: &[(&str, &[u8])]| archive_of(files, 2);
    for (archive, why) in [
        (
            b"no gzip".to_vec(),
            "failed to decompress snapshot: gzip: invalid header",
        ),
        (
            Vec::new(),
            "failed to decompress snapshot: gzip: invalid header",
        ),
        (
            wrong(&[m, s, ("more", b""), sums]),
            "failed to read snapshot file: unexpected file \"more\" in snapshot",
        ),
        (
            wrong(&[m, s, s, sums]),
            "failed to read snapshot file: file \"state.bin\" appears twice",
        ),
        (
            wrong(&[("meta.json", &long), s, sums]),
            "failed to read snapshot file: \"meta.json\" has 1048577 bytes (limit: 1048576 bytes)",
        ),
        (
            wrong(&[m, sums]),
            "failed to read snapshot file: failed checking integrity of snapshot: list missing hash for \"state.bin\"",
        ),
        (
            three(&of_meta),
            "failed to read snapshot file: failed checking integrity of snapshot: file missing for \"state.bin\"",
        ),
        (
            wrong(&[m, ("state.bin", b"others"), sums]),
            "failed to read snapshot file: failed checking integrity of snapshot: hash check failed for \"state.bin\"",
        ),
        (
            archive_of(&[m, s, sums], 20),
            "9216 unread uncompressed bytes remain",
        ),
    ] {
        assert_eq!(unpacked(&archive).unwrap_err().0, why);
    }
}

fn left_out(rows: &str) -> String {
    format!("skipped snapshot rows that curia does not support: {rows}")
}

/// A conflict such as two policies with one name is detected and named during conversion, before the
/// staged rows take memory on every server.
#[test]
fn rows_that_do_not_go_together_are_refused_before_anything_is_proposed() {
    let policy = |first: &[u8; 1]| {
        let before = b"\x13\x82\xa2ID\xd9\x24";
        let after = b"1111111-2222-3333-4444-555555555555\xa4Name\xa1p";
        [&before[..], first, after].concat()
    };
    let header = b"\x81\xa9LastIndex\x05";
    let two = [&header[..], &policy(b"1")[..], &policy(b"2")[..]].concat();
    let why = convert(&two[..], &mut Vec::new(), u64::MAX).unwrap_err();
    let why = why.to_string();
    assert!(why.contains("\"p\" of table 'acl-policies'"), "{why}");
    let one = [&header[..], &policy(b"1")[..]].concat();
    assert!(convert(&one[..], &mut Vec::new(), u64::MAX).is_ok());
}

/// Rows of ACL policies that cannot be read here, by the numbers in their ids and their names.
fn unreadable(policies: impl Iterator<Item = (usize, String)>) -> Vec<u8> {
    let mut rows = b"\x81\xa9LastIndex\x05".to_vec();
    for (number, name) in policies {
        let id = format!("{number:08}-2222-3333-4444-555555555555");
        let policy = json!({"ID": id, "Name": name, "Rules": "x"});
        rows.push(consul::ACL_POLICY);
        rows.extend(rmp_serde::to_vec(&policy).expect("any value"));
    }
    rows
}

/// The memory limit is checked while records are read: a few compressed megabytes can expand beyond the
/// server's memory.
#[test]
fn records_that_there_is_no_memory_for_are_not_read_to_their_end() {
    // Of one name: put into a state they would be refused for that.
    let rows = unreadable((0..1000).map(|number| (number, "p".to_owned())));
    let mut unread = &rows[..];
    let refused = convert(&mut unread, &mut io::sink(), 1000).unwrap_err();
    assert_eq!(refused, ConvertError::NoMemory);
    assert!(unread.len() > rows.len() / 2, "{}", unread.len());
}

/// Notes on unparsable policies take memory, so there is one per policy and their number is limited.
#[test]
fn notes_of_policies_are_few() {
    let notes = |rows: &[u8], records_bytes_max| {
        let found = convert(rows, &mut io::sink(), records_bytes_max);
        found.expect("they can be kept").notes
    };
    // What is replaced takes no memory either.
    let same = unreadable((0..1000).map(|_| (1, "p".to_owned())));
    assert_eq!(notes(&same, 1000).len(), 2);
    let many = unreadable((0..=NOTED_POLICIES_MAX).map(|number| (number, format!("p{number}"))));
    let notes = notes(&many, u64::MAX);
    assert_eq!(notes.len(), NOTED_POLICIES_MAX + 1);
    assert!(notes[0].ends_with(&format!("({})", NOTED_POLICIES_MAX + 1)));
}

#[test]
fn rows_that_cannot_be_kept_are_refused_by_name() {
    let header = &b"\x81\xa9LastIndex\x05"[..];
    let read = |rows: &[u8]| {
        let mut keys = Vec::new();
        let found = convert(&[header, rows].concat()[..], &mut keys, u64::MAX);
        found
            .map(|found| found.notes)
            .map_err(|error| error.to_string())
    };
    let says = |rows: &[u8], why: &str| {
        let error = read(rows).unwrap_err();
        assert!(error.contains(why), "{error}");
    };
    assert_eq!(read(b""), Ok(Vec::new()));
    assert_eq!(
        read(b"\x26\x80\x26\x80\x23\x80"),
        Ok(vec![
            left_out("Peering (1)"),
            left_out("PeeringTrustBundle (2)")
        ])
    );
    says(b"\x04\x80", "tokens from before Consul 1.4");
    says(
        b"\x40\x80",
        "msg type <64> is a Consul Enterprise log entry. Consul CE cannot restore it",
    );
    says(b"\x3f\x80", "Unrecognized msg type 63");
    says(b"\x02\x80", "KVS row of the snapshot: a key of 0 bytes");
    says(
        b"\x02\x81\xa3Key\xa1b\x02\x81\xa3Key\xa1a",
        "key \"a\" is out of order",
    );
    says(
        b"\x02\x81\xa3Key",
        "KVS row of the snapshot, at byte 13 of state.bin",
    );
    says(b"\x00\x80", "Register row of the snapshot");
    let policy =
        b"\x13\x83\xa2ID\xd9\x2411111111-2222-3333-4444-555555555555\xa4Name\xa1p\xa5Rules\xa1x";
    let notes = read(policy).unwrap();
    assert!(notes[1].contains("cannot parse ACL policy"), "{notes:?}");
    says(
        b"\x03\x82\xa2ID\xa1s\xa3TTL\xa1x",
        "session \"s\": invalid TTL \"x\"",
    );
}

/// As Consul 1.8.7 wrote it, with something of nearly every kind.
#[test]
fn an_archive_of_consuls_is_restored() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("golden/archive/consul-1.8.7.snap");
    let (meta, state) = unpacked(&std::fs::read(path).expect("the golden archive")).expect("whole");
    assert_eq!(
        (meta.index, meta.term, meta.size),
        (31, 2, state.len() as u64)
    );
    let mut fsm = small();
    let notes = restore(&mut fsm, &state, PIECE_BYTES);
    let mesh = ["FederationState (1)", "Intention (1)"].map(left_out);
    assert_eq!(notes, Ok(mesh.to_vec()));
    let contents = contents_of(&fsm);
    let names = |what: &str, field: &str| -> Vec<Value> {
        contents[what]
            .iter()
            .map(|row| row[field].clone())
            .collect()
    };
    assert_eq!(contents["keys"].len(), 6);
    assert_eq!(names("nodes", "Node"), ["n1", "old1"]);
    assert_eq!(names("services", "ID"), ["p1", "web1", "consul"]);
    assert_eq!(names("sessions", "TTL"), ["600s"]);
    assert_eq!(contents["sessions"][0]["TtlMs"], 600_000);
    assert_eq!(names("session checks", "CheckID"), ["serfHealth"]);
    assert_eq!(names("queries", "Name"), ["q"]);
    assert_eq!(names("policies", "Name"), ["global-management", "p"]);
    assert_eq!(contents["tokens"].len(), 4);
    let definition = r#"{"HTTP":"http://x","Header":{"A":["b"]},"Interval":"10s","Timeout":"1s"}"#;
    assert_eq!(contents["checks"][0]["Definition"], definition);
    let proxy =
        r#"{"Config":{"l":[1,2.5,true,null],"x":1,"y":"z"},"DestinationServiceName":"web","#;
    let held = contents["services"][0]["Proxy"].as_str().expect("text");
    assert!(held.starts_with(proxy), "{held}");
    let resolver = contents["config entries"][2]["Body"]
        .as_str()
        .expect("text");
    assert!(
        resolver.starts_with(r#"{"ConnectTimeout":"15s","Kind":"service-resolver","#),
        "{resolver}"
    );
    let tables = fsm.store().tables();
    assert!(curia_fsm::acl::bootstrapped_index(tables) > Index(0));
    // And back again: nothing was lost on the way.
    let mut other = Fsm::new();
    assert_eq!(
        restore(&mut other, &rows(&fsm), PIECE_BYTES),
        Ok(Vec::new())
    );
    assert_eq!(contents_of(&other), contents);
}

#[test]
fn the_metadata_names_its_cluster_as_the_golden_file_does() {
    let golden = include_str!("../golden/archive/meta.json").trim_end();
    let meta: Meta = serde_json::from_str(golden).unwrap();
    let cluster = meta.cluster_id.as_deref();
    assert_eq!(cluster, Some("66666666-7777-8888-9999-000000000000"));
    assert_eq!(serde_json::to_string(&meta).unwrap(), golden);
}

/// What real Consuls were seen to restore. `CURIA_WRITE_GOLDEN=1` writes it anew: try it with one then.
#[test]
fn rows_look_as_they_did_when_consul_took_them() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("golden/archive/state.bin");
    let state = rows(&small());
    if std::env::var_os("CURIA_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, &state).expect("the golden directory");
    }
    assert!(
        state == std::fs::read(&path).unwrap_or_default(),
        "{path:?}"
    );
}

/// The tar reader holds long file names in memory, and a few compressed megabytes can encode a name of
/// 8 GiB.
#[test]
fn what_is_long_beside_the_rows_is_not_read_to_its_end() {
    use flate2::{Compression, write::GzEncoder};
    const NAME_BYTES: u64 = 100_000_000;
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::GNULongName);
    header.set_size(NAME_BYTES);
    header.set_cksum();
    let mut tar = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
    tar.append(&header, io::repeat(0).take(NAME_BYTES))
        .expect("memory");
    let gzip = tar.into_inner().expect("memory");
    let archive = gzip.finish().expect("memory");

    let mut unread = &archive[..];
    let ArchiveError(why) = unpack(&mut unread, &mut io::sink()).unwrap_err();
    let limit = format!("too much data outside state.bin (limit: {BESIDE_ROWS_BYTES_MAX} bytes)");
    assert!(why.contains(&limit), "{why}");
    assert!(unread.len() > archive.len() / 10 * 9);
}

/// A value may declare a length of 4 GiB. The limit applies before all of it is read and copied.
#[test]
fn a_row_that_is_too_long_is_not_read_to_its_end() {
    const VALUE_BYTES: u32 = 100_000_000;
    let row = b"\x81\xa9LastIndex\x05\x02\x82\xa3Key\xa1a\xa5Value\xc6";
    let head = [&row[..], &VALUE_BYTES.to_be_bytes()].concat();
    let mut value = io::repeat(b'v').take(VALUE_BYTES.into());
    let state = Read::chain(&head[..], &mut value);
    let refused = convert(state, &mut io::sink(), u64::MAX).unwrap_err();
    let why = refused.to_string();
    let limit = format!("it is too long (limit: {ROW_BYTES_MAX} bytes)");
    assert!(why.contains(&limit), "{why}");
    assert!(value.limit() > u64::from(VALUE_BYTES) - 2 * ROW_BYTES_MAX);
}

/// An empty value takes one byte in an archive and about a hundred in memory. Without a limit, a `PUT`
/// of 16 KB can encode a token with 16 million policies, which takes 3 GB.
#[test]
fn a_row_of_too_many_values_is_not_read_to_its_end() {
    const POLICIES: u32 = 4_000_000;
    let token = b"\x81\xa9LastIndex\x05\x11\x81\xb1TemplatedPolicies\xdd";
    let head = [&token[..], &POLICIES.to_be_bytes()].concat();
    let mut policies = io::repeat(0x80).take(POLICIES.into());
    let state = Read::chain(&head[..], &mut policies);
    let refused = convert(state, &mut io::sink(), u64::MAX).unwrap_err();
    let why = refused.to_string();
    assert!(why.contains("too many values"), "{why}");
    assert!(policies.limit() > u64::from(POLICIES) - 2 * ROW_READS_MAX as u64);

    // A config entry lies in its row as bytes.
    let entry = [
        &b"\xa1k\x81\xa5Entry\x81\xa1a\xdd"[..],
        &POLICIES.to_be_bytes(),
        &[0xc0].repeat(POLICIES as usize)[..],
    ]
    .concat();
    let head = b"\x81\xa9LastIndex\x05\x16\xc6";
    let state = [&head[..], &(entry.len() as u32).to_be_bytes(), &entry[..]].concat();
    let refused = convert(&state[..], &mut io::sink(), u64::MAX).unwrap_err();
    let why = refused.to_string();
    assert!(why.contains("too many values"), "{why}");
}

/// Consul keeps the last bytes of a check's output, which may begin in the middle of a character. Such
/// a check must not fail the restore.
#[test]
fn output_that_is_no_text_is_restored() {
    let state = b"\x81\xa9LastIndex\x05\x00\x82\xa4Node\xa2n1\xa5Check\
        \x83\xa7CheckID\xa1c\xa6Status\xa7passing\xa6Output\xa3\xa2\xa9x";
    let mut fsm = Fsm::new();
    assert_eq!(restore(&mut fsm, state, PIECE_BYTES), Ok(Vec::new()));
    assert_eq!(
        contents_of(&fsm)["checks"][0]["Output"],
        "\u{fffd}\u{fffd}x"
    );
}

/// A time in a config entry, as intentions from before Consul 1.9 have, is read and written as a Go
/// time. Otherwise each side rejects the other's entire archive.
#[test]
fn times_in_config_entries_go_there_and_back() {
    let time = consul::go_time(1_797_874_051_920_281_835);
    let entry = [
        &b"\xb2service-intentions\x81\xa5Entry\x82\xa4Name\xa3web\xa7Sources\x91"[..],
        b"\x83\xa4Name\xa3api\xb0LegacyUpdateTime\xc0\xb0LegacyCreateTime\xaf",
        &time[..],
    ]
    .concat();
    let head = b"\x81\xa9LastIndex\x05\x16\xc4";
    let state = [&head[..], &[entry.len() as u8], &entry[..]].concat();
    let mut fsm = Fsm::new();
    assert_eq!(restore(&mut fsm, &state, PIECE_BYTES), Ok(Vec::new()));
    let shown = contents_of(&fsm);
    let body = shown["config entries"][0]["Body"].as_str().expect("text");
    let source = r#"{"LegacyCreateTime":"2026-12-21T17:27:31.920281835Z","LegacyUpdateTime":null,"#;
    assert!(body.contains(source), "{body}");

    let saved = rows(&fsm);
    assert!(saved.windows(time.len()).any(|bytes| bytes == &time[..]));
    let mut other = Fsm::new();
    assert_eq!(restore(&mut other, &saved, PIECE_BYTES), Ok(Vec::new()));
    assert_eq!(contents_of(&other), shown);
}
