//! The file `left.json`, which records that a server has left its cluster by its own request.
//!
//! A removed Raft id never returns. A server that is to rejoin at its next start takes a new one, and needs this
//! file to find its cluster, and to know that it must not bootstrap or join another. Its old data stays until it
//! has been admitted.

use std::{fs, io, path::Path};

use curia_io::{Dir, replace_file};
use serde::{Deserialize, Serialize};
use wire::{ClusterId, Hello};

use crate::{FileError, identity::Identity};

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
    /// The cluster that it left, canonical text. Up to release 0.5 only the identity has it.
    #[serde(default)]
    pub cluster_id: Option<String>,
}

/// Whether a server that has left joins again when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejoin {
    /// It looks for its cluster.
    AtOnce,
    /// It waits for `curia join`.
    OnJoin,
    /// It stays out.
    Never,
}

/// The refusal of a server that belongs to another cluster than the one that this server has left.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "server {name} at {address} belongs to cluster {cluster_id}, but this server has left cluster {left}, rejoins only \
     that one and keeps its data; to join the other, stop it and move its data directory aside"
)]
pub struct OtherCluster {
    name: String,
    address: String,
    cluster_id: ClusterId,
    left: String,
}

impl Departure {
    /// What a start with this configuration does.
    pub fn next_start(&self, rejoin_after_leave: Option<bool>, has_retry_join: bool) -> Rejoin {
        match rejoin_after_leave {
            _ if self.rejoin => Rejoin::AtOnce,
            Some(true) => Rejoin::AtOnce,
            Some(false) => Rejoin::Never,
            None if has_retry_join => Rejoin::AtOnce,
            None => Rejoin::OnJoin,
        }
    }

    /// Refuses a member of another cluster, whose data would replace this server's.
    pub fn check_cluster(&self, theirs: &Hello) -> Result<(), OtherCluster> {
        match &self.cluster_id {
            Some(left) if theirs.has_state && theirs.cluster_id.to_string() != *left => {
                Err(OtherCluster {
                    name: theirs.name.clone(),
                    address: theirs.address.clone(),
                    cluster_id: theirs.cluster_id,
                    left: left.clone(),
                })
            }
            _ => Ok(()),
        }
    }

    /// Writes the file, durably.
    pub fn write(&self, data_dir: &Path) -> Result<(), FileError> {
        let json = serde_json::to_vec_pretty(self).expect("a departure is plain data");
        let written = Dir::open(data_dir).and_then(|dir| replace_file(&dir, FILE, &json));
        written.map_err(|error| failed(data_dir, error))
    }

    /// Reads the file. `None` if there is none, or if the server has joined a cluster since.
    pub fn read(data_dir: &Path, identity: &Identity) -> Result<Option<Self>, FileError> {
        let json = match fs::read(data_dir.join(FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(|error| failed(data_dir, error))?,
        };
        let mut departure: Self = serde_json::from_slice(&json)
            .map_err(|error| FileError::Damaged(data_dir.join(FILE), error))?;
        departure.cluster_id = departure.cluster_id.or_else(|| identity.cluster_id.clone());
        let applies = departure.raft_id == identity.raft_id || identity.cluster_id.is_none();
        Ok(applies.then_some(departure))
    }

    /// Removes the file, if there is one.
    pub fn remove(data_dir: &Path) -> Result<(), FileError> {
        match fs::remove_file(data_dir.join(FILE)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed(data_dir, error)),
            _ => Ok(()),
        }
    }
}

fn failed(data_dir: &Path, error: io::Error) -> FileError {
    FileError::Io(data_dir.join(FILE), error)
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
        assert_eq!(Departure::read(dir.path(), &old).unwrap(), None);
        let departure = Departure {
            raft_id: old.raft_id,
            rejoin: true,
            peers: vec!["10.0.0.1:8300".to_owned()],
            cluster_id: old.cluster_id.clone(),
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

    #[test]
    fn the_file_of_release_0_5_admits_only_the_cluster_of_the_identity() {
        let dir = tempfile::tempdir().unwrap();
        let mut data = DataDir::open(dir.path(), None, "dc1", 1).unwrap();
        data.join_cluster(Uuid([1; 16]), b"old").unwrap();
        let raft_id = data.identity().raft_id;
        let json = format!(r#"{{"raft_id": {raft_id}, "rejoin": false, "peers": []}}"#);
        fs::write(dir.path().join(FILE), json).unwrap();
        let departure = Departure::read(dir.path(), data.identity())
            .unwrap()
            .unwrap();
        for (byte, has_state, is_admitted) in [(1, true, true), (2, true, false), (0, false, true)]
        {
            let hello = Hello {
                cluster_id: Uuid([byte; 16]),
                has_state,
                ..Hello::default()
            };
            assert_eq!(departure.check_cluster(&hello).is_ok(), is_admitted);
        }
    }

    #[test]
    fn the_next_start_follows_the_signal_then_the_key_then_retry_join() {
        for (rejoin, key, has_retry_join, expected) in [
            (true, Some(false), false, Rejoin::AtOnce),
            (false, Some(true), false, Rejoin::AtOnce),
            (false, Some(false), true, Rejoin::Never),
            (false, None, true, Rejoin::AtOnce),
            (false, None, false, Rejoin::OnJoin),
        ] {
            let departure = Departure {
                raft_id: 1,
                rejoin,
                peers: Vec::new(),
                cluster_id: None,
            };
            assert_eq!(departure.next_start(key, has_retry_join), expected);
        }
    }
}
