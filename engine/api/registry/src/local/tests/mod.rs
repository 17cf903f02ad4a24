//! Tests of registrations against a simple model across restarts, of golden files and of error texts.

mod definitions;
mod filters;
mod newer_kinds;

use std::{collections::BTreeMap, fs, path::PathBuf};

use curia_config::options::OutputOptions;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

/// What a check is, as far as the model goes: service, name, TTL (ms), status, output, deadline.
#[derive(Clone, Debug, PartialEq)]
struct ModelCheck {
    service: String,
    ttl_ms: u64,
    status: Status,
    output: String,
    deadline_ms: Option<u64>,
}

/// The obvious way to keep registrations: look through all of them each time.
#[derive(Clone, Debug, Default)]
struct Model {
    services: BTreeMap<String, u16>,
    checks: BTreeMap<String, ModelCheck>,
}

impl Model {
    fn put(&mut self, now_ms: u64, id: &str, service: &str, ttl_ms: u64) {
        let before = self.checks.get(id).cloned();
        let (status, output) = match before {
            Some(modelled) => (modelled.status, modelled.output),
            None => (Status::Critical, String::new()),
        };
        let modelled = ModelCheck {
            service: service.to_owned(),
            ttl_ms,
            status,
            output,
            deadline_ms: (ttl_ms > 0).then_some(now_ms + ttl_ms),
        };
        self.checks.insert(id.to_owned(), modelled);
    }

    fn expire(&mut self, now_ms: u64) {
        for modelled in self.checks.values_mut() {
            if modelled.deadline_ms.is_some_and(|at| at <= now_ms) {
                modelled.deadline_ms = None;
                modelled.status = Status::Critical;
                if modelled.output.is_empty() {
                    modelled.output = "TTL expired".into();
                } else if !modelled.output.starts_with("TTL expired") {
                    let last = &modelled.output;
                    modelled.output =
                        format!("TTL expired (last output before timeout follows): {last}");
                }
            }
        }
    }

    fn of(local: &Local) -> Self {
        let services = local.services().iter();
        let checks = local.checks().iter().map(|(id, check)| {
            let ttl_ms = match check.definition.kind {
                CheckKind::Ttl { ttl_ns } => ttl_ns / 1_000_000,
                _ => 0,
            };
            let modelled = ModelCheck {
                service: check.definition.service_id.clone(),
                ttl_ms,
                status: check.status,
                output: check.output.clone(),
                deadline_ms: check.deadline_ms,
            };
            (id.clone(), modelled)
        });
        Self {
            services: services
                .map(|(id, service)| (id.clone(), service.definition.port))
                .collect(),
            checks: checks.collect(),
        }
    }
}

#[derive(Clone, Debug)]
enum Act {
    Register {
        id: &'static str,
        port: u16,
        ttls: Vec<u64>,
        replace: bool,
    },
    Deregister(&'static str),
    Check {
        id: &'static str,
        service: &'static str,
        ttl_s: u64,
    },
    Uncheck(&'static str),
    Update(&'static str, Status, &'static str),
    Maintain(&'static str, bool),
    Pass(u64),
    Restart,
}

fn act() -> impl Strategy<Value = Act> {
    let id = || prop::sample::select(vec!["web", "db", "Web"]);
    let check = || {
        prop::sample::select(vec![
            "service:web",
            "service:web:1",
            "service:web:2",
            "service:db",
            "mem",
            "web",
        ])
    };
    let status = prop::sample::select(vec![Status::Passing, Status::Warning, Status::Critical]);
    prop_oneof![
        3 => (id(), 0..3u16, prop::collection::vec(1..4u64, 0..3), any::<bool>())
            .prop_map(|(id, port, ttls, replace)| Act::Register { id, port, ttls, replace }),
        1 => id().prop_map(Act::Deregister),
        2 => (check(), prop_oneof![Just(""), id()], 1..4u64)
            .prop_map(|(id, service, ttl_s)| Act::Check { id, service, ttl_s }),
        1 => check().prop_map(Act::Uncheck),
        4 => (check(), status, prop::sample::select(vec!["", "fine", "hm"]))
            .prop_map(|(id, status, output)| Act::Update(id, status, output)),
        1 => (prop_oneof![Just(""), id()], any::<bool>()).prop_map(|(id, on)| Act::Maintain(id, on)),
        3 => (0..2500u64).prop_map(Act::Pass),
        1 => Just(Act::Restart),
    ]
}

/// A data directory: what [`Local`] said its files are to hold.
#[derive(Default)]
struct Files(BTreeMap<(usize, String), Vec<u8>>);

impl Files {
    fn write(&mut self, stored: Vec<Stored>) {
        for file in stored {
            let folder = match file.place {
                Place::Service(_) => 0,
                Place::Check(_) => 1,
                Place::Status(_) => 2,
            };
            match file.bytes {
                Some(bytes) => self.0.insert((folder, file.place.path()), bytes),
                None => self.0.remove(&(folder, file.place.path())),
            };
        }
    }

    fn read(&self, now_ms: u64, unix_ms: u64) -> Local {
        let mut local = Local::new("n1");
        self.read_into(&mut local, now_ms, unix_ms);
        local
    }

    fn read_into(&self, local: &mut Local, now_ms: u64, unix_ms: u64) {
        for ((folder, path), bytes) in &self.0 {
            local
                .load(*folder, bytes, now_ms, unix_ms)
                .unwrap_or_else(|error| panic!("{path}: {error}"));
        }
    }
}

fn service(id: &str, port: u16, ttls: &[u64]) -> ServiceDefinition {
    let checks: Vec<Value> = ttls
        .iter()
        .map(|ttl| json!({"TTL": format!("{ttl}s")}))
        .collect();
    let body = json!({"Name": id, "Port": port, "Checks": checks});
    ServiceDefinition::from_value(&body).unwrap()
}

fn check(id: &str, service: &str, ttl_s: u64) -> CheckDefinition {
    let body = json!({"Name": id, "ServiceID": service, "TTL": format!("{ttl_s}s")});
    CheckDefinition::from_value(&body).unwrap()
}

/// Unix time at monotonic 0, ms.
const EPOCH_MS: u64 = 1_700_000_000_000;

fn perform(act: &Act, now_ms: u64, local: &mut Local, model: &mut Model) {
    match act {
        Act::Register {
            id,
            port,
            ttls,
            replace,
        } => {
            let definition = service(id, *port, ttls);
            local
                .register_service(now_ms, definition, Origin::Client, *replace)
                .unwrap();
            model.services.insert((*id).to_owned(), *port);
            let ids: Vec<String> = match ttls.len() {
                1 => vec![format!("service:{id}")],
                many => (1..=many).map(|n| format!("service:{id}:{n}")).collect(),
            };
            if *replace {
                model.checks.retain(|check, modelled| {
                    modelled.service != *id || ids.contains(check) || modelled.ttl_ms == 0
                });
            }
            for (check, ttl_s) in ids.iter().zip(ttls) {
                model.put(now_ms, check, id, ttl_s * 1000);
            }
        }
        Act::Deregister(id) => {
            let done = local.deregister_service(id);
            assert_eq!(done.is_ok(), model.services.remove(*id).is_some());
            model
                .checks
                .retain(|_, modelled| modelled.service != *id || id.is_empty());
        }
        Act::Check { id, service, ttl_s } => {
            let done = local.register_check(now_ms, check(id, service, *ttl_s), Origin::Client);
            let known = service.is_empty() || model.services.contains_key(*service);
            assert_eq!(done.is_ok(), known);
            if known {
                model.put(now_ms, id, service, ttl_s * 1000);
            }
        }
        Act::Uncheck(id) => {
            let done = local.deregister_check(id);
            assert_eq!(done.is_ok(), model.checks.remove(*id).is_some());
        }
        Act::Update(id, status, output) => {
            let done = local.update_ttl(now_ms, id, *status, output);
            assert_eq!(done.is_ok(), model.checks.contains_key(*id));
            if let Some(modelled) = model.checks.get_mut(*id) {
                modelled.status = *status;
                modelled.output = (*output).to_owned();
                modelled.deadline_ms = Some(now_ms + modelled.ttl_ms);
            }
        }
        Act::Maintain("", on) => {
            local.maintain_node(now_ms, *on, "why", "").unwrap();
            maintain(model, now_ms, NODE_MAINTENANCE.to_owned(), "", *on);
        }
        Act::Maintain(id, on) => {
            let done = local.maintain_service(now_ms, id, *on, "", "");
            let known = model.services.contains_key(*id);
            assert_eq!(done.is_ok(), known);
            if known {
                maintain(model, now_ms, format!("{SERVICE_MAINTENANCE}{id}"), id, *on);
            }
        }
        Act::Pass(_) | Act::Restart => {}
    }
}

fn maintain(model: &mut Model, now_ms: u64, id: String, service: &str, on: bool) {
    match on {
        true if !model.checks.contains_key(&id) => model.put(now_ms, &id, service, 0),
        true => {}
        false => drop(model.checks.remove(&id)),
    }
}

proptest! {
    /// Whatever clients ask, in whatever order, and through restarts, the registrations are those
    /// of a model that looks through everything each time.
    #[test]
    fn registrations_are_those_of_a_plain_model(acts in prop::collection::vec(act(), 1..60)) {
        let (mut local, mut model, mut files) = (Local::new("n1"), Model::default(), Files::default());
        // The monotonic clock of each process begins elsewhere; `skew_ms` is what that adds up to.
        let (mut now_ms, mut skew_ms) = (0, 0);
        for act in &acts {
            perform(act, now_ms, &mut local, &mut model);
            if let Act::Pass(ms) = act {
                now_ms += ms;
                local.expire(now_ms);
                model.expire(now_ms);
            }
            let version = local.version();
            files.write(local.take_dirty(now_ms, EPOCH_MS + now_ms - skew_ms));
            prop_assert_eq!(local.version(), version, "writing is not a change");
            if let Act::Restart = act {
                let shift = 77;
                local = files.read(now_ms + shift, EPOCH_MS + now_ms - skew_ms);
                now_ms += shift;
                skew_ms += shift;
                // What had expired and was not told since is expired still.
                for modelled in model.checks.values_mut() {
                    modelled.deadline_ms = modelled.deadline_ms.map(|at| at + shift);
                }
                prop_assert!(!local.is_dirty());
            }
            let found = Model::of(&local);
            prop_assert_eq!(&found.services, &model.services);
            prop_assert_eq!(&found.checks, &model.checks, "after {:?}", act);
            let next = model.checks.values().filter_map(|modelled| modelled.deadline_ms).min();
            prop_assert_eq!(local.next_deadline_ms(), next);
            for modelled in found.checks.values() {
                prop_assert!(modelled.service.is_empty() || found.services.contains_key(&modelled.service));
            }
        }
    }

    /// No bytes that a client sends end the process.
    #[test]
    fn any_json_is_read_or_refused(body in any::<String>(), name in "[A-Za-z]{1,8}") {
        let _ = ServiceDefinition::from_json(body.as_bytes());
        let _ = CheckDefinition::from_json(body.as_bytes());
        for value in [json!(7), json!(""), json!([{}]), json!({"a": 1}), json!(-1.5), json!(true)] {
            for field in ["Name", "Port", "Checks", "Check", "Weights", "TTL", "Tags", &name] {
                let mut body = json!({"Name": "x", "TTL": "1s"});
                body[field] = value.clone();
                let _ = ServiceDefinition::from_value(&body);
                let _ = CheckDefinition::from_value(&body);
            }
        }
    }
}

#[test]
fn there_is_room_for_so_many_and_no_more() {
    let mut local = Local::new("n1");
    for n in 0..SERVICES_MAX {
        let definition = service(&format!("s{n}"), 1, &[1, 1]);
        local
            .register_service(0, definition, Origin::Client, false)
            .unwrap();
    }
    assert_eq!(local.checks().len(), CHECKS_MAX);
    let full = local.register_service(0, service("one", 1, &[]), Origin::Client, false);
    assert_eq!(
        full,
        Err(AgentError::Full(format!("{SERVICES_MAX} services")))
    );
    let full = local.register_check(0, check("one", "", 1), Origin::Client);
    assert_eq!(full, Err(AgentError::Full(format!("{CHECKS_MAX} checks"))));
    // One that is there may be registered again.
    local
        .register_service(0, service("s7", 2, &[5, 5]), Origin::Client, false)
        .unwrap();
    let tags = vec!["t"; TAGS_MAX + 1];
    assert_eq!(
        definitions::refused(json!({"Name": "a", "Tags": tags})),
        "257 tags are too many, at most 256"
    );
    let tag = "t".repeat(TAGS_BYTES_MAX);
    let body = json!({"Name": "a", "Tags": [tag, "t"]}).to_string();
    assert_eq!(
        ServiceDefinition::from_json(body.as_bytes())
            .unwrap_err()
            .to_string(),
        "Tags of 131073 bytes are too long, at most 131072 bytes in all"
    );
}

#[test]
fn outputs_are_bounded() {
    let mut local = Local::new("n1");
    local
        .register_check(0, check("c", "", 9), Origin::Client)
        .unwrap();
    let long = "o".repeat(CHECK_OUTPUT_BYTES + 1);
    local.update_ttl(0, "c", Status::Passing, &long).unwrap();
    let kept = &local.checks()["c"].output;
    assert!(
        kept.ends_with("... (captured 4096 of 4097 bytes)"),
        "{kept}"
    );
    let wide = json!({"Name": "a", "TTL": "1s", "OutputMaxSize": 1 << 30});
    let wide = CheckDefinition::from_value(&wide).unwrap();
    assert_eq!(wide.output_bytes_max, OUTPUT_BYTES_MAX);
    let pairs: BTreeMap<String, u8> = BTreeMap::new();
    assert!(pairs.is_empty() && META_KEY_BYTES_MAX == 128);
}

/// `check_output_max_size` and `discard_check_output` apply to check output.
#[test]
fn outputs_are_kept_as_configured() {
    let mut local = Local::new("n1");
    let narrow = json!({"Name": "narrow", "TTL": "1s", "OutputMaxSize": 2});
    let narrow = CheckDefinition::from_value(&narrow).unwrap();
    for check in [check("c", "", 9), narrow] {
        local.register_check(0, check, Origin::Client).unwrap();
    }
    let mut kept = |outputs, id| {
        local.set_outputs(outputs);
        let long = "o".repeat(5000);
        local.update_ttl(0, id, Status::Passing, &long).unwrap();
        let output = &local.checks()[id].output;
        output.bytes().take_while(|byte| *byte == b'o').count()
    };
    let most = |bytes_max| OutputOptions {
        bytes_max: Some(bytes_max),
        ..OutputOptions::default()
    };
    let discard = OutputOptions {
        discard: true,
        ..OutputOptions::default()
    };
    assert_eq!((kept(most(3), "c"), kept(most(3), "narrow")), (3, 2));
    assert_eq!((kept(most(4999), "c"), kept(most(1), "narrow")), (4999, 1));
    assert_eq!(kept(discard, "c"), 0);
}

/// `check_output_max_size` bounds the response body of an HTTP check, not the URL in front of it. A restart
/// does not truncate an output again.
#[test]
fn what_was_kept_of_an_output_is_not_cut_again() {
    let mut local = Local::new("n1");
    local.set_outputs(OutputOptions {
        bytes_max: Some(60),
        ..OutputOptions::default()
    });
    let http = json!({"Name": "http", "HTTP": "http://x/", "Interval": "1s"});
    let http = CheckDefinition::from_value(&http).unwrap();
    assert_eq!(local.output_bytes_max(&http), 60);
    for check in [http, check("ttl", "", 9)] {
        local.register_check(0, check, Origin::Client).unwrap();
    }
    let found = format!("HTTP GET http://x/: 200 OK Output: {:x>60}", "END");
    let generation = local.checks()["http"].generation;
    local.observe(0, "http", generation, Status::Passing, found.clone());
    local.update_ttl(0, "ttl", Status::Passing, &found).unwrap();
    let cut = format!("{} ... (captured 60 of 95 bytes)", &found[..60]);
    let mut files = Files::default();
    files.write(local.take_dirty(0, EPOCH_MS));
    let mut again = Local::new("n1");
    again.set_outputs(local.outputs());
    files.read_into(&mut again, 0, EPOCH_MS);
    for local in [&local, &again] {
        assert_eq!(local.checks()["http"].output, found);
        assert_eq!(local.checks()["ttl"].output, cut);
    }
}

/// Maintenance is registered with the token of its request. Without it, the catalog update would be denied
/// when ACLs are enabled.
#[test]
fn maintenance_is_registered_with_the_token_of_its_request() {
    let mut local = Local::new("n1");
    local
        .register_service(0, service("db", 1, &[]), Origin::Client, false)
        .unwrap();
    local.maintain_node(0, true, "", "of node").unwrap();
    local.maintain_service(0, "db", true, "", "of db").unwrap();
    let mut files = Files::default();
    files.write(local.take_dirty(0, EPOCH_MS));
    let again = files.read(0, EPOCH_MS);
    let of_service = format!("{SERVICE_MAINTENANCE}db");
    for local in [&local, &again] {
        let token = |id: &str| local.checks()[id].definition.token.clone();
        assert_eq!(token(NODE_MAINTENANCE), "of node");
        assert_eq!(token(&of_service), "of db");
    }
}

#[test]
fn only_ttl_checks_accept_a_status_update() {
    let mut local = Local::new("n1");
    let tcp = json!({"Name": "t", "TCP": "127.0.0.1:1", "Interval": "10ms"});
    let tcp = CheckDefinition::from_value(&tcp).unwrap();
    assert_eq!(tcp.interval_ns, 1_000_000_000, "Consul's minimum");
    local.register_check(0, tcp, Origin::Client).unwrap();
    let refused = local.update_ttl(0, "t", Status::Passing, "").unwrap_err();
    assert_eq!(
        refused.to_string(),
        "CheckID \"t\" does not have associated TTL"
    );
    let unknown = local.update_ttl(0, "u", Status::Passing, "").unwrap_err();
    assert_eq!(
        unknown.to_string(),
        "Unknown check ID \"u\". Ensure that the check ID is passed, not the check name."
    );
}

#[test]
fn results_of_a_check_that_was_changed_meanwhile_do_not_count() {
    let mut local = Local::new("n1");
    let tcp = |address: &str| {
        let body = json!({"Name": "t", "TCP": address, "Interval": "1s"});
        CheckDefinition::from_value(&body).unwrap()
    };
    local
        .register_check(0, tcp("127.0.0.1:1"), Origin::Client)
        .unwrap();
    let before = local.checks()["t"].generation;
    local
        .register_check(0, tcp("127.0.0.1:1"), Origin::Client)
        .unwrap();
    assert_eq!(
        local.checks()["t"].generation,
        before,
        "nothing has changed"
    );
    local
        .register_check(0, tcp("127.0.0.1:2"), Origin::Client)
        .unwrap();
    local.observe(1, "t", before, Status::Passing, "old".into());
    assert_eq!(local.checks()["t"].status, Status::Critical);
    let now = local.checks()["t"].generation;
    local.observe(1, "t", now, Status::Passing, "new".into());
    assert_eq!(local.checks()["t"].status, Status::Passing);
}

#[test]
fn a_service_goes_when_its_check_is_critical_for_too_long() {
    let mut local = Local::new("n1");
    let body =
        json!({"Name": "web", "Check": {"TTL": "1s", "DeregisterCriticalServiceAfter": "2m"}});
    let definition = ServiceDefinition::from_value(&body).unwrap();
    local
        .register_service(0, definition, Origin::Client, false)
        .unwrap();
    local
        .update_ttl(10_000, "service:web", Status::Passing, "")
        .unwrap();
    assert_eq!(local.expire(11_000), ["service:web"]);
    assert!(local.overdue(131_000).is_empty());
    let overdue = local
        .overdue(131_001)
        .into_iter()
        .map(|it| it.definition.id);
    assert_eq!(Vec::from_iter(overdue), ["service:web"]);
    local
        .update_ttl(131_001, "service:web", Status::Warning, "")
        .unwrap();
    assert!(local.overdue(500_000).is_empty());
}

#[test]
fn an_alias_follows_its_service() {
    let mut local = Local::new("n1");
    let alias = json!({"Name": "as web", "AliasService": "web"});
    local
        .register_check(
            0,
            CheckDefinition::from_value(&alias).unwrap(),
            Origin::Client,
        )
        .unwrap();
    let seen = |local: &Local| {
        let check = &local.checks()["as web"];
        (check.status, check.output.clone())
    };
    assert_eq!(
        seen(&local),
        (
            Status::Critical,
            "Service web could not be found on node n1".into()
        )
    );
    local
        .register_service(0, service("web", 1, &[]), Origin::Client, false)
        .unwrap();
    assert_eq!(seen(&local), (Status::Passing, "No checks found.".into()));
    local
        .register_service(0, service("web", 1, &[5]), Origin::Client, false)
        .unwrap();
    local
        .update_ttl(0, "service:web", Status::Warning, "slow")
        .unwrap();
    assert_eq!(
        seen(&local),
        (
            Status::Warning,
            "Aliased check \"Service 'web' check\" failing: slow".into()
        )
    );
    local
        .update_ttl(0, "service:web", Status::Passing, "")
        .unwrap();
    assert_eq!(
        seen(&local),
        (Status::Passing, "All checks passing.".into())
    );
}

#[test]
fn configuration_files_own_what_they_say() {
    let mut local = Local::new("n1");
    local
        .register_service(0, service("client", 1, &[]), Origin::Client, false)
        .unwrap();
    let errors = local.configure(
        0,
        vec![service("a", 1, &[1]), service("b", 1, &[])],
        vec![check("c", "", 1)],
    );
    assert_eq!(errors, []);
    let kept: Vec<Stored> = local
        .take_dirty(0, 0)
        .into_iter()
        .filter(|f| f.bytes.is_some())
        .collect();
    let durable = |file: &&Stored| file.kept == Kept::Durably;
    assert_eq!(
        kept.iter().filter(durable).count(),
        1,
        "only the client's: {kept:?}"
    );
    // A reload: `a` has lost its check, `b` is gone, and a check of nothing is refused.
    let errors = local.configure(
        0,
        vec![service("a", 2, &[])],
        vec![check("d", "nothing", 1)],
    );
    assert_eq!(errors, [AgentError::NoSuchService("nothing".into())]);
    let services: Vec<&String> = local.services().keys().collect();
    assert_eq!(services, ["a", "client"]);
    assert!(local.checks().is_empty());
}

/// While a server is down, nobody hears a check's signs of life: what was passing when it stopped
/// must not pass for good.
#[test]
fn a_ttl_goes_on_while_the_server_is_down() {
    let mut local = Local::new("n1");
    for id in ["short", "long"] {
        let ttl_s = if id == "short" { 5 } else { 60 };
        local
            .register_check(0, check(id, "", ttl_s), Origin::Client)
            .unwrap();
        local.update_ttl(0, id, Status::Passing, "well").unwrap();
    }
    let mut files = Files::default();
    files.write(local.take_dirty(0, EPOCH_MS));
    let again = files.read(1000, EPOCH_MS + 10_000);
    let seen = |id: &str| (again.checks()[id].status, &*again.checks()[id].output);
    assert_eq!(seen("short"), (Status::Critical, "TTL expired"));
    assert_eq!(seen("long"), (Status::Passing, "well"));
    assert_eq!(again.next_deadline_ms(), Some(1000 + 50_000));
    // A clock that was set back by a year lends no check a year.
    let again = files.read(1000, EPOCH_MS - 365 * 86_400_000);
    assert_eq!(again.next_deadline_ms(), Some(1000 + 5_000));
}

/// The files of a service with one of everything, of each kind of check, and of a status. A file
/// that an older version wrote must be read by every later one; written anew when it does not exist.
#[test]
fn files_are_those_of_version_1() {
    let body = json!({
        "ID": "web-1", "Name": "web", "Kind": "", "Tags": ["a", "b"], "Address": "10.1.2.3", "Port": 80,
        "TaggedAddresses": {"wan": {"Address": "1.2.3.4", "Port": 8080}}, "Meta": {"version": "4"},
        "Weights": {"Passing": 10, "Warning": 2}, "EnableTagOverride": true, "Token": "t",
        "Proxy": {"Config": {"x": 1}},
        "Checks": [
            {"CheckID": "http", "HTTP": "http://127.0.0.1/h", "Method": "POST", "Header": {"X-A": ["1"]},
             "Body": "b", "Interval": "10s", "Timeout": "3s", "DisableRedirects": true,
             "DeregisterCriticalServiceAfter": "1h", "FailuresBeforeCritical": 3, "FailuresBeforeWarning": 1},
            {"CheckID": "tcp", "TCP": "127.0.0.1:80", "Interval": "10s", "Notes": "n", "Status": "passing"},
            {"CheckID": "https", "HTTP": "https://10.1.2.3/h", "Interval": "10s",
             "TLSServerName": "web.example", "TLSSkipVerify": true},
            {"CheckID": "tls", "TCP": "127.0.0.1:443", "Interval": "10s", "TCPUseTLS": true,
             "TLSServerName": "web.example"},
            {"CheckID": "ttl", "TTL": "30s"},
            {"CheckID": "alias", "AliasService": "web-1"},
        ],
    });
    let mut local = Local::new("n1");
    let definition = ServiceDefinition::from_value(&body).unwrap();
    local
        .register_service(0, definition, Origin::Client, false)
        .unwrap();
    local.update_ttl(0, "ttl", Status::Warning, "hm").unwrap();
    local.maintain_node(0, true, "upgrade", "").unwrap();
    let mut files = Files::default();
    files.write(local.take_dirty(0, EPOCH_MS));
    let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("golden/agent");
    fs::create_dir_all(&dir).unwrap();
    let mut read = Files::default();
    for ((folder, path), bytes) in &files.0 {
        let golden = dir.join(format!("{}.v1.json", path.replace('/', "-")));
        if !golden.exists() {
            fs::write(&golden, bytes).unwrap();
        }
        read.0
            .insert((*folder, path.clone()), fs::read(&golden).unwrap());
        assert_eq!(
            String::from_utf8_lossy(&read.0[&(*folder, path.clone())]),
            String::from_utf8_lossy(bytes)
        );
    }
    let again = read.read(0, EPOCH_MS);
    assert_eq!(again.services(), local.services());
    assert_eq!(Model::of(&again).checks, Model::of(&local).checks);
    for (id, check) in again.checks() {
        assert_eq!(check.definition, local.checks()[id].definition);
    }
}

#[test]
fn a_locality_is_persisted_and_shown_beside_the_metadata() {
    let locality = json!({"Region": "eu", "Zone": "eu-1"});
    let body = json!({"Name": "web", "Locality": locality});
    let mut local = Local::new("n1");
    let definition = ServiceDefinition::from_value(&body).unwrap();
    local
        .register_service(0, definition, Origin::Client, false)
        .unwrap();
    let mut files = Files::default();
    files.write(local.take_dirty(0, EPOCH_MS));
    let json_of = |bytes: &[u8]| serde_json::from_slice::<serde_json::Value>(bytes).unwrap();
    assert_eq!(
        json_of(files.0.values().next().unwrap()),
        json_of(include_bytes!(
            "../../../golden/service-with-locality.v1.json"
        ))
    );
    let again = files.read(0, EPOCH_MS);
    let shown = json!(crate::local::ServiceRow::new(
        &again.services()["web"],
        "dc1"
    ));
    assert_eq!(
        [&shown["Locality"], &shown["Meta"]],
        [&locality, &json!({})]
    );
    let reserved = json!({"Name": "web", "Meta": {"curia:zone": "z"}});
    assert!(ServiceDefinition::from_value(&reserved).is_err());
}

#[test]
fn files_that_are_not_ours_are_refused_by_name() {
    let mut local = Local::new("n1");
    local.keep_orphans();
    let mut load = |folder, text: &str| {
        let refused = local.load(folder, text.as_bytes(), 0, 0).unwrap_err();
        assert!(local.services().is_empty() && local.checks().is_empty());
        refused.to_string()
    };
    assert_eq!(
        load(0, "{\"Version\":2}"),
        "it has version 2, this build reads version 1"
    );
    assert_eq!(load(0, "{}"), "it is not a registration: no version");
    assert!(load(0, "\0\0\0").starts_with("it is not a registration: "));
    assert_eq!(
        load(0, "{\"Version\":1,\"Service\":{}}"),
        "Missing service name"
    );
    assert_eq!(
        load(
            1,
            "{\"Version\":1,\"Check\":{\"Name\":\"a\",\"ServiceID\":\"b\",\"TTL\":1}}"
        ),
        "ServiceID \"b\" does not exist"
    );
    assert_eq!(
        load(
            2,
            "{\"Version\":1,\"CheckID\":\"a\",\"Status\":\"\",\"Output\":\"\"}"
        ),
        "it is not a registration: an unknown status"
    );
}

/// The configuration is applied before the files are read. A restart thus keeps the status of configured TTL
/// checks (and so their sessions and locks), the maintenance of configured services, and the checks that
/// clients added to them. A reload keeps those checks too.
#[test]
fn what_clients_add_to_configured_services_outlives_a_restart_and_a_reload() {
    let configured = || (vec![service("db", 1, &[60])], vec![check("node", "", 60)]);
    let configure = |local: &mut Local| {
        let (services, checks) = configured();
        assert_eq!(local.configure(0, services, checks), []);
    };
    let mut local = Local::new("n1");
    configure(&mut local);
    for id in ["service:db", "node"] {
        local.update_ttl(0, id, Status::Passing, "well").unwrap();
    }
    local
        .maintain_service(0, "db", true, "upgrade", "")
        .unwrap();
    local
        .register_check(0, check("added", "db", 60), Origin::Client)
        .unwrap();
    let before = Model::of(&local).checks;
    let mut files = Files::default();
    files.write(local.take_dirty(0, EPOCH_MS));
    configure(&mut local);
    assert_eq!(Model::of(&local).checks, before, "after a reload");

    let mut again = Local::new("n1");
    configure(&mut again);
    files.read_into(&mut again, 0, EPOCH_MS);
    assert_eq!(Model::of(&again).checks, before, "after a restart");

    // The configuration names less now, and one thing that a client had registered.
    let mut again = Local::new("n1");
    let services = vec![service("db", 2, &[])];
    assert_eq!(
        again.configure(0, services, vec![check("added", "", 60)]),
        []
    );
    files.read_into(&mut again, 0, EPOCH_MS);
    assert_eq!(again.checks()["added"].origin, Origin::Configuration);
    files.write(again.take_dirty(0, EPOCH_MS));
    let texts = files.0.values().map(|bytes| String::from_utf8_lossy(bytes));
    let mut names: Vec<_> = texts
        .filter_map(|text| Some(text.split_once("ID\":\"")?.1.split_once('"')?.0.to_owned()))
        .collect();
    names.sort();
    assert_eq!(
        names,
        ["_service_maintenance:db", "added"],
        "needless files go"
    );
}

#[test]
fn a_reload_writes_only_the_files_of_what_has_changed() {
    let mut local = Local::new("n1");
    let mut reload = |now_ms, ttl_s| {
        let services = vec![service("db", 1, &[60]), service("web", 1, &[ttl_s])];
        assert_eq!(local.configure(now_ms, services, vec![]), []);
        let files = local.take_dirty(now_ms, EPOCH_MS + now_ms).into_iter();
        let written = files.filter(|file| file.bytes.is_some());
        (
            Vec::from_iter(written.map(|file| file.place)),
            local.next_deadline_ms(),
        )
    };
    assert_eq!(reload(0, 60).0.len(), 2);
    assert_eq!(reload(5_000, 60), (vec![], Some(65_000)));
    assert_eq!(
        reload(6_000, 30),
        (vec![Place::Status("service:web".into())], Some(36_000))
    );
}

#[test]
fn only_services_that_differ_count_as_changed() {
    let mut local = Local::new("n1");
    let mut changed_by = |services| {
        assert_eq!(local.configure(0, services, vec![]), []);
        Vec::from_iter(local.take_changed_services())
    };
    let db = || service("db", 1, &[60]);
    let web = |port, ttl_s| service("web", port, &[ttl_s]);
    assert_eq!(changed_by(vec![db(), web(1, 60)]), ["db", "web"]);
    assert_eq!(changed_by(vec![db(), web(1, 30)]), [""; 0]);
    assert_eq!(changed_by(vec![db(), web(2, 30)]), ["web"]);
    assert_eq!(changed_by(vec![web(2, 30)]), ["db"]);
}
