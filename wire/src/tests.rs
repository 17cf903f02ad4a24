//! Tests that the generated code matches the schema, and that the schema's comments have the code's numbers.
//!
//! `flatc` is not needed to build or test, so nothing is regenerated automatically. Instead a digest of
//! the schema's tokens is stored beside the generated file and compared by a plain `cargo test`; comments
//! and layout are not part of it.

use std::{env, fmt::Debug, fs, path::Path};

use bytes::Bytes;

use crate::{
    ChangeOp, Cursor, FailureKind, FrameKind, Index, KvVerb, Query, QueryBody, ReadMode,
    RefusalCode, Role, Select, TxnErrorCode, TxnVerb, Wait, WatchFrom, limits,
};

const SCHEMA: &str = include_str!("../schema/wire.fbs");
const DIGEST_FILE: &str = "frames/src/generated.xxh64";

/// The schema's tokens, a space between each two.
fn normalised(schema: &str) -> String {
    let code = schema
        .lines()
        .map(|line| line.split("//").next().unwrap_or_default());
    let tokens: Vec<&str> = code.flat_map(str::split_whitespace).collect();
    tokens.join(" ")
}

fn digest(schema: &str) -> String {
    let digest = xxhash_rust::xxh64::xxh64(normalised(schema).as_bytes(), 0);
    format!("{digest:016x}\n")
}

#[test]
fn generated_code_is_that_of_the_schema() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(DIGEST_FILE);
    if env::var_os("WIRE_REGEN").is_some() {
        fs::write(&path, digest(SCHEMA)).unwrap();
    }
    let recorded = fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(
        recorded,
        digest(SCHEMA),
        "wire/schema/wire.fbs changed since wire/frames/src/generated.rs was made: run scripts/regen-wire"
    );
}

#[test]
fn digest_sees_tokens_only() {
    let one = digest("table A { x:ulong; } // why");
    assert_eq!(one, digest("// head\ntable A {\n  x:ulong;\n}\n"));
    assert_ne!(one, digest("table A { x:uint; }"));
}

/// Compares the comment "Values of `field`" with the number and the name of each value.
fn assert_documented<T: Debug>(field: &str, values: impl IntoIterator<Item = (u32, T)>) {
    let (_, rest) = SCHEMA
        .split_once(&format!("// Values of {field}:\n"))
        .expect(field);
    let documented = rest.lines().map_while(|line| {
        let mut words = line.strip_prefix("//")?.split_whitespace();
        Some((words.next()?.parse::<u32>().ok()?, words.next()?.to_owned()))
    });
    let actual = values
        .into_iter()
        .map(|(number, value)| (number, format!("{value:?}").replace('"', "")));
    assert_eq!(
        Vec::from_iter(documented),
        Vec::from_iter(actual),
        "{field}"
    );
}

#[test]
fn comments_have_the_numbers_of_the_code() {
    use FrameKind::{Cancel, Hello, Propose, Query, Reply};

    for (field, version) in [
        ("the header's version", limits::FRAME_VERSION.into()),
        ("Hello.protocol", limits::PROTOCOL_VERSION.into()),
        ("Command.version", limits::COMMAND_VERSION.into()),
    ] {
        assert_documented(field, [(version, "Current")]);
    }
    let kinds = [Hello, Propose, Query, Reply, Cancel];
    assert_documented("the header's kind", kinds.map(|it| (it as u32, it)));
    assert_documented("Hello.role", Role::ALL.map(|it| (it as u32, it)));
    assert_documented("KvCommand.verb", KvVerb::ALL.map(|it| (it as u32, it)));
    assert_documented("Query.mode", ReadMode::ALL.map(|it| (it as u32, it)));
    assert_documented("Failed.kind", FailureKind::ALL.map(|it| (it as u32, it)));
    let codes = RefusalCode::ALL.iter().map(|code| (*code as u32, code));
    assert_documented("Failed.refusal", codes);
    assert_documented("KvChange.op", ChangeOp::ALL.map(|it| (it as u32, it)));
    let verbs = (0..=u8::MAX).filter_map(TxnVerb::from_number);
    let further = verbs
        .filter(|verb| !matches!(verb, TxnVerb::Kv(_)))
        .map(|verb| (verb.number().into(), verb));
    assert_documented("KvCommand.verb that only a transaction takes", further);
    let codes = TxnErrorCode::ALL.map(|code| (code as u32, code));
    let (codes, causes) = codes.split_at(TxnErrorCode::PermissionDenied as usize);
    assert_documented("TxnError.code", codes.iter().copied());
    assert_documented("TxnError.cause", causes.iter().copied());
    assert_documented(
        "KvRange.select",
        Select::ALL.map(|select| (select as u32, select)),
    );
    assert_documented(
        "KvWatch.position with a special meaning",
        [(Cursor::ALL, "All")],
    );
}

/// These numbers are private, so each is put into an encoded query and decoded.
#[test]
fn comments_have_the_starts_of_a_watch() {
    let encoded = |from| {
        let prefix = Bytes::new();
        let query = Query {
            mode: ReadMode::Default,
            min_index: Index(0),
            wait: Wait::default(),
            body: QueryBody::KvWatch {
                prefix,
                from,
                exact: false,
                of_shard: false,
            },
        };
        query.encode().to_vec()
    };
    let mut bytes = encoded(WatchFrom::Rows);
    let other = encoded(WatchFrom::Cursor(Cursor::default()));
    let at = bytes.iter().zip(other).position(|(a, b)| *a != b).unwrap();
    let starts = (0..=u8::MAX).filter_map(|number| {
        bytes[at] = number;
        let QueryBody::KvWatch { from, .. } = Query::decode(&bytes.clone().into()).ok()?.body
        else {
            return None;
        };
        let name = match from {
            WatchFrom::Now => "Now",
            WatchFrom::Rows => "Rows",
            WatchFrom::Cursor(_) => "Cursor",
        };
        Some((number.into(), name))
    });
    assert_documented("KvWatch.from", starts);
}
