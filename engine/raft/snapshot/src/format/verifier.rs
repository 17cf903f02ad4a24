//! Verifies the checksums of a snapshot without building its state.
//!
//! The rows were checked against the digest when the file was written or received, so a scrub only has to show
//! that the bytes are unchanged. It holds one part at a time, whatever the size of the state.

use wire::limits;

use super::{
    CHUNK_HEADER_BYTES, CHUNK_MAGIC, FOOTER_BYTES, FOOTER_MAGIC, SnapshotError, header,
    header::{HEADER_START_BYTES, u32_at},
};

/// Checks the header, each chunk and the footer of a snapshot as its bytes are pushed.
#[derive(Debug, Default)]
pub struct SnapshotVerifier {
    /// The bytes of an incomplete part.
    partial: Vec<u8>,
    /// Where that part begins.
    offset: u64,
    chunks: usize,
    ended: bool,
}

impl SnapshotVerifier {
    /// Takes the next bytes of the snapshot.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let mut partial = std::mem::take(&mut self.partial);
        partial.extend_from_slice(bytes);
        let mut rest = &partial[..];
        while let Some(length) = self.verify_part(rest)? {
            rest = &rest[length..];
            self.offset += length as u64;
        }
        self.partial = rest.to_vec();
        Ok(())
    }

    /// Checks that the footer has arrived.
    pub fn finish(&self) -> Result<(), SnapshotError> {
        let length = self.offset + self.partial.len() as u64;
        match self.ended {
            true => Ok(()),
            false => Err(SnapshotError::Truncated { length }),
        }
    }

    /// Verifies the part at the start of `bytes` and returns its length; `None` if it is incomplete.
    fn verify_part(&mut self, bytes: &[u8]) -> Result<Option<usize>, SnapshotError> {
        let offset = self.offset;
        if self.ended && !bytes.is_empty() {
            return Err(SnapshotError::Trailing { offset });
        }
        // No part is shorter.
        if bytes.len() < HEADER_START_BYTES {
            return Ok(None);
        }
        let stated = u32_at(bytes, 4) as usize;
        let is_chunk = bytes[..4] == *CHUNK_MAGIC
            && CHUNK_HEADER_BYTES + stated <= limits::SNAPSHOT_CHUNK_BYTES_MAX
            && u32_at(bytes, 8) as usize == self.chunks;
        let is_footer = bytes[..4] == *FOOTER_MAGIC && stated == FOOTER_BYTES + 8 * self.chunks;
        let (what, length) = match offset {
            0 => ("header", header::length(bytes)?),
            _ if is_chunk => ("chunk", CHUNK_HEADER_BYTES + stated),
            _ if is_footer => ("footer", stated),
            _ => {
                let (what, why) = ("chunk", "neither the next chunk nor the footer".to_owned());
                return Err(SnapshotError::Malformed { what, offset, why });
            }
        };
        let Some(part) = bytes.get(..length) else {
            return Ok(None);
        };
        let crc_end = if is_chunk { CHUNK_HEADER_BYTES } else { length };
        let before = crc32c::crc32c(&part[..crc_end - 4]);
        if crc32c::crc32c_append(before, &part[crc_end..]) != u32_at(part, crc_end - 4) {
            return Err(SnapshotError::Checksum { what, offset });
        }
        self.chunks += usize::from(is_chunk);
        self.ended = is_footer;
        Ok(Some(length))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use curia_fsm::Fsm;
    use wire::{ClusterId, Command, Index, KvCommand, KvVerb, ShardId, Term};

    use super::*;
    use crate::format::SnapshotWriter;

    fn verify(bytes: &[u8], piece_bytes: usize) -> Result<(), SnapshotError> {
        let mut verifier = SnapshotVerifier::default();
        let mut pieces = bytes.chunks(piece_bytes);
        pieces.try_for_each(|piece| verifier.push(piece))?;
        verifier.finish()
    }

    #[test]
    fn any_changed_missing_or_added_byte_is_found() {
        let mut fsm = Fsm::new();
        for index in 1..4 {
            let command = Command::Kv(KvCommand {
                verb: KvVerb::Set,
                key: &[index],
                value: b"value",
                flags: 0,
                index: 0,
                session: b"",
            });
            let run = [(Index(index.into()), Term(1), command.encode())];
            fsm.apply_run(&run, &mut Vec::new()).unwrap();
        }
        let mut writer =
            SnapshotWriter::new(fsm.view(), ClusterId::default(), ShardId(0), Bytes::new());
        let mut file: Vec<u8> = std::iter::from_fn(|| writer.next_chunk(1))
            .flatten()
            .collect();
        for piece_bytes in [1, 7, file.len()] {
            assert_eq!(verify(&file, piece_bytes), Ok(()));
        }
        for at in 0..file.len() {
            assert!(verify(&file[..at], 50).is_err(), "cut at {at}");
            file[at] ^= 4;
            assert!(verify(&file, 50).is_err(), "flipped at {at}");
            file[at] ^= 4;
        }
        file.push(0);
        assert!(verify(&file, 50).is_err());
    }
}
