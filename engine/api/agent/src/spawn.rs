//! Starts the program of a script check.
//!
//! The agent's threads block SIGINT, SIGTERM and SIGHUP, and a child inherits that mask. `std::process::Command` can
//! clear it only in `pre_exec`, which forks the agent's memory. `posix_spawnp` clears it without a fork.

use std::{
    ffi::{CString, c_char, c_int, c_short},
    io,
    mem::MaybeUninit,
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::ffi::OsStrExt,
    },
    ptr,
};

use curia_runtime::inherited;
use rustix::process::Pid;

const FLAGS: c_int =
    libc::POSIX_SPAWN_SETPGROUP | libc::POSIX_SPAWN_SETSIGMASK | libc::POSIX_SPAWN_SETSIGDEF;

/// Runs `args` in a new process group, without input and with both outputs on `output`. The caller reaps the child.
pub(crate) fn spawn(args: &[String], output: OwnedFd) -> io::Result<Pid> {
    let args = c_strings(args.iter().map(|arg| arg.as_bytes().to_vec()))?;
    let variables = inherited::environment().into_iter();
    let variables = variables.map(|(name, value)| [name.as_bytes(), value.as_bytes()].join(&b'='));
    let variables = c_strings(variables)?;
    let (program, argv, envp) = (args[0].as_ptr(), pointers(&args), pointers(&variables));
    let (mut actions, mut attributes) = (MaybeUninit::uninit(), MaybeUninit::uninit());
    let (actions, attributes) = (actions.as_mut_ptr(), attributes.as_mut_ptr());
    let mut signals = MaybeUninit::uninit();
    let (signals, mut pid) = (signals.as_mut_ptr(), 0);
    // SAFETY: each of the three local objects is initialised before its use, and not used after its destruction.
    // `argv` and `envp` end with a null pointer, and their strings outlive the call.
    unsafe {
        checked(libc::posix_spawnattr_init(attributes))?;
        checked(libc::posix_spawn_file_actions_init(actions))?;
        let spawned = (|| {
            libc::sigemptyset(signals);
            checked(libc::posix_spawnattr_setsigmask(attributes, signals))?;
            // Rust's runtime ignores SIGPIPE, and a child would inherit that too.
            libc::sigaddset(signals, libc::SIGPIPE);
            checked(libc::posix_spawnattr_setsigdefault(attributes, signals))?;
            checked(libc::posix_spawnattr_setflags(attributes, FLAGS as c_short))?;
            let (null, output) = (c"/dev/null".as_ptr(), output.as_raw_fd());
            let input = libc::posix_spawn_file_actions_addopen(actions, 0, null, libc::O_RDONLY, 0);
            checked(input)?;
            checked(libc::posix_spawn_file_actions_adddup2(actions, output, 1))?;
            checked(libc::posix_spawn_file_actions_adddup2(actions, output, 2))?;
            let (argv, envp) = (argv.as_ptr(), envp.as_ptr());
            let code = libc::posix_spawnp(&raw mut pid, program, actions, attributes, argv, envp);
            checked(code)
        })();
        libc::posix_spawn_file_actions_destroy(actions);
        libc::posix_spawnattr_destroy(attributes);
        spawned?;
    }
    Ok(Pid::from_raw(pid).expect("a child has a process id"))
}

fn c_strings(texts: impl Iterator<Item = Vec<u8>>) -> io::Result<Vec<CString>> {
    texts.map(|text| Ok(CString::new(text)?)).collect()
}

fn pointers(texts: &[CString]) -> Vec<*mut c_char> {
    let pointers = texts.iter().map(|text| text.as_ptr().cast_mut());
    pointers.chain([ptr::null_mut()]).collect()
}

/// The `posix_spawn` functions return their error number.
fn checked(code: c_int) -> io::Result<()> {
    match code {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}
