//! Reports a test that the host cannot run.
//!
//! Rust's test runner counts such a test as passed and hides its output, so this module writes a line past the runner.
//! A cause says what would enable the test.

use std::{env, fmt::Display, io, io::Write, net::TcpListener, process::Command, thread};

use rustix::process::{Resource, geteuid, getrlimit, setrlimit};

/// Open files that suffice for every test.
const DESCRIPTORS_NEEDED: u64 = 8192;

/// A program that some tests run, and that a host need not have.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "each variant is the name of its program")]
pub enum Tool {
    Busybox,
    Curl,
    Dig,
    Ip,
    Losetup,
    MkfsExt4,
    Openssl,
    Strace,
}

impl Tool {
    /// A command line that succeeds if the program is usable.
    fn probe(self) -> &'static [&'static str] {
        match self {
            Self::Busybox => &["busybox", "sh", "-c", "true"],
            Self::Curl => &["curl", "--version"],
            Self::Dig => &["dig", "-v"],
            Self::Ip => &["ip", "-V"],
            Self::Losetup => &["losetup", "--version"],
            Self::MkfsExt4 => &["mkfs.ext4", "-V"],
            // LibreSSL and OpenSSL 1 lack this option, and several that the tests use.
            Self::Openssl => &["openssl", "list", "-providers"],
            Self::Strace => &["strace", "-V"],
        }
    }

    fn cause(self) -> &'static str {
        match self {
            Self::Busybox => "needs busybox: install busybox",
            Self::Curl => "needs curl: install curl",
            Self::Dig => "needs dig: install bind9-dnsutils (Debian) or bind-utils (Fedora)",
            Self::Ip => "needs ip: install iproute2 (Debian) or iproute (Fedora)",
            Self::Losetup => "needs losetup: install mount (Debian) or util-linux (Fedora)",
            Self::MkfsExt4 => "needs mkfs.ext4: install e2fsprogs",
            Self::Openssl => "needs openssl 3 or later: install openssl",
            Self::Strace => "needs strace: install strace",
        }
    }
}

/// Declares that the calling test cannot run here, because of `cause`. The test then returns.
///
/// # Panics
/// In CI (the variable `CI` is set) as root, where every test must run.
pub fn skip(cause: impl Display) {
    let must_run = env::var_os("CI").is_some_and(|value| !value.is_empty()) && geteuid().is_root();
    assert!(!must_run, "this test must run in CI as root: {cause}");
    let cause = cause.to_string().replace('\n', " ");
    let line = format!(
        "\nSKIPPED: {}: {cause}\n",
        thread::current().name().unwrap_or("a test")
    );
    // Unlike `eprintln!`, this is not captured.
    io::stderr()
        .write_all(line.as_bytes())
        .expect("standard error is open");
}

/// Whether `tool` is missing from the `PATH`. The calling test is then reported as skipped.
pub fn lacks(tool: Tool) -> bool {
    let probe = tool.probe();
    let output = Command::new(probe[0]).args(&probe[1..]).output();
    skip_if(!output.is_ok_and(|it| it.status.success()), tool.cause())
}

/// Whether the user is not root. The calling test is then reported as skipped: "needs root, for `what`".
pub fn lacks_root(what: &str) -> bool {
    skip_if(!geteuid().is_root(), format!("needs root, for {what}"))
}

/// Raises this process's soft limit of open files, which is usually 1,024, to the hard one. Returns whether that is
/// too low as well. The calling test is then reported as skipped.
pub fn lacks_descriptors() -> bool {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).expect("a soft limit may reach the hard one");
    let is_low = limit.maximum.is_some_and(|most| most < DESCRIPTORS_NEEDED);
    let cause = format!("needs {DESCRIPTORS_NEEDED} open files: raise the hard limit (ulimit -Hn)");
    skip_if(is_low, cause)
}

/// Whether this host has no IPv6. The calling test is then reported as skipped.
pub fn lacks_ipv6() -> bool {
    let cause = "needs IPv6: enable it on the loopback interface";
    skip_if(TcpListener::bind("[::1]:0").is_err(), cause)
}

/// Reports the calling test as skipped, because io_uring has failed with `error`.
pub fn for_io_uring(error: impl Display) {
    skip(format_args!(
        "needs io_uring, which this host refuses: {error}"
    ));
}

fn skip_if(is_lacking: bool, cause: impl Display) -> bool {
    if is_lacking {
        skip(cause);
    }
    is_lacking
}
