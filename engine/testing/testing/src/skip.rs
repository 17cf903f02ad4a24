//! Reports a test that the host cannot run.
//!
//! Rust's test runner would count such a test as passed and hide its output. `scripts/tests` counts the lines
//! that this module writes instead.

use std::{env, fmt::Display, io, io::Write, thread};

/// Declares that the calling test cannot run here, because of `cause`. The test then returns.
///
/// # Panics
/// In CI (the variable `CI` is set) as root, where every test must run.
pub fn skip(cause: impl Display) {
    let must_run = env::var_os("CI").is_some_and(|value| !value.is_empty())
        && rustix::process::geteuid().is_root();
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
