//! Control groups of either version, in which servers are limited.
//!
//! In version 1 a group is made below this process's own. In version 2 a group with processes passes no controller
//! on, so it is made beside it, and the controller is enabled in the ancestors, where it stays. The limits of the
//! ancestors remain in force.
//!
//! In version 2 a process is in one group for all controllers, so a server has one kind of limit at a time.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use super::network::write_kernel_file;
use crate::{Context, Error, Result};

const ROOT: &str = "/sys/fs/cgroup";
const MEMBERS: &str = "cgroup.procs";
/// How long the kernel may keep a killed process in its group.
const REMOVAL_MAX: Duration = Duration::from_secs(2);

/// The resource that a group limits.
#[derive(Clone, Copy, Debug)]
pub(super) enum Controller {
    Cpu,
    Memory,
    Io,
}

impl Controller {
    fn name(self, version: Version) -> &'static str {
        match (self, version) {
            (Self::Cpu, _) => "cpu",
            (Self::Memory, _) => "memory",
            (Self::Io, Version::V1) => "blkio",
            (Self::Io, Version::V2) => "io",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Version {
    V1,
    V2,
}

/// A control group. On drop its members return to this process's group, and it is removed.
#[derive(Debug)]
pub(super) struct Cgroup {
    pub(super) version: Version,
    path: PathBuf,
    own: PathBuf,
}

impl Cgroup {
    pub(super) fn create(controller: Controller) -> Result<Self> {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let groups = read(Path::new("/proc/self/cgroup"))?;
        let (version, own) = own_group(controller, &groups).ok_or_else(|| {
            Error::Environment(format!("no cgroup has the controller {controller:?}"))
        })?;
        let parent = match version {
            Version::V1 => own.as_path(),
            Version::V2 => enable_beside(&own, controller.name(version))?,
        };
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let path = parent.join(format!("curia-nemesis-{}-{number}", std::process::id()));
        fs::create_dir(&path).context(|| format!("create {}", path.display()))?;
        Ok(Self { version, path, own })
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    pub(super) fn set(&self, file: &str, value: impl ToString) -> Result<()> {
        write_kernel_file(&self.file(file), &value.to_string())
    }

    /// Moves a process with all its threads here.
    pub(super) fn add(&self, pid: i32) -> Result<()> {
        self.set(MEMBERS, pid)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        let removed = curia_harness::poll(REMOVAL_MAX, || {
            for pid in fs::read_to_string(self.file(MEMBERS))?.lines() {
                // The process may have ended.
                let _ = fs::write(self.own.join(MEMBERS), pid);
            }
            fs::remove_dir(&self.path)
        });
        if let Err(error) = removed {
            eprintln!("not cleaned up: {}: {error}", self.path.display());
        }
    }
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).context(|| format!("read {}", path.display()))
}

/// Enables a controller of version 2 for the siblings of `own`, or for the children of the root. Returns their parent.
fn enable_beside<'p>(own: &'p Path, controller: &str) -> Result<&'p Path> {
    let parent = match own.parent().filter(|it| it.starts_with(ROOT)) {
        Some(parent) => parent,
        // Only the machine's root lacks this file, and may have both processes and limited children.
        None if !own.join("cgroup.type").exists() => own,
        None => {
            let why = "this process is in a container's top cgroup; run it in one below";
            return Err(Error::Environment(why.into()));
        }
    };
    let ancestors = parent.ancestors().filter(|it| it.starts_with(ROOT));
    for group in ancestors.collect::<Vec<_>>().into_iter().rev() {
        let control = group.join("cgroup.subtree_control");
        let enabled = read(&control)?;
        if !enabled.split_whitespace().any(|it| it == controller) {
            write_kernel_file(&control, &format!("+{controller}"))?;
        }
    }
    Ok(parent)
}

/// The folder of a process's group for a controller, from the text of `/proc/PID/cgroup`.
fn own_group(controller: Controller, groups: &str) -> Option<(Version, PathBuf)> {
    // The line of version 2 names no controller.
    let hierarchies = [
        (Version::V1, controller.name(Version::V1)),
        (Version::V2, ""),
    ];
    hierarchies.into_iter().find_map(|(version, name)| {
        let path = groups.lines().find_map(|line| {
            let (names, path) = line.split_once(':')?.1.split_once(":/")?;
            names.split(',').any(|it| it == name).then_some(path)
        })?;
        Some((version, Path::new(ROOT).join(name).join(path)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_is_of_version_2_unless_version_1_has_it() {
        let groups = "3:cpuset:/a\n2:cpu,cpuacct:/b\n1:blkio:/\n0::/c/d";
        for (controller, version, folder) in [
            (Controller::Cpu, Version::V1, "/sys/fs/cgroup/cpu/b"),
            (Controller::Io, Version::V1, "/sys/fs/cgroup/blkio"),
            (Controller::Memory, Version::V2, "/sys/fs/cgroup/c/d"),
        ] {
            assert_eq!(
                own_group(controller, groups),
                Some((version, folder.into()))
            );
        }
        assert_eq!(own_group(Controller::Cpu, "3:cpuset:/a"), None);
    }
}
