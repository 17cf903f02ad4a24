//! Encodes the reply to a successful write from a template.
//!
//! These replies differ only in their index, so the flatbuffers builder would lay out the same tables each time.
//! Invariant: the bytes are those that the builder makes.

use crate::{Index, Reply, ReplyBody};

const BYTES: usize = 64;
/// The reply for index 0, with the fields that the builder would leave out.
#[rustfmt::skip]
const TEMPLATE: [u8; BYTES] = [
    20, 0, 0, 0,                                        // offset of the root
    16, 0, 20, 0, 12, 0, 6, 0, 0, 0, 0, 0, 7, 0, 8, 0,  // vtable of `Reply`
    16, 0, 0, 0, 0, 0, 1, 1, 20, 0, 0, 0,               // `Reply`: known_leader, body type, body
    0, 0, 0, 0, 0, 0, 0, 0,                             // index
    8, 0, 16, 0, 7, 0, 8, 0,                            // vtable of `Written`
    8, 0, 0, 0, 0, 0, 0, 1,                             // `Written`: ok
    0, 0, 0, 0, 0, 0, 0, 0,                             // index
];
/// Where the reply and its body have the index.
const INDEX_AT: [usize; 2] = [32, 56];

/// The payload of `reply`; `None` if it is of any other form.
#[inline]
pub(crate) fn encode(reply: &Reply) -> Option<[u8; BYTES]> {
    let Reply {
        index,
        known_leader: true,
        last_contact_ms: 0,
        more: false,
        filtered: false,
        nothing_readable: false,
        body:
            ReplyBody::Written {
                ok: true,
                index: written,
                kept_index: Index(0),
            },
    } = *reply
    else {
        return None;
    };
    if index != written || index.0 == 0 {
        return None;
    }
    let mut payload = TEMPLATE;
    for at in INDEX_AT {
        payload[at..at + 8].copy_from_slice(&index.0.to_le_bytes());
    }
    Some(payload)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits;

    fn reply(index: u64, written: u64) -> Reply {
        Reply {
            index: Index(index),
            known_leader: true,
            last_contact_ms: 0,
            more: false,
            filtered: false,
            nothing_readable: false,
            body: ReplyBody::Written {
                ok: true,
                index: Index(written),
                kept_index: Index(0),
            },
        }
    }

    #[test]
    fn the_template_gives_the_bytes_of_the_builder() {
        for index in [0x0102_0304_0506_0708, 1, limits::INDEX_MAX] {
            let reply = reply(index, index);
            assert_eq!(encode(&reply).unwrap()[..], reply.encode()[..]);
        }
        assert_eq!((encode(&reply(0, 0)), encode(&reply(1, 2))), (None, None));
    }
}
