//! Parses and validates the request bodies for tokens, policies and roles.
//!
//! Bodies of `/v1/acl/…` are read as Consul reads them: field names match in any case, `null` counts as
//! absent, and output-only fields (`Hash`, `CreateIndex`) are ignored. Every error that does not depend on
//! the state is reported here, before the command is proposed.

use curia_acl::{RESERVED_ID_PREFIX, Rules, Template, builtin_policy, valid_identity_name};
use curia_collections::Collect;
use curia_http::support::{HttpError, check_fields};
use curia_state::records::{
    AclPolicy, AclRole, AclToken, NodeIdentity, PolicyLink, RoleLink, ServiceIdentity,
    TemplateVariables, TemplatedPolicy,
};
use curia_syntax::go_compat::quote;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Map, Value};
use wire::Uuid;

use super::{expiry::ends, ids};

/// Longest name of a policy, bytes.
pub(crate) const POLICY_NAME_BYTES_MAX: usize = 128;
/// Longest name of a role, bytes.
pub(crate) const ROLE_NAME_BYTES_MAX: usize = 256;

/// A reference to a policy or role: by id, else by name.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Link {
    id: String,
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Service {
    servicename: String,
    datacenters: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Node {
    nodename: String,
    datacenter: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Templated {
    /// Sent back by clients that update what they read; the name decides.
    #[serde(rename = "templateid")]
    _template_id: String,
    templatename: String,
    templatevariables: Option<Variables>,
    datacenters: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Variables {
    name: String,
}

/// A token's body, with exactly Consul's fields. Unknown fields are refused, as in Consul.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TokenBody {
    accessorid: String,
    secretid: String,
    description: String,
    policies: Vec<Link>,
    roles: Vec<Link>,
    serviceidentities: Vec<Service>,
    nodeidentities: Vec<Node>,
    templatedpolicies: Vec<Templated>,
    local: bool,
    authmethod: String,
    expirationtime: String,
    expirationttl: Option<Value>,
    createtime: Value,
    hash: Value,
    createindex: Value,
    modifyindex: u64,
    rules: String,
    r#type: String,
    namespace: String,
    partition: String,
    id: Value,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct PolicyBody {
    id: String,
    name: String,
    description: String,
    rules: String,
    datacenters: Vec<String>,
    hash: Value,
    createindex: Value,
    modifyindex: Value,
    namespace: String,
    partition: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RoleBody {
    id: String,
    name: String,
    description: String,
    policies: Vec<Link>,
    serviceidentities: Vec<Service>,
    nodeidentities: Vec<Node>,
    templatedpolicies: Vec<Templated>,
    hash: Value,
    createindex: Value,
    modifyindex: Value,
    namespace: String,
    partition: String,
}

/// Parses a body; `what` names it in errors.
fn parse<T: DeserializeOwned>(body: &[u8], what: &str) -> Result<T, HttpError> {
    let failed = |why: String| HttpError::bad(format!("{what} decoding failed: {why}"));
    let value: Value = serde_json::from_slice(body).map_err(|error| failed(error.to_string()))?;
    let members = match lowered(value) {
        Value::Null => Value::Object(Map::new()),
        // serde would take the items for the fields, in order.
        Value::Array(_) => return Err(failed("a list where an object is needed".to_owned())),
        value => value,
    };
    serde_json::from_value(members).map_err(|error| failed(error.to_string()))
}

/// Lowercases field names and removes `null` fields.
fn lowered(value: Value) -> Value {
    match value {
        Value::Object(members) => {
            let members = members.into_iter().filter(|(_, value)| !value.is_null());
            let members = members.map(|(name, value)| (name.to_lowercase(), lowered(value)));
            Value::Object(members.collect_by_extend::<Map<_, _>>())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(lowered).collect()),
        value => value,
    }
}

/// The secret that `PUT /v1/acl/bootstrap` asks for; empty for a random one.
pub(crate) fn bootstrap_secret(body: &[u8]) -> Result<String, HttpError> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Bootstrap {
        bootstrapsecret: String,
    }
    if body.iter().all(u8::is_ascii_whitespace) {
        return Ok(String::new());
    }
    check_fields(&parse(body, "Request")?, &["BootstrapSecret"])?;
    let secret = parse::<Bootstrap>(body, "Request")?.bootstrapsecret;
    match secret.is_empty() || Uuid::parse(&secret).is_some() && !reserved(&secret) {
        true => Ok(secret),
        false => Err(HttpError::internal(
            "invalid token: UUID provided is invalid",
        )),
    }
}

/// The description in the body of a clone request; empty keeps the original's. Other fields are ignored, as in Consul.
pub(crate) fn description(body: &[u8]) -> Result<String, HttpError> {
    match body.iter().all(u8::is_ascii_whitespace) {
        true => Ok(String::new()),
        false => Ok(parse::<TokenBody>(body, "Token")?.description),
    }
}

fn reserved(id: &str) -> bool {
    id.to_lowercase().starts_with(RESERVED_ID_PREFIX)
}

/// Parses a token. Ids and times that the body omits stay empty. A TTL counts from `now_ns`.
pub(crate) fn token(body: &[u8], create: bool, now_ns: u64) -> Result<AclToken, HttpError> {
    let wanted: TokenBody = parse(body, "Token")?;
    one_tenant(&wanted.namespace, &wanted.partition)?;
    let refuse = |why: &str| Err(HttpError::internal(why.to_owned()));
    if !wanted.rules.is_empty() {
        return refuse("Rules cannot be specified for this token");
    }
    if !wanted.r#type.is_empty() {
        return refuse("Type cannot be specified for this token");
    }
    if create && !wanted.authmethod.is_empty() {
        return refuse("AuthMethod field is disallowed outside of Login");
    }
    if create {
        for (name, id) in [
            ("AccessorID", &wanted.accessorid),
            ("SecretID", &wanted.secretid),
        ] {
            if !id.is_empty() && Uuid::parse(id).is_none() {
                return refuse(&format!("Invalid Token: {name} is not a valid UUID"));
            }
            if reserved(id) {
                return refuse(&format!(
                    "Invalid Token: UUIDs with the prefix {} are reserved",
                    quote(RESERVED_ID_PREFIX)
                ));
            }
        }
    }
    check_links("policy", &wanted.policies)?;
    check_links("role", &wanted.roles)?;
    let ttl = wanted.expirationttl.as_ref();
    let expiration_time = match (create, ttl) {
        (false, Some(ttl)) if *ttl != 0 && *ttl != "" => {
            let id = &wanted.accessorid;
            return refuse(&format!("Cannot change expiration time of {id}"));
        }
        (true, ttl) => ends(&wanted.expirationtime, ttl, Some(now_ns))?,
        (false, _) => ends(&wanted.expirationtime, None, None)?,
    };
    Ok(AclToken {
        accessor_id: wanted.accessorid,
        secret_id: wanted.secretid,
        description: wanted.description,
        policies: policy_links(wanted.policies),
        roles: wanted
            .roles
            .into_iter()
            .map(|link| RoleLink {
                id: link.id,
                name: link.name,
            })
            .collect(),
        service_identities: services(wanted.serviceidentities, wanted.local)?,
        node_identities: nodes(wanted.nodeidentities)?,
        templated_policies: templated(wanted.templatedpolicies, "token")?,
        local: wanted.local,
        auth_method: wanted.authmethod,
        expiration_time,
        modify_index: wanted.modifyindex,
        ..AclToken::default()
    })
}

/// Parses a policy. Its id may be empty.
pub(crate) fn policy(body: &[u8]) -> Result<AclPolicy, HttpError> {
    let wanted: PolicyBody = parse(body, "Policy")?;
    one_tenant(&wanted.namespace, &wanted.partition)?;
    if wanted.name.is_empty() {
        return Err(HttpError::internal("Invalid Policy: no Name is set"));
    }
    // A built-in policy keeps its reserved name.
    if builtin_policy(&wanted.id).is_none_or(|builtin| builtin.name != wanted.name) {
        check_policy_name(&wanted.name)?;
    }
    Rules::parse(&wanted.rules).map_err(|error| HttpError {
        line: error
            .line()
            .and_then(|line| u32::try_from(line).ok()?.try_into().ok()),
        ..HttpError::internal(error.to_string())
    })?;
    Ok(AclPolicy {
        id: wanted.id.to_lowercase(),
        name: wanted.name,
        description: wanted.description,
        rules: wanted.rules,
        datacenters: wanted.datacenters,
        ..AclPolicy::default()
    })
}

/// Parses a role. Its id may be empty.
pub(crate) fn role(body: &[u8]) -> Result<AclRole, HttpError> {
    let wanted: RoleBody = parse(body, "Role")?;
    one_tenant(&wanted.namespace, &wanted.partition)?;
    if wanted.name.is_empty() {
        return Err(HttpError::internal("Invalid Role: no Name is set"));
    }
    if wanted.name.len() > ROLE_NAME_BYTES_MAX {
        return Err(HttpError::internal(format!(
            "Invalid Role: invalid Name. It has {} bytes, and at most {ROLE_NAME_BYTES_MAX} are allowed",
            wanted.name.len()
        )));
    }
    if !is_valid_name(&wanted.name, ROLE_NAME_BYTES_MAX) {
        return Err(HttpError::internal(
            "Invalid Role: invalid Name. Only alphanumeric characters, '-' and '_' are allowed",
        ));
    }
    check_links("policy", &wanted.policies)?;
    Ok(AclRole {
        id: wanted.id.to_lowercase(),
        name: wanted.name,
        description: wanted.description,
        policies: policy_links(wanted.policies),
        service_identities: services(wanted.serviceidentities, false)?,
        node_identities: nodes(wanted.nodeidentities)?,
        templated_policies: templated(wanted.templatedpolicies, "role")?,
        ..AclRole::default()
    })
}

fn one_tenant(namespace: &str, partition: &str) -> Result<(), HttpError> {
    match (namespace, partition) {
        ("" | "default", "" | "default") => Ok(()),
        _ => Err(HttpError::bad(
            "Namespaces and partitions are not supported",
        )),
    }
}

/// The templated policies of a token or role, each with its template's id. Consul words the errors of the
/// two differently.
fn templated(given: Vec<Templated>, owner: &str) -> Result<Vec<TemplatedPolicy>, HttpError> {
    let checked = |policy: Templated| {
        let (name, quoted) = (&policy.templatename, quote(&policy.templatename));
        let template = Template::named(name).ok_or_else(|| match (&**name, owner) {
            ("", _) => {
                format!("templated policy is missing the template name field on this {owner}")
            }
            (_, "role") => {
                format!("templated policy with an invalid templated name: {name} for this role")
            }
            _ => format!("no such ACL templated policy with Name {quoted}"),
        })?;
        let variable = policy.templatevariables.map(|variables| variables.name);
        template
            .render(variable.as_deref())
            .map_err(|why| match owner {
                "role" => format!("encountered role with invalid templated policy: {why}"),
                _ => format!("validation error for templated policy {quoted}: {why}"),
            })?;
        Ok(TemplatedPolicy {
            template_id: template.id.to_owned(),
            template_name: policy.templatename,
            template_variables: TemplateVariables {
                name: template.variable.and(variable).unwrap_or_default(),
            },
            datacenters: policy.datacenters,
        })
    };
    let all: Result<_, String> = given.into_iter().map(checked).collect();
    all.map_err(HttpError::internal)
}

/// The variable in the body of a preview; empty if there is none.
pub(crate) fn template_variable(body: &[u8]) -> Result<String, HttpError> {
    match body.iter().all(u8::is_ascii_whitespace) {
        true => Ok(String::new()),
        false => Ok(parse::<Variables>(body, "Request")?.name),
    }
}

/// Applies Consul's rules for the name of a policy, with its texts.
fn check_policy_name(name: &str) -> Result<(), HttpError> {
    let why = if name.len() > POLICY_NAME_BYTES_MAX {
        format!("Length must be greater than 0 and less than {POLICY_NAME_BYTES_MAX}")
    } else if name.starts_with('/') || name.starts_with("builtin/") {
        "Names cannot be prefixed with '/' or 'builtin/'".to_owned()
    } else if !is_valid_name(&name.replacen('/', "", 1), POLICY_NAME_BYTES_MAX) {
        "Only alphanumeric characters, a single '/', '-' and '_' are allowed".to_owned()
    } else {
        return Ok(());
    };
    Err(HttpError::internal(format!(
        "Invalid Policy: invalid Name. {why}"
    )))
}

fn is_valid_name(name: &str, bytes_max: usize) -> bool {
    let is_allowed = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_');
    name.len() <= bytes_max && name.bytes().all(is_allowed)
}

fn check_links(kind: &str, links: &[Link]) -> Result<(), HttpError> {
    let mut by_id = links.iter().filter(|link| !link.id.is_empty());
    by_id.try_for_each(|Link { id, .. }| {
        ids::check(kind, id).map_err(|why| {
            let (id, why) = (quote(id), why.text);
            HttpError::internal(format!("Error looking up {kind} for id {id}: {why}"))
        })
    })
}

fn policy_links(links: Vec<Link>) -> Vec<PolicyLink> {
    let link = |Link { id, name }| PolicyLink { id, name };
    links.into_iter().map(link).collect()
}

fn services(identities: Vec<Service>, local: bool) -> Result<Vec<ServiceIdentity>, HttpError> {
    let checked = |identity: Service| {
        let name = &identity.servicename;
        let refuse = |why: String| Err(HttpError::internal(why));
        if name.is_empty() {
            return refuse(
                "Service identity is missing the service name field on this token".to_owned(),
            );
        }
        if local && !identity.datacenters.is_empty() {
            let name = quote(name);
            return refuse(format!(
                "Service identity {name} cannot specify a list of datacenters on a local token"
            ));
        }
        if !valid_identity_name(name) {
            let name = quote(name);
            return refuse(format!(
                "Service identity {name} has an invalid name. Only lowercase alphanumeric \
                 characters, '-' and '_' are allowed"
            ));
        }
        Ok(ServiceIdentity {
            service_name: identity.servicename,
            datacenters: identity.datacenters,
        })
    };
    identities.into_iter().map(checked).collect()
}

fn nodes(identities: Vec<Node>) -> Result<Vec<NodeIdentity>, HttpError> {
    let checked = |identity: Node| {
        if identity.nodename.is_empty() {
            return Err(HttpError::internal(
                "Node identity is missing the node name field on this token",
            ));
        }
        if identity.datacenter.is_empty() {
            return Err(HttpError::internal(
                "Node identity is missing the datacenter field on this token",
            ));
        }
        if !valid_identity_name(&identity.nodename) {
            return Err(HttpError::internal(
                "Node identity has an invalid name. Only lowercase alphanumeric characters, '-' \
                 and '_' are allowed",
            ));
        }
        Ok(NodeIdentity {
            node_name: identity.nodename,
            datacenter: identity.datacenter,
        })
    };
    identities.into_iter().map(checked).collect()
}

#[cfg(test)]
mod tests {
    use super::{super::expiry::EXPIRES_NS_MIN, *};

    const NOW_NS: u64 = 1_700_000_000_000_000_000;

    fn made(body: &str) -> Result<AclToken, String> {
        token(body.as_bytes(), true, NOW_NS).map_err(|refusal| refusal.text.into_owned())
    }

    #[test]
    fn tokens_are_read_as_consul_reads_them() {
        let token = made(
            r#"{"accessorid": null, "Description": "d", "Policies": [{"Name": "p"},
                {"ID": "00000000-0000-0000-0000-000000000001"}],
                "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc1"]}],
                "NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1"}],
                "ExpirationTTL": "1h", "Hash": "AAAA", "CreateIndex": 7, "ModifyIndex": 9}"#,
        )
        .unwrap();
        assert_eq!(token.expiration_time, NOW_NS + 3600 * 1_000_000_000);
        assert_eq!((token.policies.len(), token.modify_index), (2, 9));
        assert_eq!(token.service_identities[0].datacenters, ["dc1"]);
    }

    #[test]
    fn what_is_wrong_with_a_token_is_said_in_consuls_words() {
        for (body, why) in [
            ("{", "Token decoding failed: "),
            (
                r#"{"Polices": []}"#,
                "Token decoding failed: unknown field `polices`",
            ),
            (
                r#"{"AccessorID": "x"}"#,
                "Invalid Token: AccessorID is not a valid UUID",
            ),
            (
                r#"{"SecretID": "x"}"#,
                "Invalid Token: SecretID is not a valid UUID",
            ),
            (
                r#"{"SecretID": "00000000-0000-0000-0000-000000000077"}"#,
                "Invalid Token: UUIDs with the prefix \"00000000-0000-0000-0000-0000000000\" are reserved",
            ),
            (
                r#"{"ExpirationTTL": "59s"}"#,
                "ExpirationTime cannot be less than 1m0s in the future (was 59s)",
            ),
            (
                r#"{"ExpirationTTL": "-1s"}"#,
                "Token Expiration TTL '-1s' should be > 0",
            ),
            (
                r#"{"ExpirationTTL": "x"}"#,
                "Token decoding failed: time: invalid duration \"x\"",
            ),
            (
                r#"{"ExpirationTime": "2020-01-01T00:00:00Z"}"#,
                "ExpirationTime cannot be before CreateTime",
            ),
            (
                r#"{"ExpirationTime": "2030-01-01T00:00:00Z", "ExpirationTTL": "1h"}"#,
                "Token Expiration TTL and Expiration Time cannot both be set",
            ),
            (
                r#"{"Roles": [{"ID": "x"}]}"#,
                "Error looking up role for id \"x\": failed acl role lookup: index error: UUID must be 36 characters",
            ),
            (
                r#"{"Rules": "x"}"#,
                "Rules cannot be specified for this token",
            ),
            (
                r#"{"AuthMethod": "x"}"#,
                "AuthMethod field is disallowed outside of Login",
            ),
            (
                r#"{"ServiceIdentities": [{}]}"#,
                "Service identity is missing the service name field on this token",
            ),
            (
                r#"{"ServiceIdentities": [{"ServiceName": "Web"}]}"#,
                "Service identity \"Web\" has an invalid name.",
            ),
            (
                r#"{"Local": true, "ServiceIdentities": [{"ServiceName": "web", "Datacenters": ["dc1"]}]}"#,
                "Service identity \"web\" cannot specify a list of datacenters on a local token",
            ),
            (
                r#"{"NodeIdentities": [{"NodeName": "n1"}]}"#,
                "Node identity is missing the datacenter field on this token",
            ),
            (
                r#"{"TemplatedPolicies": [{}]}"#,
                "templated policy is missing the template name field on this token",
            ),
            (
                r#"{"TemplatedPolicies": [{"TemplateName": "builtin/x"}]}"#,
                "no such ACL templated policy with Name \"builtin/x\"",
            ),
            (
                r#"{"TemplatedPolicies": [{"TemplateName": "builtin/node"}]}"#,
                "validation error for templated policy \"builtin/node\": 1 error occurred",
            ),
            (
                r#"{"Namespace": "a"}"#,
                "Namespaces and partitions are not supported",
            ),
        ] {
            let error = made(body).unwrap_err();
            assert!(error.starts_with(why), "{body}: {error}");
        }
    }

    /// As in Consul 1.8.7, unknown fields of links and identities are rejected. Otherwise a misspelt
    /// `Datacenters` would grant a service its permissions everywhere.
    #[test]
    fn misspelt_fields_are_refused_at_any_depth() {
        for body in [
            r#"{"ServiceIdentities": [{"ServiceName": "web", "Datacentres": ["dc2"]}]}"#,
            r#"{"NodeIdentities": [{"NodeName": "n1", "Datacenter": "dc1", "X": 1}]}"#,
            r#"{"Policies": [{"Name": "p", "X": 1}]}"#,
            r#"{"Roles": [{"Name": "r", "X": 1}]}"#,
        ] {
            let error = made(body).unwrap_err();
            assert!(error.contains("unknown field"), "{body}: {error}");
        }
    }

    /// As in Consul 1.8.7, the body `null`, which a client sends when it sets nothing, creates a token, and
    /// `[]` does not.
    #[test]
    fn a_body_is_an_object_or_nothing() {
        assert!(made("null").is_ok());
        assert!(made("[]").unwrap_err().contains("a list where an object"));
    }

    /// As in Consul 1.8.7, the `Description` field of a clone matches in any case.
    #[test]
    fn a_clone_is_described_in_any_spelling() {
        let described = |body: &str| description(body.as_bytes()).map_err(|refusal| refusal.text);
        assert_eq!(described("").unwrap(), "");
        assert_eq!(described("{\"description\": \"d\"}").unwrap(), "d");
        assert!(described("{\"Descripton\": \"d\"}").is_err());
    }

    #[test]
    fn null_is_absent_and_names_match_in_any_case() {
        let body = br#"{"NAME": "a", "description": null, "Datacenters": null, "rules": null}"#;
        assert_eq!(policy(body).unwrap().name, "a");
        let body =
            br#"{"name": "a", "POLICIES": [{"id": null, "NAME": "p"}], "NodeIdentities": null}"#;
        assert_eq!(role(body).unwrap().policies[0].name, "p");
        for body in ["null", r#"{"bootstrapsecret": null}"#] {
            assert_eq!(bootstrap_secret(body.as_bytes()).unwrap(), "");
        }
    }

    #[test]
    fn a_byte_order_mark_inside_the_rules_is_named() {
        let body = br#"{"Name": "a", "Rules": "\ufeffacl = \"read\"\r\n"}"#;
        let refusal = policy(body).unwrap_err().text;
        assert!(refusal.contains("U+FEFF is invisible"), "{refusal}");
    }

    #[test]
    fn a_ttl_in_nanoseconds_may_have_a_point() {
        let token = made(r#"{"ExpirationTTL": 3.6e12}"#).unwrap();
        assert_eq!(token.expiration_time, NOW_NS + 3_600_000_000_000);
    }

    #[test]
    fn a_token_lives_at_least_a_minute() {
        let left = EXPIRES_NS_MIN;
        assert!(made(&format!("{{\"ExpirationTTL\": {left}}}")).is_ok());
        assert!(made(&format!("{{\"ExpirationTTL\": {}}}", left - 1)).is_err());
    }

    #[test]
    fn names_are_bounded() {
        let body = |name: &str| format!("{{\"Name\": \"{name}\"}}");
        let policy_of = |name: &str| policy(body(name).as_bytes()).is_ok();
        assert!(policy_of(&"a".repeat(POLICY_NAME_BYTES_MAX)));
        assert!(!policy_of(&"a".repeat(POLICY_NAME_BYTES_MAX + 1)));
        for name in ["a/b", "a/", "builtin", "a/builtin"] {
            assert!(policy_of(name), "{name}");
        }
        for name in ["", "a b", "a/b/c", "a//", "/a", "/", "builtin/a", "a%2Fb"] {
            assert!(!policy_of(name), "{name}");
        }
        let role_of = |name: &str| role(body(name).as_bytes()).is_ok();
        assert!(role_of(&"a".repeat(ROLE_NAME_BYTES_MAX)));
        assert!(!role_of(&"a".repeat(ROLE_NAME_BYTES_MAX + 1)));
    }
}
