//! Starts programs under a seccomp filter, as a container engine does.

use std::{io, os::unix::process::CommandExt, process::Command};

/// The system calls of io_uring.
pub const IO_URING_CALLS: [libc::c_long; 3] = [
    libc::SYS_io_uring_setup,
    libc::SYS_io_uring_enter,
    libc::SYS_io_uring_register,
];

/// Makes one system call of the child, and of all that it starts, fail with `errno`, or only its calls with this first argument.
pub fn forbid(command: &mut Command, call: libc::c_long, argument: Option<i32>, errno: i32) {
    // Offsets in `seccomp_data`, on a little-endian machine.
    const NUMBER: u32 = 0;
    const FIRST_ARGUMENT: u32 = 16;
    let op = |code: u32, k, jf| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf,
        k,
    };
    let load = |offset| op(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset, 0);
    let skip_unless = |value, skip| op(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, value, skip);
    let mut filter = [
        load(NUMBER),
        skip_unless(call as u32, 3),
        load(FIRST_ARGUMENT),
        skip_unless(argument.unwrap_or(0) as u32, argument.is_some().into()),
        op(libc::BPF_RET, libc::SECCOMP_RET_ERRNO | errno as u32, 0),
        op(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
    ];
    // SAFETY: between fork and exec only prctl is called, with a program that outlives the call.
    unsafe {
        command.pre_exec(move || {
            let program = libc::sock_fprog {
                len: filter.len() as u16,
                filter: filter.as_mut_ptr(),
            };
            let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
            let is_set = libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1u64, 0u64, 0u64, 0u64) == 0
                && libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) == 0;
            is_set.then_some(()).ok_or_else(io::Error::last_os_error)
        });
    }
}
