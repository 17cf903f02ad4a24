//! `curia import-agent`: copies an agent's node id, services, checks and tokens out of Consul's data directory.
//!
//! Everything is read and converted before the first file is written. An interrupted import can be repeated.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use clap::Args;
use curia_config::acl::Secret;
use curia_io::{Dir, Disk, private};
use curia_registry::{
    local::{
        CheckDefinition, NODE_MAINTENANCE, Place, SERVICE_MAINTENANCE, ServiceDefinition, Status,
    },
    tokens::{self, TokenKind},
};
use curia_state::records::catalog::SERF_HEALTH;
use serde_json::{Map, Value, json};

use super::owned_dir::replace_file;
use crate::{
    client::{Client, flags::ClientFlags, pair, path_of},
    error::CliError,
    format::output::say,
};

const NODE_ID: &str = "node-id";
/// The file that marks an import in progress. No agent starts on a directory that has it.
const UNFINISHED: &str = "import-unfinished";

/// The fields of Consul's `NodeService` and `CheckType` that a registration has under the same name.
const SERVICE_FIELDS: &str = "Kind ID Tags Address Port SocketPath TaggedAddresses Meta Weights \
                              EnableTagOverride Proxy Connect Locality";
const CHECK_FIELDS: &str = "HTTP Header Method Body DisableRedirects TCP TCPUseTLS UDP GRPC GRPCUseTLS H2PING \
    OSService DockerContainerID AliasNode AliasService TLSServerName TLSSkipVerify Interval Timeout TTL \
    SuccessBeforePassing FailuresBeforeWarning FailuresBeforeCritical DeregisterCriticalServiceAfter OutputMaxSize";

/// Copies an agent's node ID, services, checks and tokens from Consul's data directory into a new one.
///
///   curia import-agent -http-addr=10.0.0.1:8500 /opt/consul /var/lib/curia
///
/// Stop Consul's agent first; its directory is only read. Consul stores the status of TTL checks alone.
/// The others take theirs from the catalog at -http-addr, a curia server that has restored Consul's
/// snapshot. Without that, they start as they did in Consul, by default critical.
///
/// Run it as root: the new files are given to the owner of DATA_DIR.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ImportAgent {
    /// Consul's data directory
    #[arg(value_name = "CONSUL_DATA_DIR")]
    from: PathBuf,
    /// curia's data directory, which must be new or empty
    #[arg(value_name = "DATA_DIR")]
    to: PathBuf,
    /// The agent's node name, if node_id is in Consul's configuration; by default the host name
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Leaves out what curia cannot register, instead of writing nothing
    #[arg(long)]
    skip_invalid: bool,
    #[command(flatten)]
    client: ClientFlags,
}

/// Converts one of Consul's files.
type Convert = fn(&mut Imported, &Value) -> Result<(), String>;

/// The conversion for each of [`Place::FOLDERS`].
const CONVERSIONS: [Convert; 3] = [Imported::service, Imported::check, Imported::status];

/// The files that one file of each of [`Place::FOLDERS`] is converted to, by their paths. Invalid ones are left out.
pub(crate) fn convert(stored: [&[u8]; 3]) -> BTreeMap<String, Vec<u8>> {
    let mut imported = Imported::default();
    for (bytes, convert) in stored.into_iter().zip(CONVERSIONS) {
        let _ = serde_json::from_slice(bytes).map(|document| convert(&mut imported, &document));
    }
    imported.files
}

/// The files of a new data directory.
#[derive(Default)]
struct Imported {
    /// By their paths inside it.
    files: BTreeMap<String, Vec<u8>>,
    services: usize,
    checks: BTreeSet<String>,
    /// The checks whose status Consul does not store, and their node.
    polled: Vec<String>,
    node: String,
    /// Why a file was left out.
    invalid: Vec<String>,
}

pub(crate) fn run(flags: &ImportAgent) -> Result<(), CliError> {
    import(flags).map_err(|why| CliError(format!("Error importing the agent: {why}")))
}

fn import(flags: &ImportAgent) -> Result<(), String> {
    let (from, to) = (&flags.from, &flags.to);
    check_target(from, to)?;
    let mut imported = Imported::read(from)?;
    if !imported.invalid.is_empty() && !flags.skip_invalid {
        let all = imported.invalid.join("\n  ");
        return Err(format!(
            "nothing was written; to leave these out, add -skip-invalid:\n  {all}"
        ));
    }
    for why in &imported.invalid {
        eprintln!("Warning: left out {why}");
    }
    if let Err(CliError(why)) = imported.take_statuses(flags) {
        eprintln!(
            "Warning: checks other than TTL checks keep their initial status until their first run: {why}; to avoid \
             that, name a curia server with -http-addr, this node with -node, and a token that may read it"
        );
    }
    (imported.write(to)).map_err(|error| {
        format!(
            "{}: {error}; correct that and repeat the command",
            to.display()
        )
    })?;
    let (services, checks) = (imported.services, imported.checks.len());
    let (what, advice) = match imported.files.contains_key(NODE_ID) {
        true => ("the node ID", ""),
        false => (
            "the agent",
            "\nConsul has stored no node ID; keep node_id in the configuration",
        ),
    };
    let mut done = format!(
        "Imported {what} into {}, with services={services} checks={checks}{advice}",
        to.display()
    );
    if fs::metadata(to).is_ok_and(|it| it.uid() == 0) {
        done += "\nThe directory is root's; if the agent runs as another user, change that with chown -R";
    }
    if imported.files.contains_key(tokens::FILE) {
        done += "\nImported the agent's tokens; curia uses them with acl.enable_token_persistence = true";
    }
    say(done).map_err(|CliError(why)| why)
}

fn at(path: &Path) -> impl Fn(io::Error) -> String {
    move |error| match error.kind() {
        io::ErrorKind::PermissionDenied => format!("{}: {error}; run this as root", path.display()),
        _ => format!("{}: {error}", path.display()),
    }
}

fn exists(path: &Path) -> Result<bool, String> {
    path.try_exists().map_err(at(path))
}

/// The entries of a directory; none if it does not exist.
fn entries(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let found = fs::read_dir(dir).and_then(|all| all.map(|it| Ok(it?.path())).collect());
    match found {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        found => found.map_err(at(dir)),
    }
}

fn check_target(from: &Path, to: &Path) -> Result<(), String> {
    let (from, absolute) = (
        from.canonicalize().map_err(at(from))?,
        std::path::absolute(to).map_err(at(to))?,
    );
    let mut existing = absolute.ancestors().filter_map(|it| it.canonicalize().ok());
    if existing.next().is_some_and(|it| it.starts_with(&from)) {
        return Err(format!(
            "{} lies in Consul's data directory; choose another",
            to.display()
        ));
    }
    let is_other =
        |it: &PathBuf| !it.ends_with("lost+found") && !it.ends_with(format!("{UNFINISHED}.tmp"));
    match entries(to)?.iter().any(is_other) && !exists(&to.join(UNFINISHED))? {
        true => Err(format!(
            "{} is not empty; choose a new directory",
            to.display()
        )),
        false => Ok(()),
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
        .collect()
}

fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value[name].as_str().unwrap_or_default()
}

impl Imported {
    fn read(from: &Path) -> Result<Self, String> {
        let mut imported = Self::default();
        let file = from.join(NODE_ID);
        // Consul does not store an ID that is configured.
        if exists(&file)? {
            let id = fs::read_to_string(&file).map_err(at(&file))?;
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
        let file = from.join(tokens::FILE);
        if exists(&file)? {
            imported.take(&file, Self::tokens)?;
        }
        imported.invalid.sort();
        Ok(imported)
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
        self.put(&Place::Service(id), json!({"Service": service}));
        self.services += 1;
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
        if id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE) {
            check["Type"] = "maintenance".into();
        } else {
            CheckDefinition::from_value(&check).map_err(|why| format!("check {id:?}: {why}"))?;
            self.polled
                .extend(check["TTL"].is_null().then(|| id.clone()));
        }
        text(row, "Node").clone_into(&mut self.node);
        self.put(&Place::Check(id.clone()), json!({"Check": check}));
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
        Ok(())
    }

    /// The name of the agent's node: by its ID in the catalog, from a stored check, or Consul's default.
    fn node_name(&self, client: &Client) -> Result<String, CliError> {
        if let Some(id) = self.files.get(NODE_ID) {
            let filter = format!("ID == {:?}", String::from_utf8_lossy(id).to_lowercase());
            let query = ["stale".to_owned(), pair("filter", &filter)];
            let nodes: Value = client.get("/v1/catalog/nodes", &query)?.json()?;
            if let Some(name) = nodes[0]["Node"].as_str() {
                return Ok(name.to_owned());
            }
        }
        if !self.node.is_empty() {
            return Ok(self.node.clone());
        }
        let host = fs::read_to_string("/proc/sys/kernel/hostname");
        let host = host.map_err(|error| CliError(format!("cannot read the host name: {error}")))?;
        Ok(host.trim().to_owned())
    }

    /// Takes each status that Consul has not stored from the catalog, which also has the checks of configuration files.
    fn take_statuses(&mut self, flags: &ImportAgent) -> Result<(), CliError> {
        let client = Client::new(&flags.client)?;
        let node = flags
            .node
            .clone()
            .map_or_else(|| self.node_name(&client), Ok)?;
        let reply = client.get(&path_of("/v1/health/node", &node), &["stale".to_owned()])?;
        let rows: Vec<Value> = reply.json()?;
        for row in &rows {
            let id = text(row, "CheckID");
            self.polled.retain(|polled| polled != id);
            let place = Place::Status(id.to_owned());
            if id != SERF_HEALTH && !self.files.contains_key(&place.path()) {
                // A TTL check that was never updated starts with its whole TTL.
                let status = json!({"CheckID": id, "Status": row["Status"], "Output": text(row, "Output"), "Expires": i64::MAX});
                self.put(&place, status);
            }
        }
        match (&rows[..], &self.polled[..]) {
            ([], _) => Err(CliError(format!("the catalog shows no node {node:?}"))),
            (_, []) => Ok(()),
            (_, missing) => Err(CliError(format!("the catalog does not show {missing:?}"))),
        }
    }

    fn write(&self, to: &Path) -> io::Result<()> {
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
}
