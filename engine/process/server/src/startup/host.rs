//! Checks and prepares the host: resource limits, the I/O backend and the data directory's file system.

use std::{fs, io, path::Path, thread, time::Duration};

use curia_config::options::IoBackend;
use curia_runtime::{
    executor::{self, Backend, ExecutorError, MEMLOCK_BYTES_MIN},
    fd_limit,
};
use rustix::{
    fs::{IFlags, ioctl_getflags},
    process::{Resource, Rlimit, getrlimit, setrlimit},
};

use super::error::StartError;

const EPOLL_REMEDY: &str = "or set io_backend to epoll, which needs no io_uring";

const MEMLOCK_REMEDY: &str = "raise the limit with `ulimit -l`, with LimitMEMLOCK=infinity in a \
                              systemd unit, or with `--ulimit memlock=-1` in Docker";

const LIMITS_REMEDY: &str =
    "lower -executors, or raise the limits of threads and open files (ulimit -u, -n)";

/// How often, and after what pause, a ring is asked for again when locked memory is short.
const MEMLOCK_RETRIES: u32 = 4;
const MEMLOCK_PAUSE: Duration = Duration::from_millis(50);

/// File system types, as statfs(2) reports them.
const TMPFS: u32 = 0x0102_1994;
const RAMFS: u32 = 0x8584_58f6;
const BTRFS: u32 = 0x9123_683e;
const ZFS: u32 = 0x2fc1_2fc1;

/// The backend of the process's executors, and the reason for it.
#[derive(Clone)]
pub(crate) struct Choice {
    wanted: IoBackend,
    backend: Backend,
    /// Why io_uring could not be used, if it was preferred.
    refusal: Option<String>,
}

impl Choice {
    /// Calls `make` with the backend, and again with epoll if io_uring is refused and not required.
    ///
    /// # Errors
    /// The cause and the remedy.
    pub(crate) fn attempt<T>(
        &mut self,
        make: impl Fn(Backend) -> Result<T, ExecutorError>,
    ) -> Result<T, StartError> {
        let made = match make(self.backend) {
            Err(ExecutorError::IoUring(error)) => {
                self.fall_back(StartError::explained(io_uring_error(&error), error))?;
                make(self.backend)
            }
            made => made,
        };
        made.map_err(|error| {
            StartError::new("cannot start an executor", error).remedy(LIMITS_REMEDY)
        })
    }

    fn fall_back(&mut self, why: StartError) -> Result<(), StartError> {
        if self.wanted == IoBackend::IoUring {
            return Err(why.remedy(EPOLL_REMEDY));
        }
        self.backend = Backend::Epoll;
        self.refusal = Some(why.to_string());
        Ok(())
    }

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
pub(crate) fn prepare(executors: u16, wanted: IoBackend) -> Result<Choice, StartError> {
    fd_limit::set_limit(raise(Resource::Nofile), executors);
    let mut choice = Choice {
        wanted,
        backend: Backend::IoUring,
        refusal: None,
    };
    if wanted == IoBackend::Epoll {
        // Without trying: a seccomp filter may kill the process that does.
        choice.backend = Backend::Epoll;
    } else if let Err(why) = check_memlock(raise(Resource::Memlock)) {
        choice.fall_back(why.into())?;
    }
    choice.attempt(|backend| match backend {
        Backend::IoUring => patiently(|| executor::try_io_uring().map_err(ExecutorError::IoUring)),
        Backend::Epoll => Ok(()),
    })?;
    Ok(choice)
}

/// Repeats `make` briefly while locked memory is short. The kernel frees the rings of a predecessor only after its
/// exit, and another agent holds more while it starts.
pub(crate) fn patiently<T>(
    make: impl Fn() -> Result<T, ExecutorError>,
) -> Result<T, ExecutorError> {
    for _ in 0..MEMLOCK_RETRIES {
        match make() {
            Err(ExecutorError::IoUring(error)) if error.kind() == io::ErrorKind::OutOfMemory => {
                thread::sleep(MEMLOCK_PAUSE)
            }
            made => return made,
        }
    }
    make()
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
        Some(libc::EINVAL) => {
            "for io_uring, curia needs Linux 5.15 or newer, or a late 5.10".to_owned()
        }
        _ => LIMITS_REMEDY.to_owned(),
    };
    format!("cannot set up io_uring: {error}; {remedy}")
}

/// Logs a warning if the data directory's file system weakens the log's guarantees.
pub(crate) fn check_file_system(data_dir: &Path) {
    let Ok(found) = rustix::fs::statfs(data_dir) else {
        return;
    };
    let kind = found.f_type as u32;
    let alternative = match kind {
        BTRFS if overwrites_in_place(data_dir) => return,
        BTRFS => ", or use a directory that got `chattr +C` while it was empty",
        _ => "",
    };
    if let Some((name, risk)) = file_system_risk(kind) {
        log::warn!(
            target: "agent",
            "data directory {} is on {name}: {risk}; put -data-dir on ext4 or XFS{alternative}",
            data_dir.display()
        );
    }
}

/// Whether `directory` and its entries have the attribute of `chattr +C`. Only entries that are created later inherit it.
fn overwrites_in_place(directory: &Path) -> bool {
    let has_attribute = |path: &Path| {
        let file = fs::File::open(path).ok();
        file.and_then(|file| ioctl_getflags(file).ok())
            .is_some_and(|flags| flags.contains(IFlags::NOCOW))
    };
    let paths = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    has_attribute(directory)
        && paths
            .filter(|path| path.is_file() || path.is_dir())
            .all(|path| has_attribute(&path))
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
    use std::cell::Cell;

    use super::*;

    #[test]
    fn only_a_brief_lack_of_locked_memory_is_waited_out() {
        let succeeds = |errno, failures| {
            let calls = Cell::new(0);
            let made = patiently(|| match calls.replace(calls.get() + 1) < failures {
                true => Err(ExecutorError::IoUring(io::Error::from_raw_os_error(errno))),
                false => Ok(()),
            });
            made.is_ok()
        };
        assert!(succeeds(libc::ENOMEM, MEMLOCK_RETRIES));
        assert!(!succeeds(libc::ENOMEM, MEMLOCK_RETRIES + 1));
        assert!(!succeeds(libc::EPERM, 1));
    }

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
            (libc::EAGAIN, "ulimit -u"),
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
