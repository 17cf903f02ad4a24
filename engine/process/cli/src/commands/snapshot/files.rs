//! Writes, verifies and opens the files of snapshot archives.
//!
//! An archive contains all token secrets, so only its owner can read a file made here. A file gets its final
//! name only when it is complete, verified and durable.

use std::{
    env,
    ffi::OsStr,
    fmt::Display,
    fs,
    fs::{File, OpenOptions},
    io,
    io::{BufReader, BufWriter, Read, Seek},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use curia_archive::container::{Meta, peek, unpack};

use super::{
    lineage::{Break, kept_suffix},
    open,
    progress::Progress,
};
use crate::{error::CliError, format::output::note};

/// What is read or written at a time, bytes.
const PIECE_BYTES: usize = 256 * 1024;

/// Creates a file beside `file`, named `FILE.RANDOM.unverified`. An existing file is never used: it would
/// keep its permissions, and another process may be writing to it.
fn create_unverified(file: &Path) -> io::Result<(PathBuf, File)> {
    let random = getrandom::u64().unwrap_or_default();
    let mut path = file.as_os_str().to_owned();
    path.push(format!(".{random:016x}.unverified"));
    let mut create = OpenOptions::new();
    create.read(true).write(true).create_new(true).mode(0o600);
    let created = create.open(&path)?;
    Ok((path.into(), created))
}

/// The final name of an unverified file; `None` for any other name.
pub(super) fn final_name(unverified: &str) -> Option<&str> {
    let (name, random) = unverified.strip_suffix(".unverified")?.rsplit_once('.')?;
    (random.len() == 16 && random.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(name)
}

/// A file without a name in `folder`, which vanishes with the process.
pub(crate) fn scratch(folder: &Path) -> Result<File, String> {
    let failed = |error| format!("cannot create a file in {}: {error}", folder.display());
    let (path, file) = create_unverified(&folder.join("curia-scratch")).map_err(failed)?;
    fs::remove_file(path).map_err(failed)?;
    Ok(file)
}

/// Writes an archive, verifies it, and then renames it to `file`.
pub(super) fn keep(
    archive: &mut dyn Read,
    file: &Path,
    progress: &Progress,
) -> Result<(), CliError> {
    let (unverified, mut out) = create_unverified(file).map_err(writing)?;
    let saved = io::copy(
        &mut BufReader::with_capacity(PIECE_BYTES, archive),
        &mut out,
    )
    .and_then(|_| out.sync_all())
    .map_err(writing)
    .and_then(|()| verify(&out, progress))
    .and_then(|meta| set_aside(file, &meta))
    .and_then(|()| {
        fs::rename(&unverified, file).map_err(|error| {
            CliError(format!(
                "Error renaming {unverified:?} to {file:?}: {error}"
            ))
        })
    });
    if saved.is_err() {
        // The first error is the one to report.
        let _ = fs::remove_file(&unverified);
    }
    saved?;
    sync_folder_of(file).map_err(|error| CliError(format!("Error writing {file:?}: {error}")))
}

/// Renames `file` if it is an archive that `new` does not continue.
fn set_aside(file: &Path, new: &Meta) -> Result<(), CliError> {
    // Replacing a symbolic link destroys no archive, and opening a pipe would block.
    if !fs::symlink_metadata(file).is_ok_and(|it| it.is_file()) {
        return Ok(());
    }
    let old = File::open(file).ok().map(BufReader::new).and_then(peek);
    let Some(why) = old.and_then(|old| Break::between(&old, new)) else {
        return Ok(());
    };
    let mut kept = file.as_os_str().to_owned();
    kept.push(kept_suffix());
    fs::rename(file, &kept)
        .map_err(|error| CliError(format!("Error renaming {file:?} to {kept:?}: {error}")))?;
    note(format_args!(
        "Warning: the previous archive is kept as {kept:?}: {why}"
    ));
    Ok(())
}

fn writing(error: io::Error) -> CliError {
    CliError(format!("Error writing unverified snapshot file: {error}"))
}

/// Reads an archive from its start and checks its structure and checksums.
pub(super) fn verify(mut archive: &File, progress: &Progress) -> Result<Meta, CliError> {
    let failed = |why: &dyn Display| CliError(format!("Error verifying snapshot file: {why}"));
    archive.rewind().map_err(|error| failed(&error))?;
    let bytes = archive.metadata().ok().map(|metadata| metadata.len());
    let archive = BufReader::with_capacity(PIECE_BYTES, progress.read("Verifying", bytes, archive));
    unpack(archive, &mut io::sink()).map_err(|error| failed(&error))
}

/// Makes the name of a file durable.
fn sync_folder_of(file: &Path) -> io::Result<()> {
    let folder = match file.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    // A writable folder need not be readable, and not every file system can sync one.
    let Ok(folder) = File::open(folder) else {
        return Ok(());
    };
    match folder.sync_all() {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        synced => synced,
    }
}

/// The metadata and the rows of a verified archive, or of the `state.bin` of a Consul server.
pub(super) fn open_state(name: &str) -> Result<(Meta, File), CliError> {
    let (file, path) = (open(name)?, Path::new(name));
    let is_state = |name: &OsStr| name.eq_ignore_ascii_case("state.bin");
    if path.file_name().is_some_and(is_state) {
        return Ok((meta_beside(path)?, file));
    }
    let mut state = BufWriter::new(scratch(&env::temp_dir()).map_err(reading)?);
    let meta = unpack(BufReader::new(file), &mut state).map_err(reading)?;
    let mut state = state.into_inner().map_err(reading)?;
    state.rewind().map_err(reading)?;
    Ok((meta, state))
}

pub(super) fn reading(why: impl Display) -> CliError {
    CliError(format!("Error reading snapshot: {why}"))
}

/// A Consul server keeps its own snapshots unpacked, each in a folder.
fn meta_beside(state: &Path) -> Result<Meta, CliError> {
    let wrong = |what: &str, why: &dyn Display| {
        CliError(format!(
            "Error {what} meta.json from internal snapshot dir: {why}"
        ))
    };
    let meta = fs::read(state.with_file_name("meta.json"));
    let meta = meta.map_err(|error| wrong("reading", &error))?;
    serde_json::from_slice(&meta).map_err(|error| wrong("parsing", &error))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use curia_archive::container::pack;

    use super::{super::lineage::sample, *};

    #[test]
    fn the_last_archive_of_another_history_is_not_overwritten() {
        for (server, index, is_kept) in [
            ("a", 5, false),
            ("a", 6, false),
            ("a", 4, true),
            ("b", 6, true),
            ("A", 6, false),
            ("B", 6, true),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let file = folder.path().join("a.snap");
            let (old, _) = sample("A", 5);
            let (new, _) = sample(server, index);
            fs::write(&file, &old).unwrap();
            keep(&mut &new[..], &file, &Progress::hidden()).unwrap();
            assert_eq!(fs::read(&file).unwrap(), new);
            let paths = fs::read_dir(folder.path())
                .unwrap()
                .map(|it| it.unwrap().path());
            let others = paths
                .filter(|it| *it != file)
                .map(|it| fs::read(it).unwrap());
            assert_eq!(
                Vec::from_iter(others),
                Vec::from_iter(is_kept.then_some(old))
            );
        }
    }

    /// An existing `FILE.unverified` is not reused: its permissions could expose the secrets in the
    /// archive.
    #[test]
    fn a_file_that_is_in_the_way_is_not_written_to() {
        let folder = tempfile::tempdir().expect("a folder");
        let (file, progress) = (&folder.path().join("a.snap"), Progress::hidden());
        let planted = folder.path().join("a.snap.unverified");
        fs::write(&planted, "").expect("a file");
        fs::set_permissions(&planted, fs::Permissions::from_mode(0o666)).expect("its owner may");
        let meta = Meta {
            size: 4,
            ..Meta::default()
        };
        let archive = pack(&meta, 0, &b"rows"[..], Vec::new()).expect("memory takes it");

        assert_eq!(keep(&mut &archive[..], file, &progress), Ok(()));
        let mode = fs::metadata(file)
            .expect("it is there")
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(fs::read(&planted).expect("it stays"), b"");

        // Half of one takes no name, and leaves nothing.
        assert!(keep(&mut &archive[..archive.len() / 2], file, &progress).is_err());
        assert_eq!(fs::read(file).expect("it stays"), archive);
        assert_eq!(fs::read_dir(folder.path()).expect("a folder").count(), 2);
    }
}
