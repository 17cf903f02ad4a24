//! Hosts for the tests: each is a real `sshd` in network and process namespaces of its own, behind one bridge.
//!
//! The test's thread has its own network and mounts too. Logins are those of an ordinary user, who exists only there
//! and has only a shell and a few utilities on the `PATH`.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, chown, symlink},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use curia_harness::{PATIENCE, guard::ChildGuard, network, poll, tool};
use curia_testing::{Tool, lacks, lacks_root, skip};

const SSHD: &str = "/usr/sbin/sshd";
/// Where the test's folder is mounted, so that the user can reach it and no configuration file has a space.
pub const ROOT: &str = "/run/hosts";
const USER_ID: u32 = 61_234;
const UTILITIES: [&str; 9] = [
    "sh", "chmod", "df", "head", "mkdir", "rm", "sleep", "uname", "wc",
];
/// The data directory, relative to the home directory. A shell must take all of it as text.
pub const DATA_DIR: &str = "-d 'a' \"b\" $HOME *";
/// A folder in each data directory that looks like one of curia-bench, and must stay.
const BYSTANDER: &str = "curia-bench-0000000000000000";

/// How a host differs from a usual one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Usual,
    Busybox,
    OtherArchitecture,
    /// Its data directory is a tmpfs with these options.
    Tmpfs(&'static str),
    /// Another program listens at the second port of curia-bench.
    PortInUse,
}

/// The hosts `s1`, `s2` and so on, at 10.77.0.1, .2 and so on.
pub struct Network {
    hosts: Vec<ChildGuard>,
    _folder: tempfile::TempDir,
}

fn run(line: &str) {
    let words = Vec::from_iter(line.split(' '));
    tool(words[0], &words[1..]).unwrap();
}

/// The real server, which the build of the workspace puts beside curia-bench.
fn curia() -> PathBuf {
    Path::new(env!("CARGO_BIN_EXE_curia-bench")).with_file_name("curia")
}

fn data_dir(number: usize) -> PathBuf {
    Path::new(&format!("{ROOT}/home-{number}")).join(DATA_DIR)
}

impl Network {
    /// Starts the hosts, or reports the test as skipped.
    pub fn start(kinds: &[Kind]) -> Option<Self> {
        if lacks_root("sshd in network namespaces") || lacks(Tool::Ip) || lacks(Tool::Busybox) {
            return None;
        }
        if !Path::new(SSHD).exists() {
            skip("needs sshd: install openssh-server");
            return None;
        }
        if !curia().exists() {
            skip("needs the curia executable: test with --workspace");
            return None;
        }
        if let Err(error) = network::enter().and_then(|()| network::unshare(libc::CLONE_NEWNS)) {
            skip(format!("needs network and mount namespaces: {error}"));
            return None;
        }
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        fs::set_permissions(&folder, fs::Permissions::from_mode(0o755)).unwrap();
        run("mount --make-rprivate /");
        run("mount -t tmpfs -o mode=755 tmpfs /run");
        run(&format!("mkdir /run/sshd {ROOT} /run/temporary"));
        tool("mount", &["--bind", folder.path().to_str().unwrap(), ROOT]).unwrap();
        let user = format!("curia-test:*:{USER_ID}:{USER_ID}::/:/bin/sh\n");
        fs::write(
            "/run/passwd",
            fs::read_to_string("/etc/passwd").unwrap() + &user,
        )
        .unwrap();
        run("mount --bind /run/passwd /etc/passwd");
        for key in ["host", "user"] {
            tool(
                "ssh-keygen",
                &["-t", "ed25519", "-N", "", "-f", &format!("{ROOT}/{key}")],
            )
            .unwrap();
        }
        run("ip link add hosts type bridge");
        run("ip address add 10.77.0.254/24 dev hosts");
        run("ip link set hosts up");
        // One name more than there are hosts, for a host that is unreachable.
        let names = (1..=kinds.len() + 1).map(|n| format!("Host s{n}\nHostName 10.77.0.{n}\n"));
        let config = format!(
            "User curia-test\nIdentityFile {ROOT}/user\nIdentityAgent none\nBatchMode yes\nLogLevel ERROR\n\
             StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nRequestTTY force\n{}",
            names.collect::<String>()
        );
        fs::write(format!("{ROOT}/ssh_config"), config).unwrap();
        Some(Self {
            hosts: (1..)
                .zip(kinds)
                .map(|(number, kind)| start_host(number, *kind))
                .collect(),
            _folder: folder,
        })
    }

    /// `curia-bench hosts` with these arguments and a small load.
    pub fn command(&self, arguments: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_curia-bench"));
        command
            .args([
                "hosts",
                "--data-dir",
                DATA_DIR,
                "--allow-tmpfs",
                "--keys=200",
            ])
            .args(["--warm-up=0", "--rounds=1", "--condition-seconds=0"])
            .arg(format!("--ssh-config={ROOT}/ssh_config"))
            .arg(format!("--report-dir={ROOT}/reports"))
            .args(arguments.split(' '))
            .env("TMPDIR", "/run/temporary")
            .stdin(Stdio::null());
        command
    }

    /// Drops all packets from and to a host, and tells neither side.
    pub fn cut(&self, number: usize) {
        run(&format!("ip link set host-{number} nomaster"));
    }

    /// Limits what a host receives, so that the copy of the programs takes minutes.
    pub fn slow_down(&self, number: usize) {
        run(&format!(
            "tc qdisc add dev host-{number} root tbf rate 4mbit burst 64kb latency 50ms"
        ));
    }

    /// The names of a host's processes, other than those of sshd.
    pub fn processes(&self, number: usize) -> Vec<String> {
        let own = format!("/proc/{}/root/proc", self.hosts[number - 1].pid());
        let entries = fs::read_dir(own).unwrap().flatten();
        let names = entries.filter_map(|entry| fs::read_to_string(entry.path().join("comm")).ok());
        names
            .map(|name| name.trim().to_owned())
            .filter(|name| !name.starts_with("sshd"))
            .collect()
    }

    /// What curia-bench has put into a host's data directory.
    pub fn folders(&self, number: usize) -> Vec<PathBuf> {
        let bystander = data_dir(number).join(BYSTANDER);
        assert!(bystander.exists(), "s{number} has lost a folder of its own");
        let paths = fs::read_dir(data_dir(number))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        paths.filter(|path| *path != bystander).collect()
    }

    /// Waits until no machine has a process or a file of curia-bench.
    pub fn assert_clean(&self) {
        for number in 1..=self.hosts.len() {
            let left = poll(PATIENCE, || {
                match (self.processes(number), self.folders(number)) {
                    (processes, folders) if processes.is_empty() && folders.is_empty() => Ok(()),
                    left => Err(left),
                }
            });
            assert_eq!(left, Ok(()), "s{number}");
        }
        assert_eq!(fs::read_dir("/run/temporary").unwrap().count(), 0);
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.hosts.clear();
        let _ = tool("umount", &["--recursive", "--lazy", ROOT]);
    }
}

fn start_host(number: usize, kind: Kind) -> ChildGuard {
    let home = format!("{ROOT}/home-{number}");
    let data = data_dir(number);
    fs::create_dir_all(&data).unwrap();
    if let Kind::Tmpfs(options) = kind {
        tool(
            "mount",
            &[
                "-t",
                "tmpfs",
                "-o",
                options,
                "a name",
                data.to_str().unwrap(),
            ],
        )
        .unwrap();
    }
    fs::create_dir(data.join(BYSTANDER)).unwrap();
    fs::create_dir(format!("{home}/bin")).unwrap();
    for path in [&data, &data.join(BYSTANDER)] {
        chown(path, Some(USER_ID), Some(USER_ID)).unwrap();
    }
    for utility in UTILITIES {
        let program = if kind == Kind::Busybox {
            "busybox"
        } else {
            utility
        };
        let path = tool("sh", &["-c", &format!("command -v {program}")]).unwrap();
        symlink(path, format!("{home}/bin/{utility}")).unwrap();
    }
    let config = format!(
        "HostKey {ROOT}/host\nAuthorizedKeysFile {ROOT}/user.pub\nStrictModes no\nPidFile none\nPort 22\n{}\
         SetEnv PATH={home}/bin CURIA_ALLOW_PLANTED_FAULTS=1\n\
         ForceCommand cd {home} && printf 'a greeting' && exec $SSH_ORIGINAL_COMMAND\n",
        if kind == Kind::PortInUse {
            "Port 18301\n"
        } else {
            ""
        }
    );
    fs::write(format!("{home}/sshd_config"), config).unwrap();
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"]);
    if kind == Kind::OtherArchitecture {
        command.args(["setarch", "linux32"]);
    }
    command.args([SSHD, "-D", "-q", "-f", &format!("{home}/sshd_config")]);
    let sshd = ChildGuard::spawn(command.stdin(Stdio::null())).unwrap();
    let pid = sshd.pid();
    let namespace = |of: &str| fs::read_link(format!("/proc/{of}/ns/net")).unwrap();
    let has_moved = || namespace(&pid.to_string()) != namespace("thread-self");
    poll(PATIENCE, || {
        has_moved().then_some(()).ok_or("unshare has no network")
    })
    .unwrap();
    run(&format!(
        "ip link add host-{number} type veth peer name eth0 netns {pid}"
    ));
    run(&format!("ip link set host-{number} master hosts up"));
    for line in [
        "link set lo up".to_owned(),
        "link set eth0 up".to_owned(),
        format!("address add 10.77.0.{number}/24 dev eth0"),
        // No other machine has a route to this address.
        format!("address add 10.78.0.{number}/32 dev lo"),
    ] {
        run(&format!("nsenter --target {pid} --net ip {line}"));
    }
    poll(PATIENCE, || {
        std::net::TcpStream::connect(format!("10.77.0.{number}:22"))
    })
    .unwrap();
    sshd
}
