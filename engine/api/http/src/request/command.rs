//! The HTTP equivalent of a single-key request that has crossed a link as a command or query.

use std::borrow::Cow;

use curia_link::{KvOp, KvRequest};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use wire::{KvVerb, ReadMode};

/// The characters of a session id that are escaped.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-');

/// The path and query of a request for the access log and the audit log, with the parameters that have an effect.
pub(crate) fn target(request: &KvRequest<'_>) -> String {
    let mut pairs: Vec<Cow<'_, str>> = Vec::new();
    match &request.op {
        KvOp::Get { mode, is_raw } => {
            match mode {
                ReadMode::Default => {}
                ReadMode::Consistent => pairs.push("consistent".into()),
                ReadMode::Stale => pairs.push("stale".into()),
            }
            pairs.extend(is_raw.then_some("raw".into()));
        }
        KvOp::Write(write) => {
            let session = utf8_percent_encode(&write.session, ESCAPED);
            match write.verb {
                KvVerb::Cas | KvVerb::DeleteCas => {
                    pairs.push(format!("cas={}", write.index).into())
                }
                KvVerb::Lock => pairs.push(format!("acquire={session}").into()),
                KvVerb::Unlock => pairs.push(format!("release={session}").into()),
                KvVerb::Set | KvVerb::Delete | KvVerb::DeleteTree => {}
            }
            pairs.extend((write.flags != 0).then(|| format!("flags={}", write.flags).into()));
        }
    }
    match pairs.is_empty() {
        true => request.path.to_owned(),
        false => format!("{}?{}", request.path, pairs.join("&")),
    }
}
