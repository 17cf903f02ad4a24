//! Reports what a restore left out, in the log and in `X-Curia-Warning` response headers.
//!
//! Consul's response has no body, so the report is one header per line. A line may quote the archive, and is
//! therefore escaped to printable ASCII: that is valid in a header and harmless in a terminal.

use curia_archive::GossipSessions;
use curia_gateway::{AnswerBody, ClusterRequests, dynamic::DynGateway};
use curia_query::{RecordQuery, SessionQuery};
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::Deserialize;
use wire::{Index, Query, QueryBody, ReadMode, Wait};

const WARNING: HeaderName = HeaderName::from_static("x-curia-warning");
/// Longest warning, bytes.
const WARNING_BYTES_MAX: usize = 400;
/// Most bytes of warning headers, names included. nginx by default refuses a response head over 4 KiB.
const HEADERS_BYTES_MAX: usize = 3 * 1024;
/// Bytes of a header line beside its value.
const HEADER_OVERHEAD_BYTES: usize = "x-curia-warning: \r\n".len();

/// Logs the notes, and returns them as the warnings for [`append`].
pub(super) fn logged(notes: &[String]) -> Vec<String> {
    let warnings: Vec<String> = notes.iter().map(|note| printable(note)).collect();
    for warning in &warnings {
        log::warn!(target: "agent.snapshot", "{warning}");
    }
    warnings
}

/// A note as the text of a header.
pub(crate) fn printable(note: &str) -> String {
    const CUT: &str = "...";
    let mut text = String::new();
    for letter in note.chars() {
        match letter {
            ' '..='~' => text.push(letter),
            _ => text.extend(letter.escape_default()),
        }
        if text.len() > WARNING_BYTES_MAX {
            text.truncate(WARNING_BYTES_MAX - CUT.len());
            return text + CUT;
        }
    }
    text
}

/// Adds a header per warning. Those beyond `HEADERS_BYTES_MAX` are counted in one more.
pub(crate) fn append(warnings: &[String], headers: &mut HeaderMap) {
    let mut add = |text: &str| {
        let value = HeaderValue::from_str(text).expect("printable ASCII");
        headers.append(WARNING, value);
    };
    let mut bytes = 0;
    for (sent, warning) in warnings.iter().enumerate() {
        bytes += HEADER_OVERHEAD_BYTES + warning.len();
        if bytes > HEADERS_BYTES_MAX {
            let more = warnings.len() - sent;
            add(&format!("more warnings are in the server's log ({more})"));
            break;
        }
        add(warning);
    }
}

/// Notes on the sessions that the restore at `index` ended. A failed read is a note too, because the restore
/// has succeeded.
pub(super) async fn ended_sessions(
    gateway: &DynGateway,
    sessions: GossipSessions,
    index: Index,
) -> Vec<String> {
    if sessions.is_empty() {
        return Vec::new();
    }
    match session_ids(gateway, index).await {
        Ok(existing) => sessions.notes(existing),
        Err(why) => vec![format!(
            "cannot count the sessions that the restore ended: {why}; check /v1/session/list"
        )],
    }
}

/// Not filtered by ACLs: the restore may have deleted the caller's token, and the caller gets only counts.
async fn session_ids(gateway: &DynGateway, min_index: Index) -> Result<Vec<String>, String> {
    #[derive(Deserialize)]
    struct Session {
        #[serde(rename = "ID")]
        id: String,
    }
    let query = Query {
        mode: ReadMode::Default,
        min_index,
        wait: Wait::default(),
        body: QueryBody::Record(RecordQuery::Session(SessionQuery::List).encode()),
    };
    let answer = gateway
        .read(query)
        .await
        .map_err(|failure| failure.message)?;
    let AnswerBody::Document(text) = answer.body else {
        return Err("internal error: the result is not a document".to_owned());
    };
    let text = text.whole().await.map_err(|failure| failure.message)?;
    let sessions: Vec<Session> =
        serde_json::from_slice(&text).map_err(|error| error.to_string())?;
    Ok(sessions.into_iter().map(|session| session.id).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_printable_ascii_of_limited_length() {
        let escaped = r#""a"\r\n\u{1b}[2J\u{7f}\u{9b}\u{fc}"#;
        assert_eq!(printable("\"a\"\r\n\x1b[2J\x7f\u{9b}\u{fc}"), escaped);
        let longest = "x".repeat(WARNING_BYTES_MAX);
        assert_eq!(printable(&longest), longest);
        let cut = printable(&format!("{longest}x"));
        assert!(cut.len() == WARNING_BYTES_MAX && cut.ends_with("x..."));
    }

    #[test]
    fn warnings_beyond_the_header_limit_are_counted() {
        let warning = "x".repeat(HEADERS_BYTES_MAX / 12 - HEADER_OVERHEAD_BYTES);
        let sent = |count: usize| {
            let mut headers = HeaderMap::new();
            append(&vec![warning.clone(); count], &mut headers);
            headers.get_all(WARNING).iter().cloned().collect::<Vec<_>>()
        };
        assert_eq!(sent(12).len(), 12);
        assert_eq!(
            sent(20)[12..],
            ["more warnings are in the server's log (8)"]
        );
    }
}
