//! Small disks for servers, which can be filled, throttled, hung and powered off.
//!
//! A disk is an ext4 file system on a loop device, backed by an ordinary file or by a
//! [`Recorder`]. It is filled with a ballast file, throttled by a cgroup's I/O controller
//! (which works with direct I/O), and hung or powered off by its recorder. A server without such a disk uses the
//! host's.
//!
//! Invariant: at the end the file system is unmounted and its loop device is freed, even if an earlier
//! step failed.

use std::{
    fs,
    fs::File,
    os::fd::AsRawFd,
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant},
};

use curia_harness::tool;

use super::{
    cgroup::{Cgroup, Controller, Version},
    random::Dice,
    recorder::{Loss, Recorder, Stall},
};
use crate::{Context, Error, Result};

/// Size of a disk in a nemesis run: a server's log, two snapshots and the space it keeps free.
pub const DISK_BYTES: usize = 80 << 20;
/// Least that a file system gives away, bytes.
const BLOCK_BYTES_MIN: usize = 1024;
/// How long the kernel may hold on to a file system whose last user was killed.
const UNMOUNT_MAX: Duration = Duration::from_secs(20);

/// The limit of a throttled disk.
#[derive(Clone, Copy, Debug)]
pub enum Throttle {
    /// Bytes written per second.
    BytesPerSecond(u32),
    /// Write requests per second.
    WritesPerSecond(u32),
}

impl Throttle {
    /// Whether the host lets this process impose one.
    pub fn is_possible() -> bool {
        Cgroup::create(Controller::Io).is_ok_and(|group| match group.version {
            Version::V1 => group.file(BYTES_LIMIT).exists(),
            Version::V2 => group.file(LIMITS).exists(),
        })
    }
}

/// The file of cgroup v2 that holds both limits.
const LIMITS: &str = "io.max";
/// The files of cgroup v1 that hold them.
const BYTES_LIMIT: &str = "blkio.throttle.write_bps_device";
const WRITES_LIMIT: &str = "blkio.throttle.write_iops_device";

/// A mounted disk.
#[derive(Debug)]
pub struct Disk {
    mount: PathBuf,
    /// Empty while it is unplugged.
    device: String,
    image: PathBuf,
    recorder: Option<Recorder>,
    group: Option<Cgroup>,
}

impl Disk {
    /// Makes and mounts one of `bytes` at `place`/disk. Only a recording one can lose power.
    pub fn create(place: &Path, bytes: usize, recording: bool) -> Result<Self> {
        let (recorder, image) = match recording {
            true => {
                let recorder = Recorder::mount(&place.join("recorder"), bytes)?;
                let file = recorder.file().to_owned();
                (Some(recorder), file)
            }
            false => {
                let image = place.join("disk.image");
                let made = File::create(&image).and_then(|file| file.set_len(bytes as u64));
                made.context(|| format!("create {}", image.display()))?;
                (None, image)
            }
        };
        let mount = place.join("disk");
        fs::create_dir_all(&mount).context(|| format!("create {}", mount.display()))?;
        let mut disk = Self {
            mount,
            device: String::new(),
            image,
            recorder,
            group: None,
        };
        disk.attach()?;
        let made = tool(
            "mkfs.ext4",
            &["-q", "-m", "0", "-J", "size=4", &disk.device],
        );
        made.context(|| "make a file system".into())?;
        disk.mount()?;
        Ok(disk)
    }

    fn attach(&mut self) -> Result<()> {
        let image = self.image.display().to_string();
        let found = tool("losetup", &["--find", "--show", &image]);
        self.device = found.context(|| format!("attach {image} to a loop device"))?;
        Ok(())
    }

    fn mount(&self) -> Result<()> {
        let to = self.mount.display().to_string();
        let mounted = tool("mount", &["-t", "ext4", &self.device, &to]);
        mounted.context(|| format!("mount {} at {to}", self.device))?;
        // The loop device goes by itself when it is unmounted, however that comes about.
        tool("losetup", &["--detach", &self.device])
            .map(drop)
            .context(|| format!("let go of {}", self.device))
    }

    /// Unmounts and detaches; waits for a kernel that still ends a killed process's I/O.
    fn detach(&mut self) -> Result<()> {
        if self.device.is_empty() {
            return Ok(());
        }
        let to = self.mount.display().to_string();
        let deadline = Instant::now() + UNMOUNT_MAX;
        loop {
            match tool("umount", &[&to]) {
                Ok(_) => break,
                Err(error) if error.to_string().contains("not mounted") => break,
                Err(error) if Instant::now() > deadline => {
                    return Err(error).context(|| format!("unmount {to}"));
                }
                Err(_) => sleep(Duration::from_millis(10)),
            }
        }
        let device = std::mem::take(&mut self.device);
        let backing = format!("/sys/block/{}/loop", device.trim_start_matches("/dev/"));
        while Path::new(&backing).exists() {
            if Instant::now() > deadline {
                let what = format!("{device} is not free {UNMOUNT_MAX:?} after it was unmounted");
                return Err(Error::Environment(what));
            }
            // One that never was mounted is still attached.
            let _ = tool("losetup", &["--detach", &device]);
            sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    /// Sets the stalls of a recording disk. Returns the number of those since the last call.
    pub fn set_stall(&self, stall: Option<Stall>) -> u64 {
        (self.recorder.as_ref()).map_or(0, |recorder| recorder.set_stall(stall))
    }

    /// A recording disk completes no request for this time from now. Zero ends an earlier hang.
    pub fn hang_for(&self, time: Duration) {
        if let Some(recorder) = &self.recorder {
            recorder.hang_for(time);
        }
    }

    /// Whether a request waits for the end of a hang.
    pub fn is_hanging(&self) -> bool {
        self.recorder.as_ref().is_some_and(Recorder::is_hanging)
    }

    /// Its power will go with its next flush.
    pub fn arm_power_cut(&self) {
        if let Some(recorder) = &self.recorder {
            recorder.arm();
        }
    }

    /// Cuts its power: nothing more reaches it. The server is to be killed now.
    pub fn cut_power(&self) {
        if let Some(recorder) = &self.recorder {
            recorder.cut();
        }
    }

    /// Gives power back after its server was killed, and mounts what is left.
    pub fn restore_power(&mut self, dice: &mut Dice) -> Result<Loss> {
        self.detach()?;
        let loss = match &self.recorder {
            Some(recorder) => recorder.restore(dice),
            None => Loss::default(),
        };
        self.attach()?;
        self.mount()?;
        Ok(loss)
    }

    fn ballast(&self) -> PathBuf {
        self.mount.join("ballast")
    }

    /// Takes all the remaining space, since the snapshots of these servers fit into a few blocks.
    pub fn fill(&self) -> Result<()> {
        let what = || format!("fill {}", self.mount.display());
        let file = File::options()
            .create(true)
            .append(true)
            .open(self.ballast());
        let file = file.context(what)?;
        let mut bytes = DISK_BYTES;
        while bytes >= BLOCK_BYTES_MIN {
            let end = file.metadata().context(what)?.len();
            // SAFETY: the descriptor is open; the call takes no pointers.
            if unsafe { libc::fallocate(file.as_raw_fd(), 0, end as i64, bytes as i64) } != 0 {
                match std::io::Error::last_os_error() {
                    error if error.kind() == std::io::ErrorKind::StorageFull => bytes /= 2,
                    error => return Err(error).context(what),
                }
            }
        }
        Ok(())
    }

    /// Gives the space back.
    pub fn make_room(&self) -> Result<()> {
        match fs::remove_file(self.ballast()) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(error).context(|| format!("make room on {}", self.mount.display()))
            }
            _ => Ok(()),
        }
    }

    /// Slows it down for one process.
    pub fn throttle(&mut self, pid: i32, throttle: Throttle) -> Result<()> {
        let number = self.device.trim_start_matches("/dev/loop");
        let group = Cgroup::create(Controller::Io)?;
        let (file, key, limit) = match (group.version, throttle) {
            (Version::V1, Throttle::BytesPerSecond(limit)) => (BYTES_LIMIT, "", limit),
            (Version::V1, Throttle::WritesPerSecond(limit)) => (WRITES_LIMIT, "", limit),
            (Version::V2, Throttle::BytesPerSecond(limit)) => (LIMITS, "wbps=", limit),
            (Version::V2, Throttle::WritesPerSecond(limit)) => (LIMITS, "wiops=", limit),
        };
        group.set(file, format!("7:{number} {key}{limit}"))?;
        self.group.insert(group).add(pid)
    }

    /// Lets it run at full speed.
    pub fn release(&mut self) -> Result<()> {
        let Some(group) = self.group.take() else {
            return Ok(());
        };
        let number = self.device.trim_start_matches("/dev/loop");
        // Writes that wait already stay in the group when their process leaves it.
        match group.version {
            Version::V1 => {
                group.set(BYTES_LIMIT, format!("7:{number} 0"))?;
                group.set(WRITES_LIMIT, format!("7:{number} 0"))
            }
            Version::V2 => group.set(LIMITS, format!("7:{number} wbps=max wiops=max")),
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = self.release();
        if let Err(error) = self.detach() {
            eprintln!("not cleaned up: {error}");
        }
    }
}

/// A run without small disks cannot be asked for what needs them.
pub fn needed(disk: &mut Option<Disk>) -> Result<&mut Disk> {
    disk.as_mut()
        .ok_or_else(|| Error::Environment("this server lies on the host's disk".into()))
}
