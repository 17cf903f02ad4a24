//! One entry of a document: its validation, and the operation that writes it.

use std::{sync::LazyLock, time::Duration};

use base64::{
    DecodeError, Engine, alphabet,
    engine::{GeneralPurpose, Simd, general_purpose::PAD},
};
use curia_syntax::{
    durations::{parse_duration, print_duration},
    json::whole,
    suggest::{is_near_miss, nearest},
};
use serde::{Deserialize, Serialize, de::Error};
use serde_json::{Map, Value};
use wire::limits::{KEY_TTL_MS_MAX, KEY_TTL_MS_MIN};

use crate::ExportError;

/// The fields of an [`Entry`].
const FIELDS: [&str; 6] = ["key", "ttl", "flags", "value", "namespace", "partition"];
/// The further fields of the API's listing, in lower case.
const LISTING_FIELDS: [&str; 4] = ["session", "lockindex", "createindex", "modifyindex"];
/// How much of an entry is shown that cannot be read, characters.
const SHOWN_CHARS: usize = 60;

/// Accepts only the canonical form.
static BASE64: LazyLock<Simd> = LazyLock::new(|| Simd::standard(PAD));

/// One key of a document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Entry {
    /// Its name.
    pub key: String,
    /// Its flags.
    pub flags: u64,
    /// Its value, in Base64.
    pub value: String,
    /// The time that the key had left, if it expires. Consul ignores it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<String>,
    /// Only exports of Consul's enterprise edition have these two.
    #[serde(skip_serializing)]
    pub(crate) namespace: String,
    #[serde(skip_serializing)]
    pub(crate) partition: String,
}

impl Entry {
    /// Reads and checks an item of a document. Its value and its TTL become canonical.
    pub(crate) fn parse(text: &str) -> Result<Self, ExportError> {
        let malformed = |why: String| Err(ExportError::Malformed(why));
        let mut entry = match fields(text) {
            Ok(entry) => entry,
            Err(error) => {
                // Its position is within the entry, and so of no use.
                let why = error.to_string();
                let why = why.split(" at line ").next().unwrap_or_default();
                let line = text.lines().flat_map(|line| line.trim().chars());
                let begin: String = line.take(SHOWN_CHARS).collect();
                return malformed(format!("{why}, in {begin}"));
            }
        };
        let key = &entry.key;
        if key.is_empty() {
            return malformed("it has no key".into());
        }
        let is_default = |name: &str| matches!(name, "" | "default");
        if !is_default(&entry.namespace) || !is_default(&entry.partition) {
            return malformed(format!(
                "key {key} belongs to another namespace or partition; only the default ones are supported"
            ));
        }
        if BASE64.decode(&entry.value).is_err() {
            match from_base64(&entry.value) {
                Ok(value) => entry.value = BASE64.encode(value),
                Err(error) => {
                    return malformed(format!("base64 decoding value for key {key}: {error}"));
                }
            }
        }
        if let Some(ttl) = &mut entry.ttl {
            let Some(left) = parse_ttl(ttl) else {
                return malformed(format!(
                    "the ttl {ttl:?} of key {key} is not a duration such as 30s, up to 365d"
                ));
            };
            *ttl = ttl_of_copy(left);
        }
        Ok(entry)
    }
}

/// Reads field names in any case and `null` as absent, as Go does, and `3.0` as 3.
fn fields(text: &str) -> serde_json::Result<Entry> {
    // The strict parser is several times faster, and reads what an export has written. It would also take an array.
    if text.starts_with('{')
        && let Ok(entry) = serde_json::from_str(text)
    {
        return Ok(entry);
    }
    let given: Map<String, Value> = serde_json::from_str(text)?;
    refuse_misspelt_fields(&given)?;
    let fields = given.into_iter().filter_map(|(mut name, value)| {
        let value = match value {
            Value::Null => return None,
            Value::Number(number) => Value::Number(whole(number)),
            value => value,
        };
        name.make_ascii_lowercase();
        FIELDS.contains(&name.as_str()).then_some((name, value))
    });
    serde_json::from_value(Value::Object(fields.collect()))
}

/// Refuses an unknown field that probably stands for a missing one, whose default would erase what is stored. Other
/// unknown fields, such as comments, are ignored as in Consul.
fn refuse_misspelt_fields(given: &Map<String, Value>) -> serde_json::Result<()> {
    let lacks = |field: &&str| !given.keys().any(|name| name.eq_ignore_ascii_case(field));
    let mut unknown_field = None;
    for (name, content) in given {
        let lower = name.to_ascii_lowercase();
        let is_known = FIELDS.contains(&lower.as_str()) || LISTING_FIELDS.contains(&lower.as_str());
        if content.is_null() || is_known {
            continue;
        }
        let candidates: &[&str] = match content {
            Value::Number(_) => &["flags", "value"],
            Value::String(_) => &["key", "value", "namespace", "partition"],
            _ => &["value"],
        };
        // Too many words are near so short a name as "ttl".
        let is_ttl = is_near_miss(name, "ttl") || lower.starts_with("ttl");
        let meant = nearest(&lower, candidates.iter().copied().filter(lacks));
        if let Some(meant) = meant.or(is_ttl.then_some("ttl").filter(lacks)) {
            let why = format!("unknown field {name:?} (did you mean {meant:?}?)");
            return Err(Error::custom(why));
        }
        unknown_field = Some(name);
    }
    match unknown_field {
        Some(name) if lacks(&"value") => Err(Error::custom(format!(
            "unknown field {name:?}, and no \"value\" (to empty the key, add \"value\": \"\")"
        ))),
        _ => Ok(()),
    }
}

fn parse_ttl(text: &str) -> Option<Duration> {
    let left = Duration::from_nanos(parse_duration(text)?.try_into().ok()?);
    (!left.is_zero() && left.as_millis() <= KEY_TTL_MS_MAX.into()).then_some(left)
}

/// The TTL for the copy of a key that had `left` to live.
pub fn ttl_of_copy(left: Duration) -> String {
    let ttl = left.max(Duration::from_millis(KEY_TTL_MS_MIN));
    print_duration(ttl.as_nanos().try_into().unwrap_or(i64::MAX))
}

/// Base64 as Go reads it: line breaks and the unused bits of the last character are ignored.
pub fn from_base64(text: &str) -> Result<Vec<u8>, DecodeError> {
    const GO: GeneralPurpose = GeneralPurpose::new(
        &alphabet::STANDARD,
        PAD.with_decode_allow_trailing_bits(true),
    );
    GO.decode(text)
        .or_else(|_| GO.decode(text.replace(['\r', '\n'], "")))
}

/// The body of the `PUT /v1/txn` that writes these entries of an [`Import`](crate::Import).
pub fn transaction(entries: &[Entry]) -> Vec<u8> {
    const OP_BYTES: usize = 96;
    let bytes = |entry: &Entry| OP_BYTES + entry.key.len() + entry.value.len();
    let mut body = Vec::with_capacity(entries.iter().map(bytes).sum());
    body.push(b'[');
    for (at, entry) in entries.iter().enumerate() {
        if at > 0 {
            body.push(b',');
        }
        body.extend_from_slice(br#"{"KV":{"Verb":"#);
        match &entry.ttl {
            Some(ttl) => push_member(&mut body, r#""set-ttl","TTL":"#, ttl),
            None => body.extend_from_slice(br#""set""#),
        }
        push_member(&mut body, r#","Key":"#, &entry.key);
        if entry.flags != 0 {
            push_member(&mut body, r#","Flags":"#, &entry.flags);
        }
        // Canonical Base64 needs no search for what to escape.
        body.extend_from_slice(br#","Value":""#);
        body.extend_from_slice(entry.value.as_bytes());
        body.extend_from_slice(br#""}}"#);
    }
    body.push(b']');
    body
}

fn push_member(body: &mut Vec<u8>, before: &str, value: &impl Serialize) {
    body.extend_from_slice(before.as_bytes());
    serde_json::to_writer(body, value).expect("a text or a number, into memory");
}
