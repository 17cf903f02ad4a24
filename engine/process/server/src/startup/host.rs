//! Checks and prepares the host: resource limits, the I/O backend and the data directory's file system.

use std::{fs, io, path::Path};

use curia_config::options::IoBackend;
use curia_runtime::{
    executor::{self, Backend, MEMLOCK_BYTES_MIN},
    fd_limit,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub(crate) const EPOLL_REMEDY: &str = "or set io_backend to epoll, which needs no io_uring";

const MEMLOCK_REMEDY: &str = "raise the limit with `ulimit -l`, with LimitMEMLOCK=infinity in a \
                              systemd unit, or with `--ulimit memlock=-1` in Docker";

/// File system types, as statfs(2) reports them.
const TMPFS: u32 = 0x0102_1994;
const RAMFS: u32 = 0x8584_58f6;
const BTRFS: u32 = 0x9123_683e;
const ZFS: u32 = 0x2fc1_2fc1;

/// The backend of the process's executors, and the reason for it.
pub(crate) struct Choice {
    pub(crate) backend: Backend,
    /// Why io_uring could not be used, if it was preferred.
    refusal: Option<String>,
}

impl Choice {
    /// Says which backend runs, and why.
    pub(crate) fn log(&self) {
        match (self.backend, &self.refusal) {
            (Backend::IoUring, _) => log::info!(target: "agent", "I/O backend: io_uring"),
            (Backend::Epoll, None) => {
                log::info!(target: "agent", "I/O backend: epoll, as configured");
            }
            (Backend::Epoll, Some(why)) => {
                log::warn!(target: "agent", "I/O backend: epoll, which is as safe as io_uring: {why}");
            }
        }
    }
}

/// Raises the limits of open files and locked memory, and chooses the I/O backend.
///
/// # Errors
/// io_uring is required, and the host has none; the text gives the cause and the remedy.
pub(crate) fn prepare(executors: u16, wanted: IoBackend) -> Result<Choice, String> {
    fd_limit::set_limit(raise(Resource::Nofile), executors);
    let try_io_uring = || {
        check_memlock(raise(Resource::Memlock))?;
        executor::try_io_uring().map_err(|error| io_uring_error(&error))
    };
    let (backend, refusal) = match wanted {
        // Without trying: a seccomp filter may kill the process that does.
        IoBackend::Epoll => (Backend::Epoll, None),
        IoBackend::Auto | IoBackend::IoUring => match try_io_uring() {
            Ok(()) => (Backend::IoUring, None),
            Err(why) if wanted == IoBackend::Auto => (Backend::Epoll, Some(why)),
            Err(why) => return Err(format!("{why}; {EPOLL_REMEDY}")),
        },
    };
    Ok(Choice { backend, refusal })
}

/// Raises a soft limit to the hard one, and returns the limit in force.
fn raise(resource: Resource) -> u64 {
    let maximum = getrlimit(resource).maximum;
    let current = maximum;
    // If this is refused, the old limit may still be enough.
    let _ = setrlimit(resource, Rlimit { current, maximum });
    getrlimit(resource).current.unwrap_or(u64::MAX)
}

fn check_memlock(limit_bytes: u64) -> Result<(), String> {
    if limit_bytes >= MEMLOCK_BYTES_MIN {
        return Ok(());
    }
    Err(format!(
        "the hard limit of locked memory (RLIMIT_MEMLOCK) is {} KiB, and io_uring needs at least {} \
         KiB; {MEMLOCK_REMEDY}",
        limit_bytes / 1024,
        MEMLOCK_BYTES_MIN / 1024
    ))
}

/// Explains why the kernel gives no io_uring.
pub(crate) fn io_uring_error(error: &io::Error) -> String {
    let remedy = match error.raw_os_error() {
        Some(libc::ENOMEM) => {
            let limit = getrlimit(Resource::Memlock).current;
            let limit = limit.map_or("none".to_owned(), |bytes| format!("{} KiB", bytes / 1024));
            format!(
                "all processes of this user share its limit of locked memory ({limit}): lower \
                 -executors, or {MEMLOCK_REMEDY}"
            )
        }
        Some(libc::EMFILE) => "raise the limit of open files (ulimit -n)".to_owned(),
        Some(libc::EPERM | libc::EACCES | libc::ENOSYS) => {
            let sysctl = fs::read_to_string("/proc/sys/kernel/io_uring_disabled");
            let sysctl = sysctl.as_deref().map_or("absent", str::trim);
            format!(
                "it is forbidden to this process or missing from the kernel. \
                 A seccomp filter, such as Docker's default profile, must allow \
                 io_uring_setup, io_uring_enter and io_uring_register (docker run --security-opt \
                 seccomp=PROFILE), and the sysctl kernel.io_uring_disabled must be 0 (it is {sysctl})"
            )
        }
        _ => "curia needs Linux 5.15 or newer, with io_uring".to_owned(),
    };
    format!("cannot set up io_uring: {error}; {remedy}")
}

/// Logs a warning if the data directory's file system weakens the log's guarantees.
pub(crate) fn check_file_system(data_dir: &Path) {
    let found = rustix::fs::statfs(data_dir).ok();
    if let Some((name, risk)) = found.and_then(|found| file_system_risk(found.f_type as u32)) {
        log::warn!(
            target: "agent",
            "data directory {} is on {name}: {risk}; put -data-dir on ext4 or XFS",
            data_dir.display()
        );
    }
}

/// The name of a file system type that does not suit the log, and the reason.
fn file_system_risk(kind: u32) -> Option<(&'static str, &'static str)> {
    const IN_MEMORY: &str = "nothing is durable, and a reboot loses all data";
    const COPY_ON_WRITE: &str = "overwriting needs free space there (copy-on-write), so a full disk \
                                 fails a log write and stops the server";
    match kind {
        TMPFS => Some(("tmpfs", IN_MEMORY)),
        RAMFS => Some(("ramfs", IN_MEMORY)),
        BTRFS => Some(("btrfs", COPY_ON_WRITE)),
        ZFS => Some(("ZFS", COPY_ON_WRITE)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_below_memlock_bytes_min_is_named_with_its_settings() {
        assert_eq!(check_memlock(MEMLOCK_BYTES_MIN), Ok(()));
        let error = check_memlock(MEMLOCK_BYTES_MIN - 1).unwrap_err();
        for part in ["is 511 KiB", "512 KiB", "ulimit -l", "LimitMEMLOCK"] {
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn each_refusal_of_io_uring_has_its_remedy() {
        for (errno, remedy) in [
            (libc::EPERM, "kernel.io_uring_disabled"),
            (libc::ENOSYS, "seccomp"),
            (libc::ENOMEM, "LimitMEMLOCK"),
            (libc::EMFILE, "ulimit -n"),
            (libc::EINVAL, "Linux 5.15"),
        ] {
            let error = io_uring_error(&io::Error::from_raw_os_error(errno));
            assert!(error.contains(remedy), "{error}");
        }
    }

    #[test]
    fn file_systems_in_memory_or_with_copy_on_write_are_named() {
        let name = |kind| file_system_risk(kind).map(|(name, _)| name);
        assert_eq!(name(libc::TMPFS_MAGIC as u32), Some("tmpfs"));
        assert_eq!(name(libc::BTRFS_SUPER_MAGIC as u32), Some("btrfs"));
        assert_eq!(name(ZFS), Some("ZFS"));
        assert_eq!(name(libc::EXT4_SUPER_MAGIC as u32), None);
        assert_eq!(name(libc::XFS_SUPER_MAGIC as u32), None);
    }
}
