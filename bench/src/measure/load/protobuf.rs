//! The two wire types of Protocol Buffers that the peers' messages need: varints and length-delimited fields.

use bytes::{BufMut, BytesMut};

const VARINT: u8 = 0;
const LENGTH_DELIMITED: u8 = 2;

/// Appends a field of bytes, or an embedded message. Field numbers are below 16.
pub fn put_bytes(number: u8, bytes: &[u8], out: &mut BytesMut) {
    out.put_u8(number << 3 | LENGTH_DELIMITED);
    put_varint(bytes.len() as u64, out);
    out.put_slice(bytes);
}

/// Appends an integer or a boolean.
pub fn put_number(number: u8, value: u64, out: &mut BytesMut) {
    out.put_u8(number << 3 | VARINT);
    put_varint(value, out);
}

fn put_varint(mut value: u64, out: &mut BytesMut) {
    while value > 127 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// The contents of all fields with this number, up to the first malformed field. A varint stays encoded.
pub fn fields(mut message: &[u8], number: u8) -> impl Iterator<Item = &[u8]> {
    let all = std::iter::from_fn(move || {
        let tag = take_varint(&mut message)?;
        let length = match tag as u8 & 7 {
            VARINT => message.iter().position(|byte| *byte < 128)? + 1,
            LENGTH_DELIMITED => take_varint(&mut message)? as usize,
            _ => return None,
        };
        Some((tag >> 3, message.split_off(..length)?))
    });
    all.filter_map(move |(found, content)| (found == u64::from(number)).then_some(content))
}

/// The first field with this number. One that is absent is empty, as in proto3.
pub fn field(message: &[u8], number: u8) -> &[u8] {
    fields(message, number).next().unwrap_or_default()
}

/// The same for an integer or a boolean.
pub fn number(message: &[u8], number: u8) -> u64 {
    take_varint(&mut field(message, number)).unwrap_or(0)
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = bytes.iter().take(10).position(|byte| *byte < 128)? + 1;
    let groups = bytes.split_off(..length)?.iter().rev();
    Some(groups.fold(0, |value, byte| value << 7 | u64::from(byte & 127)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_back_and_a_truncated_one_is_not() {
        let mut message = BytesMut::new();
        put_number(1, 150, &mut message);
        assert_eq!(&message[..], b"\x08\x96\x01", "the specification's example");
        put_bytes(2, b"a", &mut message);
        put_number(3, u64::MAX, &mut message);
        put_bytes(2, &[7; 300], &mut message);
        assert_eq!([1, 3, 4].map(|it| number(&message, it)), [150, u64::MAX, 0]);
        assert_eq!(Vec::from_iter(fields(&message, 2)), [&b"a"[..], &[7; 300]]);
        assert_eq!(fields(&message[..message.len() - 1], 2).count(), 1);
    }
}
