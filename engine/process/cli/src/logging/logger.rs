//! The server's logger, which formats log lines and sends them to their destinations.
//!
//! Lines are in Consul's format. They go to standard output, one write each, to the log file and syslog if
//! configured, and to [`monitor`] subscribers. A slow destination never blocks the server (see `writer`).

use std::{
    io,
    io::Write,
    time::{Duration, Instant, SystemTime},
};

use curia_config::{
    AgentConfig, journal,
    log_file::LogFile,
    options::{LogFileOptions, SyslogOptions},
};
use curia_runtime::{monitor, monitor::Form};
use log::{Level, LevelFilter, Log, Metadata, Record};

use super::{level_of, writer::LogThread};

/// How long the end of a server waits for lines that are not written yet, in each place.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two warnings about a destination that fails.
const FAILURE_PAUSE: Duration = Duration::from_secs(600);

/// Opens the file where there is to be one.
///
/// # Errors
/// When it cannot be written.
pub fn open_file(config: &AgentConfig) -> Result<Option<LogFile>, String> {
    let open = |options: &LogFileOptions| {
        let file = LogFile::open(options, SystemTime::now());
        file.map_err(|error| format!("-log-file: {}: {error}", options.path.display()))
    };
    config.log_file.as_ref().map(open).transpose()
}

/// Starts logging as `config` says, also to `file`. Later calls only change the level.
///
/// # Errors
/// When the threads that write cannot be started.
pub fn start(config: &AgentConfig, file: Option<LogFile>) -> Result<(), String> {
    start_all(
        config.log_level,
        config.log_json,
        file,
        config.syslog.clone(),
    )
}

/// As [`start`], for a command that has no server configuration.
pub(crate) fn start_with(
    level: LevelFilter,
    is_json: bool,
    file: Option<LogFile>,
) -> Result<(), String> {
    start_all(level, is_json, file, None)
}

fn start_all(
    level: LevelFilter,
    is_json: bool,
    file: Option<LogFile>,
    syslog: Option<SyslogOptions>,
) -> Result<(), String> {
    let form = match is_json {
        true => Form::Json,
        false => Form::Text,
    };
    let cannot = |error: io::Error| format!("cannot start a thread for the log: {error}");
    let is_journal = journal::receives(io::stdout());
    let output = LogThread::start("log-output", form, move |line| {
        let entries = is_journal.then(|| journal::entries(level_of(line), line));
        // Nobody is left to tell when standard output is gone.
        let _ = io::stdout().write_all(entries.as_deref().unwrap_or(line).as_bytes());
    });
    let output = output.map_err(cannot)?;
    let write = |mut file: LogFile| {
        let write = move |line: &str| file.write(line, SystemTime::now());
        LogThread::start("log-file", form, reporting("log_file".to_owned(), write))
    };
    let file = file.map(write).transpose().map_err(cannot)?;
    let send = |options: SyslogOptions| {
        let name = format!("syslog_socket {}", options.socket.display());
        LogThread::start(
            "log-syslog",
            form,
            reporting(name, super::syslog::sender(options)?),
        )
    };
    let syslog = syslog.map(send).transpose().map_err(cannot)?;
    let places = [Some(output), file, syslog].into_iter().flatten().collect();
    let logger = Logger { form, places };
    // For as long as the process lives. An error means that a logger is there already, which is this one.
    let _ = log::set_logger(Box::leak(Box::new(logger)));
    monitor::set_level(level);
    Ok(())
}

/// Has the failures of `write` logged, which the other destinations show.
fn reporting(
    name: String,
    mut write: impl FnMut(&str) -> io::Result<()> + Send,
) -> impl FnMut(&str) + Send {
    let mut reported: Option<Instant> = None;
    move |line| {
        if let Err(error) = write(line)
            && reported.is_none_or(|at| at.elapsed() > FAILURE_PAUSE)
        {
            reported = Some(Instant::now());
            log::warn!(target: "agent", "cannot write to {name}: {error}; standard output has the lines");
        }
    }
}

struct Logger {
    form: Form,
    places: Vec<LogThread>,
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.level() <= log::max_level() && !is_chatter(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        if !self.enabled(record.metadata()) {
            return;
        }
        let now = SystemTime::now();
        if monitor::is_own(record.level()) {
            let line = monitor::line(self.form, record, now);
            self.places.iter().for_each(|place| place.push(&line));
        }
        monitor::publish(record, now);
    }

    fn flush(&self) {
        (self.places.iter()).for_each(|place| place.flush(FLUSH_TIMEOUT));
    }
}

/// Libraries' own words below warnings, and glommio's warnings about registering a buffer that curia does not need.
fn is_chatter(metadata: &Metadata<'_>) -> bool {
    let ours = metadata.target().starts_with("agent") || metadata.target().starts_with("curia_");
    !ours && metadata.level() > Level::Warn
        || metadata.target() == curia_runtime::executor::BUFFER_WARNINGS_TARGET
}
