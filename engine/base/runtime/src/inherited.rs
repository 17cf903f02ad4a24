//! Gives the programs that an agent starts the process settings that the agent itself was started with.
//!
//! An agent raises its limits of open files and locked memory, blocks signals, and may turn huge pages off. A
//! child inherits all of that. `posix_spawn` cannot undo it, and a fork would copy the agent's page tables. So
//! the agent starts its own executable, which restores the settings and then replaces itself with the program:
//!
//! ```text
//! /proc/self/exe --exec-with=SETTINGS PROGRAM ARGUMENT…
//! ```
//!
//! The programs also get the agent's [`environment`], without the variables that are meant for the agent alone.

use std::{
    collections::BTreeSet,
    env,
    ffi::{OsStr, OsString, c_int, c_ulong},
    io::{self, Write},
    os::unix::process::CommandExt,
    process::{Command, ExitCode},
    ptr,
    sync::{Mutex, OnceLock, PoisonError},
};

/// This executable, also after its file has been replaced.
pub const OWN_EXECUTABLE: &str = "/proc/self/exe";

/// The environment variable that names the service manager's socket.
pub const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

const FLAG: &str = "--exec-with=";
/// The shell's exit status for a program that cannot be started.
const NOT_STARTED: u8 = 127;
/// The resources whose soft limits an agent raises.
const RAISED: [c_int; 2] = [libc::RLIMIT_NOFILE as c_int, libc::RLIMIT_MEMLOCK as c_int];
/// Size of the kernel's signal set, bytes.
const SIGNAL_SET_BYTES: usize = size_of::<u64>();

/// The kernel's `struct sigaction`, which begins with the handler. The C library's functions refuse the two
/// signals that it reserves, and its `posix_spawn` leaves those ignored.
type Action = [usize; 4];

static AT_START: OnceLock<Settings> = OnceLock::new();
/// The environment variables that hold the agent's secrets.
static WITHHELD: Mutex<BTreeSet<OsString>> = Mutex::new(BTreeSet::new());

/// What a child inherits and an agent changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Settings {
    has_huge_pages: bool,
    /// The soft limits of [`RAISED`].
    limits: [u64; 2],
    /// Sets of signals; signal `n` is bit `n - 1`.
    ignored: u64,
    blocked: u64,
}

/// Records this process's settings. Called before it changes any, except for huge pages.
pub fn record(has_huge_pages: bool) {
    let mut settings = Settings {
        has_huge_pages,
        limits: RAISED.map(|resource| limit(resource).rlim_cur),
        ignored: 0,
        blocked: 0,
    };
    for signal in signals() {
        let mut action = Action::default();
        signal_action(signal, None, Some(&mut action));
        settings.ignored |= u64::from(action[0] == libc::SIG_IGN) << (signal - 1);
    }
    signal_mask(None, Some(&mut settings.blocked));
    AT_START.get_or_init(|| settings);
}

/// The command line that runs `args` with the recorded settings; `args` itself if none were recorded.
pub fn command_line(args: &[String]) -> Vec<String> {
    let helper = AT_START
        .get()
        .map(|settings| [OWN_EXECUTABLE.to_owned(), settings.flag()]);
    let helper = helper.into_iter().flatten();
    helper.chain(args.iter().cloned()).collect()
}

/// Keeps a variable that holds a secret out of [`environment`].
pub fn withhold(name: &str) {
    let mut withheld = WITHHELD.lock().unwrap_or_else(PoisonError::into_inner);
    withheld.insert(name.into());
}

/// The environment for a program that the agent starts. It lacks the agent's secrets, and [`NOTIFY_SOCKET`],
/// because systemd would take the program's messages for the agent's.
pub fn environment() -> Vec<(OsString, OsString)> {
    let withheld = WITHHELD.lock().unwrap_or_else(PoisonError::into_inner);
    let is_passed = |name: &OsString| name != NOTIFY_SOCKET && !withheld.contains(name);
    env::vars_os().filter(|(name, _)| is_passed(name)).collect()
}

/// Restores the recorded signal mask and ignored signals. Safe between `fork` and `exec`.
pub fn restore_signals() {
    if let Some(settings) = AT_START.get() {
        settings.apply_signals();
    }
}

/// Carries out this process's arguments if they are a [`command_line`], and then returns only if its program
/// cannot be started.
pub fn exec(mut args: impl Iterator<Item = OsString>) -> Option<ExitCode> {
    let settings = Settings::parse(&args.nth(1)?)?;
    let program = args.next()?;
    let mut command = Command::new(&program);
    if program == OWN_EXECUTABLE {
        command.arg0("curia");
    }
    settings.apply();
    let error = command.args(args).exec();
    let _ = write!(io::stderr(), "cannot run {program:?}: {error}");
    Some(ExitCode::from(NOT_STARTED))
}

impl Settings {
    fn flag(&self) -> String {
        let ([files, locked], huge_pages) = (self.limits, u8::from(self.has_huge_pages));
        let (ignored, blocked) = (self.ignored, self.blocked);
        format!("{FLAG}{huge_pages},{files},{locked},{ignored},{blocked}")
    }

    fn parse(flag: &OsStr) -> Option<Self> {
        let numbers = flag.to_str()?.strip_prefix(FLAG)?.split(',');
        let numbers: Option<Vec<u64>> = numbers.map(|number| number.parse().ok()).collect();
        let [huge_pages, files, locked, ignored, blocked] = numbers?.try_into().ok()?;
        Some(Self {
            has_huge_pages: huge_pages != 0,
            limits: [files, locked],
            ignored,
            blocked,
        })
    }

    /// If the kernel refuses a setting, the program runs with the agent's.
    fn apply(&self) {
        let (disable, unused) = (c_ulong::from(!self.has_huge_pages), c_ulong::MIN);
        // SAFETY: no pointers are passed.
        unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, disable, unused, unused, unused) };
        for (resource, soft) in RAISED.into_iter().zip(self.limits) {
            let mut limit = limit(resource);
            limit.rlim_cur = soft.min(limit.rlim_max);
            // SAFETY: the pointer is to a local of the right type.
            unsafe { libc::setrlimit(resource as _, &raw const limit) };
        }
        self.apply_signals();
    }

    /// Rust's runtime ignores SIGPIPE before it can be recorded. As in Consul, a program gets its default action.
    fn apply_signals(&self) {
        for signal in signals() {
            let is_ignored = self.ignored >> (signal - 1) & 1 == 1 && signal != libc::SIGPIPE;
            let handler = if is_ignored {
                libc::SIG_IGN
            } else {
                libc::SIG_DFL
            };
            signal_action(signal, Some(&[handler, 0, 0, 0]), None);
        }
        signal_mask(Some(&self.blocked), None);
    }
}

fn limit(resource: c_int) -> libc::rlimit {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the pointer is to a local of the right type.
    unsafe { libc::getrlimit(resource as _, &raw mut limit) };
    limit
}

/// The signals whose action can be changed.
fn signals() -> impl Iterator<Item = c_int> {
    (1..=64).filter(|signal| !matches!(*signal, libc::SIGKILL | libc::SIGSTOP))
}

fn signal_action(signal: c_int, new: Option<&Action>, old: Option<&mut Action>) {
    let new = new.map_or(ptr::null(), ptr::from_ref);
    let old = old.map_or(ptr::null_mut(), ptr::from_mut);
    // SAFETY: each pointer is null or to a value that is at least as long as the kernel's struct. Callers set no
    // handler but `SIG_DFL` and `SIG_IGN`.
    unsafe { libc::syscall(libc::SYS_rt_sigaction, signal, new, old, SIGNAL_SET_BYTES) };
}

fn signal_mask(new: Option<&u64>, old: Option<&mut u64>) {
    let new = new.map_or(ptr::null(), ptr::from_ref);
    let old = old.map_or(ptr::null_mut(), ptr::from_mut);
    let (call, how) = (libc::SYS_rt_sigprocmask, libc::SIG_SETMASK);
    // SAFETY: each pointer is null or to a signal set of the given size.
    unsafe { libc::syscall(call, how, new, old, SIGNAL_SET_BYTES) };
}
