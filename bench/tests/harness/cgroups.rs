//! Tests that nemesis's limits take effect and end, with the host's version of cgroups.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    os::unix::process::ExitStatusExt,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use bench::verify::nemesis::{
    disk::{DISK_BYTES, Disk, Throttle},
    faults::Need,
    network::Place,
    quota::Quota,
};
use curia_testing::skip;

/// A shell, which is the process to limit.
struct Shell(Child);

impl Shell {
    fn start() -> Self {
        let mut command = Command::new("sh");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        Self(command.spawn().unwrap())
    }

    fn pid(&self) -> i32 {
        self.0.id() as i32
    }

    fn run(&mut self, command: &str) {
        writeln!(self.0.stdin.as_mut().unwrap(), "{command}; echo $?").unwrap();
        let output = BufReader::new(self.0.stdout.as_mut().unwrap());
        assert_eq!(output.lines().next().unwrap().unwrap(), "0");
    }

    fn groups(&self) -> String {
        fs::read_to_string(format!("/proc/{}/cgroup", self.pid())).unwrap()
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // This closes its input first.
        let _ = self.0.wait();
    }
}

#[test]
fn a_quota_stops_a_busy_process_until_it_is_dropped() {
    if !Quota::is_possible() {
        return skip("needs root and the cpu controller of cgroups");
    }
    let mut shell = Shell::start();
    let before = shell.groups();
    let quota = Quota::impose(shell.pid(), 3).unwrap();
    let throttled = curia_harness::poll(curia_harness::PATIENCE, || {
        shell.run("n=0; while [ $n -lt 5000 ]; do n=$((n + 1)); done");
        (quota.throttled_periods() > 0).then_some(()).ok_or(())
    });
    assert_eq!(throttled, Ok(()));
    drop(quota);
    assert_eq!(shell.groups(), before);
}

#[test]
fn a_memory_limit_kills_only_a_process_that_exceeds_it() {
    if !Quota::is_possible_for_memory() {
        return skip("needs root and the memory controller of cgroups");
    }
    let quota = Quota::of_memory(32 << 20).unwrap();
    let launcher = quota.launcher();
    let fill = |size| {
        let mut command = Command::new(&launcher[0]);
        command.args(&launcher[1..]);
        command.args(["dd", "if=/dev/zero", "of=/dev/null", "count=1", size]);
        command.output().unwrap().status
    };
    assert!(fill("bs=1M").success());
    assert_eq!(fill("bs=64M").signal(), Some(libc::SIGKILL));
}

#[test]
fn a_throttle_slows_direct_writes_until_it_is_released() {
    if !Place::enter().meets(Need::Throttle) {
        return skip("needs root, loop devices and the I/O controller of cgroups");
    }
    let home = tempfile::tempdir().unwrap();
    let mut disk = Disk::create(home.path(), DISK_BYTES, false).unwrap();
    let mut shell = Shell::start();
    let before = shell.groups();
    let write = format!(
        "dd if=/dev/zero of='{}/disk/file' bs=4096 count=20 oflag=direct status=none",
        home.path().display()
    );
    // Each allows these writes in one second.
    for throttle in [
        Throttle::BytesPerSecond(20 * 4096),
        Throttle::WritesPerSecond(20),
    ] {
        disk.throttle(shell.pid(), throttle).unwrap();
        let began = Instant::now();
        shell.run(&write);
        assert!(began.elapsed() > Duration::from_millis(500), "{throttle:?}");
        disk.release().unwrap();
        assert_eq!(shell.groups(), before);
    }
}
