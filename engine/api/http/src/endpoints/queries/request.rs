//! Parses and validates the definition of a prepared query.
//!
//! The body is read as Go reads it, and error texts are Consul's. A query that names an unsupported feature
//! (peered clusters, sameness groups) is rejected: a remote result is not available, and a local one would be
//! wrong.

use std::collections::BTreeMap;

use curia_definitions::prepared::template::TemplateError;
use curia_fsm::{catalog::check_meta, queries::QUERY_NAME_BYTES_MAX};
use curia_query::{
    acl::HIDDEN,
    prepared::{
        Definition, Dns, Failover, ServiceQuery, TEMPLATE_REGEX_BYTES_MAX, Target, Template,
        check_template,
    },
};
use curia_syntax::{
    durations::{has_days, parse_duration, without_days},
    go_compat::duration_error,
    go_regex::{Regex, RegexError},
};
use serde::Deserialize;

use crate::{error::HttpError, handler::call::decode};

/// Longest regular expression of a template, bytes. Parsing `\pL` takes 5 KiB, before the limit on compiled size applies.
const REGEXP_BYTES_MAX: usize = 4096;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct QueryBody {
    id: String,
    name: String,
    session: String,
    token: String,
    template: TemplateBody,
    service: ServiceBody,
    dns: DnsBody,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TemplateBody {
    #[serde(rename = "type")]
    kind: String,
    regexp: String,
    removeemptytags: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ServiceBody {
    service: String,
    samenessgroup: String,
    failover: FailoverBody,
    onlypassing: bool,
    ignorecheckids: Vec<String>,
    near: String,
    tags: Vec<String>,
    nodemeta: BTreeMap<String, String>,
    servicemeta: BTreeMap<String, String>,
    connect: bool,
    peer: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct FailoverBody {
    nearestn: i64,
    datacenters: Vec<String>,
    targets: Vec<TargetBody>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct TargetBody {
    peer: String,
    datacenter: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct DnsBody {
    ttl: String,
}

/// Parses a body.
pub(crate) fn query(body: &[u8]) -> Result<Definition, HttpError> {
    let QueryBody {
        id,
        name,
        session,
        token,
        template,
        service,
        dns: DnsBody { ttl },
    } = decode(body)?;
    Ok(Definition {
        id,
        name,
        session,
        token,
        template: Template {
            kind: template.kind,
            regexp: template.regexp,
            remove_empty_tags: template.removeemptytags,
        },
        service: service.query(),
        dns: Dns {
            ttl: without_days(&ttl).into_owned(),
        },
    })
}

impl ServiceBody {
    fn query(self) -> ServiceQuery {
        let failover = self.failover;
        let target = |target: TargetBody| Target {
            peer: target.peer,
            datacenter: target.datacenter,
        };
        ServiceQuery {
            service: self.service,
            sameness_group: self.samenessgroup,
            failover: Failover {
                nearest_n: failover.nearestn,
                datacenters: failover.datacenters,
                targets: failover.targets.into_iter().map(target).collect(),
            },
            only_passing: self.onlypassing,
            ignore_check_ids: self.ignorecheckids,
            near: self.near,
            tags: self.tags,
            node_meta: self.nodemeta,
            service_meta: self.servicemeta,
            connect: self.connect,
            peer: self.peer,
        }
    }
}

/// Validates a query, with Consul's error texts.
pub(crate) fn check(query: &Definition) -> Result<(), HttpError> {
    if !query.service.sameness_group.is_empty() || !query.service.peer.is_empty() {
        return Err(HttpError::bad(
            "Invalid prepared query: sameness groups and cluster peering are not supported",
        ));
    }
    let bytes = query.name.len();
    if bytes > QUERY_NAME_BYTES_MAX {
        return Err(HttpError::bad(format!(
            "Invalid prepared query: Name of {bytes} bytes is too long, at most {QUERY_NAME_BYTES_MAX} bytes"
        )));
    }
    problem(query).map_err(|why| HttpError::internal(format!("Invalid prepared query: {why}")))?;
    if query.template.kind.is_empty() {
        return Ok(());
    }
    let bytes = query.template.regexp.len();
    if bytes > REGEXP_BYTES_MAX {
        return Err(HttpError::bad(format!(
            "Invalid prepared query: Template.Regexp of {bytes} bytes is too long, at most {REGEXP_BYTES_MAX} bytes"
        )));
    }
    // The caller is not authorized yet, and only Go's syntax has a bounded cost.
    let in_go = Regex::new(&query.template.regexp, TEMPLATE_REGEX_BYTES_MAX);
    if let Err(error @ RegexError::TooLarge(_)) = in_go {
        return Err(HttpError::bad(format!(
            "Invalid prepared query: Template.Regexp {:?}: {error}; replace large counts of repetition with + or *",
            query.template.regexp
        )));
    }
    let in_go = in_go.map_err(TemplateError::Regexp);
    in_go.and_then(|_| check_template(query)).map_err(|why| {
        let said = super::APPLY_FAILED;
        HttpError::internal(format!("{said}failed compiling template: {why}"))
    })
}

fn problem(query: &Definition) -> Result<(), String> {
    let Definition {
        service,
        token,
        dns: Dns { ttl },
        ..
    } = query;
    if query.name.is_empty() && query.template.kind.is_empty() && query.session.is_empty() {
        return Err("Must be bound to a session".to_owned());
    }
    if token == HIDDEN {
        return Err(format!(
            "Bad Token '{token}', it looks like a query definition with a redacted token was \
             submitted"
        ));
    }
    if service.service.is_empty() {
        return Err("Must provide a Service name to query".to_owned());
    }
    let failover = &service.failover;
    if failover.nearest_n < 0 {
        let nearest = failover.nearest_n;
        return Err(format!("Bad NearestN '{nearest}', must be >= 0"));
    }
    let others = failover.nearest_n != 0 || !failover.datacenters.is_empty();
    if others && !failover.targets.is_empty() {
        return Err("Targets cannot be populated with NearestN or Datacenters".to_owned());
    }
    check_meta("Node", &service.node_meta).map_err(|why| why.to_string())?;
    match parse_duration(ttl) {
        _ if ttl.is_empty() => Ok(()),
        None => Err(format!("Bad DNS TTL '{ttl}': {}", duration_error(ttl))),
        Some(ns) if ns < 0 => Err(format!("DNS TTL '{ns}', must be >=0")),
        // Only a native client's command can still have them.
        Some(_) if has_days(ttl) => Err(format!("Bad DNS TTL '{ttl}': give days as hours")),
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_that_only_consul_accepts_gets_400() {
        for body in [
            r#"{"Name": "q", "Service": {"Service": "web", "Peer": "other"}}"#,
            r#"{"Service": {"Service": "web"}, "Template": {"Type": "name_prefix_match", "Regexp": "(a{1000}){1000}"}}"#,
        ] {
            let refusal = check(&query(body.as_bytes()).unwrap()).unwrap_err();
            assert_eq!(refusal.status.as_u16(), 400, "{body}");
        }
    }

    #[test]
    fn bodies_are_read_as_consul_reads_them() {
        let text = r#"{
            "name": "q", "TOKEN": null, "Unknown": 1, "dns": {"Ttl": "10s"},
            "Template": {"type": "name_prefix_match", "RemoveEmptyTags": true},
            "Service": {"service": "web", "Tags": null, "OnlyPassing": true,
                        "IgnoreCheckIDs": ["c"], "NodeMeta": {"Rack": "7"},
                        "Failover": {"NearestN": 2, "Datacenters": ["dc2"], "targets": null}}
        }"#;
        let query = query(text.as_bytes()).unwrap();
        assert_eq!((&*query.name, &*query.dns.ttl), ("q", "10s"));
        assert!(query.template.remove_empty_tags && query.service.only_passing);
        assert_eq!(query.service.node_meta["Rack"], "7");
        assert_eq!(query.service.failover.datacenters, ["dc2"]);
        assert!(check(&query).is_ok());
        for bad in ["", "[]", r#"{"Name": 1}"#, r#"{"Service": "web"}"#] {
            let refusal = super::query(bad.as_bytes()).unwrap_err();
            assert_eq!(refusal.status.as_u16(), 400, "{bad}");
            assert!(refusal.text.starts_with("Request decode failed: "), "{bad}");
        }
    }

    #[test]
    fn null_in_a_list_or_map_is_an_empty_value() {
        let text = r#"{"Service": {"Tags": [null], "ServiceMeta": {"a": null}, "Failover": {"Targets": [null]}}}"#;
        let service = query(text.as_bytes()).unwrap().service;
        assert_eq!((&*service.tags[0], &*service.service_meta["a"]), ("", ""));
        assert_eq!(service.failover.targets.len(), 1);
    }

    #[test]
    fn what_is_wrong_with_a_query_is_said_in_consuls_words() {
        let invalid = |why: &str| format!("Invalid prepared query: {why}");
        for (body, text) in [
            ("{}", invalid("Must be bound to a session")),
            (
                r#"{"Name": "q", "Token": "<hidden>"}"#,
                invalid(
                    "Bad Token '<hidden>', it looks like a query definition with a redacted token was submitted",
                ),
            ),
            (
                r#"{"Name": "q"}"#,
                invalid("Must provide a Service name to query"),
            ),
            (
                r#"{"Name": "q", "Service": {"Service": "web", "Failover": {"NearestN": -1}}}"#,
                invalid("Bad NearestN '-1', must be >= 0"),
            ),
            (
                r#"{"Name": "q", "Service": {"Service": "web", "Failover": {"NearestN": 1, "Targets": [{"Datacenter": "dc2"}]}}}"#,
                invalid("Targets cannot be populated with NearestN or Datacenters"),
            ),
            (
                r#"{"Name": "q", "Service": {"Service": "web", "NodeMeta": {"": "x"}}}"#,
                invalid("Couldn't load metadata pair ('', 'x'): Key cannot be blank"),
            ),
            (
                r#"{"Name": "q", "Service": {"Service": "web"}, "DNS": {"TTL": "abc"}}"#,
                invalid("Bad DNS TTL 'abc': time: invalid duration \"abc\""),
            ),
            (
                r#"{"Name": "q", "Service": {"Service": "web"}, "DNS": {"TTL": "-5s"}}"#,
                invalid("DNS TTL '-5000000000', must be >=0"),
            ),
            (
                r#"{"Template": {"Type": "x"}, "Service": {"Service": "web"}}"#,
                "raft apply failed: failed compiling template: Bad Template.Type 'x'".to_owned(),
            ),
        ] {
            let refusal = query(body.as_bytes())
                .and_then(|query| check(&query))
                .unwrap_err();
            assert_eq!(
                (refusal.status.as_u16(), &*refusal.text),
                (500, &*text),
                "{body}"
            );
        }
        let fine = br#"{"Session": "s", "Service": {"Service": "web"}, "DNS": {"TTL": "0s"}}"#;
        assert!(check(&query(fine).unwrap()).is_ok());
    }
}
