//! Writes files into a data directory on behalf of its owner.
//!
//! What root creates is given to that owner, so that the agent can use it. No link is followed, because the agent's
//! user controls the directory.

use std::{
    fs::File,
    io::{self, Write},
    os::unix::fs::{MetadataExt, fchown},
    path::Path,
};

use rustix::{
    fs::{AtFlags, Mode, OFlags, mkdirat, openat, renameat, unlinkat},
    io::Errno,
};

use crate::private;

/// Replaces the file at `path` inside `data_dir` atomically and durably. Missing folders are created.
pub fn replace_file(data_dir: &Path, path: &str, content: &[u8]) -> io::Result<()> {
    let mut folder = File::open(data_dir)?;
    let owner = folder.metadata()?;
    let open = |dir: &File, name: &str, flags: OFlags| -> io::Result<File> {
        let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let opened = openat(dir, name, flags, Mode::from_raw_mode(private::FILE_MODE))?;
        if rustix::process::geteuid().is_root() {
            fchown(&opened, Some(owner.uid()), Some(owner.gid()))?;
        }
        Ok(opened.into())
    };
    let mut name = path;
    while let Some((next, rest)) = name.split_once('/') {
        match mkdirat(&folder, next, Mode::from_raw_mode(private::DIR_MODE)) {
            Err(Errno::EXIST) => {}
            made => made?,
        }
        folder.sync_all()?;
        (folder, name) = (open(&folder, next, OFlags::DIRECTORY)?, rest);
    }
    let temporary = &*format!("{name}.tmp");
    match unlinkat(&folder, temporary, AtFlags::empty()) {
        Err(Errno::NOENT) => {}
        removed => removed?,
    }
    let create = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL;
    let mut file = open(&folder, temporary, create)?;
    file.write_all(content)?;
    file.sync_all()?;
    renameat(&folder, temporary, &folder, name)?;
    folder.sync_all()
}
