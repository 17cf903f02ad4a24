//! Writes audit events to their file, on a thread of its own.
//!
//! Each executor appends to its own queue, whose lock it shares only with that thread, and never during I/O. An event
//! that finds the queue full, or that the file refuses, is dropped and counted. [Strangers](super::strangers) may fill only
//! half of a queue.
//!
//! The thread starts when the log is first enabled, and stays, because requests that have begun still record their ends.

use std::{
    fs, io, mem,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc,
    },
    thread::{self, Thread},
    time::{Duration, Instant, SystemTime},
};

use curia_budget::{Budget, Charge, Kind};
use curia_config::{audit::AuditOptions, log_file::LogFile};
use curia_io::random::random_u64;
use curia_runtime::{
    clock::{boottime_ns, unix_time},
    log_throttle::LogThrottle,
};

use super::{
    event::{Calendar, id_of},
    held::{Held, Start, Ticket},
    strangers::Strangers,
};

/// Bytes of one executor's events beyond which further ones are dropped until the thread takes them.
const QUEUE_BYTES_MAX: usize = 8 << 20;
/// All queues together take at most this fraction of the memory budget.
const BUDGET_DIVISOR: usize = 16;
/// Memory that an idle batch keeps for the next events, bytes.
const BATCH_BYTES_KEPT: usize = 512 << 10;
/// How long events gather before they are written.
const GATHER_TIME: Duration = Duration::from_millis(5);
/// How long a start event is held at least. It is released after about twice as long at most.
const HOLD_TIME: Duration = Duration::from_millis(20);
/// How often an idle thread checks whether its file was renamed or deleted, so that the space becomes free.
const IDLE_CHECK: Duration = Duration::from_secs(1);
/// Between two warnings of one kind.
const WARNING_PAUSE: Duration = Duration::from_secs(10);
/// How long a stopping agent waits for its last events to be written.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The audit log of a process.
#[derive(Debug)]
pub struct AuditLog {
    data_dir: PathBuf,
    shared: Arc<Shared>,
    writer: OnceLock<Thread>,
    /// Nothing is sent: the thread drops the sender at its end.
    ended: Mutex<Option<mpsc::Receiver<()>>>,
}

#[derive(Debug, Default)]
struct Shared {
    covers_reads: AtomicBool,
    covers_writes: AtomicBool,
    omits_renewals: AtomicBool,
    omits_starts: AtomicBool,
    /// The options that the thread has yet to take.
    new_options: Mutex<Option<AuditOptions>>,
    /// By executor.
    queues: Vec<Mutex<Queue>>,
    strangers: Mutex<Strangers>,
    /// Events that the thread has taken from a queue, and not counted yet.
    taken: AtomicU64,
    written: AtomicU64,
    dropped: AtomicU64,
    is_stopping: AtomicBool,
}

/// Aligned, so that executors share no cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Queue {
    batch: Batch,
    held: Held,
}

impl Queue {
    /// If so, the thread may be asleep.
    fn is_empty(&self) -> bool {
        self.batch.events == 0 && self.held.is_empty()
    }

    /// About the length of its lines.
    fn bytes(&self) -> usize {
        self.batch.lines.len() + self.held.bytes()
    }

    fn events(&self) -> u64 {
        self.batch.events + self.held.count() as u64
    }

    /// As [`Held::age`], into the batch.
    fn age(&mut self) {
        let Self { batch, held } = self;
        let calendar = Calendar::default();
        held.age(|start| batch.push(|out| start.append_to(&calendar, out)));
    }
}

/// The events that the thread takes at once.
#[derive(Debug)]
struct Batch {
    lines: Vec<u8>,
    events: u64,
    charge: Charge,
}

impl Default for Batch {
    fn default() -> Self {
        Self {
            lines: Vec::new(),
            events: 0,
            charge: Budget::process().charge(Kind::Log, 0),
        }
    }
}

impl Batch {
    fn push(&mut self, event: impl FnOnce(&mut Vec<u8>)) {
        event(&mut self.lines);
        self.events += 1;
        self.charge.follow(self.lines.capacity());
    }

    /// Keeps the memory that a similar batch needs, because growing copies the lines and faults pages in.
    fn clear(&mut self) {
        let kept_bytes = BATCH_BYTES_KEPT.max(4 * self.lines.len());
        self.lines.clear();
        self.lines.shrink_to(kept_bytes);
        self.events = 0;
        self.charge.follow(self.lines.capacity());
    }
}

fn since_boot() -> Duration {
    Duration::from_nanos(boottime_ns())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl AuditLog {
    /// A disabled log. It can be written until the second result is dropped.
    pub fn new(data_dir: &Path, executors: u16) -> (Arc<Self>, AuditWriter) {
        let log = Arc::new(Self {
            data_dir: data_dir.to_owned(),
            shared: Arc::new(Shared {
                queues: (0..executors).map(|_| Mutex::default()).collect(),
                ..Shared::default()
            }),
            writer: OnceLock::new(),
            ended: Mutex::default(),
        });
        (Arc::clone(&log), AuditWriter { log })
    }

    /// Enables, changes or disables the log, for all requests that begin afterwards on any executor.
    ///
    /// # Errors
    /// If no thread can be started. Nothing has changed then.
    pub fn configure(&self, options: Option<&AuditOptions>) -> io::Result<()> {
        if let Some(options) = options {
            self.write_to(options.clone())?;
            lock(&self.shared.strangers).fit_to(options.file.bytes_max);
        }
        let omits_renewals = options.is_some_and(|it| it.omit_renewals);
        self.shared
            .omits_renewals
            .store(omits_renewals, Ordering::Release);
        let omits_starts = options.is_some_and(|options| options.omit_starts);
        self.shared
            .omits_starts
            .store(omits_starts, Ordering::Release);
        let covers_reads = options.is_some_and(|it| !it.writes_only);
        self.shared
            .covers_reads
            .store(covers_reads, Ordering::Release);
        self.shared
            .covers_writes
            .store(options.is_some(), Ordering::Release);
        self.wake();
        Ok(())
    }

    /// Gives the thread these options, and starts it if necessary.
    fn write_to(&self, mut options: AuditOptions) -> io::Result<()> {
        if options.is_in_data_dir {
            options.file.path = self.data_dir.join(&options.file.path);
        }
        let mut ended = lock(&self.ended);
        if self.has_started() {
            *lock(&self.shared.new_options) = Some(options);
            return Ok(());
        }
        let shared = Arc::clone(&self.shared);
        let (running, receiver) = mpsc::channel();
        let writer = thread::Builder::new()
            .name("curia-audit".into())
            .spawn(move || {
                keep_writing(&shared, options);
                drop(running);
            })?;
        self.writer.get_or_init(|| writer.thread().clone());
        *ended = Some(receiver);
        Ok(())
    }

    fn wake(&self) {
        if let Some(writer) = self.writer.get() {
            writer.unpark();
        }
    }

    pub(super) fn omits_renewals(&self) -> bool {
        self.shared.omits_renewals.load(Ordering::Acquire)
    }

    pub(super) fn omits_starts(&self) -> bool {
        self.shared.omits_starts.load(Ordering::Acquire)
    }

    /// Whether it has ever been enabled.
    pub(super) fn has_started(&self) -> bool {
        self.writer.get().is_some()
    }

    #[inline]
    pub(super) fn covers(&self, is_write: bool) -> bool {
        match is_write {
            true => self.shared.covers_writes.load(Ordering::Acquire),
            false => self.shared.covers_reads.load(Ordering::Acquire),
        }
    }

    /// Queues the line that `event` appends, or drops it. Returns whether it was queued. Only then does it take the
    /// place of the held event `replaced`.
    pub(super) fn push(
        &self,
        executor: u16,
        replaced: Option<Ticket>,
        event: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        let pushed = self.add(executor, |queue| {
            if let Some(ticket) = replaced {
                queue.held.withdraw(ticket);
            }
            queue.batch.push(event);
        });
        pushed.is_some()
    }

    /// Holds an event, or drops it. It is queued after [`HOLD_TIME`], unless it is replaced.
    pub(super) fn hold(&self, executor: u16, start: Start) -> Option<Ticket> {
        self.add(executor, |queue| queue.held.insert(start))
    }

    /// Lets `add` put one event into the executor's queue, unless that is full.
    fn add<T>(&self, executor: u16, add: impl FnOnce(&mut Queue) -> T) -> Option<T> {
        let mut queue = lock(&self.shared.queues[usize::from(executor)]);
        if queue.bytes() >= self.queue_bytes_max() {
            self.shared.dropped.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        let was_empty = queue.is_empty();
        let added = add(&mut queue);
        drop(queue);
        if was_empty {
            self.wake();
        }
        Some(added)
    }

    #[inline]
    fn queue_bytes_max(&self) -> usize {
        let share = |budget| budget / BUDGET_DIVISOR / self.shared.queues.len();
        let bytes_max = Budget::process().bytes().map_or(QUEUE_BYTES_MAX, share);
        bytes_max.min(QUEUE_BYTES_MAX)
    }

    /// Whether a stranger may add events of this length. If so, they are taken from the allowance.
    pub(super) fn admits_stranger(&self, executor: u16, bytes: usize) -> bool {
        let queued_bytes = lock(&self.shared.queues[usize::from(executor)]).bytes();
        queued_bytes + bytes <= self.queue_bytes_max() / 2
            && lock(&self.shared.strangers).spend(bytes)
    }

    /// Counts a stranger's request in place of its events, of which one may be `held`.
    pub(super) fn omit(&self, executor: u16, held: Option<Ticket>, status: u16, address: &str) {
        if let Some(ticket) = held {
            lock(&self.shared.queues[usize::from(executor)])
                .held
                .withdraw(ticket);
        }
        lock(&self.shared.strangers).omit(since_boot(), status, address);
    }

    /// The requests that were only counted, since the start.
    pub(super) fn omitted(&self) -> u64 {
        lock(&self.shared.strangers).total()
    }

    /// The events that were written, and dropped, since the start.
    pub fn totals(&self) -> [u64; 2] {
        [&self.shared.written, &self.shared.dropped].map(|it| it.load(Ordering::Relaxed))
    }
}

/// The thread of an [`AuditLog`]. Dropping it writes the last events.
pub struct AuditWriter {
    log: Arc<AuditLog>,
}

impl Drop for AuditWriter {
    fn drop(&mut self) {
        self.log.shared.is_stopping.store(true, Ordering::Release);
        self.log.wake();
        let Some(ended) = lock(&self.log.ended).take() else {
            return;
        };
        if ended.recv_timeout(STOP_TIMEOUT) == Err(mpsc::RecvTimeoutError::Timeout) {
            let shared = &self.log.shared;
            let queued: u64 = shared.queues.iter().map(|queue| lock(queue).events()).sum();
            let count = queued + shared.taken.load(Ordering::Relaxed);
            let total = count + shared.dropped.load(Ordering::Relaxed);
            log::warn!(
                target: "agent.audit",
                "audit events were dropped, because the agent stops before the file has taken them: dropped_count={count} dropped_total={total}"
            );
        }
    }
}

fn keep_writing(shared: &Shared, mut options: AuditOptions) {
    let (failures, drops) = (
        LogThrottle::new(WARNING_PAUSE),
        LogThrottle::new(WARNING_PAUSE),
    );
    let fail = |error: io::Error, options: &AuditOptions| {
        if failures.admit(Instant::now()).is_some() {
            let path = options.file.path.display();
            log::error!(
                target: "agent.audit",
                "cannot write the audit log {path}: {error}; events are dropped until that is fixed"
            );
        }
    };
    let try_open = |options: &AuditOptions| open(options).map_err(|it| fail(it, options)).ok();
    let mut file = try_open(&options);
    // One for each queue, so that a busy queue keeps its memory beside an idle one.
    let mut spares = Vec::from_iter(shared.queues.iter().map(|_| Batch::default()));
    let mut reported = 0;
    let mut aged_at_ns = boottime_ns();
    loop {
        let is_last = shared.is_stopping.load(Ordering::Acquire);
        file.take_if(|it| it.follow_path(SystemTime::now()).is_err());
        let ages = Duration::from_nanos(boottime_ns() - aged_at_ns) >= HOLD_TIME;
        let omitted = lock(&shared.strangers).take_due(since_boot(), is_last);
        if let Some(omitted) = omitted {
            let id = id_of([random_u64(), random_u64()]);
            let batch = &mut lock(&shared.queues[0]).batch;
            batch.push(|out| omitted.append_to(id, unix_time(), out));
        }
        let mut is_holding = false;
        let mut written_bytes = 0;
        for (queue, taken) in shared.queues.iter().zip(&mut spares) {
            let mut queue = lock(queue);
            if ages || is_last {
                queue.age();
            }
            if is_last {
                queue.age();
            }
            is_holding |= !queue.held.is_empty();
            mem::swap(taken, &mut queue.batch);
            drop(queue);
            shared.taken.store(taken.events, Ordering::Relaxed);
            // After the swap, so that no event that follows a reload goes to the former file.
            let new_options = lock(&shared.new_options).take();
            if let Some(new) = new_options.filter(|it| *it != options || file.is_none()) {
                options = new;
                file = try_open(&options);
            }
            let mut rest = &taken.lines[..];
            if let Err(error) = write(&mut file, &options, &mut rest) {
                fail(error, &options);
            }
            let lost = rest.iter().filter(|it| **it == b'\n').count() as u64;
            shared.taken.store(0, Ordering::Relaxed);
            shared.dropped.fetch_add(lost, Ordering::Relaxed);
            let written_events = taken.events - lost;
            shared.written.fetch_add(written_events, Ordering::Relaxed);
            written_bytes += taken.lines.len() - rest.len();
            taken.clear();
        }
        lock(&shared.strangers).earn(written_bytes);
        if ages {
            aged_at_ns = boottime_ns();
        }
        let dropped = shared.dropped.load(Ordering::Relaxed);
        if dropped > reported && (is_last || drops.admit(Instant::now()).is_some()) {
            let count = dropped - mem::replace(&mut reported, dropped);
            log::warn!(target: "agent.audit", "audit events were dropped: dropped_count={count} dropped_total={dropped}");
        }
        if is_last {
            return;
        }
        if !is_holding {
            thread::park_timeout(IDLE_CHECK);
        }
        thread::sleep(GATHER_TIME);
        if !shared.covers_writes.load(Ordering::Relaxed) {
            file = None;
        }
    }
}

/// Writes `lines`, and leaves there those that failed.
fn write(file: &mut Option<LogFile>, options: &AuditOptions, lines: &mut &[u8]) -> io::Result<()> {
    if lines.is_empty() {
        return Ok(());
    }
    let opened = file.take().map_or_else(|| open(options), Ok)?;
    file.insert(opened).write_lines(lines, SystemTime::now())
}

fn open(options: &AuditOptions) -> io::Result<LogFile> {
    let mut file = options.file.clone();
    if let Some(parent) = file.path.parent().filter(|it| !it.as_os_str().is_empty()) {
        match options.is_in_data_dir {
            true => curia_io::private::create_dir(parent)?,
            false => fs::create_dir_all(parent)?,
        }
    }
    // The target of a link is left to whatever manages the link.
    if file.path.is_symlink() {
        (file.bytes_max, file.age_max) = (None, Duration::MAX);
    }
    LogFile::open_with_mode(&file, options.mode, SystemTime::now())
}

#[cfg(test)]
mod tests {
    use std::{io::Read, process::Command};

    use super::*;

    fn start(dir: &Path) -> (Arc<AuditLog>, AuditWriter) {
        let (log, writer) = AuditLog::new(dir, 2);
        log.configure(Some(&AuditOptions::default())).unwrap();
        (log, writer)
    }

    fn held(request: &[u8]) -> Start {
        Start {
            request: request.into(),
            ..Start::default()
        }
    }

    fn wait_for_totals(log: &AuditLog, totals: [u64; 2]) {
        let began = Instant::now();
        while log.totals() != totals {
            assert!(began.elapsed().as_secs() < 120, "{:?}", log.totals());
            thread::sleep(GATHER_TIME);
        }
    }

    #[test]
    fn a_sink_that_takes_nothing_costs_the_events_beyond_queue_bytes_max() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit/audit.json");
        fs::create_dir(dir.path().join("audit")).unwrap();
        assert!(
            Command::new("mkfifo")
                .arg(&path)
                .status()
                .unwrap()
                .success()
        );
        // The thread waits in `open` until the pipe has a reader.
        let (log, _writer) = start(dir.path());
        let line = [&[b'x'; 1023][..], b"\n"].concat();
        let fitting = QUEUE_BYTES_MAX / line.len();
        let push = |_: &usize| log.push(0, None, |out| out.extend_from_slice(&line));
        assert_eq!((0..fitting + 7).filter(push).count(), fitting);
        assert_eq!(log.totals(), [0, 7]);
        let mut reader = fs::File::open(&path).unwrap();
        reader.read_exact(&mut vec![0; QUEUE_BYTES_MAX]).unwrap();
        wait_for_totals(&log, [fitting as u64, 7]);
        assert!(push(&0));
    }

    #[test]
    fn events_are_counted_as_dropped_until_the_file_can_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let obstacle = dir.path().join("audit");
        fs::write(&obstacle, "").unwrap();
        let (log, _writer) = start(dir.path());
        assert!(log.push(0, None, |out| out.extend_from_slice(b"lost\n")));
        wait_for_totals(&log, [0, 1]);
        fs::remove_file(&obstacle).unwrap();
        assert!(log.push(1, None, |out| out.extend_from_slice(b"kept\n")));
        wait_for_totals(&log, [1, 1]);
        assert_eq!(fs::read(obstacle.join("audit.json")).unwrap(), b"kept\n");
    }

    #[test]
    fn a_held_event_is_written_without_a_further_call_and_at_the_stop() {
        let dir = tempfile::tempdir().unwrap();
        let (log, writer) = start(dir.path());
        let ticket = log.hold(0, held(b"first"));
        wait_for_totals(&log, [1, 0]);
        assert!(log.push(0, ticket, |out| out.extend_from_slice(b"end\n")));
        log.hold(1, held(b"open")).unwrap();
        drop(writer);
        wait_for_totals(&log, [3, 0]);
        let text = fs::read_to_string(dir.path().join("audit/audit.json")).unwrap();
        for request in ["first", "open"] {
            let end = format!(r#""request":{request},"stage":"OperationStart""#);
            assert_eq!(text.matches(&end).count(), 1, "{text}");
        }
    }

    #[test]
    fn an_end_replaces_its_held_start_unless_the_queue_is_full() {
        let (log, _writer) = AuditLog::new(Path::new("unused"), 1);
        let events = || lock(&log.shared.queues[0]).events();
        let quick = log.hold(0, held(b"quick"));
        assert!(log.push(0, quick, |out| out.push(b'\n')));
        assert_eq!(events(), 1);
        let long = log.hold(0, held(&vec![0; QUEUE_BYTES_MAX]));
        assert!(log.hold(0, held(b"dropped")).is_none());
        assert!(!log.push(0, long, |out| out.push(b'\n')));
        assert_eq!((events(), log.totals()), (2, [0, 2]));
    }

    #[test]
    fn strangers_leave_half_of_a_queue_to_others() {
        let (log, _writer) = AuditLog::new(Path::new("unused"), 1);
        lock(&log.shared.strangers).fit_to(None);
        assert!(log.push(0, None, |out| out.resize(QUEUE_BYTES_MAX / 2 - 1, b'x')));
        assert!(!log.admits_stranger(0, 2));
        assert!(log.admits_stranger(0, 1));
        log.omit(0, log.hold(0, held(b"omitted")), 403, "");
        assert_eq!(lock(&log.shared.queues[0]).events(), 1);
        assert_eq!((log.omitted(), log.totals()), (1, [0, 0]));
    }

    #[test]
    fn a_deleted_directory_is_made_again() {
        let dir = tempfile::tempdir().unwrap();
        let (log, _writer) = start(dir.path());
        assert!(log.push(0, None, |out| out.extend_from_slice(b"first\n")));
        wait_for_totals(&log, [1, 0]);
        let folder = dir.path().join("audit");
        // The thread may create the file again while the directory is emptied.
        while fs::remove_dir_all(&folder).is_err() {}
        assert!(log.push(0, None, |out| out.extend_from_slice(b"second\n")));
        wait_for_totals(&log, [2, 0]);
        assert_eq!(fs::read(folder.join("audit.json")).unwrap(), b"second\n");
    }
}
