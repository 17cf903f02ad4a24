//! The files that `auto_reload_config` watches: those that a reload would read.

use std::{
    fs,
    path::{Path, PathBuf},
};

/// As the last component of a watched path: every file in that directory, as with `-config-format`.
pub const ALL_IN: &str = "*";
/// As the last component of a watched path: every file below that directory, as for `ca_path`.
pub const ALL_BELOW: &str = "**";

/// Whether a file in a configuration directory is read without `-config-format`. Consul skips `.JSON` too.
pub fn has_config_extension(path: &Path) -> bool {
    path.extension()
        .is_some_and(|end| end == "json" || end == "hcl")
}

/// The files that a watched path stands for now. Blocks.
pub fn files_at(path: &Path) -> Vec<PathBuf> {
    let files_in = |dir, is_read: fn(&Path) -> bool| {
        let paths = fs::read_dir(dir)?.flatten().map(|it| it.path());
        Ok(paths.filter(|it| is_read(it) && !it.is_dir()).collect())
    };
    let (path, files) = match path.parent() {
        Some(dir) if path.ends_with(ALL_BELOW) => (dir, curia_tls::pem::files_below(dir)),
        Some(dir) if path.ends_with(ALL_IN) => (dir, files_in(dir, |_| true)),
        _ => (path, files_in(path, has_config_extension)),
    };
    files.unwrap_or_else(|_| vec![path.to_owned()])
}
