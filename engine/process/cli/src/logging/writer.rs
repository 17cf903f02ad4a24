//! Writes log lines on background threads, so that executors never block on logging.
//!
//! Standard output and the log file (`log_file`) each have a thread: the reader of the first may stall,
//! and the disk of the second may hang. Either must cost only log lines. Callers queue a line and never
//! wait. The queue holds [`BYTES_MAX`]; a line that does not fit is dropped, and so are all later ones
//! until the thread drains the queue. A line at the gap reports how many were dropped.

use std::{
    io, mem,
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, SystemTime},
};

use curia_runtime::{monitor, monitor::Form};
use log::{Level, Record};

/// Bytes of lines that wait for the thread at most. A longer line waits alone.
const BYTES_MAX: usize = 4 << 20;

/// A thread that writes lines to one place, for as long as the process lives.
pub(crate) struct LogThread(Arc<Room>);

impl LogThread {
    /// Starts it under a name. `write` is given each line, with its line feed, and may take its time. The
    /// signals that end a server are blocked before: a thread inherits that.
    pub(crate) fn start(
        name: &str,
        form: Form,
        write: impl FnMut(&str) + Send + 'static,
    ) -> io::Result<Self> {
        let room = Arc::new(Room::default());
        let taken_from = Arc::clone(&room);
        thread::Builder::new()
            .name(name.into())
            .spawn(move || write_all(&taken_from, form, write))?;
        Ok(Self(room))
    }

    /// Leaves a line, with its line feed, to the thread.
    pub(crate) fn push(&self, line: &str) {
        let is_first = self.0.waiting().push(line);
        if is_first {
            self.0.changed.notify_all();
        }
    }

    /// Waits until all lines so far are written, but no longer than `timeout`.
    pub(crate) fn flush(&self, timeout: Duration) {
        let waiting = self.0.waiting();
        let all = waiting.bytes_in;
        let is_behind = |waiting: &mut Waiting| waiting.bytes_done < all;
        let changed = &self.0.changed;
        drop(changed.wait_timeout_while(waiting, timeout, is_behind));
    }
}

/// What waits for the thread.
#[derive(Default)]
struct Room {
    waiting: Mutex<Waiting>,
    /// Rings when the first line waits, and when all that were taken are written.
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    lines: String,
    /// Lines that are missing behind those.
    dropped: u64,
    /// Bytes of all lines that ever waited, and of those that the thread is done with.
    bytes_in: u64,
    bytes_done: u64,
}

impl Waiting {
    /// Whether this is the first that waits.
    fn push(&mut self, line: &str) -> bool {
        let is_first = self.lines.is_empty();
        let is_full = !is_first && self.lines.len() + line.len() > BYTES_MAX;
        // What follows a gap must not look as if it followed what lies before it.
        if is_full || self.dropped > 0 {
            self.dropped += 1;
            return false;
        }
        self.bytes_in += line.len() as u64;
        self.lines.push_str(line);
        is_first
    }
}

impl Room {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for lines; all that there are, and how many are missing behind them.
    fn take(&self) -> (String, u64) {
        let is_empty = |waiting: &mut Waiting| waiting.lines.is_empty();
        let waiting = self.changed.wait_while(self.waiting(), is_empty);
        let mut waiting = waiting.unwrap_or_else(PoisonError::into_inner);
        let lines = mem::take(&mut waiting.lines);
        (lines, mem::take(&mut waiting.dropped))
    }

    fn note_done(&self, bytes: usize) {
        self.waiting().bytes_done += bytes as u64;
        self.changed.notify_all();
    }
}

fn write_all(room: &Room, form: Form, mut write: impl FnMut(&str)) {
    loop {
        let (lines, dropped) = room.take();
        lines.split_inclusive('\n').for_each(&mut write);
        if dropped > 0 {
            write(&gap(form, dropped, SystemTime::now()));
        }
        room.note_done(lines.len());
    }
}

/// What is said where lines are missing.
fn gap(form: Form, dropped: u64, now: SystemTime) -> String {
    let text = format!(
        "lines were dropped here because the log output was too slow: dropped_count={dropped}"
    );
    monitor::line(
        form,
        &Record::builder()
            .level(Level::Warn)
            .target("agent")
            .args(format_args!("{text}"))
            .build(),
        now,
    )
}

#[cfg(test)]
mod tests {
    use std::{
        fs,
        fs::OpenOptions,
        io::{BufRead, BufReader},
        path::Path,
    };

    use curia_config::{log_file::LogFile, options::LogFileOptions};

    use super::*;

    fn thread_for(path: &Path) -> LogThread {
        let options = LogFileOptions {
            path: path.to_owned(),
            bytes_max: None,
            age_max: Duration::MAX,
            older_max: None,
        };
        let mut file = LogFile::open(&options, SystemTime::now()).unwrap();
        let write = move |line: &str| file.write(line, SystemTime::now()).unwrap();
        LogThread::start("log", Form::Text, write).unwrap()
    }

    /// A log disk that hangs must not block the executors.
    #[test]
    fn a_file_that_takes_nothing_costs_lines_and_says_how_many() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("curia.log");
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &path,
            rustix::fs::FileType::Fifo,
            rustix::fs::Mode::RWXU,
            0,
        )
        .unwrap();
        // Open for writing, too, it waits for no writer. It reads nothing yet.
        let reader = OpenOptions::new()
            .read(true)
            .write(true)
            .open(&path)
            .unwrap();
        let log = thread_for(&path);
        // The thread may have taken as much as there is room for, and the pipe holds a little.
        let pushed = 3 * BYTES_MAX / 10_000;
        for number in 0..pushed {
            log.push(&format!("{number:10000}\n"));
        }
        // The end of a server does not wait for it either.
        log.flush(Duration::from_millis(1));

        let mut lines = BufReader::new(reader).lines();
        let mut next = || lines.next().unwrap().unwrap();
        let (mut reported, mut missing) = (0, 0);
        while reported < pushed {
            let line = next();
            if let Some((_, dropped)) = line.split_once(": dropped_count=") {
                let dropped: usize = dropped.parse().unwrap();
                reported += dropped;
                missing += dropped;
            } else {
                assert_eq!(line.trim(), reported.to_string());
                reported += 1;
            }
        }
        assert!(missing > 0);
        log.push("more\n");
        assert_eq!(next(), "more");
    }

    #[test]
    fn what_was_logged_right_before_a_flush_is_in_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("curia.log");
        let log = thread_for(&path);
        let lines: Vec<_> = (0..10_000).map(|number| format!("{number}\n")).collect();
        for line in &lines {
            log.push(line);
        }
        log.flush(Duration::from_secs(60));
        assert_eq!(fs::read_to_string(&path).unwrap(), lines.concat());
    }

    #[test]
    fn a_line_longer_than_bytes_max_waits_alone() {
        let mut waiting = Waiting::default();
        assert!(waiting.push(&"a".repeat(BYTES_MAX + 1)), "the first");
        assert!(!waiting.push("b"));
        assert_eq!((waiting.lines.len(), waiting.dropped), (BYTES_MAX + 1, 1));
    }
}
