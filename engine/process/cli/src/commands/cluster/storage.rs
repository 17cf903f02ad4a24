//! Writes the files of a folder, atomically and durably, and so that a group can go on sharing it.

use std::{
    fs::{self, File, Metadata, Permissions},
    io::{self, Write},
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::{self, Path, PathBuf},
};

use curia_io::{owned_dir::replace_file, private};

/// The directory in a folder that has the earlier versions of its files.
pub(super) const PREVIOUS: &str = "previous";

/// Makes a private directory with these files. The last one appears only after all others.
pub(super) fn create(path: &Path, files: &[(&str, String)]) -> io::Result<()> {
    let fill = |dir: &Path| {
        fs::set_permissions(dir, Permissions::from_mode(private::DIR_MODE))?;
        files
            .iter()
            .try_for_each(|(name, text)| replace_file(dir, name, text.as_bytes()))
    };
    // An existing directory may be a mount point, or a shell's working directory.
    if path.is_dir() {
        let lock = File::open(path)?;
        lock.lock()?;
        return match fs::read_dir(path)?.next() {
            Some(_) => Err(io::ErrorKind::DirectoryNotEmpty.into()),
            None => fill(path),
        };
    }
    let path = path::absolute(path)?;
    let parent = path.parent().unwrap_or(&path);
    let draft = tempfile::Builder::new()
        .prefix(".curia-cluster")
        .tempdir_in(parent)?;
    fill(draft.path())?;
    fs::rename(draft.path(), &path)?;
    File::open(parent)?.sync_all()
}

/// Replaces a file, and keeps who may use it. A new file takes that from `model`.
pub(super) fn write(file: &Path, content: &[u8], model: &Path) -> io::Result<()> {
    if fs::read(file).is_ok_and(|present| present == content) {
        return Ok(());
    }
    let dir = file.parent().expect("a file is in a folder");
    let mut draft = tempfile::NamedTempFile::new_in(dir)?;
    draft.write_all(content)?;
    share_like(
        draft.path(),
        &fs::metadata(file).or_else(|_| fs::metadata(model))?,
    )?;
    draft.as_file().sync_all()?;
    draft.persist(file)?;
    File::open(dir)?.sync_all()
}

/// Copies a folder's file to [`PREVIOUS`].
pub(super) fn keep(folder: &Path, name: &str) -> io::Result<()> {
    let (file, dir) = (folder.join(name), folder.join(PREVIOUS));
    if !dir.is_dir() {
        private::create_dir(&dir)?;
        share_like(&dir, &fs::metadata(folder)?)?;
        File::open(folder)?.sync_all()?;
    }
    write(&numbered(&dir.join(name)), &fs::read(&file)?, &file)
}

/// `PATH.N`, with the first number that is free.
pub(super) fn numbered(path: &Path) -> PathBuf {
    let mut paths = (1u64..).map(|number| path.with_added_extension(number.to_string()));
    paths.find(|it| !it.exists()).expect("some number is free")
}

/// Gives `path` the model's group and its permissions, but none to others.
fn share_like(path: &Path, model: &Metadata) -> io::Result<()> {
    let owner = rustix::process::geteuid().is_root().then(|| model.uid());
    let allowed = chown(path, owner, Some(model.gid())).map_or(0o700, |()| 0o2770);
    fs::set_permissions(path, Permissions::from_mode(model.mode() & allowed))
}
