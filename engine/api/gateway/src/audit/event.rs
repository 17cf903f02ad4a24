//! Renders audit events in Consul's format, one JSON object per line.
//!
//! ```text
//! {"created_at":…,"event_type":"audit","payload":{"id":…,"version":"1","type":"HTTPEvent","timestamp":…,
//!  "auth":{"accessor_id":…},"request":{"operation":…,"endpoint":…,"remote_addr":…,"user_agent":…,"host":…,
//!  "query_params":{…}},"response":{"status":"200"},"stage":"OperationComplete"}}
//! ```
//!
//! Both events of a request share most of this text, so it is rendered once.

use std::{
    borrow::Cow,
    cell::Cell,
    io::Write,
    time::{Duration, UNIX_EPOCH},
};

/// What stands in place of a text that is, or may be, a secret.
pub const HIDDEN: &str = "<hidden>";
/// A shorter secret is not searched for in a request, because it would match ordinary words.
const SECRET_BYTES_MIN: usize = 8;

/// The protocol of a request.
#[derive(Clone, Copy, Debug, Default)]
pub enum Protocol {
    /// The HTTP API, also over a link.
    #[default]
    Http,
    /// The native protocol.
    Native,
}

/// What is recorded of a request. The caller has hidden all secrets other than the request's token.
#[derive(Debug, Default)]
pub struct AuditedRequest<'r> {
    /// Its protocol.
    pub protocol: Protocol,
    /// The token that it has brought. It is never recorded.
    pub token: Option<&'r str>,
    /// The HTTP method, or the kind of a native request.
    pub operation: &'r str,
    /// What it concerns.
    pub endpoint: &'r str,
    /// The address of its sender.
    pub remote_addr: &'r str,
    /// The header `User-Agent`.
    pub user_agent: &'r str,
    /// The header `Host`.
    pub host: &'r str,
    /// The query parameters, with distinct names.
    pub params: &'r [(Cow<'r, str>, Cow<'r, str>)],
}

/// A time in RFC 3339, with nanoseconds.
pub(super) type Time = [u8; 30];

/// Formats times, and computes the date once a second.
#[derive(Default)]
pub(super) struct Calendar(Cell<Option<(u64, Time)>>);

impl Calendar {
    pub(super) fn format(&self, since_1970: Duration) -> Time {
        let seconds = since_1970.as_secs();
        let mut time = match self.0.get() {
            Some((cached, time)) if cached == seconds => time,
            _ => {
                let mut time = [b'0'; 30];
                // This fails only after the year 9999.
                let _ = write!(
                    &mut time[..],
                    "{}",
                    humantime::format_rfc3339_nanos(UNIX_EPOCH + since_1970)
                );
                self.0.set(Some((seconds, time)));
                time
            }
        };
        decimal(&mut time[20..29], since_1970.subsec_nanos());
        time
    }
}

/// The text that the events of one request share.
pub(super) struct Payload {
    text: Vec<u8>,
    /// Where the accessor belongs, and where the request begins.
    accessor_at: usize,
    request_at: usize,
}

impl Payload {
    /// `secret` is hidden wherever the request holds it.
    pub(super) fn new(
        id: u128,
        time: &Time,
        accessor: &str,
        request: &AuditedRequest<'_>,
        secret: &str,
    ) -> Self {
        let mut text = Vec::with_capacity(384 + request.endpoint.len());
        text.extend_from_slice(br#"","event_type":"audit","payload":{"id":""#);
        text.extend_from_slice(&uuid(id));
        text.extend_from_slice(match request.protocol {
            Protocol::Http => br#"","version":"1","type":"HTTPEvent","timestamp":""#,
            Protocol::Native => br#"","version":"1","type":"NativeEvent","timestamp":""#,
        });
        text.extend_from_slice(time);
        text.extend_from_slice(br#"","auth":{"accessor_id":"#);
        let accessor_at = text.len();
        string(&mut text, accessor, "");
        let mut payload = Self {
            request_at: text.len(),
            text,
            accessor_at,
        };
        payload.set_request(request, secret);
        payload
    }

    pub(super) fn set_accessor(&mut self, accessor: &str) {
        let request = self.text.split_off(self.request_at);
        self.text.truncate(self.accessor_at);
        string(&mut self.text, accessor, "");
        self.request_at = self.text.len();
        self.text.extend_from_slice(&request);
    }

    pub(super) fn set_request(&mut self, request: &AuditedRequest<'_>, secret: &str) {
        let text = &mut self.text;
        text.truncate(self.request_at);
        for (start, value) in [
            (r#"},"request":{"operation":"#, request.operation),
            (r#","endpoint":"#, request.endpoint),
            (r#","remote_addr":"#, request.remote_addr),
            (r#","user_agent":"#, request.user_agent),
            (r#","host":"#, request.host),
        ] {
            text.extend_from_slice(start.as_bytes());
            string(text, value, secret);
        }
        for (at, (name, value)) in request.params.iter().enumerate() {
            text.extend_from_slice(if at == 0 {
                br#","query_params":{"#
            } else {
                b","
            });
            string(text, name, secret);
            text.push(b':');
            string(text, value, secret);
        }
        text.extend_from_slice(if request.params.is_empty() {
            b"}"
        } else {
            b"}}"
        });
    }

    /// Appends the event of the request's start, or with a `status` that of its end.
    pub(super) fn append_event(&self, out: &mut Vec<u8>, time: &Time, status: Option<u16>) {
        out.extend_from_slice(br#"{"created_at":""#);
        out.extend_from_slice(time);
        out.extend_from_slice(&self.text);
        match status {
            None => out.extend_from_slice(b",\"stage\":\"OperationStart\"}}\n"),
            Some(status) => {
                let mut digits = [0; 3];
                decimal(&mut digits, status.into());
                out.extend_from_slice(br#","response":{"status":""#);
                out.extend_from_slice(&digits);
                out.extend_from_slice(b"\"},\"stage\":\"OperationComplete\"}}\n");
            }
        }
    }
}

/// Appends a JSON string, with `secret` hidden.
fn string(out: &mut Vec<u8>, text: &str, secret: &str) {
    let is_plain = |byte: u8| (byte >= b' ') & (byte != b'"') & (byte != b'\\');
    if secret.len() >= SECRET_BYTES_MIN && text.contains(secret) {
        string(out, &text.replace(secret, HIDDEN), "");
    } else if text.bytes().fold(true, |all, byte| all & is_plain(byte)) {
        out.push(b'"');
        out.extend_from_slice(text.as_bytes());
        out.push(b'"');
    } else {
        serde_json::to_writer(out, text).expect("a string into memory");
    }
}

/// Fills `digits` with the last digits of a number.
fn decimal(digits: &mut [u8], mut number: u32) {
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

fn uuid(mut id: u128) -> [u8; 36] {
    let mut text = *b"00000000-0000-0000-0000-000000000000";
    for digit in text.iter_mut().rev().filter(|it| **it != b'-') {
        *digit = b"0123456789abcdef"[id as usize % 16];
        id /= 16;
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn events_have_consuls_fields_and_users_text_stays_text() {
        let calendar = Calendar::default();
        let times = [
            (951_868_800, 5),
            (951_868_800, 120_000_000),
            (951_868_801, 0),
        ];
        let [began, same_second, ended] =
            times.map(|(s, ns)| calendar.format(Duration::new(s, ns)));
        assert_eq!(&same_second, b"2000-03-01T00:00:00.120000000Z");
        let request = AuditedRequest {
            operation: "PUT",
            endpoint: "/v1/kv/a\"}\n\\\u{1b}\u{e9}/the-secret",
            remote_addr: "10.0.0.1:7",
            user_agent: "curl",
            host: "h",
            params: &[
                ("cas".into(), "1".into()),
                ("dc".into(), "the-secret".into()),
            ],
            ..AuditedRequest::default()
        };
        let mut payload = Payload::new(0xab << 120 | 1, &began, "", &request, "the-secret");
        payload.set_accessor("a-1");
        let mut out = Vec::new();
        payload.append_event(&mut out, &began, None);
        payload.append_event(&mut out, &ended, Some(403));
        let lines = std::str::from_utf8(&out).unwrap().lines();
        let events: Vec<Value> = lines.map(|it| serde_json::from_str(it).unwrap()).collect();
        let start = json!({
            "created_at": "2000-03-01T00:00:00.000000005Z",
            "event_type": "audit",
            "payload": {
                "id": "ab000000-0000-0000-0000-000000000001",
                "version": "1",
                "type": "HTTPEvent",
                "timestamp": "2000-03-01T00:00:00.000000005Z",
                "auth": {"accessor_id": "a-1"},
                "request": {
                    "operation": "PUT",
                    "endpoint": "/v1/kv/a\"}\n\\\u{1b}\u{e9}/<hidden>",
                    "remote_addr": "10.0.0.1:7",
                    "user_agent": "curl",
                    "host": "h",
                    "query_params": {"cas": "1", "dc": "<hidden>"},
                },
                "stage": "OperationStart",
            },
        });
        let mut end = start.clone();
        end["created_at"] = json!("2000-03-01T00:00:01.000000000Z");
        end["payload"]["response"] = json!({"status": "403"});
        end["payload"]["stage"] = json!("OperationComplete");
        assert_eq!(events, [start, end]);
    }
}
