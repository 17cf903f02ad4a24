//! Runs processes in steps on one clock, and counts their instructions between marks.
//!
//! A step lets the main thread of one process, or its other threads, work until all threads sleep again. The order of the
//! work, and so the size of each batch, is then the same on any host. Time passes only while no step finds work and the
//! benchmark still waits, so a slow host causes no timeout and no idle work.

use std::{
    cell::{Cell, RefCell},
    env, fs, io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
    sync::atomic::Ordering::SeqCst,
    thread,
    time::{Duration, Instant},
};

use super::process::{Counted, LIBRARY, Process};
use crate::{callgrind, control::Threads};

/// The time that passes at once.
pub const TICK: Duration = Duration::from_millis(10);
/// The first time. It is beyond any host's uptime, so the kernel ends no wait whose deadline comes from this clock.
const START: Duration = Duration::from_secs(1_000_000_000);
/// Longest wait, on the host's clock.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How often [`Testbed::retry`] tries, and the time between two attempts.
const ATTEMPTS: usize = 100;
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A loopback address of this program alone, so that the default ports are free. `number` is 0 or 1.
pub fn host(number: u8) -> Ipv4Addr {
    // A process ID has at most 22 bits.
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, 128 + 64 * number + high, middle, low)
}

fn failed_on(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("{}: {error}", path.display()))
}

/// Processes with their folder. Dropping it ends them and removes the folder.
pub struct Testbed {
    /// The working directory of the processes.
    pub folder: PathBuf,
    curia: PathBuf,
    processes: RefCell<Vec<Process>>,
    now: Cell<Duration>,
}

impl Testbed {
    /// For this executable, or else the `curia` beside this program.
    pub fn new(curia: Option<&Path>) -> io::Result<Self> {
        let program = env::current_exe()?;
        // The loader only warns of a library that it cannot preload.
        let library = program.with_file_name(LIBRARY);
        fs::metadata(&library).map_err(failed_on(&library))?;
        let curia = curia.map_or(program.with_file_name("curia"), Path::to_owned);
        let curia = fs::canonicalize(&curia).map_err(failed_on(&curia))?;
        let folder = program.with_extension("data");
        // An interrupted run leaves its folder.
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir(&folder).map_err(failed_on(&folder))?;
        Ok(Self {
            folder,
            curia,
            processes: RefCell::default(),
            now: Cell::new(START),
        })
    }

    /// Starts a process, after killing the one that has this name. `configure` adds its arguments.
    pub fn start(
        &self,
        name: &'static str,
        counted: Counted,
        configure: impl FnOnce(&mut Command) -> &mut Command,
    ) -> io::Result<()> {
        let mut processes = self.processes.borrow_mut();
        processes.retain(|process| process.name != name);
        let now_ns = self.now.get().as_nanos() as u64;
        let process = Process::start(name, &self.curia, &self.folder, now_ns, counted, configure)?;
        processes.push(process);
        drop(processes);
        self.await_sleep()
    }

    /// Whether a process of this name was started.
    pub fn has_process(&self, name: &str) -> bool {
        let processes = self.processes.borrow();
        processes.iter().any(|process| process.name == name)
    }

    /// Whether a process has a thread of this name.
    pub fn has_thread(&self, name: &str) -> bool {
        let line = format!("Name:\t{name}\n");
        let processes = self.processes.borrow();
        let mut threads = processes.iter().flat_map(Process::threads);
        threads.any(|status| status.starts_with(&line))
    }

    /// Whether a process has ended with success. A failure is an error.
    pub fn has_ended(&self) -> io::Result<bool> {
        let mut processes = self.processes.borrow_mut();
        let mut processes = processes.iter_mut();
        processes.try_fold(false, |any, process| Ok(process.has_ended()? || any))
    }

    /// Repeats an operation that does not block until it has a result. The processes run meanwhile.
    pub fn complete<T>(&self, mut operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let began = Instant::now();
        let mut has_worked = true;
        loop {
            match operation() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => check_timeout(began)?,
                result => return result,
            }
            if !has_worked {
                self.advance(TICK);
            }
            has_worked = self.step_all()?;
        }
    }

    /// Repeats `attempt` until it succeeds, and lets time pass in between.
    pub fn retry<T>(&self, mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        for _ in 1..ATTEMPTS {
            self.settle()?;
            match attempt() {
                Err(error) if error.kind() != io::ErrorKind::TimedOut => self.advance(RETRY_PAUSE),
                result => return result,
            }
        }
        attempt()
    }

    /// Lets this much time pass at once, after the work that is under way.
    pub fn pass(&self, time: Duration) -> io::Result<()> {
        self.settle()?;
        self.advance(time);
        self.settle()
    }

    /// Takes steps until no work is left that needs no time.
    pub fn settle(&self) -> io::Result<()> {
        let began = Instant::now();
        while self.step_all()? {
            check_timeout(began)?;
        }
        Ok(())
    }

    /// The instructions of all processes for one call of `work`, which gets its number. The profiles stay under `name`.
    ///
    /// The first calls fill caches and buffers, and are not counted. A buffer that grows adds instructions to some samples, and
    /// a regression to all. So the result is the lower quartile.
    pub fn count(
        &self,
        name: &str,
        calls: usize,
        mut work: impl FnMut(usize) -> io::Result<()>,
    ) -> io::Result<f64> {
        self.mark()?;
        let mut samples = Vec::new();
        for number in 0..calls {
            work(number)?;
            let profiles = self.mark()?;
            let mut instructions = 0;
            for (_, profile) in &profiles {
                instructions += callgrind::read_instructions(profile).map_err(io::Error::other)?;
            }
            samples.push((instructions, profiles));
        }
        let samples = &mut samples[calls / 4..];
        samples.sort_unstable();
        let (instructions, profiles) = &samples[samples.len() / 4];
        for (process, profile) in profiles {
            let kept = callgrind::profile_path(&self.folder, &format!("{name}.{process}"));
            fs::rename(profile, &kept).map_err(failed_on(&kept))?;
        }
        Ok(*instructions as f64)
    }

    /// Returns each process's name, with its profile of the work since the last mark. Forgets those that have ended.
    fn mark(&self) -> io::Result<Vec<(&'static str, PathBuf)>> {
        self.settle()?;
        let mut profiles = Vec::new();
        for mut process in self.processes.take() {
            profiles.push((process.name, process.mark()?));
            if !process.has_ended()? {
                self.processes.borrow_mut().push(process);
            }
        }
        self.await_sleep()?;
        Ok(profiles)
    }

    fn advance(&self, time: Duration) {
        self.now.update(|now| now + time);
        let now_ns = self.now.get().as_nanos() as u64;
        for process in self.processes.borrow().iter() {
            process.control.now_ns.store(now_ns, SeqCst);
        }
    }

    /// Gives all threads a step, and returns whether any has found work.
    fn step_all(&self) -> io::Result<bool> {
        self.has_ended()?;
        let mut has_worked = false;
        for process in self.processes.borrow().iter() {
            for threads in [Threads::Main, Threads::Others] {
                process.control.begin_step(threads);
                self.await_sleep()?;
            }
            has_worked |= process.control.has_worked.swap(false, SeqCst);
        }
        Ok(has_worked)
    }

    /// Waits until all threads sleep.
    fn await_sleep(&self) -> io::Result<()> {
        const PAUSE_MIN: Duration = Duration::from_micros(50);
        let began = Instant::now();
        loop {
            // A thread can wake another and fall asleep during one pass, which changes its count of context switches.
            if self
                .sleepers()
                .is_some_and(|first| Some(first) == self.sleepers())
            {
                return Ok(());
            }
            check_timeout(began)?;
            thread::sleep(PAUSE_MIN + began.elapsed() / 16);
        }
    }

    /// The status of each thread, unless one of them is awake.
    fn sleepers(&self) -> Option<Vec<String>> {
        let sleeps = |status: &String| {
            let is_last = || status.contains("\nThreads:\t1\n");
            status.contains("\nState:\tS") || (status.contains("\nState:\tZ") && is_last())
        };
        let processes = self.processes.borrow();
        let threads = processes.iter().flat_map(Process::threads);
        threads.map(|status| Some(status).filter(sleeps)).collect()
    }
}

fn check_timeout(began: Instant) -> io::Result<()> {
    if began.elapsed() > TIMEOUT {
        let cause = format!("the processes have not finished within {TIMEOUT:?}");
        return Err(io::Error::new(io::ErrorKind::TimedOut, cause));
    }
    Ok(())
}

impl Drop for Testbed {
    fn drop(&mut self) {
        self.processes.get_mut().clear();
        let _ = fs::remove_dir_all(&self.folder);
    }
}
