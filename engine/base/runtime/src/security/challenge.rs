//! The frames by which two agents prove the cluster key, and by which one refuses the other.
//!
//! ```text
//! dialler                          acceptor
//!    ── challenge: nonce ──────────►
//!    ◄───────────── challenge: nonce ──     or a refusal, if it has no key
//!    ── challenge: proof, Hello ───►
//!    ◄────── challenge: proof, Hello ──     or a refusal
//! ```
//! A challenge is an Event with [`FLAG_CHALLENGE`], and a refusal is a failed Reply. The acceptor answers
//! with the key that the dialler has proved, and shows no proof to a dialler without one.

use bytes::{Bytes, BytesMut};
use curia_tls::cluster_key::Nonce;
use wire::{Failure, FailureKind, Frame, FrameKind, Index, Reply, ReplyBody, RequestId, ShardId};

use crate::dial::{DialError, frame};

/// Set on an Event before the Hello: the blob is a nonce or a proof.
const FLAG_CHALLENGE: u32 = 1 << 31;

pub(super) fn encoded(frame: &Frame) -> BytesMut {
    let mut bytes = BytesMut::new();
    frame.encode(&mut bytes);
    bytes
}

/// An encoded challenge with a nonce or a proof.
pub(super) fn challenge(blob: &[u8]) -> BytesMut {
    encoded(&Frame {
        flags: FLAG_CHALLENGE,
        blob: Bytes::copy_from_slice(blob),
        ..frame(FrameKind::Event, Bytes::new())
    })
}

pub(super) fn is_challenge(frame: &Frame) -> bool {
    frame.kind == FrameKind::Event && frame.flags & FLAG_CHALLENGE != 0
}

pub(super) fn proof_in(frame: Frame) -> Result<Bytes, DialError> {
    match is_challenge(&frame) {
        true => Ok(frame.blob),
        false => Err(DialError::Unexpected(frame.kind)),
    }
}

pub(super) fn nonce_in(frame: Frame) -> Result<Nonce, DialError> {
    let nonce = Nonce::try_from(&proof_in(frame)?[..]);
    nonce.map_err(|_| DialError::Unexpected(FrameKind::Event))
}

/// An encoded refusal.
pub(super) fn refusal(why: &str) -> BytesMut {
    let reply = Reply {
        index: Index(0),
        known_leader: false,
        last_contact_ms: 0,
        more: false,
        filtered: false,
        nothing_readable: false,
        body: ReplyBody::Failed(Failure::new(FailureKind::Forbidden, why)),
    };
    let mut bytes = BytesMut::new();
    reply.encode_frame(ShardId(0), RequestId(0), &mut bytes);
    bytes
}

/// Turns a refusal into its error.
pub(super) fn unless_refused(frame: Frame) -> Result<Frame, DialError> {
    if frame.kind == FrameKind::Reply
        && let ReplyBody::Failed(failure) = Reply::decode(&frame.payload)?.body
    {
        let why = format!("the server refuses: {}", failure.message);
        return Err(DialError::Refused(why));
    }
    Ok(frame)
}
