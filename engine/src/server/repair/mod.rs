//! How does a server whose log was damaged get back what it lost, before it takes part again?
//!
//! A shard with a gap, whose newest vote may be lost, or whose image is, does not start: it neither
//! votes nor acknowledges. Until it is whole, the executor that it lives on asks the other servers,
//! again and again ([`patient`] says for what, and why that is enough). Nothing else happens on that
//! executor meanwhile: its clients are told why, raft messages for its shards are dropped. Only other
//! servers under repair are answered, so that all may have gaps at once ([`aid`]), and a minority may
//! have lost its votes ([`votes`]).

mod aid;
mod image;
pub mod patient;
#[cfg(test)]
mod tests;
mod votes;

use std::{cell::Cell, rc::Rc, time::Duration};

use futures_lite::FutureExt;
use glommio::timer::sleep;
use wire::{ClusterId, EntriesFetch, Frame, FrameKind, ImageFetch, RequestId, ServerId, ShardId};

use super::shell::{Shell, now_ns, transfer_frame};
use crate::{
    cluster::identity::random_u64,
    consensus::Configuration,
    io::Disk,
    log::{Log, Recovered},
    shard::{Event, Transfer},
};
pub use aid::{Aid, Verified};
use patient::{Letter, Patient, Question};

/// A question is asked again when no answer was of use for so long.
const ROUND: Duration = Duration::from_millis(200);
/// The state of the repair is said again after so many rounds without a useful answer.
const SAY_AGAIN_ROUNDS: u32 = 25;
/// What clients of a server under repair are told.
pub const REFUSAL: &str =
    "this server's data is damaged and being repaired from its peers; ask another server";

/// What a repair works on, and with.
pub struct Ward<'a> {
    /// This server.
    pub own: ServerId,
    /// Its cluster.
    pub configuration: &'a Configuration,
    /// Where the log lies.
    pub log_disk: &'a dyn Disk,
    /// Where images lie.
    pub image_disk: &'a dyn Disk,
    /// Its way to its peers.
    pub reach: &'a Reach<'a>,
}

/// How a server that does not serve yet reaches its peers, and they it.
pub struct Reach<'a> {
    /// The executor that the log is of: its links, and its mailbox.
    pub shell: &'a Rc<Shell>,
    /// Whether the server is to stop.
    pub stopping: &'a Rc<Cell<bool>>,
    /// Lets in what peers send. Called before the first question leaves.
    pub open_port: &'a dyn Fn(),
}

/// Which of a log's shards need repair before they may be opened.
pub fn damaged(recovered: &Recovered, shards: &[ShardId]) -> Vec<ShardId> {
    let is_damaged = |shard: &&ShardId| match recovered.shards.get(shard) {
        Some(found) => {
            !found.gaps.is_empty() || found.hard_state_in_doubt && !mutant!(DoubtForgotten)
        }
        // Every record of it is lost.
        None => true,
    };
    shards.iter().filter(is_damaged).copied().collect()
}

/// Lets a shard's log begin behind a newer whole image that lies beside the lost one. Returns whether
/// there was one; then the shard may be opened.
pub fn adopt_image(
    shard: ShardId,
    cluster: ClusterId,
    log: &mut Log,
    recovered: &mut Recovered,
    images: &dyn Disk,
) -> Result<bool, String> {
    let adopted = image::adopt(shard, cluster, log, images)?;
    note_repaired(shard, log, recovered);
    Ok(adopted)
}

fn note_repaired(shard: ShardId, log: &Log, recovered: &mut Recovered) {
    recovered
        .shards
        .extend(log.recovered(shard).map(|found| (shard, found)));
}

/// Repairs these shards of a log; returns at once when there are none. `lost_image`: of which of them
/// the image is lost.
pub async fn repair(
    damaged: &[ShardId],
    lost_image: Option<ShardId>,
    log: &mut Log,
    recovered: &mut Recovered,
    ward: &Ward<'_>,
) -> Result<(), String> {
    if damaged.is_empty() {
        return Ok(());
    }
    log::error!(
        target: "agent.server.log",
        "the {} damaged; {} shard(s) will be repaired from the peers before this server takes part",
        if lost_image.is_some() { "image is" } else { "log is" }, damaged.len()
    );
    ward.reach.shell.refuse(Some(REFUSAL.to_owned()));
    (ward.reach.open_port)();
    let mut mailbox = Mailbox::new(ward.reach.shell);
    for shard in damaged {
        let shard = *shard;
        let lacks_image = lost_image == Some(shard);
        ward.repair_shard(shard, lacks_image, log, &mut mailbox)
            .await?;
        note_repaired(shard, log, recovered);
        log::info!(target: "agent.server.log", "repaired: shard={shard} last_index={}", log.last_index(shard));
    }
    ward.reach.shell.refuse(None);
    Ok(())
}

impl Ward<'_> {
    async fn repair_shard(
        &self,
        shard: ShardId,
        lacks_image: bool,
        log: &mut Log,
        mailbox: &mut Mailbox<'_>,
    ) -> Result<(), String> {
        let mut patient = Patient::new(
            shard,
            self.own,
            self.configuration,
            log,
            random_u64(),
            lacks_image,
        );
        let (mut silent_rounds, mut verified) = (0, Verified::new());
        self.flush(log)?;
        while !patient.is_whole(log) {
            if self.reach.stopping.get() {
                return Err("stopped while the log was being repaired".to_owned());
            }
            self.ask(shard, &patient.question(log));
            let answered = async {
                loop {
                    let mut useful = false;
                    for post in mailbox.post(shard).await {
                        match post {
                            Post::Letter(from, letter) => {
                                useful |= patient.take(log, self.image_disk, from, letter)?;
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
            patient.round_over(self.image_disk)?;
            silent_rounds += 1;
            if silent_rounds % SAY_AGAIN_ROUNDS == 0 {
                log::warn!(target: "agent.server.log", "still repairing: {}", patient.describe(log));
            }
        }
        Ok(())
    }

    fn flush(&self, log: &mut Log) -> Result<(), String> {
        log.flush_blocking(self.log_disk, now_ns())
            .map_err(|error| error.to_string())
    }

    fn aid<'a>(&'a self, log: &'a Log, verified: &'a mut Verified) -> Aid<'a> {
        Aid {
            log,
            log_disk: self.log_disk,
            image_disk: self.image_disk,
            verified,
        }
    }

    fn answer(&self, to: ServerId, shard: ShardId, answer: Transfer) {
        let frame = transfer_frame(shard, answer);
        self.reach.shell.links.send(to, |out| frame.encode(out));
        self.reach.shell.links.flush();
    }

    fn ask(&self, shard: ShardId, question: &Question) {
        let everyone = || self.configuration.voters().map(|member| member.raft_id);
        let (kind, payload, to): (_, _, Vec<ServerId>) = match question {
            Question::Entries(fetch) => (
                FrameKind::EntriesFetch,
                fetch.encode(),
                everyone().filter(|id| *id != self.own).collect(),
            ),
            Question::Image(from, fetch) => (FrameKind::ImageFetch, fetch.encode(), vec![*from]),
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
            self.reach.shell.links.send(to, |out| frame.encode(out));
        }
        self.reach.shell.links.flush();
    }
}

/// What a server under repair hears.
enum Post {
    /// An answer.
    Letter(ServerId, Letter),
    /// Another server under repair asks for entries.
    Entries(ServerId, ShardId, EntriesFetch),
    /// Or for a piece of an image.
    Piece(ServerId, ShardId, ImageFetch),
}

/// What arrives for the shards of an executor that does not serve yet.
struct Mailbox<'a> {
    shell: &'a Rc<Shell>,
    /// What the executor must see once it serves.
    kept: Vec<Event>,
}

impl<'a> Mailbox<'a> {
    fn new(shell: &'a Rc<Shell>) -> Self {
        Self {
            shell,
            kept: Vec::new(),
        }
    }

    /// Waits for answers of peers about a shard, and for their questions. Everything else that they
    /// send is dropped, as a network would.
    async fn post(&mut self, wanted: ShardId) -> Vec<Post> {
        let mut events = Vec::new();
        self.shell.gathered(&mut events).await;
        let mut post = Vec::new();
        for event in events {
            match event {
                Event::EntriesChunk { from, shard, chunk } if shard == wanted => {
                    post.push(Post::Letter(from, Letter::Entries(chunk)));
                }
                Event::ImageChunk {
                    from,
                    shard,
                    chunk,
                    bytes,
                } if shard == wanted => {
                    post.push(Post::Letter(from, Letter::Image(chunk, bytes)));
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
            self.shell.post(event);
        }
    }
}
