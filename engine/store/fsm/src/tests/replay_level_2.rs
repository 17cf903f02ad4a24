//! Tests that a log at feature level 2 still produces the recorded state.
//!
//! The log is the recording of `replay.rs`, with a command that raises the level while sessions exist, and with
//! session checks. `golden/commands/version-1/level-2.txt` has the digest after every 100 recorded commands.
//! Once a released build has level 2, do not regenerate it: put the change behind a new level.

use std::{fmt::Write, path::Path};

use bytes::Bytes;
use curia_state::records::Check;
use wire::{Index, Term};

use crate::{Fsm, catalog::RegisterRequest, level::raise, records::RecordOp};

/// The recorded command before which the level is raised.
const RAISED_AT: u64 = 300;

fn apply(fsm: &mut Fsm, command: &[u8]) {
    let entry = (Index(fsm.applied().0.0 + 1), Term(1), command);
    fsm.apply_run(&[entry], &mut Vec::new()).expect("readable");
}

/// Registers a check that follows the sessions of the recording, which have no names.
fn session_check(node: String) -> RecordOp {
    let check = Check {
        node: node.clone(),
        check_id: "follows".into(),
        kind: "session".into(),
        ..Check::default()
    };
    RecordOp::Register(RegisterRequest {
        node,
        address: "10.0.0.1".into(),
        check: Some(check),
        ..RegisterRequest::default()
    })
}

#[test]
fn commands_at_level_2_have_their_recorded_outcome() {
    check_recording("level-2.txt", &[raise(2)]);
}

/// Replays the recording with `raising` before its command [`RAISED_AT`], and compares the digests with those in `file`.
pub(super) fn check_recording(file: &str, raising: &[Bytes]) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/commands/version-1");
    let recording = std::fs::read(folder.join("recording.bin")).expect("the recording");
    let (mut fsm, mut digests) = (Fsm::new(), String::new());
    let (mut rest, mut number) = (&recording[..], 0);
    while let Some((length, more)) = rest.split_first_chunk::<4>() {
        let (command, more) = more.split_at(u32::from_le_bytes(*length) as usize);
        (rest, number) = (more, number + 1);
        if number == RAISED_AT {
            raising.iter().for_each(|command| apply(&mut fsm, command));
        }
        apply(&mut fsm, command);
        if number % 100 == 0 {
            writeln!(digests, "{number} {:016x}", fsm.digest()).expect("into a string");
            let node = format!("n{}", number / 100 % 4);
            apply(&mut fsm, &session_check(node).encode());
        }
    }
    let path = folder.join(file);
    if std::env::var_os("CURIA_WRITE_GOLDEN").is_some() {
        std::fs::write(&path, &digests).expect("the golden directory");
    }
    assert_eq!(digests, std::fs::read_to_string(path).expect("the digests"));
}
