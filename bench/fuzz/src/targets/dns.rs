//! Fuzzes the DNS interface, on a catalog in which every name exists.
//!
//! `{mode, …}`: a whole message, or a record type and the text of a name. A response parses, fits its transport and
//! repeats the question. The case of a name changes no catalog read, and no name adds a segment or a parameter to one.

use std::{cell::RefCell, pin::Pin, rc::Rc, time::Duration};

use curia_dns::{Catalog, Document, Read, ReadError, Reading, Subject, fuzz};
use curia_gateway::auth::Principal;
use hickory_proto::op::{Message, MessageType, ResponseCode};
use serde_json::{Value, json};

use crate::feed::Feed;

/// A, NS, CNAME, SOA, PTR, TXT, AAAA, SRV, AXFR and ANY.
const TYPES: [u8; 10] = [1, 2, 5, 6, 12, 16, 28, 33, 252, 255];
const HEADER: [u8; 12] = [0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];

/// Notes the HTTP target of each read.
struct Recording(Rc<RefCell<Vec<String>>>);

impl Catalog for Recording {
    fn principal<'a>(
        &'a self,
        _: &'a str,
    ) -> Pin<Box<dyn Future<Output = Option<Principal>> + 'a>> {
        Box::pin(async { Some(Principal::ANYONE) })
    }

    fn read<'a>(&'a self, read: Read<'a>) -> Reading<'a> {
        Box::pin(async move {
            let target = fuzz::http_target(read).ok_or(ReadError::NotFound)?;
            let uri: http::Uri = target.parse().expect("a valid target");
            let segments = uri.path().split('/').count();
            let pairs = Vec::from_iter(uri.query().unwrap_or_default().split_terminator('&'));
            let is_known = |pair: &&str| {
                let name = pair.split_once('=').map(|(name, _)| name);
                matches!(name, Some("dc" | "filter" | "tag" | "stale"))
            };
            assert!(segments <= 5 && pairs.iter().all(is_known), "{target}");
            self.0.borrow_mut().push(target);
            let json = result(read.subject).to_string().into();
            Ok(Document::of_text(json, Duration::ZERO))
        })
    }
}

fn result(subject: Subject<'_>) -> Value {
    let node = |name: &str, at: &str| json!({"Node": name, "Address": at, "Meta": {"k": name}});
    // Nodes are named after the question, so that its bytes reach the records.
    let instances = |name: &str| -> Value {
        let addresses = [
            "192.0.2.1",
            "2001:db8::1",
            "other.node.consul",
            "example.com",
        ];
        let instance = |at| json!({"Node": node(name, at), "Service": {"Port": 80}});
        addresses.into_iter().map(instance).collect()
    };
    match subject {
        Subject::Instances { service, .. } => instances(service),
        Subject::Node(name) => json!({"Node": node(name, "192.0.2.1")}),
        Subject::NodesAt(ip) => json!([node("n", &ip.to_string())]),
        Subject::ServicesAt(_) => json!({}),
        Subject::InstancesAt(..) => json!([]),
        Subject::Query { name, .. } => {
            json!({"Service": name, "Nodes": instances(name), "Datacenter": "dc1", "DNS": {}})
        }
    }
}

/// Asks.
pub fn run(data: &[u8]) {
    let mut feed = Feed::new(data);
    let (mode, kind) = (feed.byte(), feed.pick(&TYPES));
    let (is_tcp, rest) = (mode & 1 == 1, feed.rest());
    if mode & 2 == 0 {
        exchange(rest, is_tcp);
        return;
    }
    let [lower, upper] = [rest.to_ascii_lowercase(), rest.to_ascii_uppercase()]
        .map(|name| exchange(&question(&name, kind), is_tcp));
    assert_eq!(lower, upper);
}

fn question(name: &[u8], kind: u8) -> Vec<u8> {
    let mut message = HEADER.to_vec();
    for label in name.split(|byte| *byte == b'.').filter(|it| !it.is_empty()) {
        let label = &label[..label.len().min(63)];
        message.push(label.len() as u8);
        message.extend(label);
    }
    message.extend([0, 0, kind, 0, 1]);
    message
}

/// The response's code, and the reads behind it in sorted order.
fn exchange(message: &[u8], is_tcp: bool) -> Option<(ResponseCode, Vec<String>)> {
    let reads = Rc::default();
    let bytes = fuzz::respond(Box::new(Recording(Rc::clone(&reads))), message, is_tcp);
    let is_query = message.len() >= HEADER.len() && message[2] & 0x80 == 0;
    assert_eq!(bytes.is_some(), is_query, "only a query gets a response");
    let bytes = bytes?;
    let response = Message::from_vec(&bytes).expect("a response parses");
    assert_eq!(response.message_type, MessageType::Response);
    assert_eq!(bytes[..2], message[..2]);
    if let Ok(request) = Message::from_vec(message) {
        let offered = request.edns.as_ref().map_or(0, |edns| edns.max_payload());
        assert!(is_tcp || bytes.len() <= usize::from(offered.max(512)));
        let is_rejected = matches!(
            response.response_code,
            ResponseCode::FormErr | ResponseCode::NotImp
        );
        assert!(is_rejected || response.queries == request.queries);
    }
    let mut reads = reads.take();
    reads.sort();
    Some((response.response_code, reads))
}
