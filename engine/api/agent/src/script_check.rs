//! Runs a script check once.
//!
//! Each run has a thread of its own, so neither a slow `exec` nor a flood of output holds up the executor. The
//! program runs without a shell, in a new process group that is killed at the timeout.

use std::{
    io::{self, ErrorKind, PipeReader, Read},
    os::fd::{AsRawFd, RawFd},
    time::{Duration, Instant},
};

use curia_registry::local::{Status, go_duration};
use curia_runtime::{inherited, worker_thread::WorkerThread};
use rustix::{
    io::{ioctl_fionread, retry_on_intr},
    process::{
        Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, WaitOptions, kill_process,
        kill_process_group, pidfd_open, waitid, waitpid,
    },
};

use crate::{check_runner::CheckResult, spawn::spawn};

/// Longest run of a script without a timeout of its own, as in Consul.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// What one read takes from the pipe, bytes: its usual capacity.
const READ_BYTES: usize = 64 << 10;

/// Between two tests for the program's exit without `pidfd_open`, which needs Linux 5.3.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Runs `args`: exit status 0 is passing, 1 warning, anything else critical. `timeout_ns` is 0 for the default.
pub(crate) async fn run(args: &[String], output_bytes_max: usize, timeout_ns: u64) -> CheckResult {
    let timeout = match timeout_ns {
        0 => TIMEOUT_DEFAULT,
        given => Duration::from_nanos(given),
    };
    let owned = args.to_vec();
    let job = move || run_blocking(&owned, output_bytes_max, timeout);
    let result = WorkerThread::new("curia-script").run(job).await.flatten();
    result.unwrap_or_else(|error| {
        let why = format!("cannot run {:?}: {error}", args[0]);
        (Status::Critical, why)
    })
}

fn run_blocking(args: &[String], bytes_max: usize, timeout: Duration) -> io::Result<CheckResult> {
    let (pipe, writer) = io::pipe()?;
    let child = spawn(&inherited::command_line(args), writer.into())?;
    let mut output = Tail::new(bytes_max);
    let exited = collect(child, pipe, &mut output, timeout);
    if !matches!(exited, Ok(true)) {
        // The child is not reaped yet, so the group's id cannot belong to another. A failure leaves only the wait.
        let _ = kill_process_group(child, Signal::KILL);
        // It may have moved to another group.
        let _ = kill_process(child, Signal::KILL);
    }
    let ended = retry_on_intr(|| waitpid(Some(child), WaitOptions::empty()))?;
    let code = ended.and_then(|(_, status)| status.exit_status());
    let output = output.text();
    Ok(match (exited?, code) {
        (true, Some(0)) => (Status::Passing, output),
        (true, Some(1)) => (Status::Warning, output),
        (true, _) => (Status::Critical, output),
        (false, _) => {
            let timeout = go_duration(timeout.as_nanos() as u64);
            let gap = if output.is_empty() { "" } else { "\n\n" };
            let text = format!("Timed out ({timeout}) running check{gap}{output}");
            (Status::Critical, text)
        }
    })
}

/// Reads output until the child exits (true) or the time is over (false). A process that the child leaves behind
/// may keep the pipe open, so its end is not awaited.
fn collect(
    child: Pid,
    mut pipe: PipeReader,
    output: &mut Tail,
    timeout: Duration,
) -> io::Result<bool> {
    let started = Instant::now();
    let exit = pidfd_open(child, PidfdFlags::empty()).ok();
    let mut watched = [
        exit.as_ref().map_or(-1, AsRawFd::as_raw_fd),
        pipe.as_raw_fd(),
    ];
    let mut buffer = vec![0; READ_BYTES];
    while let Some(left) = timeout.checked_sub(started.elapsed()) {
        // The exit is examined first, so all that the child wrote before it is readable in the same round.
        let [exited, readable] = match exit {
            Some(_) => poll_readable(watched, left)?,
            None => [
                has_exited(child)?,
                poll_readable(watched, left.min(EXIT_POLL_INTERVAL))?[1],
            ],
        };
        if exited {
            // The last read takes all. A pipe holds 16 pages, which may have 64 KiB each.
            buffer.resize(READ_BYTES.max(ioctl_fionread(&pipe)? as usize), 0);
        }
        if readable {
            match pipe.read(&mut buffer)? {
                0 => watched[1] = -1,
                read => output.push(&buffer[..read]),
            }
        }
        if exited {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the child has exited. It is not reaped.
fn has_exited(child: Pid) -> io::Result<bool> {
    let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    Ok(waitid(WaitId::Pid(child), options)?.is_some())
}

/// Waits until a descriptor is readable, for at most `timeout`. A negative descriptor is skipped.
fn poll_readable(fds: [RawFd; 2], timeout: Duration) -> io::Result<[bool; 2]> {
    let mut fds = fds.map(|fd| libc::pollfd {
        fd,
        events: libc::POLLIN,
        revents: 0,
    });
    let timeout_ms = i32::try_from(timeout.as_millis() + 1).unwrap_or(i32::MAX);
    // SAFETY: the pointer and the count describe the local array.
    if unsafe { libc::poll(fds.as_mut_ptr(), fds.len() as libc::nfds_t, timeout_ms) } < 0 {
        let error = io::Error::last_os_error();
        if error.kind() != ErrorKind::Interrupted {
            return Err(error);
        }
    }
    Ok(fds.map(|fd| fd.revents != 0))
}

/// The last bytes of a program's output.
struct Tail {
    kept: Vec<u8>,
    bytes_max: usize,
    total: usize,
}

impl Tail {
    fn new(bytes_max: usize) -> Self {
        Self {
            kept: Vec::new(),
            bytes_max,
            total: 0,
        }
    }

    fn push(&mut self, bytes: &[u8]) {
        self.total += bytes.len();
        self.kept.extend_from_slice(bytes);
        let excess = self.kept.len().saturating_sub(self.bytes_max);
        self.kept.drain(..excess);
    }

    /// The output, with Consul's first line if a part is missing.
    fn text(&self) -> String {
        let text = String::from_utf8_lossy(&self.kept);
        match (self.kept.len(), self.total) {
            (kept, total) if kept < total => {
                format!("Captured {kept} of {total} bytes\n...\n{text}")
            }
            _ => text.into_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, process::Command};

    use super::*;

    #[test]
    fn all_that_a_large_pipe_holds_at_the_exit_is_read() {
        let bytes = 4 * READ_BYTES;
        let (pipe, mut writer) = io::pipe().unwrap();
        // SAFETY: the descriptor is open, and no pointer is passed.
        assert!(unsafe { libc::fcntl(pipe.as_raw_fd(), libc::F_SETPIPE_SZ, bytes) } > 0);
        writer.write_all(&vec![b'x'; bytes]).unwrap();
        let mut child = Command::new("true").spawn().unwrap();
        let pid = Pid::from_child(&child);
        waitid(
            WaitId::Pid(pid),
            WaitIdOptions::EXITED | WaitIdOptions::NOWAIT,
        )
        .unwrap();
        let mut output = Tail::new(1);
        let exited = collect(pid, pipe, &mut output, TIMEOUT_DEFAULT);
        child.wait().unwrap();
        assert!(exited.unwrap());
        assert_eq!(output.total, bytes);
    }
}
