//! Stores the cluster key, and how far the server port is protected, in the data directory.
//!
//! The next start and `curia validate` read these files. Only a change is written, so an agent with the same settings
//! starts on a full disk.
//!
//! Invariant: a stored key is erased only by settings that still accept it, as in the second step of a rotation.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use curia_config::{
    AgentConfig,
    security::{
        FORMER_KEY_PREFIX, ISSUER_FILE, Issuer, KEY_FILE, KEY_MARKER_FILE, KEY_VARIABLE,
        STEPS_FILE, SecurityOptions, Step, Steps, StoredKey,
    },
};
use curia_io::{Dir, Disk, replace_file};
use curia_membership::status::{PortStep, Protection};

/// Brings the files up to date with a configuration, before that takes effect.
///
/// # Errors
/// If a file cannot be changed. The next start would then lack the key, or take a former one.
pub fn store(config: &AgentConfig, data_dir: &Path) -> Result<(), String> {
    let security = &config.security;
    store_key(security, data_dir)?;
    let marker = security.settings.key.is_some().then_some("");
    update(data_dir, KEY_MARKER_FILE, marker)?;
    let steps = Steps::of(&security.settings).encode();
    update(data_dir, STEPS_FILE, Some(&steps))?;
    let issuer = security.settings.issuer().map(Issuer::name);
    match update(data_dir, ISSUER_FILE, issuer) {
        // Release 0.10 has no such file, and its upgrade must work on a full disk.
        Err(why) if !data_dir.join(ISSUER_FILE).exists() => {
            log::warn!(target: "agent", "{why}");
            Ok(())
        }
        updated => updated,
    }
}

fn store_key(security: &SecurityOptions, data_dir: &Path) -> Result<(), String> {
    let (key, content) = match &security.stored_key {
        StoredKey::Given(key) | StoredKey::Generated(key) => {
            (key, Some(format!("{}\n", key.expose())))
        }
        // A former key must not return when the setting is lost.
        StoredKey::Elsewhere(key) => (key, None),
        StoredKey::None | StoredKey::Named => return Ok(()),
    };
    let file = data_dir.join(KEY_FILE);
    let stored = curia_encoding::read(&file).unwrap_or_default();
    if stored.trim() == key.expose() {
        return Ok(());
    }
    if fs::symlink_metadata(&file).is_err() || security.settings.accepts_key(&stored) {
        return update(data_dir, KEY_FILE, content.as_deref());
    }
    let kept = place_for_former(data_dir, &stored);
    let renamed = fs::rename(&file, &kept).and_then(|()| fs::File::open(data_dir)?.sync_all());
    renamed.map_err(|error| cannot_update(&file, &error))?;
    if let Err(why) = update(data_dir, KEY_FILE, content.as_deref()) {
        // If this fails too, the key stays under the other name.
        let _ = fs::rename(&kept, &file);
        return Err(why);
    }
    log::warn!(
        target: "agent",
        "the cluster key differs from the stored one, which is now in {kept}; if the other agents still have that \
         key, give it to this agent again in encrypt or {KEY_VARIABLE}, and otherwise delete {kept}",
        kept = kept.display()
    );
    Ok(())
}

/// The first name for a former key that is free, or has this key already.
fn place_for_former(data_dir: &Path, key: &str) -> PathBuf {
    let mut paths = (1u64..).map(|number| data_dir.join(format!("{FORMER_KEY_PREFIX}{number}")));
    let is_usable = |path: &PathBuf| {
        let has_key = |found: String| !key.is_empty() && found.trim() == key.trim();
        fs::symlink_metadata(path).is_err() || curia_encoding::read(path).is_ok_and(has_key)
    };
    paths.find(is_usable).expect("some number is free")
}

/// Tells the operator of a lone server where its new key is.
pub fn announce(config: &AgentConfig, data_dir: &Path) {
    if let StoredKey::Generated(_) = config.security.stored_key {
        log::info!(
            target: "agent",
            "generated a cluster key in {}; an agent that joins needs it in {KEY_VARIABLE}",
            data_dir.join(KEY_FILE).display()
        );
    }
}

/// What the status shows of the configuration.
pub fn protection(config: &AgentConfig) -> Protection {
    let step = match config.protection_step() {
        Step::Off => PortStep::Off,
        Step::Accept => PortStep::Accept,
        Step::Dial => PortStep::Dial,
        Step::Require => PortStep::Require,
    };
    Protection {
        insecure_settings: config.insecure_settings(),
        step,
        ..Protection::default()
    }
}

/// Gives a file this content, or removes it.
fn update(data_dir: &Path, name: &str, content: Option<&str>) -> Result<(), String> {
    let path = data_dir.join(name);
    let updated = match (fs::read(&path), content) {
        (Ok(found), Some(content)) if found == content.as_bytes() => Ok(()),
        (Err(error), None) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        (_, Some(content)) => {
            Dir::open(data_dir).and_then(|dir| replace_file(&dir, name, content.as_bytes()))
        }
        (_, None) => Dir::open(data_dir).and_then(|dir| dir.remove(name)),
    };
    updated.map_err(|error| cannot_update(&path, &error))
}

fn cannot_update(path: &Path, error: &io::Error) -> String {
    format!(
        "cannot update {}: {error}; free space on its disk, and let the agent's user write to that directory",
        path.display()
    )
}
