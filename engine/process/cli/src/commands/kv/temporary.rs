//! Temporary files for keys that need not fit in memory. They have no name, so they vanish with the process.

use std::{env, fs::File, path::PathBuf};

use rustix::fs::{Access, access};
use tempfile::SpooledTempFile;

use crate::{
    commands::snapshot::files::scratch,
    error::{CliError, Context},
};

pub(super) const TEMPORARY: &str = "Error using a temporary file (TMPDIR chooses its directory)";
/// Most bytes that a [`spool`] keeps in memory.
const MEMORY_BYTES_MAX: usize = 8 << 20;

pub(super) fn temporary_file() -> Result<File, CliError> {
    scratch(&directory()).context(TEMPORARY)
}

/// A file that is created only if it becomes long.
pub(super) fn spool() -> SpooledTempFile {
    tempfile::spooled_tempfile_in(MEMORY_BYTES_MAX, directory())
}

/// `/var/tmp` is preferred, because `/tmp` is often in memory.
fn directory() -> PathBuf {
    const ON_DISK: &str = "/var/tmp";
    if env::var_os("TMPDIR").is_none() && access(ON_DISK, Access::WRITE_OK).is_ok() {
        return ON_DISK.into();
    }
    env::temp_dir()
}
