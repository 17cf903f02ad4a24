//! Maps a config entry to the ACL permission that it requires.

use curia_acl::{Access, Resource};

/// The resource that guards this access to a config entry; `None` if it needs no permission.
pub fn config_entry<'n>(kind: &str, name: &'n str, access: Access) -> Option<(Resource, &'n str)> {
    Some(match (kind, access) {
        ("service-defaults" | "service-resolver" | "service-router" | "service-splitter", _)
        | (
            "ingress-gateway" | "terminating-gateway" | "api-gateway" | "bound-api-gateway",
            Access::Read,
        ) => (Resource::Service, name),
        ("service-intentions", _) => (Resource::Intention, name),
        ("proxy-defaults" | "mesh", Access::Read) => return None,
        (
            "proxy-defaults"
            | "mesh"
            | "ingress-gateway"
            | "terminating-gateway"
            | "api-gateway"
            | "http-route"
            | "tcp-route"
            | "inline-certificate"
            | "file-system-certificate"
            | "exported-services"
            | "jwt-provider"
            | "sameness-group",
            _,
        ) => (Resource::Mesh, ""),
        _ => (Resource::Operator, ""),
    })
}
