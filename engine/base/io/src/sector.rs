//! The stamp that makes each sector of a log segment verifiable on its own.
//!
//! A disk tears a write at sector boundaries: after a power failure each 512-byte sector holds either all
//! of its new bytes or all of its old ones. So each sector must show which write it belongs to and that
//! it is intact. Each sector of a log segment therefore ends in a *stamp*:
//!
//! ```text
//!   0                                                496      504         508    512
//!   +-------------------------------------------------+--------+-----------+------+
//!   | payload                                         | lsn    | head bit, | check|
//!   |                                                 | u64 LE | incarnat. | u32  |
//!   +-------------------------------------------------+--------+-----------+------+
//!   the top bit of the incarnation word marks the first sector of a batch
//!   check = CRC32C of bytes 0..508, started from a seed made of the log's key and of the
//!           sector's place in its segment
//! ```
//!
//! Because of the seed, a sector that was written to the wrong position, or that belongs to another log,
//! is as invalid as one with a flipped bit. A segment is *formatted*, not zero-filled: a sector that was
//! never written carries a valid stamp of batch 0, so nothing is ever inferred from zeros.
//!
//! No byte of a stamp comes from a client, so no value can pass for the head of a batch, at any offset.
//!
//! Every sector is thus exactly one of: written by batch *n* of incarnation *i*, blank, or damaged. A
//! torn write leaves only intact sectors, old and new, so damage is never mistaken for a torn write.

use curia_fault::mutant;
use wire::crc::{after_zeros, crc32c_append};

/// The unit in which a disk tears writes, bytes.
pub const SECTOR_BYTES: usize = 512;
/// Bytes of a sector that carry payload.
pub const SECTOR_PAYLOAD_BYTES: usize = 496;

const LSN_AT: usize = SECTOR_PAYLOAD_BYTES;
const INCARNATION_AT: usize = 504;
const CHECK_AT: usize = 508;
const HEAD_BIT: u32 = 1 << 31;

/// The secret of one log that seeds its checks, so that neither another log's sector nor bytes
/// that a client chose can pass for one of ours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SectorKey(pub u32);

impl SectorKey {
    fn seed(self, sector: u64) -> u32 {
        // An odd factor is a bijection modulo 2^32: two sectors of a segment never share a seed.
        self.0 ^ (sector as u32).wrapping_mul(0x9E37_79B1)
    }
}

/// Which write a sector belongs to. Ordered by incarnation first: what a later start of the
/// server wrote is newer, whatever its number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp {
    /// Which start of the server wrote it; 0 for a blank sector.
    pub incarnation: u32,
    /// The batch; 0 for a blank sector.
    pub lsn: u64,
}

impl Stamp {
    /// The stamp of a formatted sector that no batch has written yet.
    pub const BLANK: Stamp = Stamp {
        incarnation: 0,
        lsn: 0,
    };
}

/// A sector that passed its check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified {
    /// Which write it belongs to.
    pub stamp: Stamp,
    /// Whether it is the first sector of its batch.
    pub head: bool,
    /// Its check.
    pub check: u32,
}

/// Highest incarnation: the top bit of its word marks heads.
pub const INCARNATION_MAX: u32 = u32::MAX >> 1;

/// The check of a sector.
///
/// Most sectors have a payload of zeros: the padding of a short batch, and all of a blank segment. A CRC is
/// linear, so what those make of the seed is looked up, and only the stamp is read.
#[inline]
fn check_of(sector: &[u8; SECTOR_BYTES], seed: u32) -> u32 {
    let (payload, stamp) = sector[..CHECK_AT].split_at(SECTOR_PAYLOAD_BYTES);
    if payload != [0; SECTOR_PAYLOAD_BYTES] {
        return crc32c_append(seed, &sector[..CHECK_AT]);
    }
    // The register of CRC32C holds the complement of the seed and of the result.
    let bytes = (!seed).to_le_bytes().into_iter().zip(&AFTER_ZEROS);
    let register = bytes.fold(0, |sum, (byte, table)| sum ^ table[usize::from(byte)]);
    crc32c_append(!register, stamp)
}

/// What a payload of zeros leaves of each value of each byte of the CRC's register.
static AFTER_ZEROS: [[u32; 256]; 4] = {
    let mut tables = [[0; 256]; 4];
    let mut bit = 0;
    while bit < 32 {
        let register = after_zeros(1 << bit, 8 * SECTOR_PAYLOAD_BYTES);
        // The values whose highest bit this is: those below it are there already.
        let (table, highest, mut lower) = (&mut tables[bit / 8], 1 << (bit % 8), 0);
        while lower < highest {
            table[highest + lower] = register ^ table[lower];
            lower += 1;
        }
        bit += 1;
    }
    tables
};

/// Stamps the sector and computes its check, which is returned. `sector_no` counts from the
/// segment's start.
#[inline]
pub fn seal(sector: &mut [u8], key: SectorKey, sector_no: u64, stamp: Stamp, head: bool) -> u32 {
    debug_assert!(stamp.incarnation <= INCARNATION_MAX);
    let word = stamp.incarnation | if head { HEAD_BIT } else { 0 };
    let sector: &mut [u8; SECTOR_BYTES] = sector.try_into().expect("one whole sector");
    sector[LSN_AT..INCARNATION_AT].copy_from_slice(&stamp.lsn.to_le_bytes());
    sector[INCARNATION_AT..CHECK_AT].copy_from_slice(&word.to_le_bytes());
    let check = check_of(sector, key.seed(sector_no));
    sector[CHECK_AT..].copy_from_slice(&check.to_le_bytes());
    check
}

/// The sector's verified stamp, or `None` if it is damaged or belongs at another position.
#[inline]
pub fn verify(sector: &[u8], key: SectorKey, sector_no: u64) -> Option<Verified> {
    let sector: &[u8; SECTOR_BYTES] = sector.try_into().expect("one whole sector");
    let check = u32::from_le_bytes(sector[CHECK_AT..].try_into().expect("4 bytes"));
    if check_of(sector, key.seed(sector_no)) != check && !mutant!(CheckIgnored) {
        return None;
    }
    let lsn = u64::from_le_bytes(sector[LSN_AT..INCARNATION_AT].try_into().expect("8 bytes"));
    let word = u32::from_le_bytes(
        sector[INCARNATION_AT..CHECK_AT]
            .try_into()
            .expect("4 bytes"),
    );
    Some(Verified {
        stamp: Stamp {
            incarnation: word & !HEAD_BIT,
            lsn,
        },
        head: word & HEAD_BIT != 0,
        check,
    })
}

/// Formats `buf`, whole sectors of which the first is number `first_sector` of its segment.
pub fn format_blank(buf: &mut [u8], key: SectorKey, first_sector: u64) {
    for (sector, no) in buf.chunks_exact_mut(SECTOR_BYTES).zip(first_sector..) {
        sector[..SECTOR_PAYLOAD_BYTES].fill(0);
        seal(sector, key, no, Stamp::BLANK, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: SectorKey = SectorKey(0xABCD_1234);

    fn sealed() -> ([u8; SECTOR_BYTES], Stamp) {
        let stamp = Stamp {
            incarnation: 3,
            lsn: 77,
        };
        let mut sector = [0u8; SECTOR_BYTES];
        for (at, byte) in sector.iter_mut().enumerate() {
            *byte = at as u8;
        }
        seal(&mut sector, KEY, 9, stamp, true);
        (sector, stamp)
    }

    #[test]
    fn every_bit_counts() {
        let (mut sector, stamp) = sealed();
        let verified = verify(&sector, KEY, 9).unwrap();
        assert_eq!((verified.stamp, verified.head), (stamp, true));
        for bit in 0..SECTOR_BYTES * 8 {
            sector[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(verify(&sector, KEY, 9), None, "bit {bit}");
            sector[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn a_payload_of_zeros_has_the_check_that_reading_it_gives() {
        let plain = |sector: &[u8], seed| crc32c::crc32c_append(seed, &sector[..CHECK_AT]);
        let (mut sector, _) = sealed();
        sector[..SECTOR_PAYLOAD_BYTES].fill(0);
        let each_entry = (0..4).flat_map(|byte| (0..256).map(move |value| !(value << (8 * byte))));
        for seed in each_entry.chain((0..10_000).map(|no| KEY.seed(no))) {
            assert_eq!(check_of(&sector, seed), plain(&sector, seed), "{seed}");
        }
        for bit in 0..CHECK_AT * 8 {
            sector[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(check_of(&sector, 7), plain(&sector, 7), "bit {bit}");
            sector[bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn another_place_or_another_log_is_damage() {
        let (sector, _) = sealed();
        for place in (0..200_000).filter(|place| *place != 9) {
            assert_eq!(verify(&sector, KEY, place), None);
        }
        assert_eq!(verify(&sector, SectorKey(1), 9), None);
    }

    #[test]
    fn zeros_are_damage_and_blank_is_not() {
        let mut sectors = [0u8; 4 * SECTOR_BYTES];
        for (no, sector) in sectors.chunks(SECTOR_BYTES).enumerate() {
            assert_eq!(verify(sector, KEY, no as u64), None);
        }
        format_blank(&mut sectors, KEY, 40);
        for (no, sector) in sectors.chunks(SECTOR_BYTES).enumerate() {
            let blank = verify(sector, KEY, 40 + no as u64).unwrap();
            assert_eq!((blank.stamp, blank.head), (Stamp::BLANK, false));
        }
    }
}
