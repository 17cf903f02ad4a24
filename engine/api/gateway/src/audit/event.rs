//! Renders audit events in Consul's format, one JSON object per line.
//!
//! ```text
//! {"created_at":…,"event_type":"audit","payload":{"id":…,"version":"1","type":"HTTPEvent","timestamp":…,
//!  "auth":{"accessor_id":…,"description":…,"create_time":…},
//!  "request":{"id":…,"operation":…,"endpoint":…,"remote_addr":…,"user_agent":…,"host":…,"query_params":{…}},
//!  "objects":[…],"response":{"status":"200","outcome":"applied","index":7},"stage":"OperationComplete"}}
//! ```
//!
//! Both events of a request share `auth` and `request`, so those are rendered once.

use std::{
    borrow::Cow,
    cell::Cell,
    io::Write,
    time::{Duration, UNIX_EPOCH},
};

use wire::limits::KEY_BYTES_MAX;

use super::{
    response::{self, Effect},
    text::{TEXT_BYTES_MAX, string},
};

/// Longest endpoint that is recorded whole, bytes. It holds any key, even one whose every byte is escaped.
const ENDPOINT_BYTES_MAX: usize = 3 * KEY_BYTES_MAX + 64;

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
    /// Whether it renews a session.
    pub is_renewal: bool,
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

/// The field `request`. Its `id` is that of the first event. `secret` is hidden in every text that a caller chooses.
pub(super) fn request_json(id: u128, request: &AuditedRequest<'_>, secret: &str) -> Vec<u8> {
    let mut text = Vec::with_capacity(256 + request.endpoint.len());
    text.extend_from_slice(br#"{"id":""#);
    text.extend_from_slice(&uuid(id));
    for (start, value, secret, bytes_max) in [
        (
            r#"","operation":"#,
            request.operation,
            secret,
            TEXT_BYTES_MAX,
        ),
        (
            r#","endpoint":"#,
            request.endpoint,
            secret,
            ENDPOINT_BYTES_MAX,
        ),
        (
            r#","remote_addr":"#,
            request.remote_addr,
            "",
            TEXT_BYTES_MAX,
        ),
        (
            r#","user_agent":"#,
            request.user_agent,
            secret,
            TEXT_BYTES_MAX,
        ),
        (r#","host":"#, request.host, secret, TEXT_BYTES_MAX),
    ] {
        text.extend_from_slice(start.as_bytes());
        string(&mut text, value, secret, bytes_max);
    }
    for (at, (name, value)) in request.params.iter().enumerate() {
        text.extend_from_slice(if at == 0 {
            br#","query_params":{"#
        } else {
            b","
        });
        string(&mut text, name, secret, TEXT_BYTES_MAX);
        text.push(b':');
        string(&mut text, value, secret, TEXT_BYTES_MAX);
    }
    text.extend_from_slice(if request.params.is_empty() {
        b"}"
    } else {
        b"}}"
    });
    text
}

/// One event. Its byte strings are JSON.
pub(super) struct Event<'e> {
    pub(super) id: u128,
    pub(super) protocol: Protocol,
    pub(super) time: &'e Time,
    pub(super) auth: &'e [u8],
    pub(super) request: &'e [u8],
    /// At the end of a request: the fields about its objects, each after a comma, its status and its effect.
    pub(super) end: Option<(&'e [u8], u16, Effect)>,
}

impl Event<'_> {
    pub(super) fn append_to(&self, out: &mut Vec<u8>) {
        let kind: &[u8] = match self.protocol {
            Protocol::Http => br#"","version":"1","type":"HTTPEvent","timestamp":""#,
            Protocol::Native => br#"","version":"1","type":"NativeEvent","timestamp":""#,
        };
        let parts: [&[u8]; 10] = [
            br#"{"created_at":""#,
            self.time,
            br#"","event_type":"audit","payload":{"id":""#,
            &uuid(self.id),
            kind,
            self.time,
            br#"","auth":"#,
            self.auth,
            br#","request":"#,
            self.request,
        ];
        for part in parts {
            out.extend_from_slice(part);
        }
        match self.end {
            None => out.extend_from_slice(b",\"stage\":\"OperationStart\"}}\n"),
            Some((objects, status, effect)) => {
                out.extend_from_slice(objects);
                out.extend_from_slice(br#","response":"#);
                response::append(out, status, effect);
                out.extend_from_slice(b",\"stage\":\"OperationComplete\"}}\n");
            }
        }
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
        let id = 0xab << 120 | 1;
        let mut event = Event {
            id,
            protocol: Protocol::Http,
            time: &began,
            auth: br#"{"accessor_id":"a-1"}"#,
            request: &request_json(id, &request, "the-secret"),
            end: None,
        };
        let mut out = Vec::new();
        event.append_to(&mut out);
        (event.id, event.time, event.end) = (id + 1, &ended, Some((&[][..], 403, Effect::Read)));
        event.append_to(&mut out);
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
                    "id": "ab000000-0000-0000-0000-000000000001",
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
        end["payload"]["timestamp"] = json!("2000-03-01T00:00:01.000000000Z");
        end["payload"]["id"] = json!("ab000000-0000-0000-0000-000000000002");
        end["payload"]["response"] = json!({"status": "403"});
        end["payload"]["stage"] = json!("OperationComplete");
        assert_eq!(events, [start, end]);
    }

    #[test]
    fn an_endpoint_is_cut_at_endpoint_bytes_max_and_the_address_is_never_hidden() {
        let longest = "k".repeat(ENDPOINT_BYTES_MAX);
        let request = AuditedRequest {
            endpoint: &format!("{longest}k"),
            remote_addr: "127.0.0.1:7",
            ..AuditedRequest::default()
        };
        let json: Value = serde_json::from_slice(&request_json(0, &request, "127.0.0.1")).unwrap();
        assert_eq!(json["endpoint"], longest + "<cut>");
        assert_eq!(json["remote_addr"], "127.0.0.1:7");
    }
}
