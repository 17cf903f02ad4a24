//! Parses and validates the entries of `watches`.
//!
//! The same code parses an entry twice: at startup, so that an error is reported with its file and
//! position, and in the process that runs the watch, which receives the entry as written. The parameters
//! of each watch type are defined by `curia watch`.

use std::time::Duration;

use curia_config::{acl::Secret, options::WatchDefinition};
use curia_definitions::fields::Fields;
use serde_json::Value;

use super::{
    definitions::Findings,
    layer::{Layer, Sourced},
};
use crate::{
    client::flags::ClientFlags,
    error::CliError,
    watch,
    watch::{
        WatchFlags,
        handler::{Configured, Post},
    },
};

/// The keys of all types of watches.
const KEYS: [&str; 17] = [
    "type",
    "key",
    "prefix",
    "service",
    "service_id",
    "tag",
    "passingonly",
    "state",
    "name",
    "filter",
    "stale",
    "token",
    "datacenter",
    "handler_type",
    "handler",
    "args",
    "http_handler_config",
];

/// Fields of a watch that mean nothing here.
const IGNORED: [&str; 2] = ["namespace", "partition"];

/// For an HTTP handler to answer, unless told.
const POST_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads all watches.
pub(super) fn watches(layer: &Layer, out: &mut Findings) -> Vec<WatchDefinition> {
    let mut found = Vec::new();
    for Sourced { value, origin } in &layer.watches {
        if let Some(Configured { flags, .. }) = configured(value, origin, out) {
            found.push(WatchDefinition {
                name: name(&flags),
                text: Secret::new(value.to_string()),
            });
        }
    }
    found
}

/// The watch that a server has read before, and hands on as this text.
pub(crate) fn watch_of_agent(text: &str) -> Result<Configured, CliError> {
    let value = serde_json::from_str(text)
        .map_err(|error| CliError(format!("the watch definition is not valid JSON: {error}")))?;
    let mut out = Findings::default();
    configured(&value, "watch", &mut out).ok_or_else(|| {
        let errors: Vec<String> = out.errors.iter().map(ToString::to_string).collect();
        CliError(errors.join("\n"))
    })
}

/// What the log calls a watch: its type and what it is about.
fn name(flags: &WatchFlags) -> String {
    let about = [
        &flags.key,
        &flags.prefix,
        &flags.service,
        &flags.state,
        &flags.name,
    ];
    match about.into_iter().find(|about| !about.is_empty()) {
        Some(about) => format!("{} {about}", flags.kind),
        None => flags.kind.clone(),
    }
}

fn configured(value: &Value, at: &str, out: &mut Findings) -> Option<Configured> {
    let before = out.errors.len();
    let Entry {
        mut flags,
        handler,
        post,
    } = out.read_object(value, at, entry)?;
    if out.errors.len() > before {
        return None;
    }
    let handlers = [flags.shell, !flags.args.is_empty(), post.is_some()];
    let wrong = match handlers.iter().filter(|given| **given).count() {
        0 => Some("Must define a watch handler: args, or handler_type = \"http\"".into()),
        1 => watch::check(&flags).err().map(|CliError(why)| why),
        _ => Some("Only one watch handler allowed".into()),
    };
    if let Some(why) = wrong {
        out.error(format!("{at}: {why}"));
        return None;
    }
    if flags.shell {
        out.warnings.push(format!(
            "{at}.handler: The 'handler' field in watches has been deprecated and replaced with the \
             'args' field."
        ));
        flags.args = vec![handler];
    }
    Some(Configured { flags, post })
}

/// The fields of a watch, before their combination is checked.
struct Entry {
    flags: WatchFlags,
    /// A shell command; empty for none.
    handler: String,
    post: Option<Post>,
}

fn entry(fields: &Fields<'_>) -> Option<Entry> {
    let kind = fields.text("type");
    let handler = fields.text("handler");
    let service = match &*kind {
        "agent_service" => fields.text("service_id"),
        _ => fields.text("service"),
    };
    let key = fields.text("key");
    let prefix = fields.text("prefix");
    let state = fields.text("state");
    let name = fields.text("name");
    let filter = fields.text("filter");
    let token = fields.text("token");
    let datacenter = fields.text("datacenter");
    let some = |text: String| Some(text).filter(|text| !text.is_empty());
    let flags = WatchFlags {
        kind,
        key,
        prefix,
        service,
        tag: fields.texts("tag"),
        passingonly: fields
            .optional_flag("passingonly")
            .map(|only| only.to_string()),
        state,
        name,
        filter,
        shell: !handler.is_empty(),
        args: fields.texts("args"),
        agent: None,
        client: ClientFlags {
            token: some(token),
            datacenter: some(datacenter),
            stale: fields.flag("stale"),
            ..ClientFlags::default()
        },
    };
    let post = post(fields);
    fields.close_with_hints(&IGNORED, &KEYS);
    Some(Entry {
        flags,
        handler,
        post,
    })
}

/// The handler that is reached by HTTP, if it is one. `None` after an error, too.
fn post(fields: &Fields<'_>) -> Option<Post> {
    let handler_type = fields.optional_text("handler_type");
    let given = fields.raw("http_handler_config");
    let fields = match (handler_type.as_deref(), given) {
        (None | Some("script"), None) => return None,
        (Some("http"), Some(_)) => fields.object("http_handler_config")?,
        (Some("http"), None) => {
            let why = "Handler type 'http' requires 'http_handler_config' to be set";
            fields.error("handler_type", why);
            return None;
        }
        (None | Some("script"), Some(_)) => {
            fields.error("http_handler_config", "needs handler_type = \"http\"");
            return None;
        }
        (Some(other), _) => {
            let why = format!("Handler type '{other}' not recognized: use script or http");
            fields.error("handler_type", &why);
            return None;
        }
    };
    let method = fields
        .optional_text("method")
        .filter(|method| !method.is_empty());
    let post = Post {
        url: fields.text("path"),
        method: method.unwrap_or_else(|| "POST".into()),
        timeout: fields.optional_duration("timeout").unwrap_or(POST_TIMEOUT),
        headers: fields.headers("header"),
        tls_skip_verify: fields.flag("tls_skip_verify"),
    };
    if post.url.is_empty() {
        fields.error("path", "Requires 'path' to be set");
    } else if !post.url.starts_with("http://") && !post.url.starts_with("https://") {
        fields.error("path", "must begin with http:// or https://");
    }
    fields.close_with_hints(
        &[],
        &["path", "method", "timeout", "header", "tls_skip_verify"],
    );
    Some(post)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(value: &Value) -> (Option<Configured>, Findings) {
        let mut out = Findings::default();
        let read = configured(value, "w", &mut out);
        (read, out)
    }

    #[test]
    fn an_entry_becomes_the_flags_of_a_watch() {
        let entry = json!({
            "type": "service", "service": "web", "tag": "a", "passingonly": true, "token": "secret",
            "datacenter": "dc1", "args": ["./balance", "--now", "a b"],
        });
        let (read_here, out) = read(&entry);
        assert!(out.errors.is_empty() && out.warnings.is_empty(), "{out:?}");
        let Configured { flags, post } = read_here.unwrap();
        assert_eq!(name(&flags), "service web");
        assert_eq!(
            (&*flags.kind, &*flags.service, flags.passingonly.as_deref()),
            ("service", "web", Some("true"))
        );
        assert_eq!(flags.tag, ["a"]);
        assert_eq!(flags.client.token.as_deref(), Some("secret"));
        assert_eq!(flags.client.datacenter.as_deref(), Some("dc1"));
        assert_eq!(flags.args, ["./balance", "--now", "a b"]);
        assert!(!flags.shell && post.is_none());

        // The process that runs it reads the same.
        let there = watch_of_agent(&entry.to_string()).unwrap();
        assert_eq!(format!("{:?}", there.flags), format!("{flags:?}"));

        let (read_here, out) = read(&json!({"type": "nodes", "handler": "cat | wc -l"}));
        let Configured { flags, .. } = read_here.unwrap();
        assert!(flags.shell);
        assert_eq!(flags.args, ["cat | wc -l"]);
        assert!(out.warnings[0].starts_with("w.handler: The 'handler' field in watches"));
    }

    #[test]
    fn an_http_handler_has_consuls_defaults() {
        let handler = json!({"path": "http://localhost:1/hook", "header": {"X-A": ["1", "2"]}});
        let entry = json!({
            "type": "event", "name": "deploy", "handler_type": "http", "http_handler_config": handler,
        });
        let (read_here, out) = read(&entry);
        assert!(out.errors.is_empty(), "{out:?}");
        let expected = Post {
            url: "http://localhost:1/hook".into(),
            method: "POST".into(),
            timeout: Duration::from_secs(10),
            headers: [("X-A".into(), vec!["1".into(), "2".into()])].into(),
            tls_skip_verify: false,
        };
        assert_eq!(read_here.unwrap().post, Some(expected));
    }

    #[test]
    fn mistakes_are_reported_as_in_consul() {
        let args = json!(["cat"]);
        for (entry, reported) in [
            (
                json!({"args": args}),
                "w: Watch type must be specified; see curia watch -help",
            ),
            (
                json!({"type": "key", "args": args}),
                "w: Must specify a single key to watch",
            ),
            (
                json!({"type": "key", "key": "a", "prefix": "b", "args": args}),
                "w: Invalid parameters: [prefix]",
            ),
            (
                json!({"type": "nodes"}),
                "w: Must define a watch handler: args, or handler_type = \"http\"",
            ),
            (
                json!({"type": "nodes", "args": args, "handler": "cat"}),
                "w: Only one watch handler allowed",
            ),
            (
                json!({"type": "nodes", "args": args, "handler_type": "pigeon"}),
                "w.handler_type: Handler type 'pigeon' not recognized: use script or http",
            ),
            (
                json!({"type": "nodes", "handler_type": "http"}),
                "w.handler_type: Handler type 'http' requires 'http_handler_config' to be set",
            ),
            (
                json!({"type": "nodes", "handler_type": "http", "http_handler_config": {}}),
                "w.http_handler_config.path: Requires 'path' to be set",
            ),
            (
                json!({"type": "nodes", "args": args, "keey": "a"}),
                "w.keey: unknown key (did you mean key?)",
            ),
            (json!([]), "w: must be an object"),
            (json!({"Type": 1}), "w.type: must be text"),
            (json!({"Other": null}), "w.Other: unknown key"),
        ] {
            let (read_here, out) = read(&entry);
            assert!(read_here.is_none(), "{entry}");
            let errors: Vec<&str> = out.errors.iter().map(|error| &*error.0).collect();
            assert_eq!(errors, [reported]);
        }
    }
}
