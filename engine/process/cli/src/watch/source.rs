//! Defines the query of each watch type and the JSON that its handler receives.
//!
//! Handlers are written for Consul's command line, which decodes the response into Go structures and
//! encodes it again: a key is an object with the field order of `api.KVPair`, or `null`. A missing item
//! is `null`, not an error.

use std::time::Duration;

use curia_registry::events::EVENTS_MAX;
use curia_syntax::go_compat::parse_bool;
use serde_json::{Value, value::RawValue};

use super::{
    WatchFlags,
    plan::{Answer, Mark},
};
use crate::{
    client::{Client, Reply, kv_path, kv_row::Row, pair, path_of},
    error::CliError,
    format::output::{compact, note},
};

/// Longest wait of one question; servers answer then, and are asked again.
const WAIT: Duration = Duration::from_secs(300);

/// How an answer is made of the server's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Key,
    Keys,
    Document,
    Events,
    Hashed,
}

/// One type of watch with its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    path: String,
    query: Vec<String>,
    shape: Shape,
}

/// The flags that were given and that a type has no use for: whoever gave them means another one.
fn surplus(flags: &WatchFlags) -> Vec<&'static str> {
    let wanted: &[&str] = match &*flags.kind {
        "key" => &["key"],
        "keyprefix" => &["prefix"],
        "services" | "nodes" => &["filter"],
        "service" => &["service", "tag", "passingonly", "filter"],
        "checks" => &["service", "state", "filter"],
        "event" => &["name"],
        _ => &["service"],
    };
    let passingonly = flags.passingonly.as_deref().unwrap_or_default();
    let given = [
        ("filter", !flags.filter.is_empty()),
        ("key", !flags.key.is_empty()),
        ("name", !flags.name.is_empty()),
        ("passingonly", !passingonly.is_empty()),
        ("prefix", !flags.prefix.is_empty()),
        ("service", !flags.service.is_empty()),
        ("state", !flags.state.is_empty()),
        ("tag", !flags.tag.is_empty()),
    ];
    let given = given.into_iter().filter(|(_, given)| *given);
    let names = given.map(|(name, _)| name);
    names.filter(|name| !wanted.contains(name)).collect()
}

impl Source {
    pub(crate) fn new(flags: &WatchFlags) -> Result<Self, CliError> {
        let wrong = |text: &str| Err(CliError(text.into()));
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        // As Consul's library, which asks for keys without their first slash.
        let kv_path = |key: &str| kv_path(key.strip_prefix('/').unwrap_or(key));
        let (path, shape) = match &*flags.kind {
            "" => return wrong("Watch type must be specified; see curia watch -help"),
            "key" => match given(&flags.key) {
                Some(key) => (kv_path(&key), Shape::Key),
                None => return wrong("Must specify a single key to watch"),
            },
            "keyprefix" => match given(&flags.prefix) {
                Some(prefix) => (kv_path(&prefix), Shape::Keys),
                None => return wrong("Must specify a single prefix to watch"),
            },
            "services" => ("/v1/catalog/services".into(), Shape::Document),
            "nodes" => ("/v1/catalog/nodes".into(), Shape::Document),
            "service" => match given(&flags.service) {
                Some(service) => (path_of("/v1/health/service", &service), Shape::Document),
                None => return wrong("Must specify a single service to watch"),
            },
            "checks" => match (given(&flags.service), given(&flags.state)) {
                (Some(_), Some(_)) => return wrong("Cannot specify service and state"),
                (Some(service), None) => (path_of("/v1/health/checks", &service), Shape::Document),
                (None, state) => {
                    let state = state.unwrap_or_else(|| "any".into());
                    (path_of("/v1/health/state", &state), Shape::Document)
                }
            },
            "event" => ("/v1/event/list".into(), Shape::Events),
            "agent_service" => match given(&flags.service) {
                Some(id) => (path_of("/v1/agent/service", &id), Shape::Hashed),
                None => return wrong("Must specify a single service to watch, by its id"),
            },
            other => {
                return Err(CliError(format!(
                    "Unsupported watch type: {other}; use one of key, keyprefix, services, nodes, \
                     service, checks, event and agent_service"
                )));
            }
        };
        if let surplus @ [_, ..] = &surplus(flags)[..] {
            let names = surplus.join(" ");
            return Err(CliError(format!("Invalid parameters: [{names}]")));
        }
        let passing = match flags.passingonly.as_deref() {
            None | Some("") => false,
            Some(text) => parse_bool(text).ok_or_else(|| {
                CliError(format!(
                    "Failed to parse passingonly flag: {text:?} is neither true nor false"
                ))
            })?,
        };
        let mut query = Vec::new();
        match &*flags.kind {
            "keyprefix" => query.push("recurse".into()),
            "service" => {
                query.extend(flags.tag.iter().map(|tag| pair("tag", tag)));
                query.extend(passing.then(|| "passing".into()));
            }
            "event" => query.extend(given(&flags.name).map(|name| pair("name", &name))),
            _ => {}
        }
        query.extend(given(&flags.filter).map(|filter| pair("filter", &filter)));
        Ok(Self { path, query, shape })
    }

    /// Asks, and waits for news after `mark`.
    pub(crate) fn ask(&self, client: &Client, mark: Option<&Mark>) -> Result<Answer, CliError> {
        let mut query = self.query.clone();
        match mark {
            None => {}
            Some(Mark::Index(index) | Mark::Event(index)) => query.push(format!("index={index}")),
            Some(Mark::Hash(hash)) => query.push(pair("hash", hash)),
        }
        let wait = match mark {
            None => Duration::ZERO,
            Some(_) => {
                query.push(format!("wait={}s", WAIT.as_secs()));
                WAIT
            }
        };
        let reply = client.get_blocking(&self.path, &query, wait)?;
        if self.is_list() {
            reply.warn_if_partial();
        }
        self.read(reply, mark)
    }

    /// ACLs filter a list. They refuse a single key or service.
    fn is_list(&self) -> bool {
        !matches!(self.shape, Shape::Key | Shape::Hashed)
    }

    fn read(&self, reply: Reply, asked: Option<&Mark>) -> Result<Answer, CliError> {
        // A handler would take `null` for a prefix whose keys were deleted.
        if reply.is_nothing_readable {
            return Err(CliError(
                "Permission denied: the token may read no key with this prefix; give it key:read on the prefix".into(),
            ));
        }
        let may_be_filtered = self.is_list() && reply.may_be_filtered;
        let mark = match self.shape {
            Shape::Hashed => Mark::Hash(reply.content_hash.clone().unwrap_or_default()),
            Shape::Events => Mark::Event(reply.index),
            _ => Mark::Index(reply.index),
        };
        let unreadable = |error: serde_json::Error| {
            CliError(format!("unexpected response from the server: {error}"))
        };
        let text = match self.shape {
            Shape::Key | Shape::Keys if reply.has_no_keys()? => "null".into(),
            Shape::Key => {
                let rows: Vec<Row> = reply.json()?;
                serde_json::to_string(&rows.first()).map_err(unreadable)?
            }
            Shape::Keys => {
                let rows: Vec<Row> = reply.json()?;
                serde_json::to_string(&rows).map_err(unreadable)?
            }
            Shape::Document | Shape::Hashed => compact(&text(reply)?),
            Shape::Events => {
                let all = compact(&text(reply)?);
                let events: Vec<&RawValue> = serde_json::from_str(&all).map_err(unreadable)?;
                let events: Vec<&str> = events.iter().map(|event| event.get()).collect();
                let events = newer(&events, asked);
                if events.len() >= EVENTS_MAX {
                    note(format_args!(
                        "Warning: earlier events may be missing, because an agent keeps only {EVENTS_MAX}"
                    ));
                }
                format!("[{}]", events.join(","))
            }
        };
        Ok(Answer {
            mark,
            text,
            may_be_filtered,
        })
    }
}

fn text(reply: Reply) -> Result<String, CliError> {
    String::from_utf8(reply.success()?)
        .map_err(|_| CliError("the server's response is not valid UTF-8".into()))
}

/// The events after the one that was waited with; all of them if it is not among them.
fn newer<'a, 'e>(events: &'a [&'e str], asked: Option<&Mark>) -> &'a [&'e str] {
    let is_asked = |event: &&str| {
        let event: Value = serde_json::from_str(event).unwrap_or_default();
        let number = event["ID"].as_str().and_then(event_number);
        number.is_some_and(|number| asked == Some(&Mark::Event(number)))
    };
    match events.iter().position(is_asked) {
        Some(at) => &events[at + 1..],
        None => events,
    }
}

/// The index under which Consul lists an event: the halves of its UUID, folded.
fn event_number(uuid: &str) -> Option<u64> {
    let digits: String = uuid.chars().filter(|char| *char != '-').collect();
    let (low, high) = (digits.get(..16)?, digits.get(16..32)?);
    let half = |text| u64::from_str_radix(text, 16).ok();
    Some(half(low)? ^ half(high)?)
}

#[cfg(test)]
mod tests {
    use super::{
        super::super::flags::{Command, Curia},
        *,
    };

    fn reply(status: u16, index: u64, body: &str) -> Reply {
        Reply {
            status,
            index,
            content_hash: None,
            elsewhere: None,
            warnings: Vec::new(),
            may_be_filtered: false,
            is_nothing_readable: false,
            has_whole_prefix: false,
            is_of_range: false,
            next_page_after: None,
            is_audited: false,
            lacks_leader: false,
            is_from_outdated_server: false,
            error_name: None,
            txn_errors: None,
            body: body.into(),
        }
    }

    fn source(set: impl FnOnce(&mut WatchFlags)) -> Result<Source, CliError> {
        let mut flags = WatchFlags::default();
        set(&mut flags);
        Source::new(&flags)
    }

    #[test]
    fn a_missing_key_is_null() {
        let key = source(|flags| (flags.kind, flags.key) = ("key".into(), "a".into())).unwrap();
        let answer = key.read(reply(404, 7, ""), None).unwrap();
        assert_eq!((answer.mark, &*answer.text), (Mark::Index(7), "null"));
        let row = r#"[{"LockIndex":0,"Key":"a","Flags":0,"Value":"dg==","CreateIndex":1,"ModifyIndex":2}]"#;
        assert_eq!(
            key.read(reply(200, 8, row), None).unwrap().text,
            r#"{"Key":"a","CreateIndex":1,"ModifyIndex":2,"LockIndex":0,"Flags":0,"Value":"dg==","Session":""}"#
        );
        let CliError(why) = key
            .read(reply(500, 0, "No cluster leader"), None)
            .unwrap_err();
        assert_eq!(why, "Unexpected response code: 500 (No cluster leader)");
    }

    #[test]
    fn events_that_were_seen_are_left_out() {
        let event = source(|flags| flags.kind = "event".into()).unwrap();
        let (first, second) = (
            "00000000-0000-0003-0000-000000000001",
            "00000000-0000-0007-0000-000000000002",
        );
        let body = format!("[\n{{\"ID\": \"{first}\"}}, {{\"ID\": \"{second}\"}}]");
        let seen = Mark::Event(2);
        let text = |asked| event.read(reply(200, 5, &body), asked).unwrap().text;
        assert_eq!(text(Some(&seen)), format!("[{{\"ID\":\"{second}\"}}]"));
        assert_eq!(text(None).matches("ID").count(), 2);
        assert_eq!(text(Some(&Mark::Event(99))).matches("ID").count(), 2);
    }

    /// As in Consul, `-passingonly` takes a value: a `true` after it must not be run as the command.
    #[test]
    fn passingonly_takes_a_value() {
        let read = |value: &str| {
            let line = format!("curia watch -type=service -service=web -passingonly {value} ./run");
            let parsed = crate::parse(line.split(' ').map(Into::into));
            let Ok(Curia {
                command: Command::Watch(flags),
            }) = parsed
            else {
                panic!("{line} is not understood");
            };
            assert_eq!(flags.args, ["./run"]);
            Source::new(&flags).map(|source| source.query)
        };
        assert_eq!(read("true").unwrap(), ["passing"]);
        assert!(read("false").unwrap().is_empty());
        let CliError(why) = read("maybe").unwrap_err();
        assert!(
            why.starts_with("Failed to parse passingonly flag: "),
            "{why}"
        );
    }

    #[test]
    fn each_type_asks_its_endpoint() {
        for (kind, path, query) in [
            ("services", "/v1/catalog/services", &[][..]),
            ("nodes", "/v1/catalog/nodes", &[]),
            ("service", "/v1/health/service/s%2F1", &["tag=t", "passing"]),
            ("checks", "/v1/health/checks/s%2F1", &[]),
            ("agent_service", "/v1/agent/service/s%2F1", &[]),
            ("key", "/v1/kv/a/b", &[]),
            ("keyprefix", "/v1/kv/a/", &["recurse"]),
        ] {
            // With a slash in front they are the same to Consul's command line.
            let asked = source(|flags| {
                flags.kind = kind.into();
                match kind {
                    "key" => flags.key = "/a/b".into(),
                    "keyprefix" => flags.prefix = "/a/".into(),
                    "services" | "nodes" => {}
                    _ => flags.service = "s/1".into(),
                }
                if kind == "service" {
                    flags.tag = vec!["t".into()];
                    flags.passingonly = Some("true".into());
                }
            })
            .unwrap();
            assert_eq!(
                (&*asked.path, &*asked.query),
                (
                    path,
                    &*query
                        .iter()
                        .map(|part| (*part).to_owned())
                        .collect::<Vec<_>>()
                )
            );
        }
        for (kind, reported) in [
            ("", "Watch type must be specified"),
            ("key", "Must specify a single key to watch"),
            ("keyprefix", "Must specify a single prefix to watch"),
            ("service", "Must specify a single service to watch"),
            ("leader", "Unsupported watch type: leader"),
        ] {
            let CliError(why) = source(|flags| flags.kind = kind.into()).unwrap_err();
            assert!(why.starts_with(reported), "{why}");
        }
        // As in Consul 1.8.7, a flag that belongs to another watch type is an error.
        let mixed = source(|flags| {
            (flags.kind, flags.key) = ("key".into(), "a".into());
            (flags.prefix, flags.state) = ("b".into(), "any".into());
        });
        let CliError(why) = mixed.unwrap_err();
        assert_eq!(why, "Invalid parameters: [prefix state]");
    }
}
