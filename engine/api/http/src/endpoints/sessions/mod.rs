//! `/v1/session/…`: creates, renews, destroys and reads sessions.
//!
//! What depends on the clock or on randomness is decided here, before the command is proposed: the id, and
//! whether TTL and lock-delay are in range. What depends on the state (whether the node exists and its checks
//! pass) is decided when the command is applied.

mod node_health;

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use bytes::Bytes;
use curia_fsm::{
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb},
};
use curia_gateway::{metrics::Timed, renewal_batches::Renewed};
use curia_io::random::random_uuid;
use curia_query::SessionQuery;
use curia_state::records::{ServiceCheck, Session, catalog::SERF_HEALTH};
use curia_syntax::{
    durations::{has_days, parse_duration, print_duration, without_days},
    go_compat::duration_error,
};
use http::StatusCode;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use wire::{Failure, texts::OUTLIVES_NODE};

use super::catalog::named;
use crate::{
    error::HttpError,
    handler::call::{Call, Outcome, decode},
    request::{ids, reads::ReadOptions},
    response::reply::{Content, Reply},
};

/// Longest TTL, ns: a day.
pub const TTL_NS_MAX: i64 = 24 * 3600 * 1_000_000_000;
/// Lock-delays given as numbers below this one are seconds (Consul's quirk).
const LOCK_DELAY_SECONDS_BELOW: f64 = 1000.0;
/// Lock-delay of a session that asks for none, ns: 15 s.
const LOCK_DELAY_NS_DEFAULT: u64 = 15 * 1_000_000_000;

pub(crate) async fn info(call: &mut Call<'_>) -> Outcome {
    let id = named(call.argument(), "Missing session")?;
    call.read(SessionQuery::Info { id }.into()).await
}

pub(crate) async fn of_node(call: &mut Call<'_>) -> Outcome {
    let node = named(call.argument(), "Missing node name")?;
    call.read(SessionQuery::Node { node }.into()).await
}

pub(crate) async fn list(call: &mut Call<'_>) -> Outcome {
    call.read(SessionQuery::List.into()).await
}

/// Refuses an id that is no UUID, unless a session has it: native clients choose their own ids.
async fn check_id(call: &mut Call<'_>, id: &str) -> Result<(), HttpError> {
    if id.is_empty() {
        return Err(HttpError::bad("Missing session"));
    }
    let Err(why) = ids::check_uuid(id) else {
        return Ok(());
    };
    let asked = ReadOptions::parse(&call.params)?.at_once();
    let question = SessionQuery::Info { id: id.to_owned() };
    // Boxed, so that it does not enlarge the future of a blocking query.
    let (_, document) = Box::pin(call.ask(asked, question.into())).await?;
    match &document[..] {
        b"[]" => Err(HttpError::internal(format!(
            "failed session lookup: index error: {why}"
        ))),
        _ => Ok(()),
    }
}

/// A command that names its session only by the id.
fn command(op: SessionVerb, id: &str) -> RecordOp {
    let session = Session {
        id: id.to_owned(),
        ..Session::default()
    };
    RecordOp::Session(SessionRequest { op, session })
}

/// The error for a refusal of the state machine.
fn apply_failed(failure: Failure) -> HttpError {
    HttpError::refused("apply failed: ", failure)
}

pub(crate) async fn destroy(call: &mut Call<'_>) -> Outcome {
    let id = call.argument();
    check_id(call, id).await?;
    let applied = call.apply(&command(SessionVerb::Destroy, id)).await?;
    let written = applied.map_err(apply_failed)?;
    let style = call.context.style(call.params.pretty);
    Ok(Reply::written(true, written.index.0, style))
}

pub(crate) async fn create(call: &mut Call<'_>) -> Outcome {
    let body = call.body().await?;
    let mut session = parse(&body)?;
    if session.node.is_empty() {
        session.node = call.agent_node().to_owned();
    }
    validate(&mut session, call.context.limits().session_ttl_min)?;
    let id = random_uuid().to_string();
    session.id = id.clone();
    let own = session.node.eq_ignore_ascii_case(call.agent_node());
    let op = SessionVerb::Create;
    let op = RecordOp::Session(SessionRequest { op, session });
    let mut applied = call.apply(&op).await?;
    if own && applied.is_err() {
        // Right after a start, the node's health check may not be registered yet.
        let (gateway, info) = (&call.context.gateway, &call.context.info);
        if node_health::wait(gateway, call.agent_node(), info.hold).await? {
            applied = call.apply(&op).await?;
        }
    }
    let written = applied.map_err(apply_failed)?;
    let document = serde_json::json!({ "ID": id }).to_string();
    let reply = Reply::json(Content::Whole(call.styled(document.into())));
    Ok(reply.index(written.index.0))
}

pub(crate) async fn renew(call: &mut Call<'_>) -> Outcome {
    let id = call.argument();
    check_id(call, id).await?;
    let op = command(SessionVerb::Renew, id);
    call.begin_write(&op)?;
    let principal = call.principal().await?;
    let context = call.context;
    let begun = Instant::now();
    let batched = context
        .renewals
        .renew(&context.gateway, &context.acl_resolver, principal, id);
    let document = match batched.await {
        Some(Renewed { written, response }) => {
            context.meter.time(Timed::SessionRenew, begun);
            call.admitted.note_result(&written);
            written?;
            response
        }
        // Boxed, because it is rare.
        None => Box::pin(renew_alone(call, &op, id)).await?,
    };
    Ok(Reply::json(Content::Whole(call.styled(document))))
}

/// Authorizes and commits a renewal, and reads its session from the leader.
async fn renew_alone(call: &mut Call<'_>, op: &RecordOp, id: &str) -> Result<Bytes, HttpError> {
    call.authorize(op).await?;
    if call.commit(op).await?.map_err(apply_failed)?.ok {
        let question = SessionQuery::Info { id: id.to_owned() };
        let (_, document) = call.ask(ReadOptions::default(), question.into()).await?;
        // The session may have ended since.
        if document != "[]" {
            return Ok(document);
        }
    }
    let why = format!("Session id '{id}' not found");
    Err(HttpError::new(StatusCode::NOT_FOUND, why))
}

/// The body of `create`. Field names match in any case, as in Go.
#[derive(Deserialize)]
#[serde(default)]
#[derive(Default)]
struct Wanted {
    node: String,
    name: String,
    behavior: String,
    ttl: String,
    lockdelay: Option<Value>,
    #[serde(deserialize_with = "given")]
    checks: Option<Vec<String>>,
    #[serde(deserialize_with = "given")]
    nodechecks: Option<Vec<String>>,
    servicechecks: Vec<WantedCheck>,
}

/// An element of `ServiceChecks`.
#[derive(Default, Deserialize)]
#[serde(default)]
struct WantedCheck {
    id: String,
    namespace: String,
}

/// A list for which `null` means empty rather than absent.
fn given<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    Vec::deserialize(from).map(Some)
}

pub(crate) fn parse(body: &[u8]) -> Result<Session, HttpError> {
    let failed = |why: String| HttpError::bad(format!("Request decode failed: {why}"));
    let wanted: Wanted = match body.iter().all(u8::is_ascii_whitespace) {
        true => Wanted::default(),
        false => decode(body)?,
    };
    let node_checks = node_checks(wanted.nodechecks, wanted.checks);
    let service_checks = wanted.servicechecks.into_iter();
    let service_checks = service_checks.map(|check| ServiceCheck {
        id: check.id,
        namespace: check.namespace,
    });
    Ok(Session {
        node: wanted.node,
        name: wanted.name,
        behavior: wanted.behavior,
        ttl: wanted.ttl,
        lock_delay: wanted
            .lockdelay
            .map_or(Ok(LOCK_DELAY_NS_DEFAULT), |given| {
                lock_delay_ns(&given).map_err(failed)
            })?,
        node_checks,
        service_checks: service_checks.collect(),
        ..Session::default()
    })
}

/// The node checks that a session is bound to. `Checks` is the field's name before Consul 1.7: an empty list there
/// still unbinds the session, its entries are added to `NodeChecks`, and `serfHealth` in it is ignored.
fn node_checks(node_checks: Option<Vec<String>>, checks: Option<Vec<String>>) -> Vec<String> {
    let serf_health = || vec![SERF_HEALTH.to_owned()];
    // Some libraries have only one of the lists, and some always send both. Neither may undo this check.
    let mut named = node_checks.iter().chain(&checks).flatten();
    if named.any(|id| id == OUTLIVES_NODE) {
        let checks = checks.filter(|checks| *checks != serf_health());
        let all = BTreeSet::from_iter(node_checks.into_iter().chain(checks).flatten());
        return Vec::from_iter(all);
    }
    let mut bound = node_checks.unwrap_or_else(serf_health);
    match checks {
        Some(checks) if checks.is_empty() => Vec::new(),
        Some(checks) if checks != serf_health() && !bound.is_empty() => {
            let known = BTreeSet::from_iter(&bound);
            let more = Vec::from_iter(checks.into_iter().filter(|id| !known.contains(id)));
            bound.extend(more);
            bound
        }
        _ => bound,
    }
}

/// A lock-delay: a duration as text, or nanoseconds, or, below 1000, seconds.
fn lock_delay_ns(given: &Value) -> Result<u64, String> {
    let ns = match given {
        Value::String(text) => {
            let ns = parse_duration(text).ok_or_else(|| duration_error(text))?;
            ns as f64
        }
        Value::Number(number) => number.as_f64().unwrap_or(f64::NAN),
        other => return Err(format!("LockDelay: {other} is not a duration")),
    };
    if !(0.0..=i64::MAX as f64).contains(&ns) {
        return Err(format!("LockDelay: {given} is out of range"));
    }
    Ok(match ns < LOCK_DELAY_SECONDS_BELOW {
        true => (ns * 1e9) as u64,
        false => ns as u64,
    })
}

pub(crate) fn validate(session: &mut Session, ttl_min: Duration) -> Result<(), HttpError> {
    match &*session.behavior {
        "" => session.behavior = "release".to_owned(),
        "release" | "delete" => {}
        other => {
            return Err(HttpError::internal(format!(
                "Invalid Behavior setting '{other}'"
            )));
        }
    }
    set_ttl_ms(session, ttl_min)?;
    // The state machine would refuse this session too, but for a missing check of that name.
    let checks = session.node_checks.len() + session.service_checks.len();
    if session.node_checks.iter().any(|it| it == OUTLIVES_NODE)
        && (session.ttl_ms == 0 || checks > 1)
    {
        return Err(HttpError::bad(format!(
            "Invalid Session: only a TTL ends a session with '{OUTLIVES_NODE}'; set TTL, and list no other check"
        )));
    }
    Ok(())
}

fn set_ttl_ms(session: &mut Session, ttl_min: Duration) -> Result<(), HttpError> {
    if session.ttl.is_empty() {
        return Ok(());
    }
    let ttl = &session.ttl;
    let ns = parse_duration(ttl).ok_or_else(|| {
        HttpError::internal(format!(
            "Session TTL '{ttl}' invalid: {}",
            duration_error(ttl)
        ))
    })?;
    let least = ttl_min.as_nanos() as i64;
    if ns != 0 && !(least..=TTL_NS_MAX).contains(&ns) {
        let shortest = print_duration(least);
        let longest = print_duration(TTL_NS_MAX);
        // No client of Consul expects an answer to days.
        if has_days(ttl) {
            return Err(HttpError::bad(format!(
                "Invalid Session TTL '{ttl}': give a duration from {shortest} to {longest}, and renew the session"
            )));
        }
        return Err(HttpError::internal(format!(
            "Invalid Session TTL '{ns}', must be between [{shortest}={longest}]"
        )));
    }
    session.ttl = without_days(ttl).into_owned();
    session.ttl_ms = (ns as u64).div_ceil(1_000_000);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_delays_are_texts_nanoseconds_or_small_numbers_of_seconds() {
        let delay = |text: &str| lock_delay_ns(&serde_json::from_str(text).unwrap());
        assert_eq!(delay("\"15s\""), Ok(15_000_000_000));
        assert_eq!(delay("15000000000"), Ok(15_000_000_000));
        assert_eq!(delay("15"), Ok(15_000_000_000));
        assert_eq!(delay("999"), Ok(999_000_000_000));
        assert_eq!(delay("1000"), Ok(1000));
        assert_eq!(delay("0"), Ok(0));
        assert_eq!(delay("\"0s\""), Ok(0));
        for bad in ["\"x\"", "-1", "\"-5s\"", "true", "1e300"] {
            assert!(delay(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn names_are_read_in_any_case_and_have_consuls_defaults() {
        let session = parse(b"").unwrap();
        assert_eq!(session.node_checks, ["serfHealth"]);
        assert_eq!(session.lock_delay, LOCK_DELAY_NS_DEFAULT);
        let session = parse(br#"{"name":"a","LOCKDELAY":"5s","checks":[],"Unknown":1}"#).unwrap();
        assert_eq!((&*session.name, session.lock_delay), ("a", 5_000_000_000));
        assert!(session.node_checks.is_empty());
        let session = parse(br#"{"NodeChecks":["a"],"TTL":null}"#).unwrap();
        assert_eq!(session.node_checks, ["a"]);
        for bad in [&b"["[..], b"[]", br#"{"Name":1}"#, br#"{"LockDelay":"x"}"#] {
            assert!(
                parse(bad)
                    .unwrap_err()
                    .text
                    .starts_with("Request decode failed: ")
            );
        }
    }

    /// A session that names its checks in the legacy field `Checks` is still bound to `serfHealth`, so it
    /// does not outlive its node.
    #[test]
    fn checks_under_their_old_name_come_beside_the_others() {
        let bound = |body: &str| parse(body.as_bytes()).unwrap().node_checks;
        assert_eq!(bound(r#"{"Checks":["a"]}"#), ["serfHealth", "a"]);
        assert_eq!(
            bound(r#"{"Checks":["a","serfHealth"]}"#),
            ["serfHealth", "a"]
        );
        assert_eq!(bound(r#"{"Checks":["serfHealth"]}"#), ["serfHealth"]);
        assert_eq!(bound(r#"{"Checks":["a"],"NodeChecks":["b"]}"#), ["b", "a"]);
        assert_eq!(
            bound(r#"{"Checks":["serfHealth"],"NodeChecks":["b"]}"#),
            ["b"]
        );
        let none: [&str; 0] = [];
        assert_eq!(bound(r#"{"Checks":[]}"#), none);
        assert_eq!(bound(r#"{"Checks":[],"NodeChecks":["b"]}"#), none);
        assert_eq!(bound(r#"{"Checks":["a"],"NodeChecks":[]}"#), none);
    }

    #[test]
    fn either_list_lets_a_session_outlive_its_node() {
        for body in [
            r#"{"checks":["curia:outlives-node"]}"#,
            r#"{"Checks":["curia:outlives-node"],"NodeChecks":[]}"#,
            r#"{"Checks":["curia:outlives-node"],"NodeChecks":["curia:outlives-node"]}"#,
            r#"{"Checks":null,"NodeChecks":["curia:outlives-node"]}"#,
            r#"{"Checks":["serfHealth"],"NodeChecks":["curia:outlives-node"]}"#,
        ] {
            let session = parse(body.as_bytes()).unwrap();
            assert_eq!(session.node_checks, [OUTLIVES_NODE], "{body}");
        }
    }

    /// As in Consul 1.8.7, a `null` list binds a session to no check, not even `serfHealth`. Some clients
    /// always send one.
    #[test]
    fn checks_that_are_null_are_none() {
        for body in [
            r#"{"Checks":null,"Name":null}"#,
            r#"{"NodeChecks":null}"#,
            r#"{"checks":null,"NodeChecks":null}"#,
        ] {
            let session = parse(body.as_bytes()).unwrap();
            assert!(session.node_checks.is_empty(), "{body}");
        }
    }

    /// As in Consul 1.8.7, field names such as `id` match in any case here too.
    #[test]
    fn checks_of_services_are_read_in_any_case() {
        let session = parse(br#"{"ServiceChecks":[{"id":"a"},{"ID":"b","X":1}]}"#).unwrap();
        let ids: Vec<&str> = session.service_checks.iter().map(|c| &*c.id).collect();
        assert_eq!(ids, ["a", "b"]);
    }

    #[test]
    fn ttls_and_behaviors_have_consuls_ranges_and_texts() {
        let text = |ttl: &str, behavior: &str| {
            let mut session = Session {
                ttl: ttl.into(),
                behavior: behavior.into(),
                ..Session::default()
            };
            match validate(&mut session, Duration::from_secs(10)) {
                Ok(()) => session.ttl_ms.to_string(),
                Err(refusal) => refusal.text.into_owned(),
            }
        };
        assert_eq!(text("", ""), "0");
        assert_eq!(text("0s", "delete"), "0");
        assert_eq!(text("10s", "release"), "10000");
        assert_eq!(text("24h", "release"), "86400000");
        let range = "must be between [10s=24h0m0s]";
        assert_eq!(
            text("5s", ""),
            format!("Invalid Session TTL '5000000000', {range}")
        );
        assert_eq!(
            text("24h1s", ""),
            format!("Invalid Session TTL '86401000000000', {range}")
        );
        assert_eq!(
            text("abc", ""),
            "Session TTL 'abc' invalid: time: invalid duration \"abc\""
        );
        assert_eq!(text("", "x"), "Invalid Behavior setting 'x'");
    }
}
