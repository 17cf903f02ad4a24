//! The configuration that a bundle would give a machine, read from a temporary directory.

use std::{fs, path::PathBuf};

use curia_collections::Collect;
use curia_config::AgentConfig;

use super::{
    files::{AGENT_DIR, BOOTSTRAP, CERTIFICATE, CERTIFICATE_KEY, SNAPSHOT_DIR},
    packing::Bundle,
    target::Target,
};
use crate::{
    config::{self, sources},
    error::{CliError, Context},
};

pub(super) struct Draft {
    /// From the bundle's files alone.
    pub(super) generated: AgentConfig,
    /// With the operator's own files.
    pub(super) whole: AgentConfig,
    pub(super) own_files: Vec<PathBuf>,
}

impl Draft {
    pub(super) fn of(bundle: &Bundle, target: &Target) -> Result<Self, CliError> {
        let staging = "Error: cannot use a temporary directory (TMPDIR chooses its place)";
        let draft = tempfile::tempdir().context(staging)?;
        let root = draft.path();
        curia_io::private::create_dir(&root.join(AGENT_DIR)).context(staging)?;
        for (path, text) in bundle
            .files
            .iter()
            .filter(|(path, _)| !path.starts_with(SNAPSHOT_DIR))
        {
            fs::write(root.join(path), target.adapt(text, root)).context(staging)?;
        }
        // The bundle of a recovered folder leaves a server its certificate.
        for path in [CERTIFICATE, CERTIFICATE_KEY] {
            if bundle.file(path).is_none() && target.root.join(path).exists() {
                fs::copy(target.root.join(path), root.join(path)).context(staging)?;
            }
        }
        let generated = sources::files_at(root.join(AGENT_DIR)).context("Error")?;
        let mut own_files = target.config_files(AGENT_DIR)?;
        own_files.retain(|own| {
            !own.ends_with(BOOTSTRAP)
                && generated.iter().all(|it| it.file_name() != own.file_name())
        });
        let by_name = own_files
            .iter()
            .chain(&generated)
            .map(|item| (item.file_name(), item.clone()))
            .collect_map();
        let as_installed =
            |text: String| text.replace(&*root.to_string_lossy(), &target.root.to_string_lossy());
        let validated = |files: &[PathBuf]| {
            config::validated(files, None).map_err(|errors| {
                let lines = String::from_iter(errors.iter().map(|error| format!("\n  * {error}")));
                CliError(as_installed(format!(
                    "Error: the bundle and this machine's own files make no valid configuration; nothing was changed:{lines}"
                )))
            })
        };
        let mut whole = validated(&Vec::from_iter(by_name.into_values()))?;
        whole.warnings = whole.warnings.into_iter().map(as_installed).collect();
        Ok(Self {
            generated: validated(&generated)?,
            whole,
            own_files,
        })
    }
}
