//! Passes a subcommand that needs the planted faults on to a build that has them.
//!
//! The feature `simulation` changes every crate of the server. So the usual `curia-bench` is built without it, and
//! has cargo build and run a second one, in a profile of its own.

use std::{env, ffi::OsString, os::unix::process::CommandExt, path::Path, process::Command};

use clap::Args;

use crate::{Error, Result};

/// The subcommand's arguments, which the other build parses.
#[derive(Args, Debug)]
#[command(disable_help_flag = true)]
pub struct Options {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    arguments: Vec<OsString>,
}

/// Replaces this process with cargo. Returns only if that fails.
pub fn run(_: &Options) -> Result<()> {
    const BUILD: [&str; 4] = ["--profile", "simulation", "--features", "simulation"];
    let manifest = Path::new(env!("CARGO_MANIFEST_DIR")).join("Cargo.toml");
    let cause = match manifest.exists() {
        true => {
            let mut cargo = Command::new(env::var_os("CARGO").unwrap_or("cargo".into()));
            cargo
                .arg("run")
                .args(BUILD)
                .arg("--manifest-path")
                .arg(manifest);
            let error = cargo.arg("--").args(env::args_os().skip(1)).exec();
            format!("cargo cannot be started: {error}")
        }
        false => format!("its source is no longer at {}", manifest.display()),
    };
    Err(Error::Usage(format!(
        "this subcommand needs a curia-bench with the simulator, and {cause}. Run it with `cargo run -p bench {} -- …`",
        BUILD.join(" ")
    )))
}
