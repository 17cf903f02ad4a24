//! The file `left.json`, which records that a server has left its cluster by its own request.
//!
//! A removed Raft id never returns. A server that is to rejoin at its next start takes a new one, and needs this
//! file to find its cluster, and to know that it must not bootstrap another. Its old data stays until it has been
//! admitted.

use std::{fs, io, path::Path};

use curia_io::{Dir, replace_file};
use serde::{Deserialize, Serialize};

use crate::identity::Identity;

const FILE: &str = "left.json";

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Departure {
    /// The Raft id that left.
    pub raft_id: u64,
    /// Whether the next start joins again, whatever `rejoin_after_leave` says.
    pub rejoin: bool,
    /// Server addresses of the remaining members.
    pub peers: Vec<String>,
}

impl Departure {
    /// Writes the file, durably.
    pub fn write(&self, data_dir: &Path) -> Result<(), String> {
        let json = serde_json::to_vec_pretty(self).expect("a departure is plain data");
        let written = Dir::open(data_dir).and_then(|dir| replace_file(&dir, FILE, &json));
        written.map_err(|error| describe(data_dir, error))
    }

    /// Reads the file. `None` if there is none, or if the server has joined a cluster since.
    pub fn read(data_dir: &Path, identity: &Identity) -> Result<Option<Self>, String> {
        let json = match fs::read(data_dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| describe(data_dir, error))?,
        };
        let departure: Self = serde_json::from_slice(&json)
            .map_err(|error| describe(data_dir, format!("{error}; delete the file")))?;
        let applies = departure.raft_id == identity.raft_id || identity.cluster_id.is_none();
        Ok(applies.then_some(departure))
    }

    /// Whether there may be such a file.
    pub fn exists(data_dir: &Path) -> bool {
        data_dir.join(FILE).try_exists().unwrap_or(true)
    }

    /// Removes the file, if there is one.
    pub fn remove(data_dir: &Path) -> Result<(), String> {
        match fs::remove_file(data_dir.join(FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(describe(data_dir, error)),
            _ => Ok(()),
        }
    }
}

fn describe(data_dir: &Path, error: impl std::fmt::Display) -> String {
    format!("{}: {error}", data_dir.join(FILE).display())
}

#[cfg(test)]
mod tests {
    use wire::Uuid;

    use super::*;
    use crate::identity::DataDir;

    #[test]
    fn a_departure_applies_until_the_server_has_joined_again() {
        let dir = tempfile::tempdir().unwrap();
        let mut data = DataDir::open(dir.path(), None, "dc1", 1).unwrap();
        data.join_cluster(Uuid([1; 16]), b"old").unwrap();
        let old = data.identity().clone();
        assert_eq!(Departure::read(dir.path(), &old), Ok(None));
        let departure = Departure {
            raft_id: old.raft_id,
            rejoin: true,
            peers: vec!["10.0.0.1:8300".to_owned()],
        };
        departure.write(dir.path()).unwrap();
        let read = |data: &DataDir| Departure::read(dir.path(), data.identity()).unwrap();
        assert_eq!(read(&data).as_ref(), Some(&departure));

        data.renew().unwrap();
        assert_eq!(DataDir::peek(dir.path()).unwrap().raft_id, old.raft_id);
        assert_ne!(data.identity().raft_id, old.raft_id);
        assert_eq!(data.identity().node_id, old.node_id);
        assert_eq!(read(&data), Some(departure));
        data.join_cluster(Uuid([1; 16]), b"new").unwrap();
        assert_eq!(read(&data), None);
    }
}
