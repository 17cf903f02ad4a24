//! Bounds the memory of a decoded body, by a scan that builds nothing.
//!
//! A limit on bytes does not do that: `{},` becomes a record of several hundred bytes, and takes one byte in MessagePack.
//! The scans accept malformed input, and count at least what a parser builds before it fails.

use curia_acl::Resource;
use curia_gateway::auth::Principal;
use curia_syntax::json::string_len;
use http::StatusCode;
use wire::WireError;
use wire::{RefusalCode, error_code::ErrorCode};

use crate::error::HttpError;

/// Most objects and lists in a body. A token of 512 KiB with nothing but identities has fewer.
const CONTAINERS_MAX: usize = 24_576;
/// Most values in a body whose sender may write nothing. Such a body is at best a transaction that reads.
const READER_VALUES_MAX: usize = 4096;
/// What each operation of a transaction adds to that. Go's client sends about 50 to read a service.
const VALUES_PER_OPERATION: usize = 64;
/// Most values in a MessagePack body: as many as JSON of 512 KiB can have.
const PACKED_VALUES_MAX: usize = 256 * 1024;
/// `serde_json` parses the string under this key as a further document, which the scan would miss.
const RAW_VALUE_KEY: &str = "$serde_json::private::RawValue";

/// What a JSON body would become in memory.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Complexity {
    /// The items of all lists and the members of all objects.
    values: usize,
    /// Objects and lists, and each `null` in a list, which stands for an empty object.
    containers: usize,
    /// The items of the body, if it is a list.
    pub(crate) items: usize,
    has_raw_value: bool,
}

impl Complexity {
    /// Scans a body; `None` if it is too short to exceed any bound.
    pub(crate) fn of_json(json: &[u8]) -> Option<Self> {
        (json.len() > 2 * READER_VALUES_MAX).then(|| Self::scan(json))
    }

    fn scan(json: &[u8]) -> Self {
        let mut found = Self::default();
        let is_list = json.trim_ascii_start().starts_with(b"[");
        let mut depth = 0_usize;
        let mut previous = b' ';
        let mut rest = json;
        while let [byte, after @ ..] = rest {
            let mut length = 1;
            let starts_value = matches!(previous, b'[' | b'{' | b',');
            match byte {
                b' ' | b'\t' | b'\r' | b'\n' => {
                    rest = after;
                    continue;
                }
                b']' | b'}' => depth = depth.saturating_sub(1),
                _ if starts_value => {
                    found.values += 1;
                    found.items += usize::from(is_list && depth == 1);
                }
                _ => {}
            }
            match byte {
                b'[' | b'{' => {
                    depth += 1;
                    found.containers += 1;
                }
                b'n' if starts_value => found.containers += 1,
                b'"' => {
                    length = string_len(rest);
                    found.has_raw_value |= previous == b'{' && is_raw_value_key(&rest[..length]);
                }
                _ => {}
            }
            previous = *byte;
            rest = &rest[length..];
        }
        found
    }

    /// Refuses a body that no caller may send.
    pub(crate) fn check(&self) -> Result<(), HttpError> {
        if self.has_raw_value {
            let text = format!("Request decode failed: the key {RAW_VALUE_KEY:?} is reserved");
            return Err(HttpError::bad(text));
        }
        if self.containers <= CONTAINERS_MAX {
            return Ok(());
        }
        let text = format!(
            "Request body contains too many objects and lists ({} > {CONTAINERS_MAX}); split it into several requests",
            self.containers
        );
        Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, text))
    }

    /// Whether only a write has so many values, in a transaction of `operations` or, with 0, in another request.
    pub(crate) fn needs_writer(&self, operations: usize) -> bool {
        self.values > READER_VALUES_MAX + VALUES_PER_OPERATION * operations
    }

    /// Refuses a caller who may write nothing. The permission that the body needs is known only once it is decoded.
    pub(crate) fn check_writer(&self, principal: &Principal) -> Result<(), HttpError> {
        let mut resources = Resource::ALL.iter();
        if resources.any(|resource| principal.may_write_any(*resource)) {
            return Ok(());
        }
        let text = format!(
            "{}: a body with {} values needs a token with a write permission",
            wire::texts::PERMISSION_DENIED,
            self.values
        );
        let code = ErrorCode::Refusal(RefusalCode::PermissionDenied);
        Err(HttpError::new(StatusCode::FORBIDDEN, text).with_code(code))
    }
}

fn is_raw_value_key(string: &[u8]) -> bool {
    matches!(string, [_, b'$' | b'\\', ..])
        && serde_json::from_slice::<String>(string).is_ok_and(|key| key == RAW_VALUE_KEY)
}

/// Refuses the MessagePack of a native request or of a client agent's write, if no caller may send it.
#[inline]
pub fn check_packed(packed: &[u8]) -> Result<(), WireError> {
    if packed.len() <= CONTAINERS_MAX {
        return Ok(());
    }
    scan_packed(packed)
}

fn scan_packed(mut rest: &[u8]) -> Result<(), WireError> {
    let mut values = 0;
    let mut containers = 0;
    while let [marker, after @ ..] = rest {
        // A length of `width` bytes, and what it announces.
        let sized = |width: usize| {
            let digits = after.iter().take(width);
            width + digits.fold(0_usize, |length, byte| (length << 8) | usize::from(*byte))
        };
        let skipped = match marker {
            0xa0..=0xbf => usize::from(marker & 0x1f),
            0xc4 | 0xd9 => sized(1),
            0xc5 | 0xda => sized(2),
            0xc6 | 0xdb => sized(4),
            0xc7..=0xc9 => sized(1 << (marker - 0xc7)) + 1,
            0xca | 0xdd | 0xdf => 4,
            0xcb => 8,
            0xcc..=0xd3 => 1 << (marker & 3),
            0xd4..=0xd8 => (1 << (marker - 0xd4)) + 1,
            0xdc | 0xde => 2,
            _ => 0,
        };
        values += 1;
        containers += usize::from(matches!(marker, 0x80..=0x9f | 0xdc..=0xdf));
        rest = after.get(skipped..).unwrap_or_default();
    }
    for (what, found, max) in [
        ("maps and arrays", containers, CONTAINERS_MAX),
        ("values", values, PACKED_VALUES_MAX),
    ] {
        if found > max {
            return Err(WireError::Malformed {
                what: "request",
                why: format!("too many {what} ({found} > {max}); split it into several requests"),
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    fn any_document() -> impl Strategy<Value = Value> {
        let text = r#"[a\[\]{},:"\\n é]{0,40}"#;
        let scalar = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            (any::<i64>(), 0..64).prop_map(|(number, shift)| Value::from(number >> shift)),
            any::<f64>().prop_map(Value::from),
            text.prop_map(Value::from),
        ];
        scalar.prop_recursive(4, 64, 20, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..20).prop_map(Value::Array),
                prop::collection::vec((text, inner), 0..20).prop_map(Value::from_iter),
            ]
        })
    }

    /// The values that a document consists of, itself first.
    fn parts(document: &Value) -> Vec<&Value> {
        let items = document.as_array().into_iter().flatten();
        let members = document.as_object().into_iter().flatten();
        let inner = items.chain(members.map(|(_, member)| member));
        [document]
            .into_iter()
            .chain(inner.flat_map(parts))
            .collect()
    }

    fn containers(document: &Value) -> usize {
        let is_container = |part: &&Value| part.is_array() || part.is_object();
        parts(document).into_iter().filter(is_container).count()
    }

    proptest! {
        #[test]
        fn the_scan_counts_what_a_parser_builds(document in any_document()) {
            let parts = parts(&document);
            let items = parts.iter().filter_map(|part| part.as_array()).flatten();
            let expected = Complexity {
                values: parts.len() - 1,
                containers: containers(&document) + items.filter(|item| item.is_null()).count(),
                items: document.as_array().map_or(0, Vec::len),
                has_raw_value: false,
            };
            for json in [format!("{document}"), format!(" {document:#}")] {
                prop_assert_eq!(&Complexity::scan(json.as_bytes()), &expected);
            }
        }

        #[test]
        fn messagepack_has_the_same_bound(document in any_document()) {
            let mut packed = rmp_serde::to_vec(&document).unwrap();
            packed.extend(vec![0x80; CONTAINERS_MAX - containers(&document)]);
            prop_assert!(check_packed(&packed).is_ok());
            packed.push(0x90);
            prop_assert!(check_packed(&packed).is_err());
        }

        #[test]
        fn any_bytes_can_be_scanned(bytes in any::<Vec<u8>>()) {
            prop_assert!(Complexity::scan(&bytes).values <= bytes.len());
            prop_assert!(scan_packed(&bytes).is_ok());
        }
    }

    #[test]
    fn a_document_inside_a_string_is_refused() {
        for start in ["$", r"\u0024"] {
            let json = format!(r#"[{{ "{start}serde_json::private::RawValue": "[]"}}]"#);
            let parsed: Value = serde_json::from_str(&json).unwrap();
            assert_eq!(parsed.to_string(), "[[]]");
            assert!(Complexity::scan(json.as_bytes()).check().is_err());
        }
    }
}
