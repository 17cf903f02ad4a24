//! Serves a probe: a server that looks for its cluster, proposes a new one, or asks to join.

use std::rc::Rc;

use curia_gateway::ServerRequests;
use curia_membership::operator::Operation;
use curia_runtime::{security::Place, stream::Stream, timer, write_buffer::WriteBuffer};
use wire::{
    Bootstrap, BootstrapAnswer, FLAG_OPERATION, Failure, FailureKind, Frame, FrameDecoder,
    FrameKind, Index, ReplyBody,
};

use super::listener::{
    BootstrapHandler, End, HELLO_TIMEOUT, Phase, RpcListener, end_with_machine, next, not_serving,
    unexpected,
};
use crate::reply::forwarded::without_meta;

impl RpcListener {
    pub(super) async fn probe(
        &self,
        stream: &mut Stream,
        decoder: &mut FrameDecoder,
        write_buffer: &Rc<WriteBuffer>,
        place: &Place,
    ) -> Result<(), End> {
        let mut promised = None;
        let result = self
            .answer_proposals(stream, decoder, write_buffer, place, &mut promised)
            .await;
        if let Some((bootstrap_state, proposal)) = promised {
            bootstrap_state.released(&proposal);
        }
        result
    }

    /// Answers proposals and requests to join until the connection ends. A proposal left in `promised` is undecided.
    async fn answer_proposals(
        &self,
        stream: &mut Stream,
        decoder: &mut FrameDecoder,
        write_buffer: &Rc<WriteBuffer>,
        place: &Place,
        promised: &mut Option<(Rc<dyn BootstrapHandler>, Bootstrap)>,
    ) -> Result<(), End> {
        loop {
            if !write_buffer.has_room(0) {
                return Err(End::Refused("a probe does not read its answers".to_owned()));
            }
            // A proposer may take any time to make its cluster durable, as long as its machine responds. Other probes
            // time out.
            let frame = match promised {
                Some(_) => next(stream, decoder).await?,
                None => match next_in_time(stream, decoder).await {
                    Err(End::Late) => return Ok(()),
                    other => other?,
                },
            };
            let Some(frame) = frame else {
                return Ok(());
            };
            let phase = (*self.phase()).clone();
            match (frame.kind, phase) {
                // It may have a cluster and not serve yet.
                (FrameKind::BootstrapPropose, Phase::Forming(bootstrap_state))
                    if self.greeter.directory.with(|it| it.system().is_none()) =>
                {
                    let proposal = Bootstrap::decode(&frame.payload)?;
                    let answer = bootstrap_state.propose(&proposal);
                    if answer.accepted {
                        *promised = Some((bootstrap_state, proposal));
                        place.leave();
                        end_with_machine(stream.socket())?;
                    }
                    push(
                        write_buffer,
                        &curia_runtime::dial::frame(FrameKind::BootstrapAnswer, answer.encode()),
                    );
                    write_buffer.flush();
                }
                (FrameKind::BootstrapPropose, _) => {
                    let reason = format!("{} already has a cluster", (self.greeter.hello)().name);
                    let answer = BootstrapAnswer {
                        accepted: false,
                        reason,
                    };
                    push(
                        write_buffer,
                        &curia_runtime::dial::frame(FrameKind::BootstrapAnswer, answer.encode()),
                    );
                    write_buffer.flush();
                }
                (FrameKind::BootstrapCommit, Phase::Forming(_)) => {
                    let decision = Bootstrap::decode(&frame.payload)?;
                    match promised.take() {
                        Some((bootstrap_state, proposal)) if proposal == decision => {
                            bootstrap_state.commit(decision)
                        }
                        _ => {
                            return Err(End::Refused(
                                "a decision that was not proposed here".to_owned(),
                            ));
                        }
                    }
                }
                (FrameKind::BootstrapCommit, _) => {}
                (FrameKind::Event, phase) if frame.flags & FLAG_OPERATION != 0 => {
                    let reply = without_meta(Index(0), join(&phase, &frame).await);
                    write_buffer.push(|out| reply.encode_frame(frame.shard, frame.request, out));
                    write_buffer.flush();
                }
                (other, _) => return Err(unexpected(other, "probe")),
            }
        }
    }
}

/// The answer to an empty server's request to join, which is the only operation that a probe may send.
async fn join(phase: &Phase, frame: &Frame) -> ReplyBody {
    let result = match (phase, Operation::decode(&frame.payload)) {
        (Phase::Serving(serving), Ok(join @ Operation::Join(_))) => {
            serving.router.operate(join).await
        }
        (Phase::Serving(_), _) => Err(Failure::new(
            FailureKind::Invalid,
            "a probe may only ask to join",
        )),
        (phase, _) => Err(Failure::new(FailureKind::NotMember, not_serving(phase))),
    };
    result.map_or_else(ReplyBody::Failed, ReplyBody::Document)
}

fn push(write_buffer: &Rc<WriteBuffer>, frame: &Frame) {
    write_buffer.push(|out| frame.encode(out));
}

/// The next frame, within a timeout.
async fn next_in_time(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
) -> Result<Option<Frame>, End> {
    let frame = timer::timeout(HELLO_TIMEOUT, next(stream, decoder)).await;
    frame.ok_or(End::Late)?
}
