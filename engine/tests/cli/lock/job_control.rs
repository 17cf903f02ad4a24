//! Tests of `curia lock` under job control: stops, the terminal's keys and input, and its hang-up.

use std::{
    fs::{self, File},
    io::{Read, Write},
    os::{fd::AsRawFd, unix::process::CommandExt},
    process::{Child, Command},
    thread,
    time::Duration,
};

use curia_testing::{Tool, lacks, lacks_root, skip};

use super::{runs, sessions};
use crate::{
    cli_support::{Dev, Running, open_terminal, read},
    cluster::{check, wait_for},
};

const CTRL_C: &str = "\x03";
const CTRL_Q: &str = "\x11";
const CTRL_S: &str = "\x13";
const CTRL_Z: &str = "\x1a";

/// A job that ignores Ctrl-Z, and records that it runs again. Its descendant leaves the group, as `timeout` does.
const SLEEPER: &str =
    "trap '' TSTP; trap 'echo >>continued' CONT; trap 'echo >>terminated; exit 0' TERM
timeout 300 sh -c 'echo $$ >descendant; exec sleep 300' &
echo $PPID >holder; echo $$ >job
while wait; [ $? != 0 ]; do :; done";

/// A job that asks twice at the terminal.
const PROMPTER: &str = r#"echo $PPID >holder; echo $$ >job
for question in 1 2; do read -r answer </dev/tty; echo "answer $question is $answer"; done"#;

/// An interactive Bash on a terminal of its own, in the test's directory. Dropping it hangs the terminal up.
struct Terminal {
    screen: Option<File>,
    shell: Child,
    unread: String,
}

impl Terminal {
    fn open(dev: &Dev) -> Self {
        let [screen, device] = open_terminal();
        // SAFETY: the call takes no pointers.
        unsafe { libc::fcntl(screen.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) };
        let mut shell = program(dev, "bash");
        shell
            .args(["--norc", "--noediting", "-ib"])
            .env("HISTFILE", "/dev/null")
            .stdin(device.try_clone().unwrap())
            .stdout(device.try_clone().unwrap())
            .stderr(device);
        // SAFETY: between fork and exec, only system calls that are async-signal-safe.
        unsafe {
            shell.pre_exec(|| {
                libc::setsid();
                libc::ioctl(0, libc::TIOCSCTTY, 0);
                Ok(())
            });
        }
        Self {
            screen: Some(screen),
            shell: shell.spawn().unwrap(),
            unread: String::new(),
        }
    }

    fn press(&mut self, keys: &str) {
        let screen = self.screen.as_mut().unwrap();
        screen.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits for `text`, and forgets the screen up to it.
    #[track_caller]
    fn expect(&mut self, text: &str) {
        let end = wait_for(text, || {
            // It fails once it has read all that there is.
            let _ = self
                .screen
                .as_ref()
                .unwrap()
                .read_to_string(&mut self.unread);
            self.unread.find(text).ok_or_else(|| self.unread.clone())
        });
        self.unread.drain(..end + text.len());
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.screen = None;
        let _ = self.shell.wait();
    }
}

/// A program in the test's directory, in which `$CURIA` is the binary, and `sleeper` and `prompter` are the jobs.
fn program(dev: &Dev, name: &str) -> Command {
    for file in ["holder", "job", "descendant", "continued", "terminated"] {
        let _ = fs::remove_file(dev.dir().join(file));
    }
    fs::write(dev.dir().join("sleeper"), SLEEPER).unwrap();
    fs::write(dev.dir().join("prompter"), PROMPTER).unwrap();
    let mut command = Command::new(name);
    command
        .current_dir(dev.dir())
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap())
        .env("CURIA", env!("CARGO_BIN_EXE_curia"))
        .env("CONSUL_HTTP_ADDR", dev.address())
        .env("SHELL", "/bin/sh");
    // SAFETY: between fork and exec, only system calls that are async-signal-safe.
    unsafe {
        command.pre_exec(|| {
            // The test's own shell may have had them ignored.
            for signal in [
                libc::SIGHUP,
                libc::SIGINT,
                libc::SIGQUIT,
                libc::SIGTSTP,
                libc::SIGTTIN,
                libc::SIGTTOU,
            ] {
                libc::signal(signal, libc::SIG_DFL);
            }
            Ok(())
        });
    }
    command
}

/// Starts `curia lock` without a terminal. Its group is not orphaned, so every stop signal takes effect.
fn start_sleeper(dev: &Dev, flags: &[&str]) -> Running {
    let mut command = program(dev, env!("CARGO_BIN_EXE_curia"));
    command.arg("lock").args(flags).args(["p", ". ./sleeper"]);
    command.process_group(0);
    Running::start(command, dev.dir().join("lock.out"))
}

/// The process ID that a job has written to `file`.
fn pid_in(dev: &Dev, file: &str) -> String {
    wait_for(file, || {
        let text = read(&dev.dir().join(file));
        let pid = text.strip_suffix('\n').map(str::to_owned);
        pid.ok_or(text)
    })
}

fn sleeper_pids(dev: &Dev) -> [String; 2] {
    ["job", "descendant"].map(|file| pid_in(dev, file))
}

fn send(pid: &str, signal: i32) {
    // SAFETY: the call takes no pointers, and the process is one of this test's.
    assert_eq!(unsafe { libc::kill(pid.parse().unwrap(), signal) }, 0);
}

#[track_caller]
fn wait_for_state(pids: &[String], state: &str) {
    for pid in pids {
        wait_for(&format!("the state {state}"), || {
            let stat = read(format!("/proc/{pid}/stat").as_ref());
            check(stat.contains(&format!(") {state} ")), || stat)
        });
    }
}

#[track_caller]
fn wait_for_end(pids: &[String]) {
    for pid in pids {
        wait_for("a process's end", || check(!runs(pid), || pid.clone()));
    }
}

fn destroy_session(dev: &Dev) {
    let destroyed = dev.run(&["session", "destroy", &sessions(dev, 1)[0]]);
    assert_eq!(destroyed.code, Some(0));
}

#[track_caller]
fn assert_never_ran_again(dev: &Dev) {
    for record in ["continued", "terminated"] {
        assert!(!dev.dir().join(record).exists(), "the job has {record}");
    }
}

#[test]
fn ctrl_z_stops_the_job_and_fg_continues_it() {
    let dev = Dev::start();
    for flags in ["", "-n=2", "-pass-stdin"] {
        let mut terminal = Terminal::open(&dev);
        terminal.press(&format!("\"$CURIA\" lock {flags} p . ./sleeper\n"));
        let pids = sleeper_pids(&dev);
        terminal.press(CTRL_Z);
        terminal.expect("Stopped");
        wait_for_state(&pids, "T");
        terminal.press("fg\n");
        wait_for_state(&pids, "S");
        if flags == "-pass-stdin" {
            // Ctrl-C would end the child at once, and with it the way to its descendant.
            send(&pid_in(&dev, "holder"), libc::SIGTERM);
        } else {
            terminal.press(CTRL_C);
        }
        wait_for_end(&pids);
        sessions(&dev, 0);
    }
}

#[test]
fn a_suspended_job_that_has_lost_its_lock_never_runs_again() {
    let dev = Dev::start();
    for line in ["mutex", "-n=2 semaphore"] {
        let mut terminal = Terminal::open(&dev);
        terminal.press(&format!("\"$CURIA\" lock {line} . ./sleeper\n"));
        let pids = sleeper_pids(&dev);
        terminal.press(CTRL_Z);
        terminal.expect("Stopped");
        destroy_session(&dev);
        terminal.press("fg; echo code $?\n");
        terminal.expect("Lock lost: ");
        terminal.expect("code 1");
        wait_for_end(&pids);
        assert_never_ran_again(&dev);
    }
}

#[test]
fn a_lost_lock_ends_the_job_while_the_output_is_paused() {
    let dev = Dev::start();
    let mut terminal = Terminal::open(&dev);
    terminal.press("\"$CURIA\" lock -verbose p . ./sleeper\n");
    let pids = sleeper_pids(&dev);
    terminal.press(CTRL_S);
    destroy_session(&dev);
    wait_for_end(&pids);
    terminal.press(CTRL_Q);
    terminal.expect("Lock lost, killing child");
    terminal.expect("Lock lost: ");
}

#[test]
fn every_stop_of_the_holder_stops_the_job() {
    let dev = Dev::start();
    let mut holder = start_sleeper(&dev, &[]);
    let pids = sleeper_pids(&dev);
    for signal in [libc::SIGSTOP, libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU] {
        holder.signal(signal);
        wait_for_state(&[holder.pid().to_string()], "T");
        wait_for_state(&pids, "T");
        holder.signal(libc::SIGCONT);
        wait_for_state(&pids, "S");
    }

    // The shell's `kill %1` sends both signals. The lock is still held, so the job may clean up.
    holder.signal(libc::SIGSTOP);
    wait_for_state(&pids, "T");
    holder.signal(libc::SIGTERM);
    holder.signal(libc::SIGCONT);
    let (status, said) = holder.wait();
    assert_eq!((status.code(), &*said), (Some(0), ""));
    assert!(dev.dir().join("terminated").exists());
    sessions(&dev, 0);
}

#[test]
fn stops_of_the_holder_are_not_reported_as_one_stop_of_the_job() {
    let dev = Dev::start();
    let mut holder = start_sleeper(&dev, &[]);
    let pids = sleeper_pids(&dev);
    for _ in 0..5 {
        holder.signal(libc::SIGSTOP);
        wait_for_state(&pids, "T");
        // The holder's search for stopped processes is then due, and can precede its SIGCONT.
        thread::sleep(Duration::from_secs(1));
        holder.signal(libc::SIGCONT);
        wait_for_state(&pids, "S");
    }
    holder.signal(libc::SIGTERM);
    let (status, said) = holder.wait();
    assert_eq!((status.code(), &*said), (Some(0), ""));
}

/// A shell would continue this job together with `curia lock`, whose group it shares.
#[test]
fn a_stop_of_one_ttl_kills_the_job() {
    let dev = Dev::start();
    let mut holder = start_sleeper(&dev, &["-pass-stdin"]);
    let pids = sleeper_pids(&dev);
    holder.signal(libc::SIGSTOP);
    wait_for_end(&pids);
    assert_never_ran_again(&dev);
    holder.signal(libc::SIGCONT);
    let (status, said) = holder.wait();
    assert_eq!(status.code(), Some(1), "{said}");
    assert!(said.contains("Lock lost: "), "{said}");
    assert!(!said.contains("its key was deleted"), "{said}");
}

#[test]
fn a_job_that_another_process_has_stopped_is_reported() {
    let dev = Dev::start();
    let mut holder = start_sleeper(&dev, &[]);
    let pids = sleeper_pids(&dev);
    for pid in pids.iter().rev() {
        send(pid, libc::SIGSTOP);
        holder.wait_for_output(&format!("Process {pid} of the command is stopped"));
    }
    holder.signal(libc::SIGTERM);
    assert_eq!(holder.wait().0.code(), Some(0));
    assert!(dev.dir().join("terminated").exists());
}

#[test]
fn the_job_reads_the_terminal_and_gives_it_back() {
    let dev = Dev::start();
    let mut terminal = Terminal::open(&dev);
    let nested = r#""$CURIA" lock -shell=false q sh prompter"#;
    // The stop of a descendant is not reported to `curia lock`, and `timeout` itself does not stop.
    for job in ["sh prompter", "timeout 300 sh prompter", nested] {
        let script =
            format!(r#""$CURIA" lock -shell=false p {job}; read -r last; echo "last is $last""#);
        terminal.press(&format!("sh -c '{script}'\n"));
        terminal.press("a\nb\nc\n");
        terminal.expect("answer 2 is b");
        terminal.expect("last is c");
    }
}

#[test]
fn the_job_prompts_inside_a_command_substitution() {
    let dev = Dev::start();
    let mut terminal = Terminal::open(&dev);
    terminal.press("said=$(\"$CURIA\" lock p . ./prompter); echo \"[$said]\"\na\nb\n");
    terminal.expect("answer 2 is b]");
}

#[test]
fn two_jobs_of_one_script_prompt_at_the_same_time() {
    let dev = Dev::start();
    let mut terminal = Terminal::open(&dev);
    // Neither job ends before the other has its answer.
    let job = r#"read -r answer </dev/tty; touch "got-$answer"
until [ -e got-a ] && [ -e got-b ]; do sleep 0.05; done"#;
    fs::write(dev.dir().join("asks"), job).unwrap();
    let script = r#""$CURIA" lock p . ./asks & "$CURIA" lock q . ./asks & wait; read -r last; echo "last is $last""#;
    terminal.press(&format!("sh -c '{script}'\na\nb\nc\n"));
    terminal.expect("last is c");
}

#[test]
fn a_background_script_whose_name_is_cut_inside_a_letter_waits_for_fg() {
    let dev = Dev::start();
    let mut terminal = Terminal::open(&dev);
    // The kernel names a process after the first 15 bytes of this link's name.
    std::os::unix::fs::symlink("/bin/bash", dev.dir().join("резервная")).unwrap();
    terminal.press("./резервная -c '\"$CURIA\" lock p . ./prompter; :' &\n");
    terminal.expect("Stopped");
    terminal.press("fg\na\nb\n");
    terminal.expect("answer 2 is b");
}

#[test]
fn the_keys_reach_the_script_around_a_job_that_has_the_terminal() {
    let dev = Dev::start();
    let mut terminal = Terminal::open(&dev);
    terminal.press("sh -c '\"$CURIA\" lock p . ./prompter; touch went-on'\na\n");
    terminal.expect("answer 1 is a");
    let pids = ["holder", "job"].map(|file| pid_in(&dev, file));
    terminal.press(CTRL_Z);
    terminal.expect("Stopped");
    wait_for_state(&pids, "T");
    terminal.press("fg; echo code $?\n");
    wait_for("the job in the foreground", || {
        let screen = terminal.screen.as_ref().unwrap();
        // SAFETY: the call takes no pointers.
        let group = unsafe { libc::tcgetpgrp(screen.as_raw_fd()) }.to_string();
        check(group == pids[1], || group)
    });
    terminal.press(CTRL_C);
    wait_for_end(&pids);
    terminal.press("echo prompt $((1 + 1))\n");
    terminal.expect("prompt 2");
    assert!(!dev.dir().join("went-on").exists());
    sessions(&dev, 0);
}

#[test]
fn a_job_that_needs_the_terminal_in_the_background_does_not_wait_unseen() {
    let dev = Dev::start();
    let mut terminal = Terminal::open(&dev);
    terminal.press("\"$CURIA\" lock p . ./prompter &\n");
    terminal.expect("Stopped");
    terminal.press("fg\na\nb\n");
    terminal.expect("answer 2 is b");
    sessions(&dev, 0);

    // The subshell ends at once, so no `fg` can follow.
    terminal.press(
        "(\"$CURIA\" lock p 'until [ -e go ]; do sleep 0.05; done; . ./prompter' &); touch go\n",
    );
    terminal.expect("it needs the terminal");
    sessions(&dev, 0);
}

#[test]
fn a_hang_up_ends_the_job_and_releases_the_lock() {
    let dev = Dev::start();
    for (job, is_suspended) in [("sleeper", false), ("sleeper", true), ("prompter", false)] {
        let mut terminal = Terminal::open(&dev);
        terminal.press(&format!("\"$CURIA\" lock p . ./{job}\n"));
        let pids = ["holder", "job"].map(|file| pid_in(&dev, file));
        if job == "prompter" {
            terminal.press("a\n");
            terminal.expect("answer 1 is a");
        }
        if is_suspended {
            terminal.press(CTRL_Z);
            terminal.expect("Stopped");
        }
        drop(terminal);
        wait_for_end(&pids);
        dev.run(&["kv", "get", "-keys", "p"]).says("");
    }
}

#[test]
fn the_guards_work_where_the_shell_is_busybox() {
    if lacks(Tool::Busybox) || lacks_root("a mount namespace") {
        return;
    }
    let probe = Command::new("unshare").args(["--mount", "true"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return skip("needs a mount namespace: install util-linux, and allow CAP_SYS_ADMIN");
    }
    let dev = Dev::start();
    let mut command = program(&dev, "unshare");
    let line =
        r#"mount --bind "$(command -v busybox)" /bin/sh && exec "$CURIA" lock p . ./sleeper"#;
    command.args(["--mount", "sh", "-c", line]);
    let holder = Running::start(command, dev.dir().join("lock.out"));
    let pids = sleeper_pids(&dev);
    holder.signal(libc::SIGSTOP);
    wait_for_state(&pids, "T");
    holder.signal(libc::SIGCONT);
    wait_for_state(&pids, "S");
    holder.signal(libc::SIGKILL);
    wait_for_end(&pids);
    assert!(dev.dir().join("terminated").exists());
}
