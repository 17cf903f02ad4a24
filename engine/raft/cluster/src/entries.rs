//! Tells the entries of a data directory apart.
//!
//! As in Consul, the directory may also hold an operator's files, such as certificates or a log. They are never read,
//! changed or removed.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use curia_collections::ColdSort;

/// Whose an entry of a data directory is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// Ours, and valid without an identity: the lock, and what `curia import-agent` writes.
    Preparation,
    /// Ours, and written only after the identity.
    Data,
    /// The data of this other store.
    OtherStore(&'static str),
    /// The marker of an interrupted `curia import-agent`.
    UnfinishedImport,
    /// `lost+found`, which belongs to the file system.
    LostAndFound,
    /// Somebody else's.
    Unrelated,
}

impl Entry {
    /// The kind of the entry at `path`.
    pub fn of(path: &Path) -> Self {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let is_numbered = |prefix: &str| {
            name.strip_prefix(prefix)
                .is_some_and(|it| it.parse::<u16>().is_ok())
        };
        match &*name {
            "lock" | "node-id" | "services" | "checks" | "acl-tokens.json" | "cluster.key" => {
                Self::Preparation
            }
            "identity.json" | "images" | "events.json" | "left.json" | "forked" | "wan.json"
            | "known-servers" | "standby.json" | "had-cluster-key" | "memory-only-warns"
            | "last-served" | "server-port" | "watches.sock" => Self::Data,
            "acl-mode" | "owner.key" | "last-reload" | "server-port-issuer" => Self::Data,
            _ if is_numbered("cluster.key.former-") => Self::Preparation,
            _ if is_numbered("log-") || is_numbered(crate::origin::PREFIX) => Self::Data,
            "serf" if path.is_dir() => Self::OtherStore("Consul"),
            "raft" if path.join("raft.db").exists() || path.join("wal").exists() => {
                Self::OtherStore("Consul")
            }
            // It takes the `peers.json` of an outage recovery.
            "raft" => Self::Data,
            "member" if path.join("wal").exists() => Self::OtherStore("etcd"),
            "version-2" if path.is_dir() => Self::OtherStore("ZooKeeper"),
            "import-unfinished" => Self::UnfinishedImport,
            "lost+found" => Self::LostAndFound,
            name => match name
                .strip_suffix(".tmp")
                .map(|it| Self::of(&path.with_file_name(it)))
            {
                // An interrupted write, which the next one replaces.
                Some(Self::Preparation | Self::Data) => Self::Preparation,
                _ => Self::Unrelated,
            },
        }
    }
}

/// The entries of a directory with their kinds, in the order of their names; none if it does not exist.
///
/// # Errors
/// What the file system reports.
pub fn list(data_dir: &Path) -> io::Result<Vec<(PathBuf, Entry)>> {
    let mut paths = match fs::read_dir(data_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?
            .map(|it| Ok(it?.path()))
            .collect::<io::Result<_>>()?,
    };
    paths.cold_sort();
    let with_kind = |path: PathBuf| {
        let kind = Entry::of(&path);
        (path, kind)
    };
    Ok(paths.into_iter().map(with_kind).collect())
}
