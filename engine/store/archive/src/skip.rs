//! Skips a MessagePack value without keeping any of it.
//!
//! A row that curia does not need may have any size. For example, Consul keeps the chunks of all its unfinished large
//! writes in one row.

use std::io::{self, Read};

use rmp::Marker;

/// Reads to the end of the next value.
pub(super) fn value(from: &mut impl Read) -> io::Result<()> {
    let mut values_left: u64 = 1;
    while values_left > 0 {
        let mut bytes = 0;
        let mut nested = 0;
        match Marker::from_u8(number(from, 1)? as u8) {
            Marker::FixPos(_) | Marker::FixNeg(_) | Marker::Null | Marker::True | Marker::False => {
            }
            Marker::U8 | Marker::I8 => bytes = 1,
            Marker::U16 | Marker::I16 | Marker::FixExt1 => bytes = 2,
            Marker::U32 | Marker::I32 | Marker::F32 => bytes = 4,
            Marker::U64 | Marker::I64 | Marker::F64 => bytes = 8,
            Marker::FixStr(length) => bytes = length.into(),
            Marker::Str8 | Marker::Bin8 => bytes = number(from, 1)?,
            Marker::Str16 | Marker::Bin16 => bytes = number(from, 2)?,
            Marker::Str32 | Marker::Bin32 => bytes = number(from, 4)?,
            // An extension has a byte for its type.
            Marker::FixExt2 => bytes = 3,
            Marker::FixExt4 => bytes = 5,
            Marker::FixExt8 => bytes = 9,
            Marker::FixExt16 => bytes = 17,
            Marker::Ext8 => bytes = 1 + number(from, 1)?,
            Marker::Ext16 => bytes = 1 + number(from, 2)?,
            Marker::Ext32 => bytes = 1 + number(from, 4)?,
            Marker::FixArray(length) => nested = length.into(),
            Marker::Array16 => nested = number(from, 2)?,
            Marker::Array32 => nested = number(from, 4)?,
            Marker::FixMap(length) => nested = 2 * u64::from(length),
            Marker::Map16 => nested = 2 * number(from, 2)?,
            Marker::Map32 => nested = 2 * number(from, 4)?,
            Marker::Reserved => return Err(io::Error::other("it is not MessagePack")),
        }
        if bytes > 0 && io::copy(&mut from.by_ref().take(bytes), &mut io::sink())? < bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        values_left = (values_left - 1).saturating_add(nested);
    }
    Ok(())
}

/// Reads a big-endian number of `width` bytes.
fn number(from: &mut impl Read, width: usize) -> io::Result<u64> {
    let mut bytes = [0; 8];
    from.read_exact(&mut bytes[8 - width..])?;
    Ok(u64::from_be_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn a_value_is_skipped_exactly_and_a_truncated_one_is_refused() {
        let numbers = json!([1, -1, 200, -200, 70_000, -70_000, u64::MAX, 0.5]);
        let nested =
            json!({"a": numbers, "b": "x".repeat(300), "c": vec![(); 20], "d": {"e": true}});
        let nested = rmp_serde::to_vec(&nested).expect("any value");
        for value in [&nested[..], b"\xd6\xffabcd", b"\xc7\x01\x05a", b"\xc4\x01a"] {
            let followed = [value, b"next"].concat();
            let mut rest = &followed[..];
            super::value(&mut rest).expect("a whole value");
            assert_eq!(rest, b"next");
            for length in 0..value.len() {
                assert!(super::value(&mut &value[..length]).is_err());
            }
        }
    }
}
