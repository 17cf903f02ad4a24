//! Keeps stored data readable by its owner alone.
//!
//! The log and the snapshots hold every value and token secret. Modes are set for each file and not
//! through the umask, which also applies to log files, Unix sockets and watch handlers.

use std::{
    fs,
    fs::{DirBuilder, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, PermissionsExt},
    path::Path,
};

/// Mode of a new file.
pub const FILE_MODE: u32 = 0o600;
/// Mode of a new directory.
pub const DIR_MODE: u32 = 0o700;

const GROUP_AND_OTHERS: u32 = 0o077;

/// Creates a directory for its owner alone, unless it exists. Missing parents get the usual mode.
///
/// # Errors
/// What the file system reports.
pub fn create_dir(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent().filter(|parent| !parent.exists()) {
        fs::create_dir_all(parent)?;
    }
    DirBuilder::new()
        .recursive(true)
        .mode(DIR_MODE)
        .create(path)
}

/// Removes the permissions of group and others from `path`, if it exists, and from the files and
/// directories below it. Links below it are not followed, and a sticky directory such as `/tmp` is left
/// alone, because it is shared on purpose.
///
/// A failure is only a warning: a server may be given a volume that it does not own.
pub fn restrict(path: &Path) {
    match restrict_tree(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => log::warn!(
            target: "agent",
            "{}: cannot remove the permissions of other users: {error}; make the server's user its \
             owner, or run chmod go= on it",
            path.display()
        ),
        _ => {}
    }
}

fn restrict_tree(path: &Path) -> io::Result<()> {
    let found = fs::metadata(path)?;
    let mode = found.permissions().mode();
    if found.is_dir() && mode & libc::S_ISVTX != 0 {
        return Ok(());
    }
    let restricted = match mode & GROUP_AND_OTHERS {
        0 => Ok(()),
        _ => fs::set_permissions(path, Permissions::from_mode(mode & !GROUP_AND_OTHERS)),
    };
    if found.is_dir() {
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            let kind = entry.file_type();
            if kind.is_ok_and(|kind| kind.is_dir() || kind.is_file()) {
                // An entry of another user, such as `lost+found`, is not ours to change.
                let _ = restrict_tree(&entry.path());
            }
        }
    }
    restricted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_new_directory_is_private_and_its_parents_are_as_usual() {
        let place = tempfile::tempdir().unwrap();
        let (path, usual) = (place.path().join("a/b"), place.path().join("usual"));
        create_dir(&path).unwrap();
        create_dir(&path).unwrap();
        fs::create_dir(&usual).unwrap();
        assert_eq!(mode(&path) & 0o777, DIR_MODE);
        assert_eq!(mode(path.parent().unwrap()), mode(&usual));
    }

    #[test]
    fn a_tree_is_restricted_but_not_link_targets_or_shared_directories() {
        let place = tempfile::tempdir().unwrap();
        let at = |name: &str| place.path().join(name);
        for (name, mode) in [("data", 0o755), ("data/log", 0o775), ("shared", 0o1777)] {
            fs::create_dir(at(name)).unwrap();
            set_mode(&at(name), mode);
        }
        for name in ["data/log/segment", "shared/file"] {
            fs::write(at(name), "").unwrap();
            set_mode(&at(name), 0o644);
        }
        std::os::unix::fs::symlink(at("shared/file"), at("data/link")).unwrap();
        for name in ["data", "shared", "missing"] {
            restrict(&at(name));
        }
        let names = [
            "data",
            "data/log",
            "data/log/segment",
            "shared",
            "shared/file",
        ];
        assert_eq!(
            names.map(|name| mode(&at(name))),
            [0o700, 0o700, 0o600, 0o1777, 0o644]
        );
    }
}
