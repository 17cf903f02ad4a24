//! A process that terminates a child and its descendants if this process is killed.
//!
//! The kernel's signal for a parent's death reaches only the child, which is usually a shell. The guard waits for the
//! end of a pipe that only this process holds. It is a shell in a process group of its own, so that a kill of this
//! process by name, executable or group spares it.

use std::{
    io::{self, PipeWriter, Write},
    os::unix::process::CommandExt,
    process::{self, Command, Stdio},
    time::Duration,
};

/// `$1` is the grace period in seconds. `targets` has the child's group, and its descendants outside that group, so
/// that no process gets SIGTERM twice. A target that has ended is dropped, because its ID may be reused.
const SCRIPT: &str = r#"trap '' HUP INT QUIT TERM
read -r child || exit
read -r _
add() {
  case "$targets " in *" $1 "*) return; esac
  kill -s 0 -- $1 || return
  read -r stat </proc/$1/stat && set -- $1 ${stat##*) }
  [ "$4" = $child ] || targets="$targets $1"
  for file in /proc/$1/task/*/children; do
    pids=; read -r pids <$file
    for pid in $pids; do add $pid; done
  done
}
add -$child; add $child
kill -s TERM -- $targets
left=$1
while [ "$targets" ] && [ $left -gt 0 ]; do
  PATH=$PATH:/usr/bin:/bin sleep 1
  left=$((left - 1)) former=$targets targets=
  for pid in $former; do add $pid; done
done
kill -s KILL -- $targets"#;

/// A running guard. Dropping it ends the guard, and leaves the child alone.
pub(super) struct Guard {
    process: process::Child,
    _pipe: PipeWriter,
}

impl Guard {
    /// Starts the guard of the process that `child` will spawn. SIGKILL follows SIGTERM after `grace`.
    pub(super) fn start(child: &mut Command, grace: Duration) -> io::Result<Self> {
        let (reader, pipe) = io::pipe()?;
        let mut writer = pipe.try_clone()?;
        let process = Command::new("/bin/sh")
            .args(["-c", SCRIPT, "guard", &grace.as_secs().to_string()])
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .stdin(reader)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()?;
        // The child reports its own ID, so that it never runs unguarded.
        // SAFETY: between fork and exec, writing a number to a pipe allocates nothing and takes no lock.
        unsafe {
            child.pre_exec(move || writeln!(writer, "{}", process::id()));
        }
        Ok(Self {
            process,
            _pipe: pipe,
        })
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        // The pipe closes only after this.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
