//! Persists registrations in the data directory, and loads them at startup.
//!
//! A file is written under a temporary name, flushed and renamed; then its directory is flushed. After a
//! crash there is either the old file or the new one. All of this blocks: at startup nothing else runs
//! yet, and later it runs on a worker thread.

use std::{
    fs,
    fs::{File, OpenOptions},
    io,
    io::{ErrorKind, Write},
    ops::RangeBounds,
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use curia_collections::ColdSort;
use curia_registry::local::{Kept, Local, Place, Stored};

/// What the name of an unfinished file ends with.
const UNFINISHED: &str = ".tmp";

/// Longest file that is read, bytes: far beyond any that is written.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Files that could not be written, and why the first could not.
#[derive(Debug, Default)]
pub(crate) struct Failed {
    pub(crate) places: Vec<Place>,
    pub(crate) why: Option<String>,
}

/// Writes or removes files below `data`.
pub(crate) fn write(data: &Path, files: Vec<Stored>) -> Failed {
    let mut failed = Failed::default();
    for folder in Place::FOLDERS {
        // Refused, the files say so.
        let _ = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(data.join(folder));
    }
    let mut folders: Vec<PathBuf> = Vec::new();
    for file in files {
        let path = data.join(file.place.path());
        let done = match &file.bytes {
            Some(bytes) => replace(&path, bytes, file.kept),
            None => match fs::remove_file(&path) {
                Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            },
        };
        if let Err(error) = done {
            failed
                .why
                .get_or_insert(format!("{}: {error}", path.display()));
            failed.places.push(file.place);
            continue;
        }
        let folder = path.parent().unwrap_or(data);
        let known = folders.iter().any(|known| known == folder);
        if file.kept == Kept::Durably && !known {
            folders.push(folder.to_owned());
        }
    }
    for folder in folders {
        if let Err(error) = File::open(&folder).and_then(|folder| folder.sync_all()) {
            failed
                .why
                .get_or_insert(format!("{}: {error}", folder.display()));
        }
    }
    failed
}

/// Puts `bytes` into a file; when this returns they are there after a crash.
pub(crate) fn replace_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace(path, bytes, Kept::Durably)?;
    match path.parent() {
        Some(folder) => File::open(folder)?.sync_all(),
        None => Ok(()),
    }
}

fn replace(path: &Path, bytes: &[u8], kept: Kept) -> io::Result<()> {
    let mut name = path.as_os_str().to_owned();
    name.push(UNFINISHED);
    // Registrations may hold tokens: nobody else may read them.
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&name)?;
    file.write_all(bytes)?;
    if kept == Kept::Durably {
        file.sync_all()?;
    }
    fs::rename(&name, path)
}

/// Takes in the registrations in some of the folders below `data`. What cannot be used is named in the
/// log and left where it is: one bad file must not keep a server from its cluster.
pub(crate) fn read(
    data: &Path,
    local: &mut Local,
    folders: impl RangeBounds<usize>,
    now_ms: u64,
    unix_ms: u64,
) {
    let all = Place::FOLDERS.iter().enumerate();
    for (number, folder) in all.filter(|(number, _)| folders.contains(number)) {
        let (files, unseen) = files_of(&data.join(folder));
        for why in unseen {
            local.keep_orphans();
            log::error!(target: "agent", "{why}; what it holds is not registered");
        }
        for path in files {
            if is_unfinished(&path) {
                // Its write was not answered.
                if let Err(error) = fs::remove_file(&path) {
                    log::warn!(target: "agent", "{}: cannot be removed: {error}", path.display());
                }
                continue;
            }
            let loaded = bytes_of(&path)
                .map_err(|error| error.to_string())
                .and_then(|bytes| {
                    local
                        .load(number, &bytes, now_ms, unix_ms)
                        .map_err(|error| error.to_string())
                });
            if let Err(why) = loaded {
                local.keep_orphans();
                log::error!(
                    target: "agent",
                    "{}: not registered: {why}; register it again, or remove the file",
                    path.display()
                );
            }
        }
    }
}

/// Whether a file is the unfinished write of a registration, whose name is a hash. Any other is an operator's.
fn is_unfinished(path: &Path) -> bool {
    let hash = path
        .file_name()
        .and_then(|name| name.to_str()?.strip_suffix(UNFINISHED));
    hash.is_some_and(|it| {
        it.len() == u128::BITS as usize / 4 && it.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

/// Files of a folder in the order of their names, none of one that is not there; and what could not
/// be looked at, with the reason.
fn files_of(folder: &Path) -> (Vec<PathBuf>, Vec<String>) {
    let (mut files, mut unseen) = (Vec::new(), Vec::new());
    let failed = |path: &Path, error: io::Error| format!("{}: {error}", path.display());
    let entries = match fs::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return (files, unseen),
        Err(error) => return (files, vec![failed(folder, error)]),
    };
    for entry in entries {
        let path = match entry {
            Ok(entry) => entry.path(),
            Err(error) => {
                unseen.push(failed(folder, error));
                continue;
            }
        };
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_file() => files.push(path),
            Ok(_) => {}
            Err(error) => unseen.push(failed(&path, error)),
        }
    }
    files.cold_sort();
    (files, unseen)
}

fn bytes_of(path: &Path) -> io::Result<Vec<u8>> {
    let length = fs::metadata(path)?.len();
    if length > FILE_BYTES_MAX {
        return Err(io::Error::other(format!(
            "{length} bytes are too many, at most {FILE_BYTES_MAX}"
        )));
    }
    fs::read(path)
}

#[cfg(test)]
mod tests {
    use curia_registry::local::{CheckDefinition, Origin, ServiceDefinition};
    use serde_json::json;

    use super::*;

    fn registered() -> Local {
        let mut local = Local::new("n1");
        let service = br#"{"Name": "web", "Check": {"TTL": "1m"}}"#;
        let service = ServiceDefinition::from_json(service).unwrap();
        local
            .register_service(0, service, Origin::Client, false)
            .unwrap();
        local
    }

    #[test]
    fn registrations_come_back_and_others_are_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let mut local = registered();
        assert!(write(dir.path(), local.take_dirty(0, 1000)).why.is_none());
        fs::write(dir.path().join("services/garbage"), "{").unwrap();
        let half = dir.path().join(format!("services/{:032x}.tmp", 1));
        let notes = dir.path().join("services/notes.tmp");
        fs::write(&half, "{").unwrap();
        fs::write(&notes, "{").unwrap();
        let huge = vec![b' '; FILE_BYTES_MAX as usize + 1];
        fs::write(dir.path().join("checks/huge"), huge).unwrap();
        let mut again = Local::new("n1");
        read(dir.path(), &mut again, .., 0, 1000);
        assert_eq!(again.services(), local.services());
        assert_eq!(again.checks().keys().collect::<Vec<_>>(), ["service:web"]);
        assert!(dir.path().join("services/garbage").exists());
        assert!(!half.exists() && notes.exists());
        local.deregister_service("web").unwrap();
        assert!(write(dir.path(), local.take_dirty(0, 1000)).why.is_none());
        let mut again = Local::new("n1");
        read(dir.path(), &mut again, .., 0, 1000);
        assert!(again.services().is_empty() && again.checks().is_empty());
    }

    /// A new registration with a `Proxy` that Go's client cannot read is refused. A service that an
    /// earlier version persisted with one is still loaded, or an upgrade would remove it from the
    /// catalog.
    #[test]
    fn what_is_refused_today_comes_back_if_it_was_registered() {
        let dir = tempfile::tempdir().unwrap();
        let proxy = json!({"Upstreams": [{"DestinationName": "db", "LocalBindPort": "5432"}]});
        let service = json!({"Name": "web", "Proxy": proxy});
        assert!(ServiceDefinition::from_json(service.to_string().as_bytes()).is_err());
        let file = json!({"Version": 1, "Service": service}).to_string();
        fs::create_dir(dir.path().join("services")).unwrap();
        fs::write(dir.path().join("services/web"), file).unwrap();
        let mut local = Local::new("n1");
        read(dir.path(), &mut local, .., 0, 1000);
        assert_eq!(local.services()["web"].definition.proxy, Some(proxy));
    }

    #[test]
    fn what_cannot_be_written_is_named_and_tried_again() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("services"), "not a folder").unwrap();
        let mut local = registered();
        let failed = write(dir.path(), local.take_dirty(0, 1000));
        assert_eq!(failed.places, [Place::Service("web".into())]);
        assert!(failed.why.unwrap().contains("services/"));
        assert!(!local.is_dirty());
        local.not_written(failed.places);
        fs::remove_file(dir.path().join("services")).unwrap();
        assert!(write(dir.path(), local.take_dirty(0, 1000)).why.is_none());
        let check = br#"{"Name": "c", "TTL": "1m"}"#;
        let check = CheckDefinition::from_json(check).unwrap();
        let mut again = Local::new("n1");
        read(dir.path(), &mut again, .., 0, 1000);
        assert_eq!(again.services().len(), 1);
        again.register_check(0, check, Origin::Client).unwrap();
    }

    /// A registration file that cannot be examined is reported, not skipped silently.
    #[test]
    fn what_cannot_be_looked_at_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let services = dir.path().join("services");
        assert_eq!(
            files_of(&services),
            (Vec::new(), Vec::new()),
            "it is not there"
        );
        fs::create_dir_all(services.join("folder")).unwrap();
        fs::write(services.join("a"), "{}").unwrap();
        std::os::unix::fs::symlink("nowhere", services.join("link")).unwrap();
        let (files, unseen) = files_of(&services);
        assert_eq!(files, [services.join("a")]);
        assert_eq!(unseen.len(), 1, "{unseen:?}");
        assert!(
            unseen[0].contains("services/link: No such file"),
            "{unseen:?}"
        );
        let (files, unseen) = files_of(&services.join("a"));
        assert!(
            files.is_empty() && unseen[0].contains("services/a: Not a directory"),
            "{unseen:?}"
        );
    }

    #[test]
    fn files_are_for_their_owner_only() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), registered().take_dirty(0, 1000));
        let path = dir.path().join(Place::Service("web".into()).path());
        assert_eq!(
            fs::metadata(path).unwrap().permissions().mode() & 0o777,
            0o600
        );
    }
}
