//! Makes a glommio executor and its [`Ring`] with little locked memory.
//!
//! All processes of a user share one limit of locked memory, usually 8 MiB. Registered buffers count against it, and
//! on some kernels, such as Linux 7.0, so do the rings. glommio registers a buffer with each of its three rings, and
//! has no option against that. On a huge page it counts as 6 MiB, so the registrations are removed at once.
//!
//! Invariant: no code on these executors uses glommio's `DmaFile`, which alone needs the registrations.

use std::{
    collections::BTreeSet,
    fs, io,
    os::fd::RawFd,
    ptr,
    rc::Rc,
    sync::{Mutex, PoisonError},
};

use curia_io::{Ring, affinity};
use glommio::{GlommioError, LocalExecutor, LocalExecutorBuilder, Placement};
use rustix::{
    process::{Resource, Rlimit, getrlimit, setrlimit},
    thread::CpuSet,
};

use super::{MEMLOCK_BYTES_MIN, Options};

/// The log target of glommio's warnings that it could not register its buffer.
pub const BUFFER_WARNINGS_TARGET: &str = "glommio::sys::uring";

/// glommio's buffer. One block above its smallest, so that the length tells our rings from those of other code.
const GLOMMIO_BUFFER_BYTES: usize = 68 << 10;
/// Submissions that each of glommio's rings holds: as many as fit its two smallest mappings.
const GLOMMIO_RING_DEPTH: usize = 64;

/// Executors leave this fraction of the limit unused. The first executor of a process needs a little of it:
/// glommio opens a ring to probe the kernel, and panics if that fails.
const RESERVE_DIVISOR: u64 = 16;

/// Makes all rings that this thread's executor needs. After a failure the thread is not pinned.
pub(crate) fn make(options: Options) -> io::Result<(LocalExecutor, Rc<Ring>)> {
    // glommio would pin it too late to put our ring on the processor's NUMA node, and panics without
    // `/sys/devices/system`.
    if let Placement::Fixed(processor @ ..CpuSet::MAX_CPU) = options.placement {
        affinity::pin(processor)?;
    }
    make_within_limit(options).inspect_err(|_| affinity::unpin())
}

fn make_within_limit(options: Options) -> io::Result<(LocalExecutor, Rc<Ring>)> {
    // Held throughout, because the limit and the descriptors belong to the process.
    static HAS_PROBED: Mutex<bool> = Mutex::new(false);
    let mut has_probed = HAS_PROBED.lock().unwrap_or_else(PoisonError::into_inner);
    let limit = getrlimit(Resource::Memlock).current;
    let unreserved = limit.map(|bytes| bytes - bytes / RESERVE_DIVISOR);
    let ring = with_limit(unreserved, Ring::open)?;
    let for_glommio = match *has_probed {
        true => unreserved.map(|bytes| bytes.max(MEMLOCK_BYTES_MIN)),
        false => limit,
    };
    let earlier = descriptors();
    let executor = with_limit(for_glommio, || make_glommio(options))?;
    *has_probed = true;
    for fd in descriptors().difference(&earlier) {
        if has_glommio_buffer(*fd) {
            unregister_buffer(*fd);
        }
    }
    Ok((executor, ring))
}

fn make_glommio(options: Options) -> io::Result<LocalExecutor> {
    LocalExecutorBuilder::new(Placement::Unbound)
        .name("curia")
        .io_memory(GLOMMIO_BUFFER_BYTES)
        .ring_depth(GLOMMIO_RING_DEPTH)
        .preempt_timer(options.preempt_after)
        .make()
        .map_err(|error| match error {
            GlommioError::IoError(error) => error,
            error => io::Error::other(error.to_string()),
        })
}

/// Runs `work` under this soft limit of locked memory, or under the present one if the kernel refuses the change.
fn with_limit<T>(current: Option<u64>, work: impl FnOnce() -> T) -> T {
    let before = getrlimit(Resource::Memlock);
    let _ = setrlimit(Resource::Memlock, Rlimit { current, ..before });
    let result = work();
    let _ = setrlimit(Resource::Memlock, before);
    result
}

/// The open descriptors; none without `/proc`. glommio does not tell those of its rings.
fn descriptors() -> BTreeSet<RawFd> {
    let entries = fs::read_dir("/proc/self/fd")
        .into_iter()
        .flatten()
        .flatten();
    entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect()
}

/// The kernel lists a ring's buffers as `INDEX: ADDRESS/LENGTH`.
fn has_glommio_buffer(fd: RawFd) -> bool {
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{fd}")).unwrap_or_default();
    let mut buffers = info.lines().filter_map(|line| line.split_once('/'));
    buffers.any(|(_, length)| length.parse() == Ok(GLOMMIO_BUFFER_BYTES))
}

/// Replaces the ring's buffer by none. Unlike `IORING_UNREGISTER_BUFFERS`, this waits on no kernel. If it is refused,
/// as before Linux 5.13, the memory stays locked.
fn unregister_buffer(ring: RawFd) {
    const IORING_REGISTER_BUFFERS_UPDATE: libc::c_uint = 16;
    /// The kernel's `io_uring_rsrc_update2`.
    #[repr(C)]
    #[derive(Default)]
    struct Update {
        offset: u32,
        resv: u32,
        data: u64,
        tags: u64,
        nr: u32,
        resv2: u32,
    }
    let none = libc::iovec {
        iov_base: ptr::null_mut(),
        iov_len: 0,
    };
    let update = Update {
        data: (&raw const none).expose_provenance() as u64,
        nr: 1,
        ..Update::default()
    };
    // SAFETY: the kernel only reads the two locals, which are alive across the call.
    unsafe {
        libc::syscall(
            libc::SYS_io_uring_register,
            ring,
            IORING_REGISTER_BUFFERS_UPDATE,
            &raw const update,
            size_of::<Update>(),
        )
    };
}
