//! The two kernel interfaces that an executor can run on, and the test whether io_uring is usable.

use std::{env, fmt, io, sync::LazyLock, time::Duration};

use curia_io::Ring;
use rustix::process::{Resource, getrlimit};

use super::fallback;

/// The environment variable that forces a backend where the configuration names none.
pub const BACKEND_VARIABLE: &str = "CURIA_IO_BACKEND";

/// Least limit of locked memory under which glommio makes an executor, bytes.
pub const MEMLOCK_BYTES_MIN: u64 = 512 * 1024;

/// How an executor waits for sockets and writes its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    /// glommio and io_uring.
    IoUring,
    /// epoll, and threads for the log.
    Epoll,
}

impl Backend {
    /// That of the executor that this runs on.
    pub fn current() -> Self {
        match fallback::is_running() {
            true => Self::Epoll,
            false => Self::IoUring,
        }
    }

    /// io_uring if it was usable at the first call, and otherwise epoll.
    pub fn best() -> Self {
        static HAS_IO_URING: LazyLock<bool> = LazyLock::new(|| try_io_uring().is_ok());
        match *HAS_IO_URING {
            true => Self::IoUring,
            false => Self::Epoll,
        }
    }

    /// Reads a setting; `auto` is `None`.
    ///
    /// # Errors
    /// For an unknown name.
    pub fn from_setting(text: &str) -> Result<Option<Self>, String> {
        match text {
            "auto" => Ok(None),
            "io_uring" => Ok(Some(Self::IoUring)),
            "epoll" => Ok(Some(Self::Epoll)),
            _ => Err(format!(
                "{text:?} is not known: use auto, io_uring or epoll"
            )),
        }
    }

    /// The one that [`BACKEND_VARIABLE`] forces.
    ///
    /// # Errors
    /// For an unknown name.
    pub fn from_environment() -> Result<Option<Self>, String> {
        match env::var_os(BACKEND_VARIABLE).filter(|text| !text.is_empty()) {
            None => Ok(None),
            Some(text) => Self::from_setting(&text.to_string_lossy())
                .map_err(|why| format!("{BACKEND_VARIABLE}: {why}")),
        }
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::IoUring => "io_uring",
            Self::Epoll => "epoll",
        })
    }
}

/// Tests whether this process can have a glommio executor. glommio itself panics if not.
///
/// # Errors
/// What the kernel reports; `ENOMEM` if the limit of locked memory is below [`MEMLOCK_BYTES_MIN`].
pub fn try_io_uring() -> io::Result<()> {
    // A seccomp filter may forbid any of io_uring's three system calls; this makes each of them.
    Ring::open()?.wait(Some(Duration::ZERO))?;
    match getrlimit(Resource::Memlock).current {
        Some(..MEMLOCK_BYTES_MIN) => Err(io::Error::from_raw_os_error(libc::ENOMEM)),
        _ => Ok(()),
    }
}
