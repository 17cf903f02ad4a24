//! Converts the node id, services, checks and tokens in a Consul agent's data directory to curia's files.
//!
//! Everything is read and converted before the first file is written. An interrupted import can be repeated.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    time::Duration,
};

use curia_collections::{ColdSort, Collect};
use curia_config::{acl::Secret, security::KEY_FILE};
use curia_io::{Dir, Disk, owned_dir::replace_file, private};
use curia_state::records::catalog::SERF_HEALTH;
use serde_json::{Map, Value, json};

use crate::{
    local::{
        CheckDefinition, NODE_MAINTENANCE, Place, SERVICE_MAINTENANCE, ServiceDefinition, Status,
        check_document,
    },
    tokens::{self, TokenKind},
};

const NODE_ID: &str = "node-id";
/// The file that marks an import in progress. No agent starts on a directory that has it.
pub const UNFINISHED: &str = "import-unfinished";
/// The expiry of a status that lasts for a whole TTL from the agent's start.
const WHOLE_TTL: i64 = i64::MAX;

/// The fields of Consul's `NodeService` and `CheckType` that a registration has under the same name.
const SERVICE_FIELDS: &str = "Kind ID Tags Address Port Ports SocketPath TaggedAddresses Meta Weights \
                              EnableTagOverride Proxy Connect Locality";
const CHECK_FIELDS: &str = "HTTP Header Method Body DisableRedirects TCP TCPUseTLS UDP GRPC GRPCUseTLS H2PING \
    OSService DockerContainerID AliasNode AliasService TLSServerName TLSSkipVerify Interval Timeout TTL \
    SuccessBeforePassing FailuresBeforeWarning FailuresBeforeCritical DeregisterCriticalServiceAfter OutputMaxSize";

/// Converts one of Consul's files.
type Convert = fn(&mut Imported, &Value) -> Result<(), String>;

/// The conversion for each of [`Place::FOLDERS`].
const CONVERSIONS: [Convert; 3] = [Imported::service, Imported::check, Imported::status];

/// The files that one file of each of [`Place::FOLDERS`] is converted to, by their paths. Invalid ones are left out.
pub fn convert(stored: [&[u8]; 3]) -> BTreeMap<String, Vec<u8>> {
    let mut imported = Imported::default();
    for (bytes, convert) in stored.into_iter().zip(CONVERSIONS) {
        let _ = serde_json::from_slice(bytes).map(|document| convert(&mut imported, &document));
    }
    imported.files
}

/// The files of a new data directory.
#[derive(Default)]
pub struct Imported {
    /// By their paths inside it.
    files: BTreeMap<String, Vec<u8>>,
    /// The ids of the services.
    pub services: BTreeSet<String>,
    /// The ids of the checks.
    pub checks: BTreeSet<String>,
    /// The checks whose status neither Consul has stored nor [`Self::add_status`] has added.
    pub polled: Vec<String>,
    /// The node that the checks name.
    pub node: String,
    /// The tokens that Consul has persisted.
    pub tokens: BTreeMap<TokenKind, Secret>,
    /// Why a file was left out.
    pub invalid: Vec<String>,
}

/// Words an error about `path`.
pub fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| match error.kind() {
        io::ErrorKind::PermissionDenied => format!(
            "{}: {error}; run this as root, or as a user who may read it",
            path.display()
        ),
        _ => format!("{}: {error}", path.display()),
    }
}

fn exists(path: &Path) -> Result<bool, String> {
    path.try_exists().map_err(at(path))
}

/// The entries of a directory; none if it does not exist.
pub fn entries(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let found = fs::read_dir(dir).and_then(|all| all.map(|it| Ok(it?.path())).collect());
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        found => found.map_err(at(dir)),
    }
}

/// The fields of `source` that are named and set. Consul stores all of them, most with a zero value.
fn set_fields(source: &Value, names: &str) -> Map<String, Value> {
    fn is_set(value: &Value) -> bool {
        match value {
            Value::Null | Value::Bool(false) => false,
            Value::Array(items) => !items.is_empty(),
            Value::Object(fields) => fields.values().any(is_set),
            value => *value != 0 && *value != "",
        }
    }
    // A key of these is the user's, also with an empty value.
    let is_kept = |name: &&str| {
        is_set(&source[*name]) || matches!(*name, "Meta" | "Header") && source[*name].is_object()
    };
    let names = names.split_whitespace().filter(is_kept);
    names
        .map(|name| (name.to_owned(), source[name].clone()))
        .collect_by_extend()
}

fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value[name].as_str().unwrap_or_default()
}

impl Imported {
    /// Reads Consul's data directory.
    pub fn read(from: &Path) -> Result<Self, String> {
        let mut imported = Self::default();
        let file = from.join(NODE_ID);
        // Consul does not store an ID that is configured.
        if exists(&file)? {
            let id = curia_encoding::read(&file).map_err(at(&file))?;
            wire::Uuid::parse(id.trim())
                .ok_or_else(|| format!("{}: it holds no node ID", file.display()))?;
            imported.files.insert(NODE_ID.to_owned(), id.trim().into());
        } else if !exists(&from.join("serf"))? && !exists(&from.join("services"))? {
            return Err(format!(
                "{} has no node-id, serf or services; give the data_dir of a Consul agent that has run",
                from.display()
            ));
        }
        for (folder, convert) in Place::FOLDERS
            .iter()
            .map(|it| from.join(it))
            .zip(CONVERSIONS)
        {
            for path in entries(&folder)? {
                // Consul skips the files that it did not finish, too.
                if !path.to_string_lossy().ends_with("tmp")
                    && path.metadata().map_err(at(&path))?.is_file()
                {
                    imported.take(&path, convert)?;
                }
            }
        }
        imported.read_tokens(from)?;
        imported.invalid.cold_sort();
        Ok(imported)
    }

    /// Reads only the tokens of that directory.
    pub fn read_tokens(&mut self, from: &Path) -> Result<(), String> {
        let file = from.join(tokens::FILE);
        match exists(&file)? {
            true => self.take(&file, Self::tokens),
            false => Ok(()),
        }
    }

    /// Takes the primary key of Consul's keyring as the cluster key. Returns all its keys.
    pub fn read_keyring(&mut self, from: &Path) -> Result<Vec<String>, String> {
        let file = from.join("serf/local.keyring");
        if !exists(&file)? {
            return Ok(Vec::new());
        }
        let keys: Vec<String> = serde_json::from_str(
            &curia_encoding::read(&file).map_err(at(&file))?,
        )
        .map_err(|_| {
            format!(
                "{}: it is no list of keys; move it away, and set encrypt",
                file.display()
            )
        })?;
        let primary = keys.first().map(|key| format!("{key}\n").into_bytes());
        self.files
            .extend(primary.map(|key| (KEY_FILE.to_owned(), key)));
        Ok(keys)
    }

    fn take(&mut self, file: &Path, convert: Convert) -> Result<(), String> {
        let document = serde_json::from_slice(&fs::read(file).map_err(at(file))?);
        let converted = (document.map_err(|error| format!("it is not JSON: {error}")))
            .and_then(|it| convert(self, &it));
        self.invalid.extend(
            converted
                .err()
                .map(|why| format!("{}: {why}", file.display())),
        );
        Ok(())
    }

    fn put(&mut self, place: &Place, mut document: Value) {
        document["Version"] = 1.into();
        self.files.insert(place.path(), document.to_string().into());
    }

    fn service(&mut self, stored: &Value) -> Result<(), String> {
        let mut service = Value::Object(set_fields(&stored["Service"], SERVICE_FIELDS));
        service["Name"] = text(&stored["Service"], "Service").into();
        service["Token"] = text(stored, "Token").into();
        let named = |why| format!("service {:?}: {why}", text(&service, "ID"));
        let id = ServiceDefinition::from_value(&service).map_err(named)?.id;
        self.put(&Place::Service(id.clone()), json!({"Service": service}));
        self.services.insert(id);
        Ok(())
    }

    fn check(&mut self, stored: &Value) -> Result<(), String> {
        let (row, kind) = (&stored["Check"], &stored["ChkType"]);
        let id = text(row, "CheckID").to_owned();
        let mut check = Value::Object(set_fields(kind, CHECK_FIELDS));
        for name in ["Name", "Notes", "ServiceID", "Status"] {
            check[name] = text(row, name).into();
        }
        (check["ID"], check["Token"]) = (id.clone().into(), text(stored, "Token").into());
        if let Some(args) = set_fields(kind, "ScriptArgs").remove("ScriptArgs") {
            check["Args"] = args;
        }
        // Its default is true, so `false` must not be left out.
        check["H2PingUseTLS"] = kind["H2PingUseTLS"].clone();
        let document = if id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE) {
            check["Type"] = "maintenance".into();
            json!({"Check": check})
        } else {
            let definition = CheckDefinition::from_value(&check).map_err(|why| {
                let judged = match text(row, "ServiceID") {
                    "" => "the node".to_owned(),
                    service => format!("service {service:?}"),
                };
                format!("check {id:?}: {why}; without this check, {judged} counts as healthy unless another one fails")
            })?;
            self.polled
                .extend(check["TTL"].is_null().then(|| id.clone()));
            check_document(&definition)
        };
        text(row, "Node").clone_into(&mut self.node);
        self.put(&Place::Check(id.clone()), document);
        self.checks.insert(id);
        Ok(())
    }

    /// Also of the checks in configuration files.
    fn status(&mut self, stored: &Value) -> Result<(), String> {
        let id = text(stored, "CheckID");
        let expires_s = stored["Expires"].as_u64().ok_or("it has no Expires")?;
        Status::parse(text(stored, "Status"))
            .ok_or("its Status is not passing, warning or critical")?;
        let status = json!({
            "CheckID": id, "Status": text(stored, "Status"), "Output": text(stored, "Output"),
            "Expires": expires_s.saturating_mul(1000),
        });
        self.put(&Place::Status(id.to_owned()), status);
        Ok(())
    }

    fn tokens(&mut self, stored: &Value) -> Result<(), String> {
        let mut all = BTreeMap::new();
        for (name, secret) in stored.as_object().ok_or("it is no JSON object")? {
            let kind =
                TokenKind::parse(name).ok_or_else(|| format!("curia has no token {name:?}"))?;
            let secret = secret.as_str().ok_or("a token is no text")?;
            all.insert(kind, Secret::new(secret.to_owned()));
        }
        (self.files).insert(tokens::FILE.to_owned(), tokens::encode(&all));
        self.tokens = all;
        Ok(())
    }

    /// The node id, unless Consul has it in its configuration.
    pub fn node_id(&self) -> Option<String> {
        let id = self.files.get(NODE_ID)?;
        Some(String::from_utf8_lossy(id).to_lowercase())
    }

    /// Takes a check's status from the catalog, unless Consul has stored one.
    pub fn add_status(&mut self, id: &str, status: &str, output: &str) {
        self.polled.retain(|polled| polled != id);
        let place = Place::Status(id.to_owned());
        if id != SERF_HEALTH && !self.files.contains_key(&place.path()) {
            // Consul shows any word that a configuration file has given.
            let status = Status::parse(status).unwrap_or_default().as_str();
            let status =
                json!({"CheckID": id, "Status": status, "Output": output, "Expires": WHOLE_TTL});
            self.put(&place, status);
        }
    }

    /// Gives a whole TTL to each status that has not expired at `now`, since 1970.
    pub fn restart_ttls(&mut self, now: Duration) {
        let folder = Place::FOLDERS[2];
        for (_, bytes) in (self.files.iter_mut()).filter(|(path, _)| path.starts_with(folder)) {
            let mut status: Value = serde_json::from_slice(bytes).unwrap_or_default();
            // Consul rounds the expiry down to a second.
            if status["Expires"].as_u64() >= Some(now.as_secs() * 1000) {
                status["Expires"] = WHOLE_TTL.into();
                *bytes = status.to_string().into();
            }
        }
    }

    /// Writes the files, in place of those of an earlier import.
    pub fn write(&self, to: &Path) -> io::Result<()> {
        private::create_dir(to)?;
        replace_file(to, UNFINISHED, b"")?;
        // What an interrupted import has left.
        let folders = ["services", "checks"].map(|it| fs::remove_dir_all(to.join(it)));
        let files = [NODE_ID, tokens::FILE].map(|it| fs::remove_file(to.join(it)));
        for removed in folders.into_iter().chain(files) {
            match removed {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                removed => removed?,
            }
        }
        for (path, bytes) in &self.files {
            replace_file(to, path, bytes)?;
        }
        Dir::open(to)?.remove(UNFINISHED)
    }

    /// As [`Self::write`], but touches only the files that differ, so that a standby can repeat it while it holds
    /// requests. The caller owns `to`, and starts no agent there unless this has succeeded.
    pub fn update(&self, to: &Path) -> io::Result<()> {
        let mut present = vec![to.join(NODE_ID), to.join(tokens::FILE)];
        for folder in Place::FOLDERS.map(|it| to.join(it)) {
            private::create_dir(&folder)?;
            for entry in fs::read_dir(folder)? {
                present.push(entry?.path());
            }
        }
        // Release 0.4 marks the imports of a standby.
        present.push(to.join(UNFINISHED));
        let wanted = self.files.keys().map(|path| to.join(path)).collect_set();
        for path in present {
            if !wanted.contains(&path) && path.is_file() {
                fs::remove_file(path)?;
            }
        }
        for (path, bytes) in &self.files {
            if fs::read(to.join(path)).ok().as_ref() != Some(bytes) {
                replace_own(to, path, bytes)?;
            }
        }
        let [services, checks, _] = Place::FOLDERS;
        [services, checks, ""]
            .iter()
            .try_for_each(|folder| File::open(to.join(folder))?.sync_all())
    }

    /// Writes the statuses that `to` lacks, after [`Self::update`].
    pub fn complete(&self, to: &Path) -> io::Result<()> {
        private::create_dir(&to.join(Place::FOLDERS[2]))?;
        let mut missing = (self.files.iter()).filter(|(path, _)| !to.join(path).exists());
        missing.try_for_each(|(path, bytes)| replace_own(to, path, bytes))
    }
}

/// Replaces a file, and leaves its folder to be flushed. A status is not flushed, as the agent does not flush it.
fn replace_own(to: &Path, path: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = to.join(format!("{path}.tmp"));
    let mut options = File::options();
    options.write(true).create(true).truncate(true);
    let mut file = options.mode(private::FILE_MODE).open(&temporary)?;
    file.write_all(bytes)?;
    if !path.starts_with(Place::FOLDERS[2]) {
        file.sync_all()?;
    }
    fs::rename(temporary, to.join(path))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    fn services(ports: &[(&str, u16)]) -> Imported {
        let mut imported = Imported::default();
        for (id, port) in ports {
            let stored = json!({"Service": {"ID": id, "Service": id, "Port": port}});
            imported.service(&stored).unwrap();
        }
        imported
    }

    #[test]
    fn an_unknown_status_is_imported_as_critical() {
        let [unknown, critical] = ["failing", "critical"].map(|status| {
            let mut imported = Imported::default();
            imported.add_status("c", status, "");
            imported.files
        });
        assert_eq!(unknown, critical);
    }

    #[test]
    fn an_update_touches_only_what_has_changed() {
        let dir = tempfile::tempdir().unwrap();
        let file = |id: &str| dir.path().join(Place::Service(id.into()).path());
        let inode = |id| fs::metadata(file(id)).map(|it| it.ino()).ok();
        let first = services(&[("kept", 1), ("changed", 1), ("gone", 1)]);
        first.update(dir.path()).unwrap();
        fs::write(dir.path().join(UNFINISHED), "").unwrap();
        // The link keeps the number of the inode from being used again.
        fs::hard_link(file("kept"), dir.path().join("link")).unwrap();
        let kept = inode("kept").unwrap();

        let second = services(&[("kept", 1), ("changed", 2), ("new", 1)]);
        second.update(dir.path()).unwrap();
        assert_eq!((inode("kept"), inode("gone")), (Some(kept), None));
        for (path, bytes) in &second.files {
            assert_eq!(fs::read(dir.path().join(path)).unwrap(), *bytes);
        }
        assert!(!dir.path().join(UNFINISHED).exists());
    }
}
