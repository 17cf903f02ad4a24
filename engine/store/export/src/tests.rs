//! Tests that documents survive an export and an import in pieces of any length, and that mistakes are found.

use std::io::{self, Read};

use base64::{Engine, engine::general_purpose::STANDARD};
use curia_syntax::hints::json_error;
use proptest::prelude::*;
use serde_json::{Value, json, value::RawValue};

use crate::{Entry, ExportError, Import, export, from_base64, items::Items, transaction};

fn entry(key: &str, flags: u64, value: &[u8]) -> Entry {
    Entry {
        key: key.into(),
        flags,
        value: STANDARD.encode(value),
        ..Entry::default()
    }
}

fn entries(mut document: &[u8], prefix: &str) -> Result<Vec<Entry>, ExportError> {
    let mut import = Import::read(&mut document, prefix, tempfile::spooled_tempfile(1000))?;
    let entries = import.entries().unwrap().map(Result::unwrap).collect();
    Ok(entries)
}

fn error_of(document: &str, prefix: &str) -> String {
    let refused = entries(document.as_bytes(), prefix).unwrap_err();
    refused.to_string()
}

fn items(mut document: &[u8], piece_bytes: usize) -> Result<Vec<String>, ExportError> {
    let mut items = Items::new(&mut document, piece_bytes);
    let mut all = Vec::new();
    while let Some(item) = items.next()? {
        all.push(item.to_owned());
    }
    Ok(all)
}

fn any_entries() -> impl Strategy<Value = Vec<Entry>> {
    let key = "[/.]{0,3}[\\x00-~\u{e9}]{1,9}[/.]{0,3}";
    let value = prop::collection::vec(any::<u8>(), 0..64);
    let ttl = prop::option::of(Just("1m30s".to_owned()));
    let one = (key, any::<u64>(), value, ttl).prop_map(|(key, flags, value, ttl)| Entry {
        ttl,
        ..entry(&key, flags, &value)
    });
    prop::collection::vec(one, 0..30)
}

proptest! {
    #[test]
    fn what_was_exported_is_imported(stored in any_entries()) {
        let row = |entry: &Entry| {
            json!({"Key": entry.key, "Flags": entry.flags, "Value": entry.value, "TTL": entry.ttl, "ModifyIndex": 7})
        };
        let listing = Value::from_iter(stored.iter().map(row)).to_string();
        let mut document = Vec::new();
        export(&mut listing.as_bytes(), &mut document).unwrap();
        prop_assert_eq!(&entries(&document, "").unwrap(), &stored);
        prop_assert_eq!(&entries(listing.as_bytes(), "").unwrap(), &stored);
    }
}

/// Each document is also cut at each byte, and has each character left out.
#[test]
fn items_and_errors_are_those_of_the_whole_document() {
    for valid in [
        " null ",
        "[ ]\n",
        "[-12.5e+10,true , \"a\\\"\\u00e9\",\n {\"é\": [3.0, 1E-2, null]},\r\n\t{},7]  ",
        "[{}, // note\n{}]",
        "[{}] {}",
        "[{},\u{c}{}]",
        "{\"key\": 1}",
    ] {
        let cuts = valid.char_indices().flat_map(|(at, letter)| {
            let without = [&valid[..at], &valid[at + letter.len_utf8()..]].concat();
            [valid[..at].to_owned(), without]
        });
        for document in cuts.chain([valid.to_owned()]) {
            let whole = serde_json::from_str::<Option<Vec<&RawValue>>>(&document)
                .map(|all| Vec::from_iter(all.iter().flatten().map(|item| item.get().to_owned())))
                .map_err(|error| json_error(&document, &error));
            for piece_bytes in 1..=document.len() + 1 {
                let found = items(document.as_bytes(), piece_bytes);
                let found = found.map_err(|error| error.to_string());
                assert_eq!(found, whole, "{document:?} in pieces of {piece_bytes}");
            }
        }
    }
}

#[test]
fn a_syntax_error_is_found_without_reading_the_rest() {
    let mut rest = io::repeat(b' ').take(1 << 20);
    let mut document = Read::chain(&b"[{\"a\" 1"[..], &mut rest);
    assert!(Items::new(&mut document, 100).next().is_err());
    assert!(rest.limit() > (1 << 20) - 1000);
}

#[test]
fn each_encoding_is_read_in_pieces() {
    let text = "\u{feff}[\n\"é\",\n\"😀\",\n\"€\"]";
    let wide = |order: fn(u16) -> [u8; 2]| Vec::from_iter(text.encode_utf16().flat_map(order));
    for bytes in [text.into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
        let mut cut = bytes.clone();
        cut.truncate(bytes.len() - 3);
        for piece_bytes in 1..=bytes.len() {
            let read = items(&bytes, piece_bytes).unwrap();
            assert_eq!(read, ["\"é\"", "\"😀\"", "\"€\""]);
            let why = items(&cut, piece_bytes).unwrap_err().to_string();
            assert!(why.starts_with("line 4 is not UTF-"), "{why}");
        }
    }
}

#[test]
fn a_listing_that_is_cut_short_is_an_error() {
    let listing = br#"[{"Key":"a","Flags":0,"Value":null},{"Key":"b","Flags":0,"Value":"eA=="}]"#;
    for length in 0..=listing.len() {
        let exported = export(&mut &listing[..length], &mut io::sink());
        assert_eq!(exported.is_ok(), length == listing.len());
    }
}

#[test]
fn prefixes_are_joined_with_one_slash() {
    for (key, prefix, joined) in [
        ("/dir/", "", "/dir/"),
        ("dir/", "a", "a/dir/"),
        ("/dir/", "a/", "a/dir/"),
    ] {
        let document = json!([{"key": key}]).to_string();
        assert_eq!(entries(document.as_bytes(), prefix).unwrap()[0].key, joined);
    }
}

#[test]
fn mistakes_are_found_before_anything_is_written() {
    for (document, error) in [
        ("[", "EOF while parsing"),
        (
            r#"[{"key":"b"}, {"key":"a","value":"!"}, {"key":"c"}]"#,
            "entry 2 of 3: base64 decoding value for key a",
        ),
        (r#"[{"key":"","value":""}]"#, "entry 1 of 1: it has no key"),
        (r#"[["a",0,""]]"#, "entry 1 of 1: invalid type: sequence"),
        (
            r#"[{"key":"a","flags":"1"}]"#,
            "entry 1 of 1: invalid type: string \"1\", expected u64, in {\"key\":\"a\",\"flags\":\"1\"}",
        ),
    ] {
        let reported = error_of(document, "");
        assert!(reported.starts_with(error), "{reported}");
    }
}

#[test]
fn a_misspelt_field_is_refused_and_a_further_one_is_not() {
    let with = |fields: &str| format!(r#"[{{"key":"a",{fields}}}]"#);
    for (fields, error) in [
        (r#""vaule":"eA==""#, r#""vaule" (did you mean "value"?)"#),
        (r#""Data":"eA==""#, r#""Data", and no "value""#),
        (r#""value":"","tll":"1h""#, r#"(did you mean "ttl"?)"#),
        (r#""value":"","ttl_seconds":60"#, r#"(did you mean "ttl"?)"#),
        (r#""value":"","flag":7"#, r#"(did you mean "flags"?)"#),
    ] {
        let reported = error_of(&with(fields), "");
        assert!(reported.contains(error), "{reported}");
    }
    for fields in [
        r#""value":"eA==","comment":"x","tags":["y"],"url":"z""#,
        r#""Value":null,"comment":"x""#,
        r#""Session":"s","ModifyIndex":3"#,
    ] {
        let read = entries(with(fields).as_bytes(), "").unwrap();
        assert_eq!(read.len(), 1, "{fields}");
    }
}

#[test]
fn documents_of_generators_are_read() {
    let text = br#"[{"KEY":"a","flags":null,"value":"e\r\nA==\n","namespace":null},
                    {"key":"b","flags":3.0}]"#;
    let expected = [entry("a", 0, b"x"), entry("b", 3, b"")];
    assert_eq!(entries(text, "").unwrap(), expected);
    assert!(entries(b"null", "").unwrap().is_empty());
}

#[test]
fn merged_keys_are_refused() {
    let with = |one: &str, other: &str| json!([{"key": one}, {"key": other}]).to_string();
    for (one, other, prefix, why) in [
        ("a", "/a", "b", "the name of key \"a\""),
        ("//a", "a", "b", "the name of key \"//a\""),
        ("\u{fffd}", "\u{fffd}", "", "occurs twice"),
    ] {
        let reported = error_of(&with(one, other), prefix);
        assert!(reported.contains(why), "{reported}");
    }
    assert!(entries(with("/a", "/a").as_bytes(), "b").is_ok());
}

#[test]
fn base64_is_read_as_by_go() {
    for text in ["eA==", "e\r\nA=\n=\n", "eB=="] {
        assert_eq!(from_base64(text).unwrap(), b"x", "{text:?}");
    }
    for text in ["eA", "e A==", "-_=="] {
        assert!(from_base64(text).is_err(), "{text:?}");
    }
}

#[test]
fn a_transaction_has_each_field() {
    let expiring = Entry {
        ttl: Some("1s".into()),
        ..entry("b", 0, b"")
    };
    let body = transaction(&[entry("a\"", 7, b"x"), expiring]);
    let expected = json!([
        {"KV": {"Verb": "set", "Key": "a\"", "Flags": 7, "Value": "eA=="}},
        {"KV": {"Verb": "set-ttl", "TTL": "1s", "Key": "b", "Value": ""}},
    ]);
    assert_eq!(serde_json::from_slice::<Value>(&body).unwrap(), expected);
}
