//! Runs the program of an `exec=` or `provider=` entry, and reads the addresses that it prints.
//!
//! All of this blocks, so it runs on a worker thread. No shell is involved.

use std::{
    io::{self, Read},
    os::unix::process::CommandExt,
    process::{Command, Stdio},
    sync::{PoisonError, mpsc},
    thread,
    time::{Duration, Instant},
};

use curia_collections::ColdSort;
use curia_config::join_program::{JoinProgram, address_of, words_in};
use curia_runtime::inherited;
use rustix::process::{Pid, Signal, kill_process_group};

/// How long a program may run.
const RUN_TIME_MAX: Duration = Duration::from_secs(30);
/// The most output of a program on each stream, bytes.
const OUTPUT_BYTES_MAX: usize = 256 * 1024;
/// Characters of its error output that are logged.
const ERROR_CHARS_MAX: usize = 600;
/// How the lines begin in which `discover` reports its progress.
const PROGRESS: [&str; 3] = ["Registered providers:", "[DEBUG]", "[INFO]"];
/// How often to check whether the program has ended.
const EXIT_POLL: Duration = Duration::from_millis(10);

/// The `host:port` values of a program's last run. It is run again if that ended more than `interval` ago.
pub(crate) fn addresses(program: &JoinProgram, interval: Duration) -> Result<Vec<String>, String> {
    let mut last = (program.last_run.lock()).unwrap_or_else(PoisonError::into_inner);
    last.take_if(|(ended, _)| ended.elapsed() >= interval);
    let (_, result) = last.get_or_insert_with(|| {
        let printed = run(&program.args, RUN_TIME_MAX).map_err(|why| hidden(&why, &program.args));
        let words = |text: String| addresses_in(&text, program);
        (Instant::now(), printed.map(words))
    });
    result.clone()
}

/// The addresses in a program's output. The other words are logged.
fn addresses_in(output: &str, program: &JoinProgram) -> Vec<String> {
    let (mut addresses, mut others) = (Vec::new(), Vec::new());
    for word in words_in(output) {
        match address_of(word, program.default_port) {
            Some(address) => addresses.push(address),
            None => others.push(word),
        }
    }
    if !others.is_empty() {
        let others = hidden(&format!("{others:?}"), &program.args);
        log::warn!(target: "agent", "{}: ignoring output that is neither HOST nor HOST:PORT: {others}", program.name);
    }
    addresses
}

/// A program's error without its arguments, or the values in them, which it may have echoed.
fn hidden(why: &str, args: &[String]) -> String {
    let words = args[1..].iter().flat_map(|arg| arg.split_whitespace());
    let words = words.filter(|word| !word.starts_with("provider="));
    let values = words.map(|word| word.split_once('=').map_or(word, |(_, value)| value));
    let mut secrets: Vec<_> = values.map(|it| it.trim_matches('"')).collect();
    secrets.retain(|secret| secret.len() > 3);
    secrets.cold_sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    let hide = |text: String, secret: &&str| text.replace(secret, "<hidden>");
    let text = secrets.iter().fold(why.to_owned(), hide);
    let mut chars: Vec<char> = text.chars().collect();
    // The reason for a failure usually comes last.
    if let Some(excess @ 1..) = chars.len().checked_sub(ERROR_CHARS_MAX) {
        let head = ERROR_CHARS_MAX / 4;
        chars.splice(head..=head + excess, ['…']);
    }
    chars.into_iter().collect()
}

/// What a program prints, if it exits with 0 within `time_max`.
fn run(args: &[String], time_max: Duration) -> Result<String, String> {
    let line = inherited::command_line(args);
    // The readers come first, so that no program runs whose output cannot be read.
    let reader = || {
        let thread = thread::Builder::new().name("curia-join".into());
        read_pipe(thread).map_err(|error| format!("cannot read the program's output: {error}"))
    };
    let ((stdout, output), (stderr, errors)) = (reader()?, reader()?);
    let cannot = |error: io::Error| format!("cannot run the program: {error}");
    // The command is dropped here, and with it this process's ends of the pipes.
    let mut child = (Command::new(&line[0]).args(&line[1..]).process_group(0))
        .env_clear()
        .envs(inherited::environment())
        .stdin(Stdio::null())
        .stdout(stdout)
        .stderr(stderr)
        .spawn()
        .map_err(cannot)?;
    let deadline = Instant::now() + time_max;
    let mut status = child.try_wait();
    while matches!(status, Ok(None)) && Instant::now() < deadline {
        thread::sleep(EXIT_POLL);
        status = child.try_wait();
    }
    // Also kills its children, which would keep the pipes open. The group may be empty.
    let _ = kill_process_group(Pid::from_child(&child), Signal::KILL);
    child.wait().map_err(cannot)?;
    let printed = |stream: mpsc::Receiver<Vec<u8>>| stream.recv_timeout(Duration::from_secs(1));
    match (status.map_err(cannot)?, printed(output)) {
        (_, Ok(output)) if output.len() > OUTPUT_BYTES_MAX => Err(format!(
            "the program prints more than {OUTPUT_BYTES_MAX} bytes"
        )),
        (None, _) => Err(format!("the program has not ended within {time_max:?}")),
        (Some(status), Ok(output)) if status.success() => curia_encoding::decode(&output)
            .map_err(|why| format!("the program's output is not text: {why}")),
        (Some(status), Err(_)) if status.success() => {
            Err("the program has ended, but its output has not".to_owned())
        }
        (Some(status), _) => {
            // This is only shown, so a reason with U+FFFD is better than none.
            let errors = printed(errors).unwrap_or_default();
            let errors = String::from_utf8_lossy(&errors);
            let is_reason = |line: &&str| !PROGRESS.iter().any(|it| line.starts_with(it));
            let errors = errors
                .lines()
                .filter(is_reason)
                .collect::<Vec<_>>()
                .join(" ");
            Err(format!(
                "the program has failed with {status}: {}",
                errors.trim()
            ))
        }
    }
}

/// Makes a pipe that `thread` reads up to one byte beyond the limit, and then closes.
fn read_pipe(thread: thread::Builder) -> io::Result<(io::PipeWriter, mpsc::Receiver<Vec<u8>>)> {
    let ((reader, writer), (sender, receiver)) = (io::pipe()?, mpsc::channel());
    thread.spawn(move || {
        let mut bytes = Vec::new();
        let mut limited = reader.take(OUTPUT_BYTES_MAX as u64 + 1);
        limited.read_to_end(&mut bytes).ok()?;
        sender.send(bytes).ok()
    })?;
    Ok((writer, receiver))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(args: &[&str]) -> JoinProgram {
        JoinProgram {
            name: "exec=test".into(),
            args: args.iter().map(|arg| (*arg).to_owned()).collect(),
            default_port: 8300,
            last_run: Default::default(),
        }
    }

    #[test]
    fn addresses_get_the_server_port() {
        let echo = program(&["echo", "10.0.0.1 a:1\n\t::1 [::2]:8301 b:8301 ::8301 $HOME"]);
        let expected = "10.0.0.1:8300 a:1 [::1]:8300 [::2]:8300 b:8300 [::8301]:8300";
        assert_eq!(
            addresses(&echo, Duration::ZERO).unwrap().join(" "),
            expected
        );
    }

    #[test]
    fn a_reader_that_cannot_start_is_an_error() {
        assert!(read_pipe(thread::Builder::new().stack_size(1 << 60)).is_err());
    }

    #[test]
    fn a_program_runs_once_in_each_interval() {
        let date = program(&["date", "+n%N"]);
        let first = addresses(&date, Duration::MAX);
        assert_eq!(addresses(&date.clone(), Duration::MAX), first);
        assert_ne!(addresses(&date, Duration::ZERO), first);
    }

    #[test]
    fn time_and_output_are_limited_and_secrets_are_hidden() {
        let late = run(&program(&["sleep", "60"]).args, Duration::from_millis(50));
        assert_eq!(late.unwrap_err(), "the program has not ended within 50ms");
        let long = addresses(&program(&["yes"]), Duration::ZERO).unwrap_err();
        assert!(long.contains(&OUTPUT_BYTES_MAX.to_string()), "{long}");
        let failed = addresses(&program(&["cat", "key=s3cret"]), Duration::ZERO).unwrap_err();
        assert!(
            failed.contains("key=<hidden>") && !failed.contains("s3cret"),
            "{failed}"
        );
    }

    #[test]
    fn lists_are_read_with_any_usual_separator() {
        for output in [
            "[::1]:1,a; 10.0.0.1",
            "[\n \"[::1]:1\", \"a\",\"10.0.0.1\"]",
            "[[::1]:1 a 10.0.0.1]",
            "---\r\n- '[::1]:1' # old\r\n- a\r\n- 10.0.0.1",
            "Warning: 3 <none> [::1]:1 a:b a 10.0.0.1 10.0.0.256",
        ] {
            let found = addresses_in(output, &program(&["cat"]));
            assert_eq!(found, ["[::1]:1", "a:8300", "10.0.0.1:8300"], "{output}");
        }
    }

    #[test]
    fn output_is_decoded_by_its_byte_order_mark() {
        let of = |format: &str| addresses(&program(&["printf", format]), Duration::ZERO);
        for format in [r"\357\273\277a\r\nb", r"\377\376a\0\r\0\n\0b\0"] {
            assert_eq!(of(format).unwrap(), ["a:8300", "b:8300"], "{format}");
        }
        let why = of(r"a\nb\351").unwrap_err();
        assert!(why.contains("line 2 is not UTF-8"), "{why}");
    }

    #[test]
    fn a_long_error_keeps_its_reason() {
        let script = "exec >&2; seq 999; echo [DEBUG] a; echo expired; exit 1";
        let why = run(&program(&["sh", "-c", script]).args, RUN_TIME_MAX).unwrap_err();
        let why = hidden(&why, &["sh".to_owned()]);
        assert!(
            why.contains("status: 1") && why.ends_with("999 expired"),
            "{why}"
        );
        assert_eq!(why.chars().count(), ERROR_CHARS_MAX);
    }
}
