//! Drives the repair of a damaged log from peers, before the server takes part again.
//!
//! A shard does not start if it has a gap, or may have lost its newest vote, or has lost its snapshot: it
//! neither votes nor acknowledges. Until it is intact, its executor sends repeated requests to the other
//! servers ([`curia_shard::repair::requester`] explains which, and why they are enough). Nothing else
//! runs on that executor meanwhile: its clients are refused with the reason, and raft messages for its
//! shards are dropped. Only other servers under repair are answered, so that all servers may have gaps at
//! once ([`curia_shard::repair::responder`]), and a minority may have lost its votes
//! (`curia_shard::repair::votes`).

use std::{cell::Cell, rc::Rc, time::Duration};

use curia_consensus::Configuration;
use curia_io::{Disk, random::random_u64};
use curia_runtime::clock::boottime_ns;
use curia_shard::{
    Event, Transfer,
    repair::{
        REFUSAL, note_repaired,
        requester::{PeerResponse, RepairRequest, ShardRepair},
        responder::{RepairResponder, Verified},
    },
};
use curia_wal::{Log, Recovered};
use futures_lite::FutureExt;
use glommio::timer::sleep;
use wire::{EntriesFetch, Frame, FrameKind, ImageFetch, RequestId, ServerId, ShardId};

use crate::driver::event_loop::{EventLoop, transfer_frame};

/// A request is repeated when no answer was useful for this long.
const ROUND: Duration = Duration::from_millis(200);
/// The state of the repair is said again after so many rounds without a useful answer.
const SAY_AGAIN_ROUNDS: u32 = 25;

/// What a repair works on, and with.
pub struct RepairContext<'a> {
    /// This server.
    pub own: ServerId,
    /// Its cluster.
    pub configuration: &'a Configuration,
    /// Where the log lies.
    pub log_disk: &'a dyn Disk,
    /// Where snapshots lie.
    pub image_disk: &'a dyn Disk,
    /// Its way to its peers.
    pub reach: &'a RepairTransport<'a>,
}

/// How a server that does not serve yet reaches its peers, and they it.
pub struct RepairTransport<'a> {
    /// The event loop of the log's executor: its peer connections and its mailbox.
    pub event_loop: &'a Rc<EventLoop>,
    /// Whether the server is to stop.
    pub stopping: &'a Rc<Cell<bool>>,
    /// Starts accepting messages from peers. Called before the first request is sent.
    pub open_port: &'a dyn Fn(),
}

/// Repairs these shards of a log; returns at once when there are none. `lost_image`: of which of them
/// the snapshot is lost.
pub async fn repair(
    damaged: &[ShardId],
    lost_image: Option<ShardId>,
    log: &mut Log,
    recovered: &mut Recovered,
    repair_context: &RepairContext<'_>,
) -> Result<(), String> {
    if damaged.is_empty() {
        return Ok(());
    }
    log::error!(
        target: "agent.server.log",
        "the {} damaged; {} shard(s) will be repaired from the peers before this server takes part",
        if lost_image.is_some() { "snapshot is" } else { "log is" }, damaged.len()
    );
    repair_context
        .reach
        .event_loop
        .refuse(Some(REFUSAL.to_owned()));
    (repair_context.reach.open_port)();
    let mut mailbox = Mailbox::new(repair_context.reach.event_loop);
    for shard in damaged {
        let shard = *shard;
        let lacks_image = lost_image == Some(shard);
        repair_context
            .repair_shard(shard, lacks_image, log, &mut mailbox)
            .await?;
        note_repaired(shard, log, recovered);
        log::info!(target: "agent.server.log", "repaired: shard={shard} last_index={}", log.last_index(shard));
    }
    repair_context.reach.event_loop.refuse(None);
    Ok(())
}

impl RepairContext<'_> {
    async fn repair_shard(
        &self,
        shard: ShardId,
        lacks_image: bool,
        log: &mut Log,
        mailbox: &mut Mailbox<'_>,
    ) -> Result<(), String> {
        let mut shard_repair = ShardRepair::new(
            shard,
            self.own,
            self.configuration,
            log,
            random_u64(),
            lacks_image,
        );
        let (mut silent_rounds, mut verified) = (0, Verified::new());
        self.flush(log)?;
        while !shard_repair.is_whole(log) {
            if self.reach.stopping.get() {
                return Err("stopped while the log was being repaired".to_owned());
            }
            self.ask(shard, &shard_repair.question(log));
            let answered = async {
                loop {
                    let mut useful = false;
                    for post in mailbox.post(shard).await {
                        match post {
                            Post::Letter(from, letter) => {
                                useful |= shard_repair.take(log, self.image_disk, from, letter)?;
                                self.flush(log)?;
                            }
                            Post::Entries(from, shard, fetch) => {
                                let answer = self.aid(log, &mut verified).entries(shard, &fetch);
                                self.answer(from, shard, answer);
                            }
                            Post::Piece(from, shard, fetch) => {
                                let answer = self.aid(log, &mut verified).piece(shard, &fetch);
                                self.answer(from, shard, answer);
                            }
                        }
                    }
                    if useful {
                        return Ok::<bool, String>(true);
                    }
                }
            };
            let silence = async {
                sleep(ROUND).await;
                Ok(false)
            };
            if answered.or(silence).await? {
                continue;
            }
            shard_repair.round_over(self.image_disk)?;
            silent_rounds += 1;
            if silent_rounds % SAY_AGAIN_ROUNDS == 0 {
                log::warn!(target: "agent.server.log", "still repairing: {}", shard_repair.describe(log));
            }
        }
        Ok(())
    }

    fn flush(&self, log: &mut Log) -> Result<(), String> {
        log.flush_blocking(self.log_disk, boottime_ns())
            .map_err(|error| error.to_string())
    }

    fn aid<'a>(&'a self, log: &'a Log, verified: &'a mut Verified) -> RepairResponder<'a> {
        RepairResponder {
            log,
            log_disk: self.log_disk,
            image_disk: self.image_disk,
            verified,
        }
    }

    fn answer(&self, to: ServerId, shard: ShardId, answer: Transfer) {
        let frame = transfer_frame(shard, answer);
        self.reach
            .event_loop
            .links
            .send(to, |out| frame.encode(out));
        self.reach.event_loop.links.flush();
    }

    fn ask(&self, shard: ShardId, question: &RepairRequest) {
        let everyone = || self.configuration.voters().map(|member| member.raft_id);
        let (kind, payload, to): (_, _, Vec<ServerId>) = match question {
            RepairRequest::Entries(fetch) => (
                FrameKind::EntriesFetch,
                fetch.encode(),
                everyone().filter(|id| *id != self.own).collect(),
            ),
            RepairRequest::Image(from, fetch) => {
                (FrameKind::ImageFetch, fetch.encode(), vec![*from])
            }
        };
        let frame = Frame {
            kind,
            shard,
            request: RequestId(0),
            flags: 0,
            payload,
            blob: bytes::Bytes::new(),
        };
        for to in to {
            self.reach
                .event_loop
                .links
                .send(to, |out| frame.encode(out));
        }
        self.reach.event_loop.links.flush();
    }
}

/// What a server under repair hears.
enum Post {
    /// An answer.
    Letter(ServerId, PeerResponse),
    /// Another server under repair asks for entries.
    Entries(ServerId, ShardId, EntriesFetch),
    /// Or for a piece of a snapshot.
    Piece(ServerId, ShardId, ImageFetch),
}

/// What arrives for the shards of an executor that does not serve yet.
struct Mailbox<'a> {
    event_loop: &'a Rc<EventLoop>,
    /// What the executor must see once it serves.
    kept: Vec<Event>,
}

impl<'a> Mailbox<'a> {
    fn new(event_loop: &'a Rc<EventLoop>) -> Self {
        Self {
            event_loop,
            kept: Vec::new(),
        }
    }

    /// Waits for the answers of peers about a shard, and for their repair requests. Everything else that
    /// they send is dropped, as a network would.
    async fn post(&mut self, wanted: ShardId) -> Vec<Post> {
        let mut events = Vec::new();
        self.event_loop.gathered(&mut events).await;
        let mut post = Vec::new();
        for event in events {
            match event {
                Event::EntriesChunk { from, shard, chunk } if shard == wanted => {
                    post.push(Post::Letter(from, PeerResponse::Entries(chunk)));
                }
                Event::ImageChunk {
                    from,
                    shard,
                    chunk,
                    bytes,
                } if shard == wanted => {
                    post.push(Post::Letter(from, PeerResponse::Image(chunk, bytes)));
                }
                Event::EntriesFetch { from, shard, fetch } => {
                    post.push(Post::Entries(from, shard, fetch));
                }
                Event::ImageFetch { from, shard, fetch } => {
                    post.push(Post::Piece(from, shard, fetch));
                }
                // Each request is answered exactly once; no more come while they are refused.
                Event::Request { .. } | Event::Cancel { .. } => self.kept.push(event),
                // The operator says these once.
                Event::Compaction(_) | Event::Shutdown => self.kept.push(event),
                _ => {}
            }
        }
        post
    }
}

impl Drop for Mailbox<'_> {
    fn drop(&mut self) {
        for event in self.kept.drain(..) {
            self.event_loop.post(event);
        }
    }
}
