//! The source of the load generator's keys and values.

/// Chooses the key of each request. Keys are sent as they are, without escaping.
pub trait Keys {
    /// Appends the key and the value of the next write of slot `slot` of `slots`. `None` ends the rung.
    fn put(
        &mut self,
        slot: usize,
        slots: usize,
        key: &mut Vec<u8>,
        value: &mut Vec<u8>,
    ) -> Option<Ticket>;
    /// Appends the key of the next read. `None` ends the rung.
    fn get(&mut self, key: &mut Vec<u8>) -> Option<()>;
    /// A write was acknowledged, or its outcome is unknown. One that a limit refused is not reported.
    fn ended(&mut self, ticket: Ticket, is_acknowledged: bool);
}

/// Shortest value that has room for key and sequence number.
pub const VALUE_BYTES_MIN: usize = 16;

/// One write on its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    /// Number of the key.
    pub key: u32,
    /// Sequence number of the value within its key, from 1.
    pub sequence: u32,
}

impl Ticket {
    /// Appends a value of `bytes` bytes: key and sequence number in hexadecimal, then filler.
    pub fn append_value(self, bytes: usize, out: &mut Vec<u8>) {
        let end = out.len() + bytes;
        hex8(self.key, out);
        hex8(self.sequence, out);
        let mut filler = u64::from(self.key) << 32 | u64::from(self.sequence) | 1;
        // Each step gives sixteen letters from A to P, without a loop over bytes.
        let letters = |bits: u64| (bits & 0x0f0f_0f0f_0f0f_0f0f) + 0x4141_4141_4141_4141;
        while out.len() < end {
            filler = xorshift(filler);
            out.extend_from_slice(&letters(filler).to_le_bytes());
            out.extend_from_slice(&letters(filler >> 4).to_le_bytes());
        }
        out.truncate(end);
    }
}

/// Appends `number` with leading zeros. It must fit into `digits`.
pub fn append_decimal(mut number: u32, digits: usize, out: &mut Vec<u8>) {
    let mut at = out.len() + digits;
    out.resize(at, b'0');
    while number > 0 {
        at -= 1;
        out[at] = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// The pseudo-random number after `x`, which is not 0.
pub fn xorshift(mut x: u64) -> u64 {
    x ^= x << 13;
    x ^= x >> 7;
    x ^ (x << 17)
}

fn hex8(n: u32, out: &mut Vec<u8>) {
    for shift in (0..8).rev() {
        out.push(b"0123456789abcdef"[(n >> (shift * 4) & 15) as usize]);
    }
}
