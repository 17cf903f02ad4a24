//! The `curia` binary.

mod allocator;
mod recent_blocks;

use std::{
    process::ExitCode,
    sync::atomic::{AtomicBool, Ordering},
};

use curia_cli::process::signals::SignalFd;
use curia_config::{AgentConfig, changes::Source};
use curia_runtime::{heap::Counting, inherited};
use curia_server::{Signals, StartError, confine_read_capability, run_agent};
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

#[global_allocator]
static ALLOCATOR: Counting<allocator::Mimalloc> = Counting(allocator::Mimalloc);

/// Whether the process was started with transparent huge pages allowed.
static HAD_HUGE_PAGES: AtomicBool = AtomicBool::new(false);

/// Huge pages would be most of a client agent's heap, and Rust's runtime touches two of them before `main`. So
/// they are off from the start, and everything but a client agent or a server with little memory turns them on again.
// SAFETY: the loader calls the entries of this section once, before `main`. The function only makes system
// calls and stores numbers.
#[unsafe(link_section = ".init_array.00099")]
#[used]
static BEFORE_MAIN: extern "C" fn() = prepare_heap;

extern "C" fn prepare_heap() {
    allocator::configure_purging();
    if rustix::process::getrlimit(rustix::process::Resource::Data)
        .current
        .is_some()
    {
        allocator::commit_on_demand();
    }
    // If the kernel refuses, the process only takes more memory.
    let was_disabled = transparent_huge_pages_are_disabled().unwrap_or(false);
    let _ = disable_transparent_huge_pages(true);
    HAD_HUGE_PAGES.store(!was_disabled, Ordering::Relaxed);
}

fn restore_huge_pages() {
    if HAD_HUGE_PAGES.load(Ordering::Relaxed) {
        let _ = disable_transparent_huge_pages(false);
    }
}

fn main() -> ExitCode {
    if let Some(failed) = inherited::exec(std::env::args_os()) {
        return failed;
    }
    inherited::record(HAD_HUGE_PAGES.load(Ordering::Relaxed));
    // Child processes inherit the setting, such as the program that `curia lock` runs.
    if std::env::args_os().nth(1).is_none_or(|it| it != "agent") {
        restore_huge_pages();
    }
    curia_cli::run(std::env::args_os(), start_agent)
}

/// Starts an agent and runs it until it is signalled.
fn start_agent(config: AgentConfig, source: Source) -> Result<(), StartError> {
    refuse_planted_faults()?;
    allocator::limit_libc_arenas();
    if curia_server::uses_huge_pages(&config) {
        if allocator::allows_huge_pages() {
            restore_huge_pages();
        }
    } else if !config.is_client {
        allocator::purge_promptly();
    }
    confine_read_capability(&config)?;
    // A disk may keep this waiting. Until signals are taken they end the process.
    let log_file = curia_cli::logging::logger::open_file(&config)?;
    // Before any thread is started: threads inherit what is blocked.
    let cannot = |error| StartError::new("cannot take signals", error);
    let taken = SignalFd::new().map_err(cannot)?;
    let signals = Signals {
        stop: taken.reader().map_err(cannot)?,
        reload: taken.hangups().map_err(cannot)?,
        was_interrupted: Box::new(move || taken.was_interrupted()),
    };
    curia_cli::logging::logger::start(&config, log_file)?;
    for warning in &config.warnings {
        log::warn!(target: "agent", "{warning}");
    }
    if env!("CURIA_OPT_LEVEL") == "0" {
        log::warn!(
            target: "agent",
            "this build is not optimised, and is unfit for measurements and production; build with --release"
        );
    }
    abort_on_panic();
    let purge_interval = if config.is_client {
        allocator::CLIENT_PURGE_INTERVAL
    } else {
        allocator::SERVER_PURGE_INTERVAL
    };
    allocator::start_purging(purge_interval)
        .map_err(|error| StartError::new("cannot start a thread", error))?;
    curia_server::limit_resident_memory(allocator::purge);
    let done = run_agent(config, signals, source);
    log::logger().flush();
    done
}

/// Cargo unifies features, so a `curia` that is built by `cargo test` contains the simulator's
/// planted faults. Only tests may serve from such a binary.
fn refuse_planted_faults() -> Result<(), String> {
    const ALLOW: &str = "CURIA_ALLOW_PLANTED_FAULTS";
    if !curia_fault::COMPILED_IN || std::env::var_os(ALLOW).is_some_and(|value| value == "1") {
        return Ok(());
    }
    Err(format!(
        "this binary contains the simulator's planted faults, because it was built by \
         `cargo test` or with the feature `simulation`. Build it with `cargo build --release`; \
         tests set {ALLOW}=1"
    ))
}

/// A panic in a task would end its executor and leave a process that serves nothing.
fn abort_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        log::logger().flush();
        std::process::abort();
    }));
}
