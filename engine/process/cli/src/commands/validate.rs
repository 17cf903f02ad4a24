//! `curia validate`: checks configuration files.
//!
//! Messages and exit codes are Consul's. Warnings go to standard error, so the result stays one line.

use std::path::PathBuf;

use clap::Args;

use crate::{
    config,
    error::CliError,
    format::output::{note, say},
};

pub(crate) fn validate(flags: &ValidateFlags) -> Result<(), CliError> {
    if flags.paths.is_empty() {
        return Err(CliError(
            "Must specify at least one config file or directory".into(),
        ));
    }
    match config::validated(&flags.paths, flags.config_format.as_deref()) {
        Ok(config) => {
            let mut warnings = config.warnings;
            if !config.ignored_settings.is_empty() {
                warnings.push(format!(
                    "`curia status` will report that these settings have no effect: {}",
                    config.ignored_settings.join(", ")
                ));
            }
            if !flags.quiet {
                for warning in warnings {
                    note(warning);
                }
                say("Configuration is valid!")?;
            }
            Ok(())
        }
        Err(errors) => {
            let texts: Vec<String> = errors.iter().map(|error| error.to_string()).collect();
            Err(CliError(match &texts[..] {
                [one] => format!("Config validation failed: {one}"),
                several => format!(
                    "Config validation failed: {} errors:\n  * {}",
                    several.len(),
                    several.join("\n  * ")
                ),
            }))
        }
    }
}

/// Checks configuration files without starting a server.
///
///   curia validate /etc/curia.d
///   curia validate -config-format=hcl curia.conf
///
/// Prints "Configuration is valid!" if `curia agent` accepts these files on this machine without further
/// flags, or else all errors that were found.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ValidateFlags {
    /// Prints errors only
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "false", hide_default_value = true, hide_possible_values = true, value_name = "BOOL")]
    pub(crate) quiet: bool,
    /// Parses all files as json or hcl, regardless of their extensions
    #[arg(long, value_name = "FORMAT")]
    pub(crate) config_format: Option<String>,
    /// Configuration files and directories, as for -config-file and -config-dir of `curia agent`
    #[arg(value_name = "FILE_OR_DIR")]
    pub(crate) paths: Vec<PathBuf>,
}
