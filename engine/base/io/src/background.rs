//! Background threads for slow file operations: segment preparation and snapshot files.
//!
//! Two plain threads do this work, so that no executor ever waits for a file system. One handles segments
//! and the other snapshots, because flushing a large snapshot takes seconds and the log needs its next
//! segment meanwhile. Each thread has a request channel. Results return through another channel, and an
//! eventfd signals that there are some.
//!
//! Invariant: every request gets one result, in request order within its kind. This includes requests
//! made just before the [`BackgroundLane`] is dropped.

use std::{
    io,
    path::Path,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, SyncSender, channel, sync_channel},
    },
    thread,
    thread::JoinHandle,
};

use crate::{
    Dir, FileDone, FileOp, LogDone, LogOp, affinity::unpinned, event::Event,
    format_pace::FormatPace, perform::perform_paced, snapshot_dir::SnapshotDir,
};

/// Most requests of each kind that may be queued. The log has one under way and snapshot work a few
/// for each shard and transfer; a caller that sends more blocks.
pub const LANE_OPS_MAX: usize = 256;

/// A result from a background thread.
#[derive(Debug)]
pub enum BackgroundDone {
    /// To a [`LogOp::Prepare`] or [`LogOp::Remove`].
    Log(LogDone),
    /// To a [`FileOp`].
    File(FileDone),
}

/// The background threads of one executor. Dropping this value waits until all requests are done.
#[derive(Debug)]
pub struct BackgroundLane {
    log: Worker<LogOp>,
    snapshots: Worker<FileOp>,
    answers: Receiver<BackgroundDone>,
    event: Event,
    pace: Arc<FormatPace>,
}

impl BackgroundLane {
    /// Starts the threads: segments lie in `log`, snapshots in `snapshots`.
    ///
    /// # Errors
    /// When `log` is not a directory, or no thread can be started.
    pub fn start(log: &Path, snapshots: &Path) -> io::Result<Self> {
        let event = Event::new()?;
        let (outbox, answers) = channel();
        let segments = Dir::open(log)?;
        let mut snapshots = SnapshotDir::new(snapshots);
        let pace = Arc::new(FormatPace::unlimited());
        Ok(Self {
            pace: Arc::clone(&pace),
            log: Worker::start("curia-segments", &event, outbox.clone(), move |op| {
                BackgroundDone::Log(perform_paced(&segments, op, &pace))
            })?,
            snapshots: Worker::start("curia-images", &event, outbox, move |op| {
                BackgroundDone::File(snapshots.perform(op))
            })?,
            answers,
            event,
        })
    }

    /// Asks for a segment to be prepared or removed.
    pub fn log(&self, op: LogOp) {
        self.log.send(op);
    }

    /// Says how much of a new segment should be formatted by now. Until the first call, all of it is.
    pub fn pace_formatting(&self, due_bytes: u64) {
        self.pace.set_due(due_bytes);
    }

    /// Asks for a file operation.
    pub fn file(&self, op: FileOp) {
        self.snapshots.send(op);
    }

    /// An event that rings when there are answers.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub fn signal(&self) -> io::Result<Event> {
        self.event.share()
    }

    /// Takes the answers so far.
    pub fn reap(&self, done: &mut Vec<BackgroundDone>) {
        done.extend(self.answers.try_iter());
    }
}

impl Drop for BackgroundLane {
    fn drop(&mut self) {
        // The workers are joined next.
        self.pace.set_due(u64::MAX);
    }
}

/// Starts a named thread that is [not pinned](crate::affinity). The kernel's error alone, "Resource temporarily unavailable",
/// would not tell what is lacking.
///
/// # Errors
/// At the limit of threads, with the remedy.
pub fn spawn_thread(name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    spawn_boxed(name, Box::new(run))
}

/// The code that starts a thread is compiled once for all closures.
fn spawn_boxed(name: &str, run: Box<dyn FnOnce() + Send>) -> io::Result<JoinHandle<()>> {
    let spawned = thread::Builder::new()
        .name(name.to_owned())
        .spawn(unpinned(run));
    spawned.map_err(|error| {
        let text = format!(
            "cannot start a thread: {error}; raise the limit of threads (TasksMax, ulimit -u)"
        );
        io::Error::new(error.kind(), text)
    })
}

/// A thread that does one kind of request.
#[derive(Debug)]
pub(crate) struct Worker<Op> {
    requests: Option<SyncSender<Op>>,
    thread: Option<JoinHandle<()>>,
}

impl<Op: Send + 'static> Worker<Op> {
    pub(crate) fn start<Done: Send + 'static>(
        name: &str,
        event: &Event,
        outbox: Sender<Done>,
        mut perform: impl FnMut(Op) -> Done + Send + 'static,
    ) -> io::Result<Self> {
        let (requests, inbox) = sync_channel(LANE_OPS_MAX);
        let event = event.share()?;
        let run = move || {
            for op in inbox {
                if outbox.send(perform(op)).is_err() {
                    return;
                }
                event.ring();
            }
        };
        let thread = spawn_thread(name, run)?;
        Ok(Self {
            requests: Some(requests),
            thread: Some(thread),
        })
    }

    pub(crate) fn send(&self, op: Op) {
        let requests = self.requests.as_ref();
        let sent = requests.is_some_and(|requests| requests.send(op).is_ok());
        assert!(sent, "the thread lives as long as the lane");
    }
}

impl<Op> Drop for Worker<Op> {
    fn drop(&mut self) {
        self.requests = None;
        if let Some(thread) = self.thread.take() {
            // A panic there was reported there.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, OpenOptions},
        os::unix::fs::PermissionsExt,
    };

    use bytes::Bytes;

    use super::*;
    use crate::{SectorKey, SegmentNo, private::FILE_MODE};

    fn lane(place: &Path) -> (BackgroundLane, Event) {
        let lane = BackgroundLane::start(place, place).unwrap();
        let event = lane.event.share().unwrap();
        (lane, event)
    }

    #[test]
    fn a_segment_is_the_same_at_any_pace() {
        let place = tempfile::tempdir().unwrap();
        let (lane, event) = lane(place.path());
        let format = |segment: SegmentNo, due_bytes| {
            lane.pace_formatting(due_bytes);
            lane.log(LogOp::Prepare {
                segment,
                recycle: None,
                bytes: 300 << 10,
                key: SectorKey(1),
                token: segment.0,
            });
            event.wait();
            fs::read(place.path().join(segment.file_name())).unwrap()
        };
        assert!(format(SegmentNo(1), u64::MAX) == format(SegmentNo(2), 130 << 10));
    }

    #[test]
    fn requests_are_done_in_order_and_each_is_answered() {
        let place = tempfile::tempdir().unwrap();
        let (lane, event) = lane(place.path());
        let name = || "image.new".to_owned();
        let bytes = Bytes::from(vec![5; 10_000]);
        lane.file(FileOp::Write {
            name: name(),
            offset: 0,
            bytes,
            token: 1,
        });
        lane.file(FileOp::Publish {
            from: name(),
            to: "image".into(),
            token: 2,
        });
        let read = |offset, token| FileOp::Read {
            name: "image".into(),
            offset,
            length: 9000,
            token,
        };
        lane.file(read(0, 3));
        lane.file(read(9000, 4));
        lane.file(FileOp::Remove {
            name: "image".into(),
            token: 5,
        });
        lane.file(read(0, 6));
        let (segment, key) = (SegmentNo(1), SectorKey(1));
        lane.log(LogOp::Prepare {
            segment,
            recycle: None,
            bytes: 65536,
            key,
            token: 7,
        });
        lane.log(LogOp::Prepare {
            segment: SegmentNo(2),
            recycle: Some(segment),
            bytes: 65536,
            key,
            token: 8,
        });
        lane.log(LogOp::Remove {
            segment: SegmentNo(2),
            token: 9,
        });
        let mut done = Vec::new();
        while done.len() < 9 {
            event.wait();
            lane.reap(&mut done);
        }
        // Each kind in its order; the segments do not wait for the snapshots.
        done.sort_by_key(|done| matches!(done, BackgroundDone::Log(_)));
        let answers: Vec<_> = done
            .into_iter()
            .map(|done| match done {
                BackgroundDone::File(done) => {
                    (done.token, done.result.map(|bytes| bytes.len()).ok())
                }
                BackgroundDone::Log(done) => (
                    done.token,
                    done.result.ok().map(|()| done.formatted_bytes as usize),
                ),
            })
            .collect();
        let lengths = [
            Some(0),
            Some(0),
            Some(9000),
            Some(1000),
            Some(0),
            None,
            Some(65536),
            Some(0),
            Some(0),
        ];
        assert_eq!(answers, (1..=9).zip(lengths).collect::<Vec<_>>());
        assert_eq!(fs::read_dir(place.path()).unwrap().count(), 0);
    }

    /// Flushing a large snapshot takes seconds and must not delay the log's next segment, or writes would
    /// be refused as if the disk were full.
    #[test]
    fn a_segment_does_not_wait_for_a_snapshot() {
        let place = tempfile::tempdir().unwrap();
        let (lane, event) = lane(place.path());
        let pipe = place.path().join("slow");
        rustix::fs::mknodat(
            rustix::fs::CWD,
            &pipe,
            rustix::fs::FileType::Fifo,
            rustix::fs::Mode::RWXU,
            0,
        )
        .unwrap();
        // Opening it blocks until a writer opens it too.
        lane.file(FileOp::Read {
            name: "slow".into(),
            offset: 0,
            length: 1,
            token: 1,
        });
        lane.log(LogOp::Prepare {
            segment: SegmentNo(1),
            recycle: None,
            bytes: 65536,
            key: SectorKey(1),
            token: 2,
        });
        let mut done = Vec::new();
        while done.is_empty() {
            event.wait();
            lane.reap(&mut done);
        }
        assert!(matches!(&done[..], [BackgroundDone::Log(_)]), "{done:?}");
        drop(OpenOptions::new().write(true).open(pipe).unwrap());
    }

    #[test]
    fn a_first_piece_begins_the_file_anew() {
        let place = tempfile::tempdir().unwrap();
        let (lane, event) = lane(place.path());
        for bytes in [&b"a longer attempt that was cut short"[..], b"short"] {
            lane.file(FileOp::Write {
                name: "x".into(),
                offset: 0,
                bytes: Bytes::from_static(bytes),
                token: 1,
            });
        }
        let mut done = Vec::new();
        while done.len() < 2 {
            event.wait();
            lane.reap(&mut done);
        }
        assert_eq!(fs::read(place.path().join("x")).unwrap(), b"short");
        let mode = fs::metadata(place.path().join("x"))
            .unwrap()
            .permissions()
            .mode();
        assert_eq!(mode & 0o777, FILE_MODE);
    }

    #[test]
    fn more_requests_than_lane_ops_max_wait_and_a_dropped_lane_finishes_them() {
        let place = tempfile::tempdir().unwrap();
        let (lane, _event) = lane(place.path());
        for offset in 0..2 * LANE_OPS_MAX as u64 {
            lane.file(FileOp::Write {
                name: "x".into(),
                offset,
                bytes: Bytes::from_static(b"y"),
                token: offset,
            });
        }
        drop(lane);
        assert_eq!(
            fs::read(place.path().join("x")).unwrap().len(),
            2 * LANE_OPS_MAX
        );
    }
}
