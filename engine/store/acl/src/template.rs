//! Consul 1.21's built-in policy templates.
//!
//! A template has at most one variable, a name. The name is validated each time the rules are rendered, because
//! archives and native clients can store any text. A valid name has no character that could end a string.

use crate::valid_identity_name;

/// Where a template's text takes its variable.
const PLACEHOLDER: &str = "{{.Name}}";

/// The JSON schema of the variables of a template that takes a name.
const NAME_SCHEMA: &str = r#"{"type":"object","properties":{"name":{"type":"string","minLength":1}},"required":["name"]}"#;

/// A built-in policy template.
#[derive(Debug)]
#[non_exhaustive]
pub struct Template {
    /// Consul's UUID for it.
    pub id: &'static str,
    /// Such as `builtin/service`.
    pub name: &'static str,
    /// The template's purpose.
    pub description: &'static str,
    /// The rules, with `{{.Name}}` for the variable.
    pub text: &'static str,
    /// What the variable names; `None` if the template has no variable.
    pub variable: Option<&'static str>,
}

/// Why a template cannot be rendered. The texts are Consul's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VariableError {
    /// The template takes a name, and none is given.
    #[error("1 error occurred:\n\t* Invalid type. Expected: object, given: null\n\n")]
    Missing,
    /// The name is not [valid](valid_identity_name).
    #[error(
        "{kind} identity {name:?} has an invalid name. Only lowercase alphanumeric characters, '-' and '_' are allowed"
    )]
    InvalidName {
        /// What the variable names.
        kind: &'static str,
        /// The name that was given.
        name: String,
    },
}

/// The text of a template, from rules for a whole resource and rules for a name or prefix.
macro_rules! text {
    ($($whole:ident = $level:literal,)* ; $($resource:ident $name:literal $access:literal,)*) => {
        concat!(
            $(stringify!($whole), " = \"", $level, "\"\n",)*
            $(stringify!($resource), " \"", $name, "\" {\n\tpolicy = \"", $access, "\"\n}\n",)*
        )
    };
}

impl Template {
    /// All templates, ordered by name.
    pub const ALL: &'static [Self] = &[
        Self {
            id: "00000000-0000-0000-0000-000000000008",
            name: "builtin/api-gateway",
            description: "Allows an API gateway to register and to discover services.",
            text: text! {
                mesh = "read",;
                node_prefix "" "read",
                service_prefix "" "read",
                service "{{.Name}}" "write",
            },
            variable: Some("API gateway"),
        },
        Self {
            id: "00000000-0000-0000-0000-000000000005",
            name: "builtin/dns",
            description: "Allows a DNS server to look up nodes, services and prepared queries.",
            text: text! {
                ;
                node_prefix "" "read",
                service_prefix "" "read",
                query_prefix "" "read",
            },
            variable: None,
        },
        Self {
            id: "00000000-0000-0000-0000-000000000004",
            name: "builtin/node",
            description: "Allows a node to register and to discover services.",
            text: text! {
                ;
                node "{{.Name}}" "write",
                service_prefix "" "read",
            },
            variable: Some("node"),
        },
        Self {
            id: "00000000-0000-0000-0000-000000000009",
            name: "builtin/nomad-client",
            description: "Allows a Nomad client to register services and to read keys.",
            text: text! {
                ;
                agent_prefix "" "read",
                node_prefix "" "read",
                service_prefix "" "write",
                key_prefix "" "read",
            },
            variable: None,
        },
        Self {
            id: "00000000-0000-0000-0000-000000000006",
            name: "builtin/nomad-server",
            description: "Allows a Nomad server to register services and to manage ACLs.",
            text: text! {
                acl = "write",;
                agent_prefix "" "read",
                node_prefix "" "read",
                service_prefix "" "write",
            },
            variable: None,
        },
        Self {
            id: "00000000-0000-0000-0000-000000000003",
            name: "builtin/service",
            description: "Allows a service and its sidecar proxy to register and to discover services.",
            text: text! {
                ;
                service "{{.Name}}" "write",
                service "{{.Name}}-sidecar-proxy" "write",
                service_prefix "" "read",
                node_prefix "" "read",
            },
            variable: Some("service"),
        },
    ];

    /// The template with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        Self::ALL.iter().find(|template| template.name == name)
    }

    /// The rules of a stored templated policy; `None` if its template is unknown or its variable is invalid.
    pub fn rules_of(template: &str, variable: &str) -> Option<String> {
        Self::named(template)?.render(Some(variable)).ok()
    }

    /// The JSON schema of its variables; empty if it has none.
    pub fn schema(&self) -> &'static str {
        self.variable.map_or("", |_| NAME_SCHEMA)
    }

    /// The rules for this value of the variable. A template without a variable ignores the value.
    ///
    /// # Errors
    /// If the name is missing or invalid.
    pub fn render(&self, variable: Option<&str>) -> Result<String, VariableError> {
        match (self.variable, variable) {
            (None, _) => Ok(self.text.to_owned()),
            (Some(_), None) => Err(VariableError::Missing),
            (Some(_), Some(name)) if valid_identity_name(name) => {
                Ok(self.text.replace(PLACEHOLDER, name))
            }
            (Some(kind), Some(name)) => Err(VariableError::InvalidName {
                kind,
                name: name.to_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Access, Authorizer, Fallback, Resource, Rules};

    #[test]
    fn templates_grant_what_consuls_do() {
        use Access::{Read, Write};

        for (template, resource, name, access, is_allowed) in [
            (
                "service",
                Resource::Service,
                "web-sidecar-proxy",
                Write,
                true,
            ),
            ("service", Resource::Service, "db", Write, false),
            ("service", Resource::Node, "n", Read, true),
            ("node", Resource::Node, "web", Write, true),
            ("node", Resource::Node, "n", Read, false),
            ("dns", Resource::Query, "q", Read, true),
            ("dns", Resource::Key, "k", Read, false),
            ("nomad-server", Resource::Acl, "", Write, true),
            ("nomad-server", Resource::Service, "db", Write, true),
            ("nomad-client", Resource::Acl, "", Read, false),
            ("nomad-client", Resource::Key, "k", Read, true),
            ("api-gateway", Resource::Mesh, "", Read, true),
            ("api-gateway", Resource::Service, "web", Write, true),
        ] {
            let text = Template::rules_of(&format!("builtin/{template}"), "web").unwrap();
            let authorizer = Authorizer::new([&Rules::parse(&text).unwrap()], Fallback::Deny);
            let allows = authorizer.allows(resource, name.as_bytes(), access);
            assert_eq!(allows, is_allowed, "{template} {resource:?} {name}");
        }
    }

    #[test]
    fn a_variable_cannot_add_rules() {
        for template in Template::ALL {
            let takes_name = template.text.contains(PLACEHOLDER);
            assert_eq!(template.variable.is_some(), takes_name);
            for name in ["", "a\" {}\nacl = \"write", "a\\", "${a}", "*", PLACEHOLDER] {
                let rules = Template::rules_of(template.name, name);
                assert_eq!(rules.as_deref(), (!takes_name).then_some(template.text));
            }
        }
    }
}
