//! Tests of the snapshot format: round trips and detection of damage.

use bytes::Bytes;
use curia_fsm::{FEATURE_LEVEL, Fsm, catalog::RegisterRequest, records::RecordOp};
use curia_state::{
    IndexRow, KvRow, Store,
    records::{Check, Service},
    schema::{Kvs, Sessions, Tombstones},
    table::TableDef,
};
use proptest::prelude::*;
use wire::{ClusterId, Command, Index, KvCommand, KvRowRef, KvVerb, ShardId, Term, limits};

use super::{
    CHUNK_FILL_BYTES, CHUNK_HEADER_BYTES, CONFIGURATION_BYTES_MAX, FOOTER_BYTES, HEADER_BYTES,
    SnapshotError, SnapshotLoader, SnapshotMeta, SnapshotVerifier, SnapshotWriter, header,
};

const CLUSTER: ClusterId = wire::Uuid([0xc1; 16]);

fn apply(fsm: &mut Fsm, verb: KvVerb, key: &[u8], value: &[u8]) {
    let kv = KvCommand {
        verb,
        key,
        value,
        flags: value.len() as u64,
        index: 0,
        session: b"",
    };
    let index = Index(fsm.applied().0.0 + 1);
    fsm.apply_run(
        &[(index, Term(2), Command::Kv(kv).encode())],
        &mut Vec::new(),
    )
    .expect("a known command");
}

fn small() -> Fsm {
    let mut fsm = Fsm::new();
    for n in 0..9u8 {
        apply(&mut fsm, KvVerb::Set, &[b'k', n], &vec![n; usize::from(n)]);
    }
    apply(&mut fsm, KvVerb::Delete, b"k\x03", b"");
    apply(&mut fsm, KvVerb::DeleteTree, b"k\x04", b"");
    fsm
}

/// A row that lacks what its primary index needs (a session without an id) is rejected, even if the
/// snapshot's checksums and digests are correct. The table would otherwise fail its own check.
#[test]
fn a_row_without_its_primary_key_is_refused() {
    let session = curia_state::records::Session::default();
    let bytes = curia_fsm::records::packed(&session);
    let mut builder = curia_state::schema::TablesBuilder::default();
    let refused = builder.push(Sessions::ID, &bytes).unwrap_err();
    assert!(refused.to_string().contains("id"), "{refused}");
}

fn writer(fsm: &Fsm) -> SnapshotWriter {
    SnapshotWriter::new(
        fsm.view(),
        CLUSTER,
        ShardId(3),
        Bytes::from_static(b"voters: 1 2 3"),
    )
}

fn pieces(mut writer: SnapshotWriter, budget: usize) -> Vec<Bytes> {
    let pieces: Vec<Bytes> = std::iter::from_fn(|| writer.next_chunk(budget)).collect();
    assert_eq!(
        writer.written(),
        pieces.iter().map(|piece| piece.len() as u64).sum::<u64>()
    );
    assert_eq!(writer.next_chunk(budget), None);
    pieces
}

fn snapshot(fsm: &Fsm, budget: usize) -> Vec<u8> {
    pieces(writer(fsm), budget).concat()
}

fn load(bytes: &[u8]) -> Result<(Fsm, SnapshotMeta), SnapshotError> {
    let mut loader = SnapshotLoader::new();
    loader.push(bytes)?;
    loader.finish()
}

fn rows(fsm: &Fsm) -> Vec<KvRow> {
    let mut rows = Vec::new();
    let mut list = fsm.store().kv_list(b"", b"", 0);
    while list.next_rows(100, usize::MAX, &mut rows) {}
    rows
}

fn same(a: &Fsm, b: &Fsm) {
    b.store().tables().check();
    assert_eq!(
        (a.applied(), a.digest(), a.feature_level()),
        (b.applied(), b.digest(), b.feature_level())
    );
    assert_eq!(rows(a), rows(b));
    assert_eq!(
        a.store().kv_list(b"k", b"", 0).index(),
        b.store().kv_list(b"k", b"", 0).index()
    );
}

#[test]
fn a_snapshot_gives_the_state_back() {
    let fsm = small();
    let (loaded, meta) = load(&snapshot(&fsm, 64)).expect("whole");
    same(&fsm, &loaded);
    let expected = SnapshotMeta {
        cluster_id: CLUSTER,
        shard: ShardId(3),
        index: Index(11),
        term: Term(2),
        configuration: Bytes::from_static(b"voters: 1 2 3"),
        feature_level: 1,
        digest: fsm.digest(),
    };
    assert_eq!(&meta, &expected);
    assert_eq!(writer(&fsm).meta(), &expected);
}
curia_fault::pins!(a_snapshot_gives_the_state_back: AppliedIndexBehindState);

#[test]
fn a_loaded_state_goes_on_like_the_one_it_was_taken_from() {
    let mut fsm = small();
    let (mut loaded, _) = load(&snapshot(&fsm, 1000)).expect("whole");
    for machine in [&mut fsm, &mut loaded] {
        apply(machine, KvVerb::Set, b"k\x01", b"new");
        apply(machine, KvVerb::DeleteTree, b"k", b"");
    }
    same(&fsm, &loaded);
}

/// Rows of all kinds of tables, among them the longest record that may be.
#[test]
fn a_snapshot_gives_records_back() {
    let mut fsm = small();
    let mut register = |node: &str, output: usize| {
        let request = RegisterRequest {
            node: node.into(),
            address: "10.0.0.1".into(),
            service: Some(Service {
                service: "web".into(),
                ..Service::default()
            }),
            check: Some(Check {
                check_id: "alive".into(),
                service_id: "web".into(),
                output: "x".repeat(output),
                ..Check::default()
            }),
            ..RegisterRequest::default()
        };
        let index = Index(fsm.applied().0.0 + 1);
        let bytes = RecordOp::Register(request).encode();
        fsm.apply_run(&[(index, Term(2), bytes)], &mut Vec::new())
            .expect("a known command");
    };
    for n in 0..200 {
        register(&format!("n{n}"), n);
    }
    register("long", limits::RECORD_BYTES_MAX - 2048);
    let (loaded, _) = load(&snapshot(&fsm, 1000)).expect("whole");
    same(&fsm, &loaded);
    let tables = loaded.store().tables();
    assert_eq!((tables.nodes.len(), tables.checks.len()), (201, 201));
    assert_eq!(tables.max_index(&["service.web"]), Index(fsm.applied().0.0));
}

/// The kind of a service is part of a row's key and must not be longer than the loader accepts. Otherwise
/// no server could load a later snapshot, and none could restart.
#[test]
fn no_registration_makes_a_snapshot_that_cannot_be_loaded() {
    let mut fsm = small();
    let digest = fsm.digest();
    let mut register = |service: Service, checks: usize| {
        let check = |n: usize| Check {
            check_id: n.to_string(),
            service_id: "web".into(),
            ..Check::default()
        };
        let request = RegisterRequest {
            node: "n".into(),
            address: "10.0.0.1".into(),
            service: Some(service),
            checks: (0..checks).map(check).collect(),
            ..RegisterRequest::default()
        };
        let index = Index(fsm.applied().0.0 + 1);
        let bytes = RecordOp::Register(request).encode();
        fsm.apply_run(&[(index, Term(2), bytes)], &mut Vec::new())
            .expect("a known command");
        fsm.digest()
    };
    let service = |kind: usize, tag: usize| Service {
        service: "web".into(),
        kind: "k".repeat(kind),
        tags: vec!["t".repeat(tag)],
        ..Service::default()
    };
    assert_eq!(register(service(limits::KEY_BYTES_MAX, 1), 0), digest);
    // Each check repeats the tags of its service: a small request could otherwise make a state of
    // gigabytes.
    assert_eq!(register(service(1, 100_000), 20), digest);
    assert_ne!(register(service(1, 100_000), 2), digest);
    load(&snapshot(&fsm, 1000)).expect("whole");
}

#[test]
fn an_empty_state_has_a_snapshot() {
    let fsm = Fsm::new();
    let bytes = snapshot(&fsm, usize::MAX);
    assert_eq!(
        bytes.len(),
        HEADER_BYTES + 13 + FOOTER_BYTES,
        "tables without rows are not listed"
    );
    same(&fsm, &load(&bytes).expect("whole").0);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]
    #[test]
    fn pieces_may_be_of_any_size(
        values in prop::collection::vec((prop::collection::vec(any::<u8>(), 1..20), 0..3000usize), 0..200),
        budget in 0..200_000usize,
        cuts in prop::collection::vec(1..5000usize, 1..20),
    ) {
        let mut fsm = Fsm::new();
        for (key, length) in &values {
            apply(&mut fsm, KvVerb::Set, key, &vec![7; *length]);
        }
        let bytes = snapshot(&fsm, budget);
        let mut loader = SnapshotLoader::new();
        let mut rest = &bytes[..];
        for cut in cuts.iter().cycle() {
            let (piece, after) = rest.split_at((*cut).min(rest.len()));
            loader.push(piece).expect("undamaged");
            rest = after;
            if rest.is_empty() {
                break;
            }
        }
        same(&fsm, &loader.finish().expect("whole").0);
    }
}

#[test]
fn every_flipped_bit_is_an_error() {
    let bytes = snapshot(&small(), 100);
    assert!(bytes.windows(4).filter(|window| window == b"CHNK").count() > 3);
    for bit in 0..bytes.len() * 8 {
        let mut damaged = bytes.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        let error = load(&damaged).map(|_| ()).expect_err("a flipped bit");
        assert!(
            !matches!(error, SnapshotError::Digest { .. }),
            "bit {bit}: {error}: seen only by the last defence"
        );
    }
}

#[test]
fn every_truncation_is_an_error() {
    let bytes = snapshot(&small(), 100);
    for length in 0..bytes.len() {
        let error = load(&bytes[..length]).map(|_| ()).expect_err("incomplete");
        assert_eq!(
            error,
            SnapshotError::Truncated {
                length: length as u64
            }
        );
    }
}

#[test]
fn what_follows_the_footer_is_an_error() {
    let mut bytes = snapshot(&small(), 100);
    let end = bytes.len() as u64;
    bytes.push(0);
    assert_eq!(
        load(&bytes).map(|_| ()),
        Err(SnapshotError::Trailing { offset: end })
    );
}

#[test]
fn chunks_out_of_place_are_an_error() {
    let pieces = pieces(writer(&small()), 100);
    let last = pieces.len() - 1;
    for at in 1..last {
        let without: Vec<u8> = pieces
            .iter()
            .enumerate()
            .filter(|(n, _)| *n != at)
            .flat_map(|(_, p)| p.to_vec())
            .collect();
        assert!(
            matches!(load(&without), Err(SnapshotError::Malformed { .. })),
            "without chunk {at}"
        );
        let mut twice = pieces.clone();
        twice.insert(at, pieces[at].clone());
        assert!(
            matches!(load(&twice.concat()), Err(SnapshotError::Malformed { .. })),
            "chunk {at} twice"
        );
        if at + 1 < last {
            let mut swapped = pieces.clone();
            swapped.swap(at, at + 1);
            assert!(
                matches!(
                    load(&swapped.concat()),
                    Err(SnapshotError::Malformed { .. })
                ),
                "chunk {at} late"
            );
        }
    }
}

/// Sets a chunk's fields and makes its checksum right again: what only a wrong writer could make.
fn forged(chunk: &Bytes, forge: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut chunk = chunk.to_vec();
    forge(&mut chunk);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&chunk[..20]), &chunk[CHUNK_HEADER_BYTES..]);
    chunk[20..24].copy_from_slice(&crc.to_le_bytes());
    chunk.into()
}

#[test]
fn a_wrong_writer_is_noticed_too() {
    type Forge = fn(&mut Vec<u8>);
    let cases: &[(&str, Forge)] = &[
        ("no rows", |chunk| chunk[12..16].fill(0)),
        ("fewer rows", |chunk| chunk[12] -= 1),
        ("more rows", |chunk| chunk[12] += 1),
        ("reserved bytes", |chunk| chunk[18] = 1),
        ("unknown table", |chunk| chunk[16] = 200),
        ("a row beyond the chunk", |chunk| {
            chunk[CHUNK_HEADER_BYTES] = 255
        }),
        ("a row that is none", |chunk| {
            chunk[CHUNK_HEADER_BYTES + 4 + 35] = 1
        }),
        ("keys out of order", |chunk| {
            chunk[CHUNK_HEADER_BYTES + 4 + 36] = b'z'
        }),
    ];
    let pieces = pieces(writer(&small()), 100);
    for (case, forge) in cases {
        let mut forged_pieces = pieces.clone();
        forged_pieces[1] = forged(&pieces[1], forge);
        let error = load(&forged_pieces.concat()).map(|_| ()).expect_err(case);
        assert!(
            matches!(error, SnapshotError::Malformed { .. }),
            "{case}: {error}"
        );
    }
    // A changed value passes every check of form; the digest is for this.
    let mut forged_pieces = pieces.clone();
    forged_pieces[1] = forged(&pieces[1], |chunk| chunk[CHUNK_HEADER_BYTES + 4] ^= 1);
    assert!(matches!(
        load(&forged_pieces.concat()),
        Err(SnapshotError::Digest { .. })
    ));
}

#[test]
fn other_files_versions_and_levels_are_named() {
    let bytes = snapshot(&small(), 100);
    assert_eq!(
        load(b"something else entirely").map(|_| ()),
        Err(SnapshotError::NotAnImage)
    );
    let mut newer = bytes.clone();
    newer[8] = 2;
    assert_eq!(
        load(&newer).map(|_| ()),
        Err(SnapshotError::Version { found: 2 })
    );
    let meta = SnapshotMeta {
        feature_level: FEATURE_LEVEL + 1,
        ..SnapshotMeta::default()
    };
    let level = SnapshotError::FeatureLevel {
        found: FEATURE_LEVEL + 1,
        known: FEATURE_LEVEL,
    };
    assert_eq!(load(&header::encode(&meta, &[])).map(|_| ()), Err(level));
    for tables in [&[(1, 0), (1, 0)][..], &[(1, 0), (9_999, 0)]] {
        let header = header::encode(&SnapshotMeta::default(), tables);
        assert!(matches!(
            load(&header),
            Err(SnapshotError::Malformed { what: "header", .. })
        ));
    }
}

#[test]
fn an_error_is_final() {
    let bytes = snapshot(&small(), 100);
    let mut loader = SnapshotLoader::new();
    let mut damaged = bytes.clone();
    damaged[40] ^= 1;
    let error = loader.push(&damaged).expect_err("damaged");
    assert_eq!(loader.push(&bytes), Err(error.clone()));
    assert_eq!(loader.finish().map(|_| ()), Err(error));
}

#[test]
fn the_longest_rows_and_configurations_fit() {
    let mut store = Store::new();
    let mut txn = store.begin();
    for n in 0..3u8 {
        let key = vec![n; limits::KEY_BYTES_MAX];
        let row = KvRowRef {
            key: &key,
            value: &vec![n; limits::COMMAND_BYTES_MAX - limits::KEY_BYTES_MAX],
            flags: 0,
            create_index: Index(1),
            modify_index: Index(1),
            lock_index: 0,
            session: &[n; 255],
        };
        txn.put::<Kvs>(KvRow::new(row, &mut Vec::new()))
            .expect("fits");
    }
    txn.put::<Tombstones>(IndexRow::new(&[b'x'; limits::KEY_BYTES_MAX], Index(1)))
        .expect("fits");
    txn.commit();
    let fsm = Fsm::from_parts(store, Index(1), Term(1), FEATURE_LEVEL);
    let configuration = Bytes::from(vec![1; CONFIGURATION_BYTES_MAX]);
    let written = pieces(
        SnapshotWriter::new(fsm.view(), CLUSTER, ShardId(0), configuration),
        CHUNK_FILL_BYTES,
    );
    assert!(
        written
            .iter()
            .all(|piece| piece.len() <= limits::SNAPSHOT_CHUNK_BYTES_MAX)
    );
    same(&fsm, &load(&written.concat()).expect("whole").0);
    // A chunk over the limit is refused before it is waited for.
    let mut loader = SnapshotLoader::new();
    loader.push(&written[0]).expect("the header");
    let over = (limits::SNAPSHOT_CHUNK_BYTES_MAX - CHUNK_HEADER_BYTES + 1) as u32;
    let start = [&b"CHNK"[..], &over.to_le_bytes()].concat();
    assert!(matches!(
        loader.push(&start),
        Err(SnapshotError::Malformed { .. })
    ));
}

#[test]
fn a_snapshot_shows_the_moment_it_was_begun() {
    let mut fsm = Fsm::new();
    for n in 0..500u32 {
        apply(&mut fsm, KvVerb::Set, &n.to_be_bytes(), b"before");
    }
    let (digest, mut writer) = (fsm.digest(), writer(&fsm));
    let mut bytes = Vec::new();
    let mut n = 0u32;
    while let Some(piece) = writer.next_chunk(500) {
        bytes.extend_from_slice(&piece);
        apply(
            &mut fsm,
            KvVerb::Set,
            &(n * 7 % 600).to_be_bytes(),
            b"after",
        );
        apply(&mut fsm, KvVerb::Delete, &(n * 11 % 600).to_be_bytes(), b"");
        n += 1;
    }
    let (loaded, _) = load(&bytes).expect("whole");
    assert_eq!((loaded.digest(), loaded.store().kv_len()), (digest, 500));
    assert!(rows(&loaded).iter().all(|row| row.value() == b"before"));
}

/// A snapshot of format version 1 as it was first written. When the format changes, the version is
/// raised and this file stays. `CURIA_WRITE_GOLDEN=1` writes it anew.
#[test]
fn the_golden_snapshot_loads_and_is_what_we_write() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/golden/image/version-1.image");
    let written = snapshot(&small(), 200);
    if std::env::var_os("CURIA_WRITE_GOLDEN").is_some() {
        std::fs::write(path, &written).expect("the golden directory");
    }
    let golden = std::fs::read(path).expect("the golden snapshot");
    assert_eq!(written, golden, "the format changed");
    let (loaded, meta) = load(&golden).expect("whole");
    same(&small(), &loaded);
    assert_eq!(
        meta.digest, 1960912704968520466,
        "the digest is part of the format"
    );
}

#[test]
fn a_snapshot_holds_the_staged_state_of_a_restore() {
    use curia_fsm::restore::{piecewise::StagedStep, stage};

    let mut rows = Vec::new();
    for key in [b"k\x01", b"k\x02"] {
        stage::<curia_state::schema::Kvs>(&small().store().kv_get(key).1.unwrap(), &mut rows);
    }
    let (first, rest) = rows.split_at(rows.len() - 3);
    let id = || "r".to_owned();
    let load = |number, bytes: &[u8]| {
        let (id, bytes) = (id(), bytes.to_vec());
        StagedStep::Load { id, number, bytes }.encode()
    };
    let open = StagedStep::Open {
        id: id(),
        last_index: 1,
        cluster_index: 0,
        reserve: 100,
    };
    let switch = StagedStep::Switch {
        id: id(),
        pieces: 2,
        servers: Vec::new(),
    };
    let reloaded = |fsm: &Fsm, staged: Option<&curia_state::Tables>| {
        let writer =
            SnapshotWriter::with_staged(fsm.view(), staged, CLUSTER, ShardId(3), Bytes::new());
        let file = pieces(writer, 64).concat();
        let mut verifier = SnapshotVerifier::default();
        assert_eq!((verifier.push(&file), verifier.finish()), (Ok(()), Ok(())));
        let mut loader = SnapshotLoader::new();
        loader.push(&file)?;
        loader.finish().map(|(fsm, _)| fsm)
    };
    let (mut running, mut restarted) = (small(), small());
    let raise = curia_fsm::level::raise(3);
    for command in [
        raise,
        open.encode(),
        load(1, first),
        load(2, rest),
        switch.encode(),
    ] {
        for fsm in [&mut running, &mut restarted] {
            let entry = (Index(fsm.applied().0.0 + 1), Term(9), command.clone());
            fsm.apply_run(&[entry], &mut Vec::new()).unwrap();
        }
        let staged = restarted.staged();
        if staged.is_some_and(|tables| !tables.kvs.is_empty()) {
            let error = reloaded(&running, None).unwrap_err().to_string();
            assert!(error.contains("a restore has staged"), "{error}");
        }
        restarted = reloaded(&restarted, staged).unwrap();
        assert_eq!(restarted.digest(), running.digest());
    }
    let [offset, expected] = [&restarted, &running].map(|fsm| fsm.store().index_offset());
    assert_eq!((restarted.store().kv_len(), offset), (2, expected));
    assert_eq!(expected, 97);
}
curia_fault::pins!(a_snapshot_holds_the_staged_state_of_a_restore: SnapshotMissesRow);

#[test]
fn a_snapshot_keeps_a_raised_client_index() {
    let (mut fsm, raise) = (small(), curia_fsm::watermark::IndexRaise::To(1 << 40));
    for command in [curia_fsm::level::raise(FEATURE_LEVEL), raise.encode()] {
        let entry = (Index(fsm.applied().0.0 + 1), Term(9), command);
        fsm.apply_run(&[entry], &mut Vec::new()).unwrap();
    }
    let writer = SnapshotWriter::with_staged(fsm.view(), None, CLUSTER, ShardId(3), Bytes::new());
    let mut loader = SnapshotLoader::new();
    loader.push(&pieces(writer, 64).concat()).unwrap();
    let (loaded, _) = loader.finish().unwrap();
    assert_eq!(loaded.client_index(loaded.applied().0), raise.index());
    assert_eq!(loaded.store().switch_index(), Index(0));
}
