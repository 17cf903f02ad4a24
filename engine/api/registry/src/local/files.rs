//! The format of persisted registrations in the data directory.
//!
//! As in Consul, each is a small JSON file, so that an operator can read or remove one:
//!
//! ```text
//! <data-dir>/services/<name>       {"Version":1,"Service":{…}}   a service, without its checks
//! <data-dir>/checks/<name>         {"Version":1,"Check":{…}}     a check of a service or the node
//! <data-dir>/checks/state/<name>   {"Version":1,"CheckID":…,"Status":…,"Output":…,"Expires":…}
//!
//! <name>    32 hexadecimal digits: XXH3-128 of the id, since an id may be any text of any length
//! Expires   ms since 1970 when a TTL check turns critical; absent for others
//! ```
//!
//! Definitions are written with Consul's field names and read by the parser for client requests, so a file is
//! validated like a request, except for what earlier versions accepted. Golden files of all three kinds are
//! in `engine/api/registry/golden/agent`. A later format has another version number, and the error for such a
//! file names it.
//!
//! A file of release 0.9 has the definition of a UDP, H2PING or remote alias check in `"Definition"`, which takes precedence.
//!
//! Only registrations by clients are persisted. Configuration files are applied at each start, before these
//! files are read, so what clients added to a configured service (a check, maintenance, a status) finds that
//! service. If both define the same id, the configuration wins and the file is deleted. A file that belongs
//! to a service or check that no longer exists is deleted too.

use curia_definitions::registration::render::{stored_check, stored_service};
use serde_json::{Value, json};
use wire::texts;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::{
    AgentError, CheckDefinition, CheckKind, Local, Origin, ServiceDefinition, Status,
    state::maintenance,
};

/// Version of the files' contents.
const VERSION: u64 = 1;

/// One file.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    /// Of the service with this id.
    Service(String),
    /// Of the check with this id.
    Check(String),
    /// Of a check's last status.
    Status(String),
}

/// Something registered, as far as the catalog goes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// The service with this id.
    Service(String),
    /// The check with this id.
    Check(String),
}

impl Place {
    /// Folders inside the data directory, in the order in which they must be read.
    pub const FOLDERS: [&str; 3] = ["services", "checks", "checks/state"];

    /// Path inside the data directory.
    pub fn path(&self) -> String {
        let (folder, id) = match self {
            Self::Service(id) => (Self::FOLDERS[0], id),
            Self::Check(id) => (Self::FOLDERS[1], id),
            Self::Status(id) => (Self::FOLDERS[2], id),
        };
        format!("{folder}/{:032x}", xxh3_128(id.as_bytes()))
    }
}

/// What a file is to hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// Which file.
    pub place: Place,
    /// Its contents; `None` if there is to be none.
    pub bytes: Option<Vec<u8>>,
    /// Whether it must be on disk before anyone is answered.
    pub kept: Kept,
}

/// How well a file is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    /// A promise: flushed before the answer.
    Durably,
    /// A convenience: a check's status. Losing the last of it in a power failure costs a check one
    /// interval of its status, and keeping it durably would cost a flush for each sign of life.
    Loosely,
}

/// Why a file could not be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// Not what this version writes.
    #[error("it is not a registration: {0}")]
    Garbled(String),
    /// Written by a later version.
    #[error("it has version {0}, this build reads version {VERSION}")]
    Version(u64),
    /// It says something that cannot be registered.
    #[error("{0}")]
    Refused(#[from] AgentError),
}

impl Local {
    /// The files that have changed, as they are to be now. Each is returned once, or again after
    /// [`not_written`](Self::not_written).
    pub fn take_dirty(&mut self, now_ms: u64, unix_ms: u64) -> Vec<Stored> {
        let places = std::mem::take(&mut self.dirty);
        places
            .into_iter()
            .map(|place| Stored {
                bytes: self.contents(&place, now_ms, unix_ms),
                kept: match place {
                    Place::Status(_) => Kept::Loosely,
                    _ => Kept::Durably,
                },
                place,
            })
            .collect()
    }

    /// Whether a registration waits for its file.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// These files could not be written, and are to be tried again.
    pub fn not_written(&mut self, places: impl IntoIterator<Item = Place>) {
        self.dirty.extend(places);
    }

    fn contents(&self, place: &Place, now_ms: u64, unix_ms: u64) -> Option<Vec<u8>> {
        let document = match place {
            Place::Service(id) => {
                let service = self.services.get(id)?;
                let kept = service.origin == Origin::Client;
                kept.then(
                    || json!({"Version": VERSION, "Service": stored_service(&service.definition)}),
                )?
            }
            Place::Check(id) => {
                let check = self.checks.get(id)?;
                let kept = check.origin == Origin::Client;
                kept.then(|| check_document(&check.definition))?
            }
            Place::Status(id) => {
                let check = self.checks.get(id)?;
                let mut document = json!({
                    "Version": VERSION,
                    "CheckID": id,
                    "Status": check.status.as_str(),
                    "Output": check.output,
                });
                if let Some(deadline_ms) = check.deadline_ms {
                    let left_ms = deadline_ms.saturating_sub(now_ms);
                    document["Expires"] = json!(unix_ms + left_ms);
                }
                document
            }
        };
        Some(document.to_string().into_bytes())
    }

    /// Takes in a file of the folder with this position in [`Place::FOLDERS`], as a server does at
    /// its start. Services come first, then checks, then their statuses. A file that has become
    /// needless is taken for one that has changed, and goes with the next writing.
    ///
    /// # Errors
    /// Whatever is wrong with it; nothing has changed then.
    pub fn load(
        &mut self,
        folder: usize,
        bytes: &[u8],
        now_ms: u64,
        unix_ms: u64,
    ) -> Result<(), FileError> {
        let document: Value =
            serde_json::from_slice(bytes).map_err(|error| FileError::Garbled(error.to_string()))?;
        match document["Version"].as_u64() {
            Some(VERSION) => {}
            Some(version) => return Err(FileError::Version(version)),
            None => return Err(FileError::Garbled("no version".into())),
        }
        // What was just read need not be written, and the catalog is read anyway.
        let written = match folder {
            0 => self.load_service(&document, now_ms)?,
            1 => self.load_check(&document, now_ms)?,
            _ => self.load_status(&document, now_ms, unix_ms)?,
        };
        if let Some(place) = written {
            self.dirty.remove(&place);
        }
        self.take_unsynced();
        Ok(())
    }

    /// A file could not be read: from now on what seems to belong to nothing may belong to it.
    pub fn keep_orphans(&mut self) {
        self.orphans_stay = true;
    }

    /// What belongs to nothing any more goes with the next writing, unless it may be needed again.
    fn orphan(&mut self, place: Place, why: AgentError) -> Result<Option<Place>, FileError> {
        if self.orphans_stay {
            return Err(why.into());
        }
        self.dirty.insert(place);
        Ok(None)
    }

    /// The file's place, unless it has become needless.
    fn load_service(&mut self, document: &Value, now_ms: u64) -> Result<Option<Place>, FileError> {
        let service = ServiceDefinition::from_value(&document["Service"])?;
        let place = Place::Service(service.id.clone());
        let known = self.services.get(&service.id);
        if known.is_some_and(|known| known.origin == Origin::Configuration) {
            self.dirty.insert(place);
            return Ok(None);
        }
        self.register_service(now_ms, service, Origin::Client, false)?;
        Ok(Some(place))
    }

    fn load_check(&mut self, document: &Value, now_ms: u64) -> Result<Option<Place>, FileError> {
        let check = document.get("Definition").unwrap_or(&document["Check"]);
        let kind = check["Type"].as_str();
        let check = match kind == Some(CheckKind::Maintenance.name()) {
            true => maintenance_from(check)?,
            false => CheckDefinition::from_value(check)?,
        };
        let place = Place::Check(check.id.clone());
        let known = self.checks.get(&check.id);
        if known.is_some_and(|known| known.origin == Origin::Configuration) {
            self.dirty.insert(place);
            return Ok(None);
        }
        let service = &check.service_id;
        if !service.is_empty() && !self.services.contains_key(service) {
            let why = AgentError::NoSuchService(service.clone());
            return self.orphan(place, why);
        }
        self.register_check(now_ms, check, Origin::Client)?;
        Ok(Some(place))
    }

    fn load_status(
        &mut self,
        document: &Value,
        now_ms: u64,
        unix_ms: u64,
    ) -> Result<Option<Place>, FileError> {
        let text = |name: &str| {
            let text = document[name].as_str();
            text.ok_or_else(|| FileError::Garbled(format!("no {name}")))
        };
        let (id, output) = (text("CheckID")?, text("Output")?);
        let status = Status::parse(text("Status")?)
            .ok_or_else(|| FileError::Garbled("an unknown status".into()))?;
        let place = Place::Status(id.to_owned());
        let Some(check) = self.checks.get_mut(id) else {
            return self.orphan(place, AgentError::UnknownCheck(id.to_owned()));
        };
        let mut found = (status, output.to_owned());
        if let CheckKind::Ttl { ttl_ns } = check.definition.kind {
            let left_ms = document["Expires"]
                .as_u64()
                .map(|at| at.saturating_sub(unix_ms));
            let deadline_ms = match left_ms {
                // A clock that was set back does not make a check live longer than its TTL.
                Some(left_ms @ 1..) => Some(now_ms + left_ms.min(ttl_ns.div_ceil(1_000_000))),
                _ => None,
            };
            let before = std::mem::replace(&mut check.deadline_ms, deadline_ms);
            self.timers.set(id, before, deadline_ms);
            if deadline_ms.is_none() && found.0 != Status::Critical {
                found = (Status::Critical, texts::TTL_EXPIRED.to_owned());
            }
        }
        self.set_status(now_ms, id, found.0, found.1);
        Ok(Some(place))
    }
}

/// The contents of a check's file.
pub(crate) fn check_document(check: &CheckDefinition) -> Value {
    json!({"Version": VERSION, "Check": stored_check(check)})
}

fn maintenance_from(check: &Value) -> Result<CheckDefinition, FileError> {
    let text = |name: &str| {
        let text = check[name].as_str().map(str::to_owned);
        text.ok_or_else(|| FileError::Garbled(format!("no {name}")))
    };
    Ok(CheckDefinition {
        name: text("Name")?,
        service_id: text("ServiceID")?,
        token: text("Token")?,
        ..maintenance(text("ID")?, &text("Notes")?, "")
    })
}

/// Hash of a document, as `X-Consul-ContentHash` has it.
pub fn content_hash(document: &[u8]) -> String {
    format!("{:016x}", xxh3_64(document))
}
