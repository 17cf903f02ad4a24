//! Tests of the resolver and the service on a fake catalog.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    io::Read as _,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    rc::Rc,
    sync::mpsc,
    time::Duration,
};

use curia_config::dns::DnsOptions;
use curia_link::lists::Lists;
use curia_query::shared::Version;
use curia_registry::tokens::Tokens;
use curia_runtime::timer::sleep;
use futures_lite::future::poll_once;
use hickory_proto::{
    op::{Edns, Message, Query, ResponseCode},
    rr::{Name, RecordType},
};
use proptest::prelude::*;
use serde_json::{Value, json};

use crate::{
    DnsService, Listener, Sources,
    cache::{FALLBACK_UNUSED_MAX, SWEEP_INTERVAL},
    catalog::{Catalog, Document, Read, ReadError, Reading},
    datagrams::DATAGRAM_BYTES_MAX,
    instances::of_service,
    records::{NAME_SERVERS_MAX, Records},
    recursor::RECURSIONS_MAX,
    request::{Request, Transport},
    resolver::{
        ALIAS_DEPTH_MAX, ALIASES_MAX, CACHE_REFRESH, DRAWN_INSTANCES_MAX, POINTER_SERVICES_MAX,
        Resolver,
    },
    service::{CONNECTIONS_MAX, REQUESTS_MAX},
};

const WEB: &str = "web.service.consul.";
const TIMEOUT: Duration = Duration::from_secs(60);

/// Answers each read by its HTTP target, and holds back one about the service `slow`.
#[derive(Clone)]
struct Fake {
    result: Rc<dyn Fn(&str) -> Value>,
    error: Rc<RefCell<Option<ReadError>>>,
    last_contact: Rc<Cell<Duration>>,
    reads: Rc<RefCell<Vec<String>>>,
    lists: Rc<Lists>,
}

impl Catalog for Fake {
    fn is_reachable(&self) -> bool {
        self.error.borrow().is_none()
    }

    fn principal<'a>(&'a self, _: &'a str) -> crate::catalog::Resolving<'a> {
        Box::pin(async { Some(curia_gateway::auth::Principal::ANYONE) })
    }

    fn read<'a>(&'a self, read: Read<'a>) -> Reading<'a> {
        Box::pin(async move {
            let target = read.http_target()?;
            self.reads.borrow_mut().push(target.clone());
            if target.contains("/slow") {
                sleep(TIMEOUT).await;
            }
            let mut result = (self.result)(&target);
            if result == "too large" {
                return Err(ReadError::TooLarge(String::new()));
            }
            let version = result["Version"].as_str().and_then(Version::parse);
            if version
                .as_ref()
                .is_some_and(|it| Some(it.digest) == read.known)
            {
                result = Value::Null;
            }
            let document = Document {
                version,
                ..Document::of_text(result.to_string().into(), self.last_contact.get())
            };
            self.error.borrow().clone().map_or(Ok(document), Err)
        })
    }
}

impl Fake {
    fn new(result: impl Fn(&str) -> Value + 'static) -> Self {
        Self {
            result: Rc::new(result),
            error: Rc::default(),
            last_contact: Rc::default(),
            reads: Rc::default(),
            lists: Rc::default(),
        }
    }

    /// Every service has so many instances, each on its own node.
    fn with_instances(count: u32) -> Self {
        let address = |number| Ipv4Addr::from_bits(0x0a00_0000 + number).to_string();
        let all: Value = (0..count).map(|it| instance(it, &address(it))).collect();
        Self::new(move |_| all.clone())
    }

    fn sources(&self) -> Sources {
        Sources {
            catalog: Box::new(self.clone()),
            lists: Rc::clone(&self.lists),
            tokens: Tokens::of(Default::default()),
            datacenter: "dc1".into(),
            meter: Default::default(),
        }
    }

    fn resolver(&self, change: impl FnOnce(&mut DnsOptions)) -> Resolver {
        let mut options = DnsOptions::default();
        change(&mut options);
        Resolver::new(self.sources(), options)
    }
}

fn instance(number: u32, address: &str) -> Value {
    json!({
        "Node": {"Node": format!("n{number}"), "Address": address, "Meta": {"rack": "r1"}},
        "Service": {"Port": 80},
    })
}

fn on_executor(test: impl AsyncFnOnce() + Send + 'static) {
    let executor = curia_runtime::executor::spawn_thread(move || test());
    executor.join().unwrap();
}

fn question(name: &str, kind: RecordType, edns_bytes: Option<u16>) -> Vec<u8> {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    if let Some(bytes) = edns_bytes {
        let mut edns = Edns::new();
        edns.set_max_payload(bytes);
        message.set_edns(edns);
    }
    message.to_vec().unwrap()
}

/// The response, which must parse and respect the request's size limit.
async fn respond(resolver: &Resolver, message: &[u8], transport: Transport) -> Option<Message> {
    let request = Request::parse(message, Ipv4Addr::LOCALHOST.into(), transport).ok()?;
    let (route, bytes_max) = (resolver.route(&request), request.response_bytes_max());
    let response = resolver.respond(&route, &[request]).await.remove(0);
    assert!(response.len() <= bytes_max, "{} bytes", response.len());
    Some(Message::from_vec(&response).unwrap())
}

async fn ask(resolver: &Resolver, name: &str, kind: RecordType) -> Message {
    let response = respond(resolver, &question(name, kind, None), Transport::Tcp).await;
    response.unwrap()
}

#[test]
fn responses_are_filled_with_whole_instances_up_to_the_size_limit() {
    on_executor(async || {
        let fake = Fake::with_instances(1500);
        for (truncates, uncompressed) in [(false, false), (true, true)] {
            let resolver = fake.resolver(|options| {
                (options.enable_truncate, options.disable_compression) = (truncates, uncompressed);
            });
            for (transport, edns_bytes, at_least) in [
                (Transport::Udp, None, 3),
                (Transport::Udp, Some(1232), 10),
                (Transport::Udp, Some(u16::MAX), 600),
                (Transport::Tcp, None, 600),
            ] {
                let message = question(WEB, RecordType::SRV, edns_bytes);
                let response = respond(&resolver, &message, transport).await.unwrap();
                assert_eq!(response.truncation, truncates);
                assert!((at_least..at_least * 3).contains(&response.answers.len()));
                for (srv, address) in response.answers.iter().zip(&response.additionals) {
                    assert_eq!(srv.data.to_string(), format!("1 1 80 {}", address.name));
                }
                assert!(response.additionals.len() >= response.answers.len());
            }
        }
        let resolver = fake.resolver(|it| (it.addresses_max, it.enable_truncate) = (5, true));
        let response = ask(&resolver, WEB, RecordType::A).await;
        assert_eq!((response.answers.len(), response.truncation), (5, false));
        let servers = ask(&resolver, "consul.", RecordType::NS).await;
        assert_eq!(servers.answers.len(), NAME_SERVERS_MAX);
    });
}

#[test]
fn a_cached_answer_comes_in_every_order_and_each_lookup_reads() {
    on_executor(async || {
        let fake = Fake::with_instances(3);
        let resolver = fake.resolver(|_| {});
        let mut orders = BTreeSet::new();
        for _ in 0..300 {
            let answers = ask(&resolver, WEB, RecordType::A).await.answers;
            orders.insert(Vec::from_iter(answers.iter().map(|it| it.data.to_string())));
        }
        assert_eq!((orders.len(), fake.reads.borrow().len()), (6, 300));
    });
}

fn execution(instances: u32, ttl: &str, version: &str) -> Value {
    let nodes: Value = (0..instances)
        .map(|it| instance(it, &format!("10.0.0.{it}")))
        .collect();
    json!({"Service": "web", "Nodes": nodes, "DNS": {"TTL": ttl}, "Datacenter": "dc1", "Version": version})
}

#[test]
fn a_cached_execution_is_drawn_for_each_response_within_its_tiers() {
    on_executor(async || {
        let result = Rc::new(RefCell::new(Value::Null));
        let shown = Rc::clone(&result);
        let resolver =
            Fake::new(move |_| shown.borrow().clone()).resolver(|it| it.use_cache = true);
        let message = question("q.query.consul.", RecordType::A, None);
        for (ttl_s, version, expected) in [
            (1, "a,1,6", [1, 5, 5]),
            (2, "b,2,6", [2, 2, 4]),
            (2, "", [1; 3]),
        ] {
            result.replace(execution(6, &format!("{ttl_s}s"), version));
            let mut places = [(); 3].map(|()| BTreeSet::new());
            for _ in 0..200 {
                let response = respond(&resolver, &message, Transport::Udp).await.unwrap();
                for (place, record) in places.iter_mut().zip(response.answers) {
                    assert_eq!(record.ttl, ttl_s);
                    place.insert(record.data.to_string());
                }
            }
            assert!(places[0].contains("10.0.0.0"));
            assert_eq!(places.map(|place| place.len()), expected);
        }
    });
}

#[test]
fn an_execution_that_is_too_large_is_asked_for_drawn_instances_max() {
    on_executor(async || {
        let fake =
            Fake::new(
                |target| match target.contains(&format!("limit={DRAWN_INSTANCES_MAX}")) {
                    true => execution(2, "", ""),
                    false => "too large".into(),
                },
            );
        let response = ask(&fake.resolver(|_| {}), "q.query.consul.", RecordType::A).await;
        assert_eq!(response.answers.len(), 2);
    });
}

#[test]
fn a_new_answer_shares_the_records_of_unchanged_rows() {
    on_executor(async || {
        let (name, options) = (Name::from_ascii(WEB).unwrap(), DnsOptions::default());
        let records = Records {
            name: &name,
            kind: RecordType::A,
            domain: &name,
            datacenter: "dc1",
            options: &options,
        };
        let text = |address| {
            let rows = json!([instance(0, "10.0.0.1"), instance(1, address)]);
            bytes::Bytes::from(format!("{rows:#}")).into()
        };
        let none = Default::default();
        let (old, known) = of_service(records, "web", None, text("10.0.0.2"), &none)
            .await
            .unwrap();
        let (new, members) = of_service(records, "web", None, text("10.0.0.3"), &known)
            .await
            .unwrap();
        let is_shared = [0, 1].map(|at| Rc::ptr_eq(&old.groups[at], &new.groups[at]));
        assert_eq!((is_shared, members.len()), ([true, false], 2));
        for tag in ["missing", "10.0"] {
            let tagged = of_service(records, "web", Some(tag), text("10.0.0.2"), &none);
            assert!(
                tagged.await.unwrap().1.is_empty(),
                "rows without the tag are not kept"
            );
        }
    });
}

#[test]
fn a_result_beyond_max_stale_is_read_again_at_the_leader() {
    on_executor(async || {
        let fake = Fake::with_instances(1);
        let (stale, fresh) = ("/v1/health/service/web?stale=", "/v1/health/service/web?");
        for (allow_stale, last_contact_s, reads) in [
            (true, 5, &[stale][..]),
            (true, 6, &[stale, fresh]),
            (false, 0, &[fresh]),
        ] {
            let max_stale = Duration::from_secs(5);
            let resolver =
                fake.resolver(|it| (it.allow_stale, it.max_stale) = (allow_stale, max_stale));
            fake.last_contact.set(Duration::from_secs(last_contact_s));
            ask(&resolver, WEB, RecordType::A).await;
            assert_eq!(fake.reads.take(), reads);
        }
    });
}

#[test]
fn use_cache_outlasts_an_outage_but_not_its_max_age_or_a_denial() {
    on_executor(async || {
        let fake = Fake::with_instances(1);
        let cached = fake.resolver(|it| it.use_cache = true);
        let aged =
            fake.resolver(|it| (it.use_cache, it.cache_max_age) = (true, Some(CACHE_REFRESH)));
        let uncached = fake.resolver(|_| {});
        let code = async |resolver| ask(resolver, WEB, RecordType::A).await.response_code;
        for resolver in [&cached, &aged, &uncached] {
            assert_eq!(code(resolver).await, ResponseCode::NoError);
        }
        let other = async || ask(&cached, "db.service.consul.", RecordType::A).await;
        assert_eq!(other().await.response_code, ResponseCode::NoError);
        sleep(CACHE_REFRESH).await;
        fake.error
            .replace(Some(ReadError::Failed("no leader".into())));
        assert_eq!(code(&cached).await, ResponseCode::NoError);
        assert_eq!(code(&aged).await, ResponseCode::ServFail);
        assert_eq!(code(&uncached).await, ResponseCode::ServFail);
        fake.error
            .replace(Some(ReadError::Denied("no token".into())));
        assert_eq!(code(&cached).await, ResponseCode::ServFail);
        fake.error
            .replace(Some(ReadError::Failed("no leader".into())));
        assert_eq!(code(&cached).await, ResponseCode::ServFail);
        assert_eq!(other().await.response_code, ResponseCode::ServFail);
    });
}

#[test]
fn in_an_outage_the_latest_result_of_a_service_answers_every_question_about_it() {
    on_executor(async || {
        let result = Rc::new(RefCell::new(json!([instance(0, "10.0.0.1")])));
        let shown = Rc::clone(&result);
        let fake = Fake::new(move |_| shown.borrow().clone());
        let resolver = fake.resolver(|it| it.use_cache = true);
        ask(&resolver, WEB, RecordType::SRV).await;
        ask(&resolver, "gone.service.consul.", RecordType::A).await;
        result.replace(json!([]));
        ask(&resolver, "gone.service.consul.", RecordType::AAAA).await;
        let mut tagged = instance(1, "fd00::1");
        tagged["Service"]["Tags"] = json!(["v6"]);
        result.replace(json!([instance(0, "10.0.0.1"), tagged]));
        ask(&resolver, WEB, RecordType::A).await;
        sleep(CACHE_REFRESH).await;
        fake.error
            .replace(Some(ReadError::Failed("no server".into())));
        for (name, kind, expected) in [
            (WEB, RecordType::AAAA, Ok(1)),
            (WEB, RecordType::SRV, Ok(2)),
            ("web.service.dc1.consul.", RecordType::A, Ok(1)),
            ("_web._v6.service.consul.", RecordType::SRV, Ok(1)),
            (
                "v4.web.service.consul.",
                RecordType::A,
                Err(ResponseCode::NXDomain),
            ),
            (
                "web.service.dc2.consul.",
                RecordType::A,
                Err(ResponseCode::ServFail),
            ),
            (
                "web.connect.consul.",
                RecordType::A,
                Err(ResponseCode::ServFail),
            ),
            (
                "gone.service.consul.",
                RecordType::SRV,
                Err(ResponseCode::ServFail),
            ),
        ] {
            let response = ask(&resolver, name, kind).await;
            let found = match response.response_code {
                ResponseCode::NoError => Ok(response.answers.len()),
                code => Err(code),
            };
            assert_eq!(found, expected, "{name} {kind}");
        }
    });
}

#[test]
fn an_outage_does_not_bring_back_a_name_that_was_seen_to_be_gone() {
    on_executor(async || {
        let mut tagged = instance(0, "10.0.0.1");
        tagged["Service"]["Tags"] = json!(["V1"]);
        let is_gone = Rc::new(Cell::new(false));
        let shown = Rc::clone(&is_gone);
        let fake = Fake::new(
            move |target| match (target.contains("/node/"), shown.get()) {
                (true, true) => Value::Null,
                (true, false) => json!({"Node": tagged["Node"], "Services": {}}),
                (false, true) => json!([]),
                (false, false) => json!([tagged]),
            },
        );
        let resolver = fake.resolver(|it| it.use_cache = true);
        let is_found = async |name: &str, kind| {
            let response = ask(&resolver, &format!("{name}.consul."), kind).await;
            !response.answers.is_empty()
        };
        // The name that is found, the one that is then gone, and whether the first outlasts that.
        let cases = [
            ("a.service", "a.service", false),
            ("v1.b.service", "b.service.dc1", false),
            ("c.service", "v2.c.service", false),
            ("d.connect", "d.connect", false),
            ("n0.node", "n0.node", false),
            ("v1.e.service.dc2", "e.service.dc2", false),
            ("v1.f.service.dc2", "v1.f.service.dc2", false),
            ("g.service.dc2", "v1.g.service.dc2", true),
            ("v1.h.service.dc2", "v2.h.service.dc2", true),
            ("i.service", "i.service.dc2", true),
        ];
        for (found, gone, _) in cases {
            is_gone.set(false);
            assert!(is_found(found, RecordType::A).await, "{found}");
            is_gone.set(true);
            assert!(!is_found(gone, RecordType::ANY).await, "{gone}");
        }
        sleep(CACHE_REFRESH).await;
        fake.error
            .replace(Some(ReadError::Failed("no server".into())));
        // Twice, because a failed lookup must not erase the removal.
        for (found, gone, outlasts) in cases.repeat(2) {
            assert_eq!(is_found(found, RecordType::A).await, outlasts, "{found}");
            assert!(!is_found(gone, RecordType::A).await, "{gone}");
        }
    });
}

#[test]
fn an_outage_needs_no_cached_answer_and_other_tags_keep_no_further_result() {
    on_executor(async || {
        let fake = Fake::with_instances(2);
        let resolver = fake.resolver(|it| it.use_cache = true);
        ask(&resolver, "unknown.web.service.consul.", RecordType::A).await;
        assert_eq!(fake.reads.take(), ["/v1/health/service/web?stale="]);
        fake.error
            .replace(Some(ReadError::Failed("no server".into())));
        let without_answers = fake.resolver(|it| it.use_cache = true);
        assert_eq!(
            ask(&without_answers, WEB, RecordType::A)
                .await
                .answers
                .len(),
            2
        );
    });
}

#[test]
fn an_unused_answer_expires_only_while_the_catalog_is_reachable() {
    on_executor(async || {
        let fake = Fake::with_instances(1);
        let resolver = fake.resolver(|it| it.use_cache = true);
        ask(&resolver, WEB, RecordType::A).await;
        let outage = Some(ReadError::Failed("no server".into()));
        let sweeps_max = FALLBACK_UNUSED_MAX.as_secs() / SWEEP_INTERVAL.as_secs();
        for (error, sweeps, code) in [
            (outage.clone(), sweeps_max + 1, ResponseCode::NoError),
            (None, sweeps_max, ResponseCode::NoError),
            (None, sweeps_max + 1, ResponseCode::ServFail),
        ] {
            fake.error.replace(error);
            for _ in 0..sweeps {
                resolver.sweep();
                let of_lists = SWEEP_INTERVAL.as_secs() / curia_budget::SWEEP_INTERVAL.as_secs();
                (0..of_lists).for_each(|_| fake.lists.sweep(fake.is_reachable(), |_| false));
            }
            fake.error.replace(outage.clone());
            assert_eq!(ask(&resolver, WEB, RecordType::A).await.response_code, code);
        }
    });
}

#[test]
fn a_denied_token_loses_the_cached_answers_of_all_names() {
    on_executor(async || {
        let fake = Fake::with_instances(1);
        let resolver = fake.resolver(|it| it.use_cache = true);
        let code = async |name| ask(&resolver, name, RecordType::A).await.response_code;
        assert_eq!(code(WEB).await, ResponseCode::NoError);
        fake.error
            .replace(Some(ReadError::Denied("no token".into())));
        assert_eq!(code("db.service.consul.").await, ResponseCode::ServFail);
        fake.error
            .replace(Some(ReadError::Failed("no server".into())));
        assert_eq!(code(WEB).await, ResponseCode::ServFail);
    });
}

#[test]
fn an_alias_has_as_many_addresses_as_fit() {
    on_executor(async || {
        let host = format!("{}.service.consul", "h".repeat(46));
        for (count, uncompressed, fitting) in [(6, false, 6), (40, false, 25), (6, true, 4)] {
            let host = host.clone();
            let fake = Fake::new(move |target| match target.contains("/web") {
                true => json!([instance(0, &host)]),
                false => (0..count)
                    .map(|it| instance(it, &format!("10.0.0.{it}")))
                    .collect(),
            });
            let resolver = fake.resolver(|options| {
                (options.enable_truncate, options.disable_compression) = (true, uncompressed);
                options.node_meta_txt = false;
            });
            let udp =
                async |kind| respond(&resolver, &question(WEB, kind, None), Transport::Udp).await;
            let response = udp(RecordType::A).await.unwrap();
            let (alias, addresses) = response.answers.split_first().unwrap();
            assert_eq!(
                (addresses.len(), response.truncation),
                (fitting, fitting < count as usize)
            );
            assert!(
                addresses
                    .iter()
                    .all(|it| it.name.to_string() == alias.data.to_string())
            );
            let response = udp(RecordType::SRV).await.unwrap();
            assert!(response.answers.len() == 1 && response.additionals.len() >= fitting - 1);
        }
    });
}

#[test]
fn pointer_services_max_is_reached_and_every_negative_answer_has_a_soa() {
    on_executor(async || {
        let fake = Fake::new(|target| match target {
            _ if target.contains("/catalog/services") => (0..=POINTER_SERVICES_MAX)
                .map(|it| (format!("s{it}"), json!([])))
                .collect(),
            _ if target.contains("/catalog/nodes") => json!([{"Node": "n", "Address": "10.0.0.1"}]),
            _ => json!([]),
        });
        let resolver = fake.resolver(|_| {});
        for (name, kind, code, reads) in [
            (
                "2.0.0.10.in-addr.arpa.",
                RecordType::PTR,
                ResponseCode::NXDomain,
                2 + POINTER_SERVICES_MAX,
            ),
            (
                "1.0.0.10.in-addr.arpa.",
                RecordType::A,
                ResponseCode::NoError,
                1,
            ),
            (
                "10.in-addr.arpa.",
                RecordType::PTR,
                ResponseCode::NXDomain,
                0,
            ),
            (WEB, RecordType::A, ResponseCode::NXDomain, 1),
            (
                "0a000001.addr.consul.",
                RecordType::AAAA,
                ResponseCode::NoError,
                0,
            ),
        ] {
            let response = ask(&resolver, name, kind).await;
            let authorities =
                Vec::from_iter(response.authorities.iter().map(|it| it.record_type()));
            assert_eq!(
                (response.response_code, response.answers.len()),
                (code, 0),
                "{name}"
            );
            assert_eq!(
                (authorities, fake.reads.take().len()),
                (vec![RecordType::SOA], reads),
                "{name}"
            );
        }
    });
}

#[test]
fn aliases_max_and_alias_depth_max_are_reached() {
    on_executor(async || {
        let fake = Fake::new(|target| match target {
            _ if target.contains("/ping") => json!([instance(0, "pong.service.consul")]),
            _ if target.contains("/pong") => json!([instance(0, "ping.service.consul")]),
            _ => (0..20)
                .map(|it| instance(it, &format!("{it:08x}.addr.consul")))
                .collect(),
        });
        let resolver =
            fake.resolver(|it| (it.node_meta_txt, it.recursor_timeout) = (false, TIMEOUT));
        let endless = ask(&resolver, "ping.service.consul.", RecordType::A).await;
        assert_eq!(endless.answers.len(), 1 + ALIAS_DEPTH_MAX);
        let many = ask(&resolver, WEB, RecordType::SRV).await;
        assert_eq!(
            (many.answers.len(), many.additionals.len()),
            (20, ALIASES_MAX)
        );
        let one = ask(&resolver, WEB, RecordType::A).await.answers;
        let kinds = Vec::from_iter(one.iter().map(|record| record.record_type()));
        assert_eq!(kinds, [RecordType::CNAME, RecordType::A]);
    });
}

#[test]
fn recursions_max_is_reached_and_local_names_are_still_answered() {
    if curia_testkit::skip::lacks_descriptors() {
        return;
    }
    on_executor(async || {
        let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
        let recursors = vec![silent.local_addr().unwrap()];
        let resolver = Fake::with_instances(1)
            .resolver(|it| (it.recursors, it.recursor_timeout) = (recursors, TIMEOUT));
        let mut waiting = Vec::new();
        for _ in 0..RECURSIONS_MAX {
            let mut asking = Box::pin(ask(&resolver, "example.test.", RecordType::A));
            assert!(poll_once(&mut asking).await.is_none());
            waiting.push(asking);
        }
        let refused = poll_once(ask(&resolver, "example.test.", RecordType::A)).await;
        assert_eq!(refused.unwrap().response_code, ResponseCode::ServFail);
        assert_eq!(ask(&resolver, WEB, RecordType::A).await.answers.len(), 1);
    });
}

/// Runs `client` against a service on `ip`.
fn with_service(ip: &'static str, client: impl FnOnce(u16)) {
    let (sender, receiver) = mpsc::channel();
    let (running, stopped) = mpsc::channel::<()>();
    let serving = std::thread::spawn(move || {
        on_executor(async move || {
            let (port, listener) = std::iter::repeat_with(|| TcpListener::bind((ip, 0)).unwrap())
                .find_map(|tcp| Some((tcp.local_addr().ok()?.port(), Listener::beside(&tcp).ok()?)))
                .unwrap();
            let sources = Fake::with_instances(1).sources();
            DnsService::start(vec![listener], sources, DnsOptions::default()).unwrap();
            sender.send(port).unwrap();
            while stopped.try_recv() == Err(mpsc::TryRecvError::Empty) {
                sleep(Duration::from_millis(10)).await;
            }
        });
    });
    client(receiver.recv().unwrap());
    drop(running);
    serving.join().unwrap();
}

fn udp_client(server: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.connect(server).unwrap();
    socket
}

fn exchange(socket: &UdpSocket, message: &[u8]) -> ResponseCode {
    socket.send(message).unwrap();
    let mut response = [0; 512];
    let length = socket.recv(&mut response).unwrap();
    assert_eq!(response[..2], message[..2]);
    Message::from_vec(&response[..length])
        .unwrap()
        .response_code
}

#[test]
fn requests_max_and_connections_max_are_reached() {
    if curia_testkit::skip::lacks_descriptors() {
        return;
    }
    with_service("127.0.0.1", |port| {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let socket = udp_client(address);
        let [slow, web] = ["slow.service.consul.", WEB].map(|it| question(it, RecordType::A, None));
        for waiting in 1..REQUESTS_MAX {
            socket.send(&slow).unwrap();
            if waiting % 64 == 63 {
                assert_eq!(exchange(&socket, &web), ResponseCode::NoError);
            }
        }
        socket.send(&slow).unwrap();
        assert_eq!(exchange(&socket, &web), ResponseCode::ServFail);

        let connect = |_| TcpStream::connect(address).unwrap();
        let mut connections: Vec<TcpStream> = (0..=CONNECTIONS_MAX).map(connect).collect();
        assert_eq!(connections.pop().unwrap().read(&mut [0]).unwrap(), 0);
        let last = connections.last_mut().unwrap();
        last.set_nonblocking(true).unwrap();
        assert!(last.read(&mut [0]).is_err(), "it is still open");
    });
}

#[test]
fn a_wildcard_socket_responds_from_the_address_that_was_asked_and_rejects_bad_requests() {
    let has_ipv6 = TcpListener::bind("[::]:0").is_ok();
    for wildcard in ["0.0.0.0", if has_ipv6 { "::" } else { "0.0.0.0" }] {
        with_service(wildcard, |port| {
            // A connected socket discards datagrams from other addresses.
            let socket = udp_client(([127, 0, 0, 9], port).into());
            let valid = question(WEB, RecordType::A, Some(1232));
            let changed = |at: usize, byte: u8| [&valid[..at], &[byte], &valid[at + 1..]].concat();
            // The padding option of EDNS, in place of the OPT record's empty data.
            let padded = |bytes: usize| {
                let data = bytes - valid.len();
                let option = [data as u16, 12, data as u16 - 4].map(u16::to_be_bytes);
                let mut message = [&valid[..valid.len() - 2], option.as_flattened()].concat();
                message.resize(bytes, 0);
                message
            };
            // Neither a fragment nor a response is answered.
            socket.send(&valid[..5]).unwrap();
            socket.send(&changed(2, 0x80)).unwrap();
            for (message, code) in [
                (valid.clone(), ResponseCode::NoError),
                (valid[..20].to_vec(), ResponseCode::FormErr),
                (padded(DATAGRAM_BYTES_MAX), ResponseCode::NoError),
                (padded(DATAGRAM_BYTES_MAX + 1), ResponseCode::FormErr),
                (changed(5, 2), ResponseCode::FormErr),
                (changed(2, 0x28), ResponseCode::NotImp),
            ] {
                assert_eq!(exchange(&socket, &message), code);
            }
        });
    }
}

proptest! {
    #[test]
    fn a_damaged_request_is_rejected_or_gets_a_valid_response(
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let mut message = question("_web._v1.service.dc1.consul.", RecordType::SRV, Some(600));
        for (at, byte) in changes {
            *at.get_mut(&mut message) = byte;
        }
        let resolver = Fake::with_instances(12).resolver(|_| {});
        let response = futures_lite::future::block_on(respond(&resolver, &message, Transport::Udp));
        prop_assert!(response.is_none_or(|it| it.id.to_be_bytes() == message[..2]));
    }
}
