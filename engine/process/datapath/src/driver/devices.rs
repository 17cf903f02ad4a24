//! Connects the log's device and the background I/O thread to the event loop.
//!
//! The log's operations complete in the executor's ring, and the background thread signals an eventfd;
//! one task for each turns the completions into events. With `log.completion = poll` the executor does
//! not sleep while an operation is in flight: latency is lower, but the executor uses a whole processor
//! meanwhile.
//!
//! The device's latency for durable writes is also measured here.

use std::{
    cell::RefCell,
    future::poll_fn,
    io,
    os::fd::AsRawFd,
    rc::Rc,
    task::{Poll, Waker},
    time::Instant,
};

use curia_config::LogCompletion;
use curia_gateway::metrics::{Meter, Timed};
use curia_io::{
    BackgroundDone, BackgroundLane, FileOp, Interest, LogDone, LogOp, LogRing, Readiness,
    event::Event as Signal,
};
use curia_shard::Event;
use wire::ShardId;

use super::event_loop::{Devices, EventLoop};

type Writes = Rc<RefCell<Vec<(u64, Instant)>>>;

/// Production devices of one executor.
pub struct RealDevices {
    ring: Rc<RefCell<LogRing>>,
    /// Durable writes in flight, by token, with their submission times.
    writes: Writes,
    meter: Meter,
    lane: Rc<RefCell<BackgroundLane>>,
    /// Wakes the polling task, where there is one.
    poller: Rc<RefCell<Option<Waker>>>,
}

impl RealDevices {
    /// Devices whose completions become events of `event_loop`.
    pub fn start(
        event_loop: &Rc<EventLoop>,
        ring: LogRing,
        lane: BackgroundLane,
        completion: LogCompletion,
    ) -> io::Result<Self> {
        let lane_signal = lane.signal()?;
        let devices = Self {
            ring: Rc::new(RefCell::new(ring)),
            writes: Rc::default(),
            meter: event_loop.status_cache.meter().clone(),
            lane: Rc::new(RefCell::new(lane)),
            poller: Rc::default(),
        };
        let (watched, watcher) = (Rc::clone(&devices.ring), Rc::clone(event_loop));
        let writes = Rc::clone(&devices.writes);
        curia_runtime::spawn_local(watch_ring(watcher, watched, writes)).detach();
        if completion == LogCompletion::Poll {
            let (watched, poller) = (Rc::clone(&devices.ring), Rc::clone(&devices.poller));
            curia_runtime::spawn_local(stay_awake(Rc::clone(event_loop), watched, poller)).detach();
        }
        curia_runtime::spawn_local(watch_lane(
            Rc::clone(event_loop),
            Rc::clone(&devices.lane),
            Rc::clone(&devices.ring),
            lane_signal,
        ))
        .detach();
        Ok(devices)
    }
}

impl Devices for RealDevices {
    fn submit(&mut self, log: &mut Vec<LogOp>, files: &mut Vec<FileOp>) {
        let lane = self.lane.borrow();
        let mut ring = self.ring.borrow_mut();
        for op in log.drain(..) {
            match op {
                LogOp::Write { token, .. } => {
                    self.writes.borrow_mut().push((token, Instant::now()));
                    self.meter.begin_log_write();
                    ring.submit(op);
                }
                LogOp::Read { .. } => ring.submit(op),
                LogOp::Prepare {
                    segment,
                    recycle,
                    token,
                    ..
                } => {
                    recycle.into_iter().for_each(|freed| ring.forget(freed));
                    ring.preparing(segment, token);
                    lane.log(op);
                }
                LogOp::Remove { segment, .. } => {
                    // A deleted file's space is freed only when it is closed.
                    ring.forget(segment);
                    lane.log(op);
                }
            }
        }
        ring.flush();
        if let Some(waker) = self.poller.borrow_mut().take() {
            waker.wake();
        }
        for op in files.drain(..) {
            lane.file(op);
        }
    }

    fn pace_formatting(&mut self, due_bytes: u64) {
        self.lane.borrow().pace_formatting(due_bytes);
    }
}

async fn watch_ring(event_loop: Rc<EventLoop>, ring: Rc<RefCell<LogRing>>, writes: Writes) {
    let mut done: Vec<LogDone> = Vec::new();
    loop {
        poll_fn(|cx| ring.borrow().poll_done(cx)).await;
        ring.borrow_mut().reap(&mut done);
        for done in done.drain(..) {
            note_write(&event_loop, &writes, done.token);
            event_loop.post(Event::Log(done));
        }
    }
}

/// Records the latency of a completed operation, if it is a durable write.
fn note_write(event_loop: &EventLoop, writes: &Writes, token: u64) {
    let mut writes = writes.borrow_mut();
    let Some(at) = writes.iter().position(|(under_way, _)| *under_way == token) else {
        return;
    };
    let (_, begun) = writes.swap_remove(at);
    let took = (event_loop.ring().log_done_at()).saturating_duration_since(begun);
    event_loop.post(Event::WriteTime(took.as_nanos() as u64));
    event_loop.status_cache.meter().end_log_write(took);
    let what = match event_loop.leader(ShardId(0)).here {
        true => Timed::LeaderWrite,
        false => Timed::FollowerWrite,
    };
    event_loop.status_cache.meter().time(what, begun);
}

/// Keeps the executor from sleeping while a log operation is in flight.
async fn stay_awake(
    event_loop: Rc<EventLoop>,
    ring: Rc<RefCell<LogRing>>,
    poller: Rc<RefCell<Option<Waker>>>,
) {
    poll_fn(|cx| {
        if ring.borrow().in_flight() > 0 {
            event_loop.ring().mark_busy();
            cx.waker().wake_by_ref();
        } else {
            *poller.borrow_mut() = Some(cx.waker().clone());
        }
        Poll::<()>::Pending
    })
    .await;
}

async fn watch_lane(
    event_loop: Rc<EventLoop>,
    lane: Rc<RefCell<BackgroundLane>>,
    ring: Rc<RefCell<LogRing>>,
    signal: Signal,
) {
    let mut readiness = Readiness::new(Rc::clone(event_loop.ring()), Interest::Read);
    let mut done = Vec::new();
    loop {
        readiness.ready(signal.as_raw_fd()).await;
        signal.silence();
        lane.borrow().reap(&mut done);
        for done in done.drain(..) {
            event_loop.post(match done {
                BackgroundDone::Log(mut done) => {
                    ring.borrow_mut().prepared(&mut done);
                    Event::Log(done)
                }
                BackgroundDone::File(done) => Event::File(done),
            });
        }
    }
}
