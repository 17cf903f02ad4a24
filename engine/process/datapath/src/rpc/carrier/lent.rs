//! Ends the blocking queries that wait with the agent's default token, once the agent has another or none.
//!
//! Their server cannot tell, because it knows only the token.

use bytes::Bytes;
use curia_runtime::dial::frame;
use wire::{Failure, FailureKind, Frame, FrameKind, RequestId};

use super::Carrier;
use crate::rpc::dispatch::refuse;

impl Carrier {
    /// Refuses a request in place of its reply, if its token is no longer lent. Returns whether it has.
    pub(super) fn refuse_if_token_withdrawn(&self, request: RequestId) -> bool {
        let shard = match self.flights.borrow().get(&request) {
            Some(flight)
                if flight.waits_with_default_token
                    && flight.token.expose() != self.caller.outgoing_token(None).expose() =>
            {
                flight.shard
            }
            _ => return false,
        };
        let cancel = Frame {
            shard,
            request,
            ..frame(FrameKind::Cancel, Bytes::new())
        };
        self.cancel(&cancel);
        // A client repeats a request after `Busy`, which then leaves with the current token.
        let why = "the agent's default token has changed while this request waited; send it again";
        refuse(
            &self.to_client,
            &cancel,
            Failure::new(FailureKind::Busy, why),
        );
        self.to_client.flush_soon();
        true
    }
}
