//! Runs a server under callgrind, which writes a profile whenever the server sends to a socket.

use std::{
    env, fs,
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    process::{Child, Stdio},
    thread,
    time::{Duration, Instant},
};

use crate::callgrind;

/// The token with which a benchmark creates its own.
pub const MANAGEMENT_TOKEN: &str = "6f1d2c3b-4a59-4687-9a0b-1c2d3e4f5a6b";
/// Longest wait for the server.
pub const TIMEOUT: Duration = Duration::from_secs(120);
/// Samples that fill caches and buffers, and are not counted.
const WARM_UP_SAMPLES: usize = 20;
const SAMPLES: usize = 100;

fn failed_on(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// A sole server with one executor. Dropping it ends the process and removes its folder.
pub struct ProfiledServer {
    child: Child,
    host: Ipv4Addr,
    folder: PathBuf,
    /// The file of `stopped_clock.rs`.
    clock: fs::File,
    /// Where the profile of the counted sample stays.
    kept_profile: PathBuf,
    profiles_read: usize,
}

impl ProfiledServer {
    /// Starts the `curia` in the folder of this program, for the benchmark `name`. `more_settings` are HCL.
    pub fn start(name: &str, shards: u16, more_settings: &str) -> Result<Self, String> {
        let program =
            env::current_exe().map_err(|error| format!("this program's path: {error}"))?;
        // The loader only warns of a library that it cannot preload.
        let library = program.with_file_name("libstopped_clock.so");
        fs::metadata(&library).map_err(failed_on(&library))?;
        let kept_profile = callgrind::profile_path(&program, name);
        let folder = kept_profile.with_extension("data");
        // An interrupted run leaves its folder.
        let _ = fs::remove_dir_all(&folder);
        fs::create_dir(&folder).map_err(failed_on(&folder))?;
        let clock = fs::File::create(folder.join("clock")).map_err(failed_on(&folder))?;
        clock.set_len(1).map_err(failed_on(&folder))?;
        // An address of this process alone, so that the default ports are free.
        let [_, high, middle, low] = std::process::id().to_be_bytes();
        let host = Ipv4Addr::new(127, 128 | high, middle, low);
        // Valgrind's support of io_uring depends on its version.
        let settings = format!(
            r#"io_backend = "epoll"
            performance {{ raft_multiplier = 10 }}
            acl {{
              enabled = true
              default_policy = "deny"
              tokens {{ initial_management = "{MANAGEMENT_TOKEN}" }}
            }}
            {more_settings}"#
        );
        // The paths are relative, because `LD_PRELOAD` cannot have a space.
        let child = callgrind::command()
            .current_dir(&folder)
            .env("LD_PRELOAD", "../libstopped_clock.so")
            .env("STOPPED_CLOCK_FILE", "clock")
            .args(["--dump-after=send", "--fair-sched=yes"])
            .arg("--callgrind-out-file=profile")
            .args(["../curia", "agent", "-server", "-bootstrap", "-node=s1"])
            .args(["-data-dir=data", "-executors=1", "-log-level=error"])
            .args([format!("-bind={host}"), format!("-client={host}")])
            .args([format!("-shards={shards}"), format!("-hcl={settings}")])
            .stdin(Stdio::null())
            .spawn()
            .map_err(callgrind::not_started)?;
        Ok(Self {
            child,
            host,
            folder,
            clock,
            kept_profile,
            profiles_read: 0,
        })
    }

    /// The address of the HTTP API.
    pub fn http_address(&self) -> SocketAddr {
        (self.host, 8500).into()
    }

    /// Repeats `attempt` until it succeeds, the server ends, or [`TIMEOUT`] has passed.
    pub fn retry<T>(
        &mut self,
        mut attempt: impl FnMut() -> Result<T, String>,
    ) -> Result<T, String> {
        let began = Instant::now();
        loop {
            let result = attempt();
            if result.is_ok() || began.elapsed() > TIMEOUT {
                return result;
            }
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(format!("the server has ended ({status})"));
            }
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// The instructions of one call of `send`, which gets the sample's number and waits for the replies.
    ///
    /// A buffer that grows, or another thread, adds instructions to some samples, and a regression to all. So the result is the
    /// lower quartile.
    pub fn count(
        &mut self,
        mut send: impl FnMut(usize) -> Result<(), String>,
    ) -> Result<f64, String> {
        self.clock
            .write_all_at(&[1], 0)
            .map_err(failed_on(&self.folder))?;
        let mut samples = Vec::new();
        for number in 0..WARM_UP_SAMPLES + SAMPLES {
            send(number)?;
            self.wait_until_idle()?;
            samples.push((self.read_new_profiles()?, self.profiles_read));
        }
        let samples = &mut samples[WARM_UP_SAMPLES..];
        samples.sort_unstable();
        let (instructions, profile) = samples[SAMPLES / 4];
        if instructions == 0 {
            return Err("callgrind wrote no profile: the server must reply by `send`".to_owned());
        }
        fs::rename(self.profile(profile), &self.kept_profile)
            .map_err(failed_on(&self.kept_profile))?;
        Ok(instructions as f64)
    }

    /// Waits until all threads sleep, so that the profile is complete.
    fn wait_until_idle(&mut self) -> Result<(), String> {
        let threads = PathBuf::from(format!("/proc/{}/task", self.child.id()));
        let is_idle = || {
            fs::read_dir(&threads).is_ok_and(|threads| {
                threads.flatten().all(|thread| {
                    let stat = fs::read_to_string(thread.path().join("stat"));
                    stat.is_ok_and(|stat| stat.contains(") S "))
                })
            })
        };
        // A thread can wake another and fall asleep during one pass.
        self.retry(|| {
            if is_idle() && is_idle() {
                return Ok(());
            }
            Err("the server does not become idle".to_owned())
        })
    }

    fn profile(&self, number: usize) -> PathBuf {
        self.folder.join(format!("profile.{number}"))
    }

    /// The instructions in the profiles that were written since the last call.
    fn read_new_profiles(&mut self) -> Result<u64, String> {
        let mut instructions = 0;
        while self.profile(self.profiles_read + 1).exists() {
            self.profiles_read += 1;
            let path = self.profile(self.profiles_read);
            instructions += self.retry(|| callgrind::read_instructions(&path))?;
        }
        Ok(instructions)
    }
}

impl Drop for ProfiledServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_dir_all(&self.folder);
    }
}
