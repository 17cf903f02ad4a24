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
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use wire::limits::KEY_BYTES_MAX;

use super::{
    response::{self, Effect},
    text::{TEXT_BYTES_MAX, string},
};

/// Longest endpoint that is recorded whole, bytes. It holds any key, even one whose every byte is escaped.
const ENDPOINT_BYTES_MAX: usize = 3 * KEY_BYTES_MAX + 64;

/// Bytes of a start event apart from `auth` and `request`, rounded up.
pub(super) const FRAME_BYTES: usize = 256;

/// The protocol of a request.
#[derive(Clone, Copy, Debug, Default)]
pub enum Protocol {
    /// The HTTP API, also over a link.
    #[default]
    Http,
    /// The native protocol.
    Native,
    /// Neither: the event counts requests that were omitted.
    Summary,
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
    /// Whether it can change something although no ACL rule allows that, as a login does.
    pub needs_no_rule: bool,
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

/// The id with these halves. They are stored apart, because a `u128` needs an aligned allocation, which is slower.
pub(super) fn id_of([upper, lower]: [u64; 2]) -> u128 {
    u128::from(upper) << 64 | u128::from(lower)
}

/// The field `request`. Its `id` is that of the first event. `secret` is hidden in every text that a caller chooses.
pub(super) fn request_json(id: u128, request: &AuditedRequest<'_>, secret: &str) -> Arc<[u8]> {
    let mut text = Vec::with_capacity(256 + request.endpoint.len());
    text.extend_from_slice(br#"{"id":""#);
    text.extend_from_slice(&uuid(id));
    text.extend_from_slice(br#"","operation":"#);
    string(&mut text, request.operation, secret, TEXT_BYTES_MAX);
    text.extend_from_slice(br#","endpoint":"#);
    string(&mut text, request.endpoint, secret, ENDPOINT_BYTES_MAX);
    text.extend_from_slice(br#","remote_addr":"#);
    string(&mut text, request.remote_addr, "", TEXT_BYTES_MAX);
    text.extend_from_slice(br#","user_agent":"#);
    string(&mut text, request.user_agent, secret, TEXT_BYTES_MAX);
    text.extend_from_slice(br#","host":"#);
    string(&mut text, request.host, secret, TEXT_BYTES_MAX);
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
    text.into()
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
        out.reserve(FRAME_BYTES + self.auth.len() + self.request.len());
        // No loop over the parts: a copy of constant length needs no call.
        out.extend_from_slice(br#"{"created_at":""#);
        out.extend_from_slice(self.time);
        out.extend_from_slice(br#"","event_type":"audit","payload":{"id":""#);
        out.extend_from_slice(&uuid(self.id));
        out.extend_from_slice(br#"","version":"1","type":""#);
        match self.protocol {
            Protocol::Http => out.extend_from_slice(b"HTTPEvent"),
            Protocol::Native => out.extend_from_slice(b"NativeEvent"),
            Protocol::Summary => out.extend_from_slice(b"SummaryEvent"),
        }
        out.extend_from_slice(br#"","timestamp":""#);
        out.extend_from_slice(self.time);
        out.extend_from_slice(br#"","auth":"#);
        out.extend_from_slice(self.auth);
        out.extend_from_slice(br#","request":"#);
        out.extend_from_slice(self.request);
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

fn uuid(id: u128) -> [u8; 36] {
    // Without a table or a branch, so that the compiler computes all digits at once.
    let digit = |nibble: u8| nibble + if nibble < 10 { b'0' } else { b'a' - 10 };
    let bytes = id.to_be_bytes();
    let mut digits = [0; 32];
    for (at, byte) in bytes.iter().enumerate() {
        digits[2 * at] = digit(byte >> 4);
        digits[2 * at + 1] = digit(byte & 15);
    }
    let mut text = [b'-'; 36];
    text[..8].copy_from_slice(&digits[..8]);
    text[9..13].copy_from_slice(&digits[8..12]);
    text[14..18].copy_from_slice(&digits[12..16]);
    text[19..23].copy_from_slice(&digits[16..20]);
    text[24..].copy_from_slice(&digits[20..]);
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
    fn an_id_has_the_text_of_a_uuid() {
        let id = 0x0123_4567_89ab_cdef_f0e1_d2c3_b4a5_9687;
        assert_eq!(&uuid(id), b"01234567-89ab-cdef-f0e1-d2c3b4a59687");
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
