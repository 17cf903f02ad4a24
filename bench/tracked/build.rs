//! Routes `memcpy` and `memmove` through the counters, and records the compiler and the target.

use std::{env, process::Command};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-link-arg-bins=-Wl,--wrap=memcpy,--wrap=memmove");
    let variable = |name| env::var(name).expect("cargo sets it");
    let rustc = Command::new(variable("RUSTC")).arg("--version").output();
    let version = rustc.expect("the compiler runs").stdout;
    let version = String::from_utf8_lossy(&version);
    println!("cargo::rustc-env=TRACKED_COMPILER={}", version.trim());
    println!("cargo::rustc-env=TRACKED_TARGET={}", variable("TARGET"));
}
