//! Finds an agent's cluster key, and the further keys that it accepts.
//!
//! The key is the first of `encrypt`, `CURIA_CLUSTER_KEY` and the file `cluster.key` in the data directory. An empty
//! value counts as absent, because an unset variable gives one.

use std::{env, fs, io, path::Path, sync::LazyLock};

use curia_config::{
    AgentConfig, DataDir,
    acl::Secret,
    security::{KEY_FILE, KEY_VARIABLE, StoredKey},
};
use curia_runtime::inherited;
use curia_tls::{KeySettings, cluster_key::ClusterKey, derived::Key};

use super::{
    check::Purpose,
    definitions::Findings,
    last_start::LastStart,
    layer::{Layer, Sourced},
    secrets::secret_in,
    server_port,
};

/// The key of a lone server that has none. It is the same at each reload, also where no data directory keeps it.
static GENERATED: LazyLock<String> = LazyLock::new(ClusterKey::generate);

/// The keys of an agent that has one.
pub(super) struct Keys {
    pub(super) primary: Key,
    /// `encrypt_accept`.
    pub(super) accepted: Vec<Key>,
    /// Where `primary` was given.
    pub(super) origin: String,
    pub(super) stored: StoredKey,
    /// The settings of the challenge; `None` for a client key.
    pub(super) proofs: Option<KeySettings>,
}

impl Keys {
    pub(super) fn is_client_key(&self) -> bool {
        matches!(self.primary, Key::Client(_))
    }
}

/// The keys of an agent whose `config` has only the TLS files so far.
pub(super) fn keys(
    layer: &Layer,
    purpose: Purpose,
    config: &AgentConfig,
    last: &LastStart,
    out: &mut Findings,
) -> Option<Keys> {
    let found = find(layer, purpose, config, out).map_err(|why| out.error(why));
    let Some(Sourced { value, origin }) = found.ok()?.or_else(|| generated(config, last)) else {
        refuse_other_keys(layer, out);
        return None;
    };
    let (StoredKey::Given(text) | StoredKey::Generated(text) | StoredKey::Elsewhere(text)) = &value
    else {
        unreachable!("a key was found");
    };
    let mut parse = |text: &str, origin: &str| match Key::parse(text) {
        Ok(Key::Client(_)) if !config.is_client => {
            out.error(format!(
                "{origin}: this is a client key, which admits no server: give a server the cluster key itself"
            ));
            None
        }
        parsed => parsed
            .map_err(|why| out.error(format!("{origin}: {why}")))
            .ok(),
    };
    let accepted = layer.texts("encrypt_accept").iter();
    let accepted: Vec<_> = accepted
        .filter_map(|key| parse(&key.value, &key.origin))
        .collect();
    let primary = parse(text.expose(), &origin)?;
    Some(Keys {
        proofs: proofs(layer, &primary, &accepted, config.is_client),
        stored: if names_key_file(layer, config) {
            StoredKey::Named
        } else {
            value
        },
        primary,
        accepted,
        origin,
    })
}

fn find(
    layer: &Layer,
    purpose: Purpose,
    config: &AgentConfig,
    out: &mut Findings,
) -> Result<Option<Sourced<StoredKey>>, String> {
    let given = |text: &str, origin: &str| {
        let key = StoredKey::Given(Secret::new(text.trim().to_owned()));
        Ok(Some(Sourced::new(key, origin)))
    };
    inherited::withhold(KEY_VARIABLE);
    let of_variable = from_variable()?;
    if let Some(Sourced { value, origin }) = layer.nonempty_text("encrypt") {
        if of_variable.is_some_and(|other| other != value.trim()) {
            let text = format!("{KEY_VARIABLE} has no effect, because {origin} gives another key");
            out.warnings.ignore(KEY_VARIABLE, text);
        }
        if layer.has_key_source {
            let key = StoredKey::Elsewhere(Secret::new(value.to_owned()));
            return Ok(Some(Sourced::new(key, &origin)));
        }
        return given(value, &origin);
    }
    if let Some(text) = of_variable {
        return given(&text, KEY_VARIABLE);
    }
    if let DataDir::At(dir) = &config.data_dir {
        let file = dir.join(KEY_FILE);
        match fs::read(&file) {
            Ok(bytes) => return given(&text_in(&file, &bytes)?, &file.display().to_string()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // The start says what is wrong with the directory, and anyone may validate files.
            Err(_) if purpose == Purpose::Validate || fs::symlink_metadata(&file).is_err() => {}
            Err(error) => {
                let file = file.display();
                return Err(format!(
                    "{file}: {error}; the agent's user must be able to read it"
                ));
            }
        }
    }
    Ok(None)
}

fn generated(config: &AgentConfig, last: &LastStart) -> Option<Sourced<StoredKey>> {
    server_port::generates_key(config, last).then(|| {
        let key = StoredKey::Generated(Secret::new(GENERATED.clone()));
        Sourced::new(key, "the generated cluster key")
    })
}

fn names_key_file(layer: &Layer, config: &AgentConfig) -> bool {
    let DataDir::At(dir) = &config.data_dir else {
        return false;
    };
    let mut named = layer
        .paths
        .iter()
        .filter_map(|path| path.canonicalize().ok());
    let own = dir.join(KEY_FILE).canonicalize();
    own.is_ok_and(|own| named.any(|path| path == own))
}

/// The key in `CURIA_CLUSTER_KEY`, unless that is unset or empty.
pub(crate) fn from_variable() -> Result<Option<String>, String> {
    let value = env::var_os(KEY_VARIABLE).unwrap_or_default();
    let bytes = value.as_encoded_bytes();
    if bytes.trim_ascii().is_empty() {
        return Ok(None);
    }
    let text = secret_in(bytes).map_err(|why| format!("{KEY_VARIABLE} {why}"))?;
    Ok(Some(text))
}

/// The key in the content of a file.
pub(crate) fn text_in(file: &Path, bytes: &[u8]) -> Result<String, String> {
    secret_in(bytes).map_err(|why| format!("{} {why}", file.display()))
}

/// Refuses the settings that mean nothing without a key.
fn refuse_other_keys(layer: &Layer, out: &mut Findings) {
    let flags = ["encrypt_verify_incoming", "encrypt_verify_outgoing"].map(|key| layer.flag(key));
    let flags = flags.iter().flatten().filter(|flag| flag.value);
    let accepted = layer.texts("encrypt_accept").first();
    for origin in flags
        .map(|flag| &flag.origin)
        .chain(accepted.map(|key| &key.origin))
    {
        out.error(format!(
            "{origin}: there is no cluster key: set {KEY_VARIABLE} or encrypt to the output of `curia keygen`"
        ));
    }
}

/// The settings of the challenge. A client key takes no part in it.
fn proofs(layer: &Layer, primary: &Key, accepted: &[Key], is_client: bool) -> Option<KeySettings> {
    let whole = |key: &Key| match key {
        Key::Cluster(key) => Some(key.clone()),
        Key::Client(_) => None,
    };
    let is_on = |key| layer.flag(key).is_none_or(|flag| flag.value);
    let verify_incoming = is_on("encrypt_verify_incoming");
    Some(KeySettings {
        primary: whole(primary)?,
        accepted: accepted.iter().filter_map(whole).collect(),
        verify_incoming,
        // A server offers its peers what it requires of them.
        verify_outgoing: is_on("encrypt_verify_outgoing") || (verify_incoming && !is_client),
    })
}
