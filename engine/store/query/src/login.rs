//! Queries on auth methods and binding rules. Only servers send them, for HTTP requests that they have authorized.

use bytes::Bytes;
use curia_fsm::{login, records::packed};
use curia_state::{
    Tables,
    index::Arg,
    records::{AclAuthMethod, AclBindingRule},
    schema::{ACL_BINDING_RULES_AUTHMETHOD, AclAuthMethods, AclBindingRules},
    table::TableDef,
};
use curia_syntax::durations::print_duration;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use wire::Index;

use crate::{
    Document, QueryFamily, Subject, TooLong, append, json,
    list::{Made, Rows},
};

/// A query on auth methods or binding rules. The result for a missing object is `null`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LoginQuery {
    /// The method with this name.
    Method(String),
    /// All methods, without their configurations.
    Methods,
    /// The rule with this id.
    Rule(String),
    /// The rules of the method with this name; all rules for an empty name.
    Rules(String),
    /// The [`Bindings`] of the method with this name. It never waits.
    Bindings(String),
}

/// What a login is evaluated with, at one point in time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Bindings {
    /// The method.
    pub method: AclAuthMethod,
    /// Its rules.
    pub rules: Vec<AclBindingRule>,
    /// The [`login::tables_index`].
    pub index: u64,
}

impl LoginQuery {
    /// The body of a record query.
    pub fn encode(&self) -> Bytes {
        QueryFamily::Login.tagged(&packed(self))
    }

    pub(crate) fn subject(&self) -> Subject {
        Subject::table(self.table().0)
    }

    pub(crate) fn index(&self, tables: &Tables) -> Index {
        tables.max_index(&[self.table().1])
    }

    fn table(&self) -> (u16, &'static str) {
        match self {
            Self::Rule(_) | Self::Rules(_) => (AclBindingRules::ID, AclBindingRules::NAME),
            _ => (AclAuthMethods::ID, AclAuthMethods::NAME),
        }
    }

    /// The first slice of the result.
    pub fn begin(self, tables: &Tables) -> Result<Document, TooLong> {
        let made = match self {
            Self::Method(name) => {
                let method = login::method(tables, &name);
                Made::Whole(json(&method.map(|it| MethodShown::new(it, true))))
            }
            Self::Methods => Made::of(Rows::<AclAuthMethods>::all(tables), |_, method, out| {
                append(&MethodShown::new(method, false), out);
            }),
            Self::Rule(id) => {
                let rule = login::rule(tables, &id);
                Made::Whole(json(&rule.map(|rule| RuleShown::new(rule))))
            }
            Self::Rules(method) => {
                let rows = match &*method {
                    "" => Rows::<AclBindingRules>::all(tables),
                    name => Rows::<AclBindingRules>::under(
                        tables,
                        &ACL_BINDING_RULES_AUTHMETHOD,
                        &[Arg::Text(name)],
                    ),
                };
                Made::of(rows, |_, rule, out| append(&RuleShown::new(rule), out))
            }
            Self::Bindings(name) => {
                let bindings = login::method(tables, &name).map(|method| Bindings {
                    method: AclAuthMethod::clone(method),
                    rules: (login::rules(tables, &name).iter())
                        .map(|rule| AclBindingRule::clone(rule))
                        .collect(),
                    index: login::tables_index(tables).0,
                });
                Made::Whole(json(&bindings))
            }
        };
        made.begin(tables)
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct MethodShown<'a> {
    name: &'a str,
    r#type: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    display_name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'a str,
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "Option::is_none")]
    max_token_ttl: Option<String>,
    #[serde(skip_serializing_if = "str::is_empty")]
    token_locality: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<&'a RawValue>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> MethodShown<'a> {
    fn new(method: &'a AclAuthMethod, with_config: bool) -> Self {
        let ttl = method.max_token_ttl;
        Self {
            name: &method.name,
            r#type: &method.method_type,
            display_name: &method.display_name,
            description: &method.description,
            max_token_ttl: (ttl > 0).then(|| print_duration(ttl)),
            token_locality: &method.token_locality,
            config: with_config.then(|| method.config.raw()).flatten(),
            create_index: method.create_index,
            modify_index: method.modify_index,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct RuleShown<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    description: &'a str,
    auth_method: &'a str,
    selector: &'a str,
    bind_type: &'a str,
    bind_name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    bind_vars: Option<serde_json::Value>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> RuleShown<'a> {
    fn new(rule: &'a AclBindingRule) -> Self {
        let name = &rule.bind_vars.name;
        Self {
            id: &rule.id,
            description: &rule.description,
            auth_method: &rule.auth_method,
            selector: &rule.selector,
            bind_type: &rule.bind_type,
            bind_name: &rule.bind_name,
            bind_vars: (!name.is_empty()).then(|| serde_json::json!({ "name": name })),
            create_index: rule.create_index,
            modify_index: rule.modify_index,
        }
    }
}
