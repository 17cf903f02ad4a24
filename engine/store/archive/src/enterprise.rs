//! Decides whether an archive of Consul Enterprise means the same without namespaces and partitions.
//!
//! Enterprise writes a row for each namespace and partition, also for the default ones. Such a row is a Protocol
//! Buffers message whose schema is not published, so it is accepted only if it has nothing but the name `default`, a
//! description and numbers. The default policies and roles of a namespace would otherwise be lost unnoticed.

use serde_bytes::ByteBuf;

use super::{ArchiveError, consul, rows::Rows};

const DEFAULT: &[u8] = b"default";
const NAME_FIELD: u64 = 1;
const DESCRIPTION_FIELD: u64 = 2;
/// Most characters that an error shows of a name.
const SHOWN_NAME_CHARS_MAX: usize = 64;

/// Reads a row whose kind only Consul Enterprise has.
///
/// # Errors
/// Unless it is that of the default namespace or partition, without settings.
pub(super) fn read_row(kind: u8, rows: &mut Rows<'_>) -> Result<(), ArchiveError> {
    let name = match kind {
        consul::NAMESPACE => "namespace",
        consul::PARTITION => "partition",
        _ => {
            return Err(ArchiveError(format!(
                "msg type <{kind}> is a Consul Enterprise log entry. Consul CE cannot restore it"
            )));
        }
    };
    check(name, &rows.value::<ByteBuf>(name)?)
}

fn check(kind: &str, message: &[u8]) -> Result<(), ArchiveError> {
    const REMEDY: &str = "and save the snapshot again";
    let malformed = || {
        ArchiveError(format!(
            "{kind} row of the snapshot: it is no message with a name"
        ))
    };
    let fields = texts_and_messages(message).ok_or_else(malformed)?;
    let name = fields.iter().find(|field| field.number == NAME_FIELD);
    let name = name.ok_or_else(malformed)?.bytes;
    if name != DEFAULT {
        let name = String::from_utf8_lossy(name);
        let name = String::from_iter(name.chars().take(SHOWN_NAME_CHARS_MAX));
        return Err(ArchiveError(format!(
            "the snapshot has the {kind} {name:?} of Consul Enterprise, and curia has only the default one; \
             move its data to the default {kind}, delete it, {REMEDY}"
        )));
    }
    if !fields.iter().all(Field::has_no_effect) {
        return Err(ArchiveError(format!(
            "the {kind} \"default\" of Consul Enterprise has default policies, default roles or other settings, \
             which curia cannot apply; attach such policies and roles to the tokens, remove the settings, {REMEDY}"
        )));
    }
    Ok(())
}

/// A length-delimited field: a text or a nested message.
struct Field<'m> {
    number: u64,
    bytes: &'m [u8],
}

impl Field<'_> {
    fn has_no_effect(&self) -> bool {
        // A nested link begins with a control character, which is the tag of its first field.
        let is_text = self.bytes.first().is_none_or(|first| *first >= b' ');
        let has_only_numbers = texts_and_messages(self.bytes).is_some_and(|inner| inner.is_empty());
        self.bytes == DEFAULT || has_only_numbers || self.number == DESCRIPTION_FIELD && is_text
    }
}

/// The length-delimited fields of a message whose other fields are varints; `None` for any other bytes.
fn texts_and_messages(mut message: &[u8]) -> Option<Vec<Field<'_>>> {
    const VARINT: u64 = 0;
    const LENGTH_DELIMITED: u64 = 2;
    let mut fields = Vec::new();
    while !message.is_empty() {
        let tag = varint(&mut message)?;
        let value = varint(&mut message)?;
        match tag & 7 {
            VARINT => {}
            LENGTH_DELIMITED => fields.push(Field {
                number: tag >> 3,
                bytes: message.split_off(..usize::try_from(value).ok()?)?,
            }),
            _ => return None,
        }
    }
    Some(fields)
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

/// Whether a policy may have rules inside `namespace` or `partition` blocks, which only Enterprise applies.
pub(super) fn has_scoped_rules(policy: &consul::Policy) -> bool {
    // The built-in policies repeat their rules outside those blocks.
    let builtin = [
        curia_acl::GLOBAL_MANAGEMENT.id,
        curia_acl::GLOBAL_READ_ONLY.id,
    ];
    let mut words = policy.rules.split(|letter: char| !letter.is_alphabetic());
    !builtin.contains(&&*policy.id) && words.any(|word| matches!(word, "namespace" | "partition"))
}
