//! Credit messages: flow control for long forwarded replies.
//!
//! Each forwarded reply has a window: the sender may be [`limits::REPLY_WINDOW_PIECES`] pieces ahead. The
//! receiver returns credit as it consumes pieces, so a slow client of one server costs neither that
//! server nor the leader more than the window.

use bytes::Bytes;

use crate::{WireError, codec, generated::wire as fb, limits};

/// Credit for the consumed pieces of a reply; the frame's request id identifies the reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Credit {
    /// Number of pieces, at most [`limits::REPLY_WINDOW_PIECES`]. 0 cancels: the requester is gone.
    pub pieces: u32,
}

impl Credit {
    /// Verifies and decodes the message.
    pub fn decode(bytes: &Bytes) -> Result<Self, WireError> {
        let credit = codec::root::<fb::Credit>("credit", bytes)?;
        let pieces = credit.pieces();
        codec::at_most("credit", pieces as usize, limits::REPLY_WINDOW_PIECES)?;
        Ok(Self { pieces })
    }

    /// Encodes the message.
    pub fn encode(&self) -> Bytes {
        codec::encoded(|builder| {
            let pieces = self.pieces;
            let credit = fb::Credit::create(builder, &fb::CreditArgs { pieces });
            builder.finish_minimal(credit);
        })
    }
}
