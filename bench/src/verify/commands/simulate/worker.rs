//! Runs seeds in child processes, so that a crashing seed does not end the run.
//!
//! In a release build a panic aborts, and the code under test may also loop forever or overflow its
//! stack. So each job has a child process, which reads a seed's replay command from its standard input
//! and returns the result. The command printed with a failure is therefore exactly the one that failed.
//! A child that exits is replaced, which also frees its memory.

use std::{
    io::{BufRead, BufReader, Write},
    process::{ChildStdin, ChildStdout, Command, Stdio},
    sync::{mpsc, mpsc::RecvTimeoutError},
    time::Duration,
};

use clap::Parser;
use serde::{Serialize, de::DeserializeOwned};

use super::Options;
use crate::{
    Context, Error, Result,
    harness::guard::ChildGuard,
    verify::{
        commands::images,
        sim,
        sim::{Outcome, Wish, shrink},
    },
};

/// A seed that takes more of a processor than this never ends. By the clock it may take any time on a busy
/// machine.
const PATIENCE: Duration = Duration::from_secs(120);

/// What a seed came to, or which promise was broken.
pub type Answer<T> = std::result::Result<T, String>;

/// A process that runs seeds.
#[derive(Default)]
pub struct Worker {
    process: Option<Process>,
}

struct Process {
    ask: ChildStdin,
    answers: BufReader<ChildStdout>,
    _guard: ChildGuard,
}

impl Process {
    fn start() -> Result<Self> {
        let program = std::env::current_exe().context(|| "find this program".to_owned())?;
        let mut command = Command::new(&program);
        command.args(["simulate", "--worker"]);
        // What a seed has freed the next one needs: giving it back to the kernel in between costs a tenth
        // of the time.
        command.env("MIMALLOC_PURGE_DELAY", "-1");
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let started = ChildGuard::spawn(&mut command);
        let mut guard = started.context(|| format!("start {}", program.display()))?;
        let (ask, answers) = guard.pipes();
        Ok(Self {
            ask,
            answers: BufReader::new(answers),
            _guard: guard,
        })
    }

    /// `None` if the process ended without an answer.
    fn ask<T: DeserializeOwned>(&mut self, command: &str) -> Option<Answer<T>> {
        let mut line = format!("{command}\n");
        self.ask.write_all(line.as_bytes()).ok()?;
        line.clear();
        self.answers.read_line(&mut line).ok()?;
        serde_json::from_str(&line).ok()
    }
}

impl Worker {
    /// Runs a seed; whatever becomes of it is an answer.
    ///
    /// # Errors
    /// When no process can be started.
    pub fn attempt(&mut self, wish: &Wish) -> Result<Answer<Outcome>> {
        self.ask(&shrink::command(wish))
    }

    /// Runs the seed that such a command runs: one of `simulate`, or one of `images`, which answers
    /// with a number.
    ///
    /// # Errors
    /// As [`attempt`](Self::attempt).
    pub fn ask<T: DeserializeOwned>(&mut self, command: &str) -> Result<Answer<T>> {
        let process = match &mut self.process {
            Some(process) => process,
            none => none.insert(Process::start()?),
        };
        let answer = process.ask(command);
        if !matches!(answer, Some(Ok(_))) {
            // It may have ended with its answer.
            self.process = None;
        }
        Ok(
            answer
                .unwrap_or_else(|| Err("the process of the seed ended without a word".to_owned())),
        )
    }
}

#[derive(Parser)]
#[command(no_binary_name = true)]
enum Line {
    Simulate(Options),
    Images(images::Options),
}

impl Line {
    fn read(line: &str) -> Result<Self> {
        // The first word is the program.
        let arguments = line.split_whitespace().skip(1);
        Self::try_parse_from(arguments).map_err(|error| Error::Usage(error.to_string()))
    }
}

/// Runs the seeds that the standard input asks for, until it ends.
///
/// # Errors
/// When it asks for something else.
pub fn serve() -> Result<()> {
    // Told before the process ends, however a panic ends it.
    std::panic::set_hook(Box::new(|info| {
        let place = info.location().map(|place| {
            let file = place.file().rsplit('/').next().unwrap_or_default();
            format!("{file}:{}", place.line())
        });
        let why = info.payload_as_str().unwrap_or("without a message");
        last_word(&format!("panic: {why} [{}]", place.unwrap_or_default()));
    }));
    let (begin, seeds) = mpsc::channel();
    std::thread::spawn(move || watch(&seeds));
    for line in std::io::stdin().lines() {
        let line = Line::read(&line.context(|| "read the next seed".to_owned())?)?;
        let _ = begin.send(true);
        let answer = match &line {
            Line::Simulate(options) => spell(&sim::run(&options.the_wish())),
            Line::Images(options) => spell(&images::attempt(options)),
        };
        let _ = begin.send(false);
        send_answer(&answer);
    }
    Ok(())
}

/// Ends the process when a seed does not end.
fn watch(seeds: &mpsc::Receiver<bool>) {
    while let Ok(begun) = seeds.recv() {
        let began = processor_time();
        while begun && seeds.recv_timeout(PATIENCE / 10) == Err(RecvTimeoutError::Timeout) {
            if processor_time() - began > PATIENCE {
                last_word(&format!(
                    "no end: it takes more than {} s",
                    PATIENCE.as_secs()
                ));
            }
        }
    }
}

fn processor_time() -> Duration {
    Duration::from_nanos(
        crate::harness::process::cpu_ns(std::process::id() as i32).expect("this process runs"),
    )
}

fn spell<T: Serialize>(answer: &Answer<T>) -> String {
    serde_json::to_string(answer).expect("an answer is plain data")
}

fn send_answer(answer: &str) {
    let mut out = std::io::stdout().lock();
    // Whoever asked may be gone, and then nobody asks again.
    let _ = writeln!(out, "{answer}").and_then(|()| out.flush());
}

fn last_word(why: &str) -> ! {
    send_answer(&spell::<()>(&Err(why.to_owned())));
    std::process::exit(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::sim::Fault;

    #[test]
    fn a_replay_command_says_all_that_a_seed_is_run_with() {
        let wish = Wish {
            servers: Some(4),
            liveness: true,
            without: vec![Fault::Crash, Fault::OneWay],
            mutant: Some(curia_fault::mutant::Mutant::CasIgnoresIndex),
            ..Wish::of(17, 250)
        };
        let Ok(Line::Simulate(again)) = Line::read(&shrink::command(&wish)) else {
            panic!("it is a command");
        };
        assert_eq!(format!("{:?}", again.the_wish()), format!("{wish:?}"));
    }

    #[test]
    fn a_replay_command_of_crash_images_has_its_seed_and_mutant() {
        let mutant = Some(curia_fault::mutant::Mutant::SegmentFreedEarly);
        let Ok(Line::Images(again)) = Line::read(&images::command(17, mutant)) else {
            panic!("it is a command");
        };
        let again = format!("{again:?}");
        assert!(again.contains("seed: 17") && again.contains("SegmentFreedEarly"));
    }
}
