//! The field `response` of an audit event: the status, and the outcome and index of a write.
//!
//! The status alone does not tell the outcome: a check-and-set that fails has 200, and a write with 500 may be applied.

use super::STATUS_ABANDONED;

/// What is known of a request's effect, apart from its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// It only reads.
    Read,
    /// It is a write, of which only the status tells.
    Write,
    /// Its command was applied at this client index.
    Applied(u64),
    /// It has changed nothing. The index is that of its command, or 0 if none is known.
    Rejected(u64),
}

impl Effect {
    /// That of a command which has succeeded or failed at `index`.
    pub fn of(ok: bool, index: u64) -> Self {
        match ok {
            true => Self::Applied(index),
            false => Self::Rejected(index),
        }
    }
}

/// Whether a request is a write that is known to have been applied.
#[inline]
pub(super) fn is_applied(status: u16, effect: Effect) -> bool {
    matches!(
        (effect, status),
        (Effect::Applied(_), _) | (Effect::Write, 200..300)
    )
}

/// Whether a status refuses the request itself, unlike one for a missing object or a failed transaction.
pub(super) fn is_refusal(status: u16) -> bool {
    matches!(status, 400..STATUS_ABANDONED) && !matches!(status, 404 | 409)
}

/// Appends the field's object.
pub(super) fn append(out: &mut Vec<u8>, status: u16, effect: Effect) {
    let (outcome, index) = match (effect, status) {
        (Effect::Read, _) => (None, 0),
        (Effect::Applied(index), _) => (Some("applied"), index),
        (Effect::Rejected(index), _) => (Some("rejected"), index),
        (Effect::Write, 200..300) => (Some("applied"), 0),
        (Effect::Write, STATUS_ABANDONED | 500) => (Some("unknown"), 0),
        (Effect::Write, _) => (Some("rejected"), 0),
    };
    let mut digits = itoa::Buffer::new();
    out.extend_from_slice(br#"{"status":""#);
    out.extend_from_slice(digits.format(status).as_bytes());
    out.push(b'"');
    if let Some(outcome) = outcome {
        out.extend_from_slice(br#","outcome":""#);
        out.extend_from_slice(outcome.as_bytes());
        out.push(b'"');
    }
    if index > 0 {
        out.extend_from_slice(br#","index":"#);
        out.extend_from_slice(digits.format(index).as_bytes());
    }
    out.push(b'}');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_may_have_been_applied_is_never_called_rejected() {
        for (status, effect, rest) in [
            (200, Effect::Read, ""),
            (200, Effect::Write, r#","outcome":"applied""#),
            (403, Effect::Write, r#","outcome":"rejected""#),
            (499, Effect::Write, r#","outcome":"unknown""#),
            (500, Effect::Write, r#","outcome":"unknown""#),
            (500, Effect::Rejected(0), r#","outcome":"rejected""#),
            (
                200,
                Effect::Rejected(7),
                r#","outcome":"rejected","index":7"#,
            ),
            (499, Effect::Applied(7), r#","outcome":"applied","index":7"#),
        ] {
            let mut out = Vec::new();
            append(&mut out, status, effect);
            assert_eq!(out, format!(r#"{{"status":"{status}"{rest}}}"#).as_bytes());
        }
    }
}
