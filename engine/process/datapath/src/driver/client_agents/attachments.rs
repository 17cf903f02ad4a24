//! The heartbeat streams of a server's client agents, and the news that go out on them.
//!
//! A stream catches up with the news and the catalog at its own heartbeat. Only what cannot wait for that is sent to all.

use std::{
    cell::{Cell, OnceCell, Ref, RefCell},
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, RangeBounds},
    rc::{Rc, Weak},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use curia_membership::{
    clients::{
        ABSENT_AFTER, ClientNodes, ClusterNews, ClusterUpdates, FAILED_AFTER, LastHeard, News,
        SLICE_CLIENTS_MAX, Standing, UpdateCursor,
    },
    survey::ClientVersions,
};
use curia_runtime::{latch::Latch, notify::Signal, reactor::let_others_run};
use futures_channel::mpsc;
use wire::NodeId;

/// Silence after which a client's link is closed, which also ends its blocking queries.
const LINK_CLOSED_AFTER: Duration = Duration::from_secs(15);
const _: () = assert!(
    FAILED_AFTER.as_millis() < LINK_CLOSED_AFTER.as_millis(),
    "by default, a silent client is failed before it loses its link"
);
/// A recount visits about this many streams per tick, on average. More streams are recounted less often.
const RECOUNT_STREAMS_PER_TICK: usize = 256;
/// Most of a client's version that is kept, bytes.
const VERSION_BYTES_MAX: usize = 64;

/// A node id, and a serial number: a clone or a client that reconnects has a second stream.
type StreamId = (NodeId, u64);

/// The heartbeat stream of one client.
pub struct Attachment {
    all: Rc<Attachments>,
    id: StreamId,
    /// The address that the client advertises.
    address: String,
    /// The version in its first heartbeat.
    version: OnceCell<String>,
    /// The standing that was last sent to the client.
    standing: RefCell<Standing>,
    /// Signalled when the client's admission is to be decided again.
    pub review_due: Signal,
    /// The [tag](curia_membership::clients::token_tag) of the token that has admitted it; `None` during a review.
    pub token_tag: Cell<Option<u16>>,
    /// Whether a review waits for the next heartbeat. A review may register the node as alive, and an open stream
    /// alone is no sign of life.
    is_review_wanted: Cell<bool>,
    /// The count of scans at its last review or heartbeat.
    scans: Cell<u64>,
    /// The news that the client was sent last.
    cursor: Cell<UpdateCursor>,
    lines: RefCell<mpsc::Sender<Bytes>>,
    link_closed: Latch,
}

impl Attachment {
    /// Sends a line. A client that has stopped reading loses its link, and starts over.
    pub fn send(&self, line: Bytes) {
        let sent = self.lines.borrow_mut().try_send(line);
        if sent.is_err_and(|error| error.is_full()) {
            self.link_closed.set();
        }
    }

    /// Answers a heartbeat.
    pub fn acknowledge(&self, line: &[u8]) {
        self.version.get_or_init(|| version_in(line));
        self.all.heard.borrow_mut().record(self.id);
        self.send(match self.take_news() {
            Some(news) => [&news[..], b"\n"].concat().into(),
            None => Bytes::from_static(b"\n"),
        });
        let scans = self.all.scans.get();
        let has_lost_node = self.scans.replace(scans) != scans
            && self.is_admitted()
            && self.has_node() != Some(true);
        if self.is_review_wanted.take()
            || has_lost_node
            || *self.standing.borrow() == Standing::Pending
        {
            self.review_due.notify();
        }
    }

    /// Records the result of a review. Returns whether the standing has changed.
    pub fn set_standing(&self, standing: &Standing) -> bool {
        // Earlier scans cannot show what the review has registered.
        self.scans.set(self.all.scans.get());
        self.standing.replace(standing.clone()) != *standing
    }

    pub(super) fn is_admitted(&self) -> bool {
        *self.standing.borrow() == Standing::Admitted
    }

    /// Sends the news that the client has missed.
    pub(super) fn send_news(&self) {
        if let Some(line) = self.take_news() {
            self.send(line);
        }
    }

    fn take_news(&self) -> Option<Bytes> {
        let mut updates = self.all.updates.borrow_mut();
        let cursor = self.cursor.replace(updates.cursor());
        let pending = updates.since(cursor)?;
        if pending.may_concern(self.token_tag.get()) {
            self.is_review_wanted.set(true);
        }
        Some(pending.line.clone())
    }

    /// Whether the catalog has the node at this client's address; `None` if the node is not alive.
    fn has_node(&self) -> Option<bool> {
        let catalog = self.all.catalog.borrow();
        let node = catalog.get(self.id.0).filter(|node| node.is_alive)?;
        Some(node.address == self.address)
    }

    fn is_heard(&self) -> bool {
        let silence = self.all.heard.borrow().silence(self.id);
        silence.is_some_and(|silence| silence < ABSENT_AFTER)
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.all.open.borrow_mut().remove(&self.id);
        self.all.heard.borrow_mut().remove(self.id);
    }
}

fn version_in(heartbeat: &[u8]) -> String {
    let printable = heartbeat.iter().take_while(|it| it.is_ascii_graphic());
    String::from_iter(printable.take(VERSION_BYTES_MAX).map(|it| char::from(*it)))
}

/// All heartbeat streams of a server.
#[derive(Default)]
pub(super) struct Attachments {
    open: RefCell<BTreeMap<StreamId, Weak<Attachment>>>,
    next_serial: Cell<u64>,
    heard: RefCell<LastHeard<StreamId>>,
    updates: RefCell<ClusterUpdates>,
    has_urgent_news: Signal,
    catalog: RefCell<Arc<ClientNodes>>,
    /// Counts the replacements of `catalog`.
    scans: Cell<u64>,
    /// Counts the checks of the invariants, in builds with assertions.
    checks: Cell<usize>,
}

impl Attachments {
    /// Adds a stream, and sends it the current news.
    pub(super) fn add(
        self: &Rc<Self>,
        node: NodeId,
        address: String,
        lines: mpsc::Sender<Bytes>,
        link_closed: Latch,
    ) -> Rc<Attachment> {
        let id = (node, self.next_serial.replace(self.next_serial.get() + 1));
        let attachment = Rc::new(Attachment {
            all: Rc::clone(self),
            id,
            address,
            version: OnceCell::new(),
            standing: RefCell::default(),
            review_due: Signal::default(),
            token_tag: Cell::new(None),
            is_review_wanted: Cell::new(false),
            scans: self.scans.clone(),
            cursor: Cell::new(self.updates.borrow().cursor()),
            lines: RefCell::new(lines),
            link_closed,
        });
        attachment.send(News::Cluster(self.news().clone()).line());
        self.open
            .borrow_mut()
            .insert(id, Rc::downgrade(&attachment));
        self.heard.borrow_mut().record(id);
        attachment
    }

    pub(super) fn len(&self) -> usize {
        self.open.borrow().len()
    }

    pub(super) fn list(&self) -> Vec<Weak<Attachment>> {
        self.open.borrow().values().cloned().collect()
    }

    /// Visits all streams in one step.
    pub(super) fn each(&self, visit: impl FnMut(&Attachment)) {
        self.visit(.., usize::MAX, visit);
    }

    /// Visits up to `max` streams, and returns the last one.
    fn visit(
        &self,
        range: impl RangeBounds<StreamId>,
        max: usize,
        mut visit: impl FnMut(&Attachment),
    ) -> Option<StreamId> {
        let mut last = None;
        for (id, stream) in self.open.borrow().range(range).take(max) {
            visit(&stream.upgrade().expect("a stream removes itself"));
            last = Some(*id);
        }
        last
    }

    pub(super) fn versions(&self) -> ClientVersions {
        let mut versions = ClientVersions::new();
        self.each(|client| {
            let counts = client.is_admitted() && client.is_heard();
            if let Some(version) = client.version.get().filter(|_| counts) {
                let ids = versions.entry(version.clone()).or_default();
                ids.push(client.id.0.to_string());
            }
        });
        versions
    }

    pub(super) fn news(&self) -> Ref<'_, ClusterNews> {
        Ref::map(self.updates.borrow(), ClusterUpdates::news)
    }

    /// See [`ClusterUpdates::publish`].
    pub(super) fn publish(
        &self,
        news: ClusterNews,
        changed_tags: impl FnOnce() -> Option<BTreeSet<u16>>,
    ) {
        if self.updates.borrow_mut().publish(news, changed_tags) {
            self.has_urgent_news.notify();
        }
    }

    /// Sends all clients the news that cannot wait for a heartbeat, for ever.
    pub(super) async fn send_urgent_news(&self) {
        loop {
            self.has_urgent_news.notified().await;
            let mut rest = (Bound::Unbounded, Bound::Unbounded);
            while let Some(last) = self.visit(rest, SLICE_CLIENTS_MAX, Attachment::send_news) {
                rest.0 = Bound::Excluded(last);
                let_others_run().await;
            }
        }
    }

    /// Lets time pass, and closes a slice of the links that have been silent for too long.
    pub(super) fn tick(&self, passed: Duration) {
        self.heard.borrow_mut().tick(passed);
        let silent = std::iter::from_fn(|| self.heard.borrow_mut().pop_silent(LINK_CLOSED_AFTER));
        for id in silent.take(SLICE_CLIENTS_MAX) {
            self.visit(id..=id, 1, |client| client.link_closed.set());
        }
        if cfg!(debug_assertions) {
            self.check_invariants();
        }
    }

    /// Recounts the deadlines of the streams, if that is due. A stream without one could stay open for ever, with its
    /// blocking queries.
    fn check_invariants(&self) {
        self.checks.update(|checks| checks + 1);
        let period = (self.len() / RECOUNT_STREAMS_PER_TICK).next_power_of_two();
        if !self.checks.get().is_multiple_of(period) {
            return;
        }
        let heard = self.heard.borrow();
        let mut with_deadline = 0;
        self.each(|client| {
            let has_deadline = heard.silence(client.id).is_some();
            assert!(
                has_deadline || client.link_closed.is_set(),
                "fleet: broken invariant: a stream has a deadline until its link is closed; {:?}",
                client.id
            );
            with_deadline += usize::from(has_deadline);
        });
        assert_eq!(
            heard.recount(),
            with_deadline,
            "fleet: broken invariant: only open streams have deadlines"
        );
    }

    /// Takes the result of a scan. A silent client whose node another agent has now loses its link, so that it does
    /// not sync or deregister the node when it wakes up.
    pub(super) async fn set_catalog(&self, catalog: Arc<ClientNodes>) {
        let before = self.catalog.replace(Arc::clone(&catalog));
        self.scans.update(|scans| scans + 1);
        for (at, node) in catalog.differences(&before, None).enumerate() {
            self.visit((node, 0)..=(node, u64::MAX), usize::MAX, |client| {
                if client.is_admitted() && !client.is_heard() && client.has_node() == Some(false) {
                    client.link_closed.set();
                }
            });
            if (at + 1).is_multiple_of(SLICE_CLIENTS_MAX) {
                let_others_run().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use curia_membership::clients::TICK;
    use futures_lite::{
        StreamExt,
        future::{block_on, poll_once},
    };

    use super::*;

    fn attach(all: &Rc<Attachments>) -> (Rc<Attachment>, mpsc::Receiver<Bytes>) {
        let (lines, mut sent) = mpsc::channel(64);
        let client = all.add(NodeId::default(), String::new(), lines, Latch::default());
        assert!(next(&mut sent).is_some());
        (client, sent)
    }

    fn next(sent: &mut mpsc::Receiver<Bytes>) -> Option<Bytes> {
        block_on(poll_once(sent.next())).flatten()
    }

    #[test]
    fn a_new_token_goes_with_a_heartbeats_answer_and_a_revocation_to_all_in_slices() {
        let all = Rc::<Attachments>::default();
        let mut clients = Vec::from_iter((0..=SLICE_CLIENTS_MAX).map(|_| attach(&all)));
        let news = |acl_index| ClusterNews {
            acl_index,
            ..ClusterNews::default()
        };
        curia_runtime::executor::block_on(async {
            let mut sender = Box::pin(all.send_urgent_news());
            all.publish(news(1), || Some([].into()));
            poll_once(&mut sender).await;
            assert!(clients.iter_mut().all(|it| next(&mut it.1).is_none()));
            clients[0].0.acknowledge(b"\n");
            assert!(next(&mut clients[0].1).unwrap().ends_with(b"}\n\n"));

            all.publish(news(2), || Some([7].into()));
            for expected in [SLICE_CLIENTS_MAX, 1] {
                poll_once(&mut sender).await;
                assert_eq!(
                    clients.iter_mut().filter_map(|it| next(&mut it.1)).count(),
                    expected
                );
            }
        });
    }

    #[test]
    fn only_a_link_that_is_silent_for_link_closed_after_is_closed() {
        let all = Rc::<Attachments>::default();
        let (silent, beating) = (attach(&all).0, attach(&all).0);
        for _ in 0..=LINK_CLOSED_AFTER.div_duration_f64(TICK) as u32 {
            assert!(!silent.link_closed.is_set());
            beating.acknowledge(b"\n");
            all.tick(TICK);
        }
        assert!(silent.link_closed.is_set() && !beating.link_closed.is_set());
        drop(silent);
        assert_eq!(all.len(), 1);
    }

    #[cfg(debug_assertions)]
    #[test]
    #[should_panic(expected = "a stream has a deadline until its link is closed")]
    fn a_tick_reports_a_stream_without_a_deadline() {
        let all = Rc::<Attachments>::default();
        let (client, _sent) = attach(&all);
        all.heard.borrow_mut().remove(client.id);
        all.tick(TICK);
    }

    #[cfg(debug_assertions)]
    #[test]
    #[should_panic(expected = "only open streams have deadlines")]
    fn a_tick_reports_a_deadline_without_a_stream() {
        let all = Rc::<Attachments>::default();
        all.heard.borrow_mut().record((NodeId::default(), 7));
        all.tick(TICK);
    }

    #[test]
    fn a_version_is_printable_and_cut_at_version_bytes_max() {
        assert_eq!(version_in(b"\n"), "");
        assert_eq!(version_in(b"0.10.0-rc.1\n"), "0.10.0-rc.1");
        assert_eq!(version_in(&[b'1'; 100]).len(), VERSION_BYTES_MAX);
    }
}
