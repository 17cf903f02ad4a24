//! Fuzzes snapshot archives: damage is detected, and an accepted archive can be restored.
//!
//! One mode edits the files of an archive and packs them again. The checksums predate the edits, so an
//! archive that is still accepted must have unchanged content. The other mode edits the rows, as the
//! author of an archive can despite the checksums. Accepted rows must be restorable, and an archive of
//! the resulting state must restore to the same state.

use std::{
    io::{Read, Write},
    sync::OnceLock,
};

use curia_archive::{container, container::Meta, convert, inspect};
use curia_fsm::{Fsm, Outcome, records::RecordOp, restore::RestoreStep};
use curia_query::RecordQuery;
use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use wire::{Index, Term};

use crate::{commands, feed::Feed};

const EDITS_MAX: usize = 6;
/// Most bytes of records, as a server's memory would have it.
const RECORDS_BYTES_MAX: u64 = 1024 * 1024;

/// Takes an archive.
pub fn run(data: &[u8]) {
    let mut feed = Feed::new(data);
    match feed.byte() < 64 {
        true => files(&mut feed),
        false => rows(&mut feed),
    }
}

fn files(feed: &mut Feed<'_>) {
    let (tar, meta) = packed();
    let mut tar = tar.clone();
    feed.edit(&mut tar, EDITS_MAX);
    let mut archive = GzEncoder::new(Vec::new(), Compression::none());
    archive.write_all(&tar).expect("memory takes it");
    let archive = archive.finish().expect("memory takes it");
    let mut state = Vec::new();
    if let Ok(found) = container::unpack(&archive[..], &mut state) {
        assert_eq!(found, *meta);
        assert!(state == whole(), "other rows than were saved");
    }
}

fn rows(feed: &mut Feed<'_>) {
    let mut state = whole().to_vec();
    feed.edit(&mut state, EDITS_MAX);
    let seen = inspect::survey(&state[..], None);
    let Some(once) = restored(&state) else { return };
    assert!(
        seen.is_ok(),
        "taken, and cannot be looked through: {seen:?}"
    );
    let saved = saved(&once);
    let twice = restored(&saved).expect("it was just made");
    let again = self::saved(&twice);
    assert!(saved == again, "two archives of one state differ");
}

/// The state that rows restore to; `None` if they are refused.
fn restored(state: &[u8]) -> Option<Fsm> {
    let mut keys = Vec::new();
    let found = convert(state, &mut keys, RECORDS_BYTES_MAX).ok()?;
    let staged = [found.staged, keys].concat();
    let id = String::from("r");
    let steps = [
        RestoreStep::Begin { id: id.clone() },
        RestoreStep::Stage {
            id: id.clone(),
            number: 1,
            bytes: staged.clone(),
        },
        RestoreStep::Commit {
            id,
            pieces: 1,
            digest: xxhash_rust::xxh3::xxh3_64(&staged),
            servers: Vec::new(),
            last_index: 0,
        },
    ];
    let mut fsm = Fsm::new();
    for (index, step) in (1..).zip(steps) {
        let command = RecordOp::Restore(step).encode();
        let mut outcomes = Vec::new();
        fsm.apply_run(&[(Index(index), Term(1), command)], &mut outcomes)
            .expect("a command of this build's");
        assert_eq!(
            outcomes,
            [Outcome::Done { ok: true }],
            "taken, then refused"
        );
    }
    fsm.store().tables().check();
    Some(fsm)
}

fn saved(fsm: &Fsm) -> Vec<u8> {
    let rows = RecordQuery::Archive.answer(fsm.store().tables());
    rows.expect("of any length").to_vec()
}

/// The rows of a state with some in most tables; they are taken.
fn whole() -> &'static [u8] {
    static WHOLE: OnceLock<Vec<u8>> = OnceLock::new();
    WHOLE.get_or_init(|| {
        let rows = saved(&commands::some_of_each());
        assert!(restored(&rows).is_some(), "refused without an edit");
        rows
    })
}

/// The files of an archive, not compressed, and what it says of itself.
fn packed() -> &'static (Vec<u8>, Meta) {
    static PACKED: OnceLock<(Vec<u8>, Meta)> = OnceLock::new();
    PACKED.get_or_init(|| {
        let rows = whole();
        let meta = Meta {
            version: 1,
            id: "2-7-1797874051920".into(),
            index: 7,
            term: 2,
            size: rows.len() as u64,
            ..Meta::default()
        };
        let archive = container::pack(&meta, 1_797_874_051, rows, Vec::new());
        let archive = archive.expect("memory takes it");
        let mut tar = Vec::new();
        let read = GzDecoder::new(&archive[..]).read_to_end(&mut tar);
        read.expect("it was just packed");
        let taken = container::unpack(&archive[..], &mut Vec::new());
        assert_eq!(taken.as_ref(), Ok(&meta));
        (tar, meta)
    })
}
