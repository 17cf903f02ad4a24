//! Validates binding rules, and evaluates them for the claims of a JWT.

use curia_acl::{Template, valid_identity_name};
use curia_state::records::{
    AclBindingRule, AclToken, NodeIdentity, PolicyLink, RoleLink, ServiceIdentity,
    TemplateVariables, TemplatedPolicy,
};
use curia_syntax::filter::{Field, Filter, Kind, Selectable, Selector, Shape};
use serde_json::{Map, Value, json};

use crate::config::Config;

/// What selectors select from.
const MAPPED_CLAIMS: Shape = Shape {
    fields: &[
        Field::new("value", Kind::Map(&Kind::Text)),
        Field::new("list", Kind::Map(&Kind::Texts)),
    ],
};

/// Longest name that a rule binds, after interpolation, bytes.
pub const BIND_NAME_BYTES_MAX: usize = 256;

/// A binding rule that is invalid, or that cannot be applied to the claims of a JWT.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RuleError(String);

/// Checks a rule's selector, type and names against its method's configuration.
pub fn check(rule: &AclBindingRule, config: &Config) -> Result<(), RuleError> {
    selector(rule)?;
    let names = config.values.values();
    let values = Map::from_iter(names.map(|name| (name.clone(), "x".into())));
    grant(rule, config, &values.into(), "", &mut AclToken::default())
}

/// A token with the permissions of all rules that select these claims, and no other field set.
pub fn bind(
    rules: &[AclBindingRule],
    config: &Config,
    claims: &Value,
    datacenter: &str,
) -> Result<AclToken, RuleError> {
    let (mapped, mut token) = (map_claims(config, claims)?, AclToken::default());
    for rule in rules {
        let named = |why| RuleError(format!("binding rule {}: {why}", rule.id));
        // As in Consul, an invalid selector selects nothing.
        if selector(rule).is_ok_and(|it| it.matches(&mapped) && it.selects(&AsInConsul(&mapped))) {
            grant(rule, config, &mapped["value"], datacenter, &mut token).map_err(named)?;
        }
    }
    Ok(token)
}

/// Mapped claims, of which a missing one matches every regular expression, as in Consul. A rule must select a JWT
/// under both readings: the lack of a claim then satisfies neither `matches` nor its negation with `not (…)`.
struct AsInConsul<'a>(&'a Value);

impl Selectable for AsInConsul<'_> {
    fn holds(&self, selector: Selector<'_>) -> bool {
        match (self.0, selector.field()) {
            _ if !selector.is_regex() => self.0.holds(selector),
            (Value::Null, _) => true,
            (Value::Object(_), ("", _)) => selector.map(false, |name| Some(Self(&self.0[name]))),
            (Value::Object(_), (name, within)) => Self(&self.0[name]).holds(within),
            _ => self.0.holds(selector),
        }
    }
}

fn selector(rule: &AclBindingRule) -> Result<Filter, RuleError> {
    Filter::parse_stored(&rule.selector, &MAPPED_CLAIMS)
        .map_err(|why| RuleError(format!("Selector is invalid: {why}")))
}

fn map_claims(config: &Config, claims: &Value) -> Result<Value, RuleError> {
    let claim = |source: &str| {
        let found = match source.starts_with('/') {
            true => claims.pointer(source),
            false => claims.get(source),
        };
        found.filter(|value| !value.is_null())
    };
    let text = |source: &str, value: &Value| match value {
        Value::String(_) => Ok(value.clone()),
        // Consul drops the fraction.
        Value::Number(number) if number.is_f64() => Ok((number.as_f64().unwrap_or_default()
            as i64)
            .to_string()
            .into()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string().into()),
        _ => Err(RuleError(format!(
            "claim {source:?} is no string, number or boolean"
        ))),
    };
    let (mut values, mut lists) = (Map::new(), Map::new());
    for (source, name) in &config.values {
        if let Some(value) = claim(source) {
            values.insert(name.clone(), text(source, value)?);
        }
    }
    for (source, name) in &config.lists {
        let items = match claim(source) {
            None => continue,
            Some(Value::Array(items)) => &items[..],
            Some(one) => std::slice::from_ref(one),
        };
        // As in Consul, an empty string is no member of a list.
        let items = items.iter().filter(|item| *item != "");
        let items: Result<_, _> = items.map(|item| text(source, item)).collect();
        lists.insert(name.clone(), Value::Array(items?));
    }
    Ok(json!({"value": values, "list": lists}))
}

fn grant(
    rule: &AclBindingRule,
    config: &Config,
    values: &Value,
    datacenter: &str,
    token: &mut AclToken,
) -> Result<(), RuleError> {
    let (bind_type, id) = (&*rule.bind_type, String::new());
    let name = interpolate(&rule.bind_name, config, values)?;
    let is_object_name = |more: &[u8]| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || more.contains(&byte);
        !name.is_empty() && name.bytes().all(is_allowed)
    };
    match bind_type {
        "service" | "node" | "role" | "policy" if !rule.bind_vars.name.is_empty() => {
            return Err(RuleError(
                "BindVars is only for BindType templated-policy".to_owned(),
            ));
        }
        "service" if valid_identity_name(&name) => token.service_identities.push(ServiceIdentity {
            service_name: name,
            datacenters: Vec::new(),
        }),
        "node" if valid_identity_name(&name) => token.node_identities.push(NodeIdentity {
            node_name: name,
            datacenter: datacenter.to_owned(),
        }),
        "role" if is_object_name(b"-_") => token.roles.push(RoleLink { id, name }),
        // A claim must not name a built-in policy.
        "policy" if is_object_name(b"-_") || name == rule.bind_name && is_object_name(b"-_/") => {
            token.policies.push(PolicyLink { id, name })
        }
        "service" | "node" | "role" | "policy" => {
            return Err(RuleError(format!(
                "BindName gives the invalid {bind_type} name {name:?}"
            )));
        }
        "templated-policy" => {
            let template = Template::named(&name);
            let template = template.ok_or(RuleError(format!(
                "BindName {name:?} is no templated policy"
            )))?;
            let variable = match template.variable {
                Some(_) => interpolate(&rule.bind_vars.name, config, values)?,
                None => String::new(),
            };
            if template.variable.is_some() && !valid_identity_name(&variable) {
                return Err(RuleError(format!(
                    "BindVars gives the invalid name {variable:?}"
                )));
            }
            token.templated_policies.push(TemplatedPolicy {
                template_id: template.id.to_owned(),
                template_name: name,
                template_variables: TemplateVariables { name: variable },
                datacenters: Vec::new(),
            });
        }
        _ => {
            return Err(RuleError(format!(
                "unknown BindType {bind_type:?}; use service, node, role, policy or templated-policy"
            )));
        }
    }
    Ok(())
}

/// Replaces each `${value.NAME}` by the claim in lower case, or by nothing if the JWT lacks it.
fn interpolate(template: &str, config: &Config, values: &Value) -> Result<String, RuleError> {
    let mut pieces = template.split("${");
    let mut name = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let parts = piece.split_once('}');
        let (variable, literal) =
            parts.ok_or(RuleError(format!("{template:?} lacks a closing brace")))?;
        let mapped = variable.trim().strip_prefix("value.");
        let mapped = mapped.filter(|mapped| config.values.values().any(|it| it == mapped));
        let mapped = mapped.ok_or(RuleError(format!("{variable:?} is not value.NAME of ClaimMappings; for a conditional, use a rule for each case")))?;
        // Only ASCII: Unicode's mapping turns other characters into letters of valid names.
        name += &values[mapped]
            .as_str()
            .unwrap_or_default()
            .to_ascii_lowercase();
        name += literal;
        if name.len() > BIND_NAME_BYTES_MAX {
            break;
        }
    }
    match name.len() <= BIND_NAME_BYTES_MAX {
        true => Ok(name),
        false => Err(RuleError(format!(
            "the name is over {BIND_NAME_BYTES_MAX} bytes long"
        ))),
    }
}
