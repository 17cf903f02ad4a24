//! Compares [`decode`] with `rmp_serde` on valid and on damaged bytes.

use std::{collections::BTreeMap, fmt::Debug, net::SocketAddr, time::Duration};

use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_bytes::ByteBuf;

use super::decode;

#[derive(Debug, Serialize, Deserialize)]
struct Unit;

#[derive(Debug, Serialize, Deserialize)]
struct Newtype(u16);

#[derive(Debug, Serialize, Deserialize)]
enum Variants {
    Unit,
    Newtype(i8),
    Tuple(u8, bool),
    Struct { a: u8, b: Option<u8> },
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Strict {
    a: u32,
    #[serde(default)]
    b: f64,
}

/// Ignores unknown fields.
#[derive(Debug, Serialize, Deserialize)]
struct Open<T> {
    a: T,
    b: Option<u8>,
}

fn assert_as_rmp_serde<T: DeserializeOwned + Debug>(bytes: &[u8]) {
    let ours = decode::<T>(bytes).map_err(|error| error.to_string());
    let theirs = rmp_serde::from_slice::<T>(bytes).map_err(|error| error.to_string());
    // A name that is not UTF-8, and a cut extension or variant, are refused in other words.
    let may_differ = |ours: &str, theirs: &str| {
        ours.contains('\u{fffd}')
            || ours.starts_with("IO error") && theirs.starts_with("invalid type: newtype")
            || ours.starts_with("IO error") && theirs.starts_with("IO error")
    };
    if !matches!((&ours, &theirs), (Err(ours), Err(theirs)) if may_differ(ours, theirs)) {
        // As text, because a NaN does not equal itself.
        assert_eq!(format!("{ours:?}"), format!("{theirs:?}"), "{bytes:02x?}");
    }
}

/// Compares the value's encodings with named and with positional fields, each cut and with each byte changed.
fn assert_all_changes<T: Serialize + DeserializeOwned + Debug>(value: T) {
    for bytes in [rmp_serde::to_vec_named(&value), rmp_serde::to_vec(&value)] {
        let bytes = bytes.unwrap();
        assert!(decode::<T>(&bytes).is_ok(), "{value:?}");
        for at in 0..bytes.len() {
            assert_as_rmp_serde::<T>(&bytes[..at]);
            // The padding completes most tokens that a change makes longer.
            let mut changed = [&bytes[..], &[1; 40]].concat();
            for byte in 0..=u8::MAX {
                changed[at] = byte;
                assert_as_rmp_serde::<T>(&changed);
            }
        }
    }
}

#[test]
fn scalars_and_strings_are_read_as_by_rmp_serde() {
    assert_all_changes((true, (), Unit, 'a', 200u8, -200i16, u64::MAX, i64::MIN));
    assert_all_changes((1.5f32, f64::NAN, Some(Newtype(300)), None::<u8>));
    assert_all_changes(("é".repeat(16), String::new(), ByteBuf::from([1, 200])));
}

#[test]
fn structs_and_collections_are_read_as_by_rmp_serde() {
    let a = Strict { a: 1, b: 2.0 };
    assert_all_changes(vec![Open { a, b: Some(3) }]);
    assert_all_changes(BTreeMap::from([(1u8, vec![1u8; 16]), (2, vec![])]));
    let address = SocketAddr::from(([127, 0, 0, 1], 80));
    assert_all_changes((address, Duration::from_millis(1500)));
}

#[test]
fn enums_are_read_as_by_rmp_serde() {
    assert_all_changes(vec![
        Variants::Unit,
        Variants::Newtype(-1),
        Variants::Tuple(1, false),
        Variants::Struct { a: 1, b: None },
    ]);
    for unit in [&b"\x81\xa4Unit\xc0"[..], b"\xde\0\x01\0\xc0", b"\0"] {
        assert!(matches!(decode(unit), Ok(Variants::Unit)));
    }
}

#[test]
fn a_binary_is_a_list_of_plain_numbers() {
    for length in 0..4 {
        for byte in 0..=u8::MAX {
            let bytes = [&[0x92, 0xc4, length], &[byte; 3][..length.into()], &[7]].concat();
            assert_as_rmp_serde::<(Vec<u8>, u8)>(&bytes);
            assert_as_rmp_serde::<(Strict, u8)>(&bytes);
            assert_as_rmp_serde::<(Open<u8>, u8)>(&bytes);
            assert_as_rmp_serde::<(Vec<Newtype>, u8)>(&bytes);
            assert_as_rmp_serde::<(Vec<Variants>, u8)>(&bytes);
            assert_as_rmp_serde::<(Vec<String>, u8)>(&bytes);
            assert_as_rmp_serde::<(Vec<Unit>, u8)>(&bytes);
        }
    }
}

#[test]
fn any_value_can_be_ignored_up_to_the_same_depth() {
    let compare = || {
        for marker in 0..=u8::MAX {
            for filler in [0, 1] {
                let bytes = [&[0x92, marker][..], &[filler; 600]].concat();
                assert_as_rmp_serde::<(IgnoredAny, u8)>(&bytes);
            }
        }
        for depth in 1022..=1024 {
            for innermost in [&[0][..], &[0xd4, 1, 1]] {
                assert_as_rmp_serde::<IgnoredAny>(&[&vec![0x91; depth], innermost].concat());
            }
        }
    };
    // Unoptimised, `rmp_serde` needs more stack than a test has.
    let thread = std::thread::Builder::new().stack_size(64 << 20);
    thread.spawn(compare).unwrap().join().unwrap();
}
