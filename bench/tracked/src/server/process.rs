//! A process of `curia` under callgrind, with the library `stopped_clock.rs`.

use std::{
    fs, io,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::Ordering::SeqCst,
};

use crate::{
    callgrind,
    control::{self, Control, Threads},
    instrumentation,
};

/// The preloaded library, which lies beside this program.
pub const LIBRARY: &str = "libstopped_clock.so";

/// What the profiles of a process cover.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Counted {
    /// All threads, from the start of the process.
    FromStart,
    /// All threads, from the first mark.
    FromMark,
    /// The main thread, from the first mark.
    MainThread,
}

/// A running process, or an ended one. Dropping it kills it.
pub struct Process {
    /// Its role, which is also the name of its files.
    pub name: &'static str,
    /// Its clock and its steps.
    pub control: &'static Control,
    child: Child,
    counted: Counted,
    folder: PathBuf,
    marks: usize,
}

impl Process {
    /// Starts `curia` in `folder`, which lies beside the [`LIBRARY`]. `configure` adds its arguments.
    pub fn start(
        name: &'static str,
        curia: &Path,
        folder: &Path,
        now_ns: u64,
        counted: Counted,
        configure: impl FnOnce(&mut Command) -> &mut Command,
    ) -> io::Result<Self> {
        let control_file = folder.join(format!("{name}.control"));
        let control = Control::map(&control_file)?;
        control.now_ns.store(now_ns, SeqCst);
        let mut command = callgrind::command();
        command
            .current_dir(folder)
            // The path is relative, because it cannot have a space.
            .env("LD_PRELOAD", format!("../{LIBRARY}"))
            .env(control::FILE_VARIABLE, control_file)
            .args(["--toggle-collect=stopped_clock_step"])
            .args(["--toggle-collect=clock_gettime", "--collect-atstart=yes"])
            .args(["--dump-before=stopped_clock_mark", "--fair-sched=yes"])
            .args(instrumentation::DEFERRED.filter(|_| counted != Counted::FromStart))
            .args((counted == Counted::MainThread).then_some("--separate-threads=yes"))
            .arg(format!("--callgrind-out-file={name}.profile"))
            .arg(curia)
            .stdin(Stdio::null());
        // SAFETY: the function makes only a system call.
        unsafe { command.pre_exec(end_with_parent) };
        let child = configure(&mut command).spawn();
        Ok(Self {
            name,
            control,
            child: child.map_err(|error| io::Error::other(callgrind::not_started(error)))?,
            counted,
            folder: folder.to_owned(),
            marks: 0,
        })
    }

    /// Whether it has ended with success. A failure is an error.
    pub fn has_ended(&mut self) -> io::Result<bool> {
        match self.child.try_wait()? {
            Some(status) if !status.success() => {
                let name = self.name;
                Err(io::Error::other(format!("the {name} has ended ({status})")))
            }
            status => Ok(status.is_some()),
        }
    }

    /// The text of `/proc/PID/task/TID/status` for each thread. It is empty for one that has just ended.
    pub fn threads(&self) -> impl Iterator<Item = String> + use<> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.child.id()));
        let threads = threads.into_iter().flatten().flatten();
        threads.map(|thread| fs::read_to_string(thread.path().join("status")).unwrap_or_default())
    }

    /// Asks for the counts since the last mark. Returns the file that has them once all threads sleep again.
    pub fn mark(&mut self) -> io::Result<PathBuf> {
        let mut file = format!("{}.profile", self.name);
        // The last profile is written at the exit, and has no number.
        if !self.has_ended()? {
            self.control.wants_profile.store(true, SeqCst);
            self.control.begin_step(Threads::Main);
            self.marks += 1;
            file += &format!(".{}", self.marks);
        }
        if self.counted == Counted::MainThread {
            file += "-01";
        }
        Ok(self.folder.join(file))
    }
}

/// Without its steps, a process would not even act on a signal.
fn end_with_parent() -> io::Result<()> {
    // SAFETY: this option takes no pointer.
    unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) };
    Ok(())
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
