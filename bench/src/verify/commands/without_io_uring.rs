//! `curia-bench without-io-uring`: runs a program under a seccomp filter that forbids io_uring.

use std::{ffi::OsString, os::unix::process::CommandExt, process::Command};

use clap::{Args, ValueEnum};
use curia_harness::seccomp::{IO_URING_CALLS, forbid};

use crate::{Context, Result};

/// Options of the subcommand.
#[derive(Args, Debug)]
pub struct Options {
    /// The error of io_uring's three system calls.
    #[arg(long, value_enum, default_value = "EPERM")]
    errno: Errno,
    /// The program and its arguments. The filter also applies to all that it starts.
    #[arg(required = true, trailing_var_arg = true)]
    command: Vec<OsString>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
#[value(rename_all = "UPPER")]
enum Errno {
    /// As with Docker's default profile, or with kernel.io_uring_disabled.
    Eperm,
    /// As on a kernel without io_uring.
    Enosys,
}

/// Replaces this process with the program. Returns only if that fails.
pub fn run(options: &Options) -> Result<()> {
    let errno = match options.errno {
        Errno::Eperm => libc::EPERM,
        Errno::Enosys => libc::ENOSYS,
    };
    let mut command = Command::new(&options.command[0]);
    for call in IO_URING_CALLS {
        forbid(&mut command, call, None, errno);
    }
    let error = command.args(&options.command[1..]).exec();
    Err(error).context(|| format!("start {}", options.command[0].display()))
}
