//! Maps a config entry to the ACL permission that it requires.

use curia_acl::{Access, Resource};

/// What it takes to see or change a config entry: so much of this. `None`: anyone may.
pub fn config_entry<'n>(kind: &str, name: &'n str, access: Access) -> Option<(Resource, &'n str)> {
    Some(match (kind, access) {
        ("service-defaults" | "service-resolver" | "service-router" | "service-splitter", _)
        | ("ingress-gateway" | "terminating-gateway" | "api-gateway", Access::Read) => {
            (Resource::Service, name)
        }
        ("service-intentions", _) => (Resource::Intention, name),
        ("proxy-defaults" | "mesh", Access::Read) => return None,
        (
            "proxy-defaults"
            | "mesh"
            | "ingress-gateway"
            | "terminating-gateway"
            | "api-gateway"
            | "exported-services"
            | "jwt-provider"
            | "sameness-group",
            _,
        ) => (Resource::Mesh, ""),
        _ => (Resource::Operator, ""),
    })
}
