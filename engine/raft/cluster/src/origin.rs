//! The files `origin-N`, by which a server notices that its data directory is a copy.
//!
//! Each holds its own inode number and birth time, which no copy of a file keeps. A running server keeps replacing it,
//! so an earlier copy also shows where it was written over the existing files. There is one for each log, because each
//! executor decides for itself when its shards have caught up. A snapshot of the whole disk keeps both values.
//!
//! ```text
//! origin-0    INODE BIRTH      decimal; the birth time is in ns since 1970, and 0 if the file system has none
//! ```

use std::{
    fs::{self, File, Metadata},
    io::{self, Write},
    num::NonZeroU128,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    time::SystemTime,
};

use curia_io::private::FILE_MODE;

/// The start of the files' names.
pub(crate) const PREFIX: &str = "origin-";

/// The file for the log with this number.
pub fn path(data_dir: &Path, log: u16) -> PathBuf {
    data_dir.join(format!("{PREFIX}{log}"))
}

fn describe(file: &Metadata) -> String {
    let birth = file.created().unwrap_or(SystemTime::UNIX_EPOCH);
    encode(file.ino(), birth)
}

fn encode(inode: u64, birth: SystemTime) -> String {
    let birth = birth.duration_since(SystemTime::UNIX_EPOCH);
    format!("{inode} {}\n", birth.unwrap_or_default().as_nanos())
}

/// Whether two descriptions are of one file. Equal birth times decide, because gVisor renumbers inodes at each start.
fn is_same_file(recorded: &str, found: &str) -> bool {
    let known_birth = |text: &str| {
        let (_, birth) = text.strip_suffix('\n')?.split_once(' ')?;
        birth.parse::<NonZeroU128>().ok()
    };
    recorded == found
        || known_birth(found).is_some_and(|birth| known_birth(recorded) == Some(birth))
}

/// Whether the file at `path` is not the one that [`record`] has written. A directory of release 0.9 has none, and
/// counts as the original.
///
/// # Errors
/// If the file cannot be read.
pub fn is_copy(path: &Path) -> io::Result<bool> {
    let recorded = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        read => read?,
    };
    let found = describe(&fs::metadata(path)?);
    Ok(!is_same_file(&String::from_utf8_lossy(&recorded), &found))
}

/// Declares the files beside `path` to be the original. The rename needs no flush: if it is lost, the earlier file counts.
///
/// # Errors
/// What the file system reports.
pub fn record(path: &Path) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    let mut file = options.mode(FILE_MODE).open(&temporary)?;
    file.write_all(describe(&file.metadata()?).as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With other bytes, every server would take its directory for a copy after an upgrade.
    #[test]
    fn the_format_is_that_of_the_golden_file() {
        let birth = SystemTime::UNIX_EPOCH + std::time::Duration::new(1_799_000_000, 42);
        assert_eq!(encode(131_074, birth), include_str!("../golden/origin-0"));
    }

    #[test]
    fn equal_known_birth_times_decide() {
        for (recorded, found, is_same) in [
            ("7 100\n", "8 100\n", true),
            ("7 100\n", "7 101\n", false),
            ("7 0\n", "7 0\n", true),
            ("7 0\n", "8 0\n", false),
            ("7 100\n", "7 0\n", false),
            ("7 100", "7 100\n", false),
            ("", "7 0\n", false),
        ] {
            assert_eq!(
                is_same_file(recorded, found),
                is_same,
                "{recorded:?} {found:?}"
            );
        }
    }

    #[test]
    fn a_copy_is_noticed_and_a_move_is_not() {
        let home = tempfile::tempdir().unwrap();
        let [own, moved, copied] = [0, 1, 2].map(|log| path(home.path(), log));
        let is_copy = |path| is_copy(path).unwrap();
        assert!(!is_copy(&own));
        record(&own).unwrap();
        // Files that are born in one tick of the kernel's clock have the same time.
        let birth = |path| fs::metadata(path).unwrap().created().ok();
        fs::copy(&own, &copied).unwrap();
        while birth(&own).is_some() && birth(&copied) == birth(&own) {
            fs::remove_file(&copied).unwrap();
            fs::copy(&own, &copied).unwrap();
        }
        assert!(!is_copy(&own) && is_copy(&copied));
        fs::rename(&own, &moved).unwrap();
        assert!(!is_copy(&moved));

        // The server replaces the file, and the copy is then written into the new one.
        record(&moved).unwrap();
        assert!(!is_copy(&moved));
        fs::copy(&copied, &moved).unwrap();
        assert!(is_copy(&moved));
    }
}
