//! The routes of Consul 1.21 that curia does not serve, and those of the legacy ACL system, which tools still call.
//!
//! They answer 501 and name the feature, because clients take a 404 to mean that an object does not exist.
//! Routes of Consul Enterprise are not listed: Consul's community edition answers 404 too.

use http::StatusCode;
use percent_encoding::percent_decode_str;

use crate::error::HttpError;

/// Each feature's error text and its paths below `/v1/`. A path that ends in `/` is a prefix.
const FEATURES: &[(&str, &[&str])] = &[
    (
        "Service mesh is not supported: curia only stores proxy registrations and config entries",
        &[
            "agent/connect/",
            "catalog/gateway-services/",
            "connect/",
            "discovery-chain/",
            "health/ingress/",
            "internal/service-virtual-ip",
        ],
    ),
    (
        "Cluster peering is not supported: a cluster serves only its own catalog",
        &["exported-services", "peering/", "peerings"],
    ),
    (
        "WAN federation through mesh gateways is not supported: servers connect directly",
        &["internal/federation-state/", "internal/federation-states/"],
    ),
    (
        "The legacy ACL system is not supported: use /v1/acl/token and /v1/acl/policy",
        &[
            "acl/clone/",
            "acl/create",
            "acl/destroy/",
            "acl/info/",
            "acl/list",
            "acl/rules/translate/",
            "acl/update",
        ],
    ),
    (
        "The gossip keyring is not supported: curia does not use gossip",
        &["operator/keyring"],
    ),
    (
        "Of the internal API of Consul's web UI, only the lists of nodes and services are supported: use /v1/catalog, /v1/health and /v1/acl",
        &["internal/acl/authorize", "internal/ui/"],
    ),
];

/// The error for a request path below `/v1/` that has no route.
pub fn refusal(path: &str) -> HttpError {
    let path = percent_decode_str(path).decode_utf8_lossy();
    let path = path.strip_prefix("/v1/").unwrap_or_default();
    let matches = |listed: &&str| match listed.strip_suffix('/') {
        Some(bare) => path == bare || path.starts_with(listed),
        None => path == *listed,
    };
    match FEATURES.iter().find(|(_, paths)| paths.iter().any(matches)) {
        Some((why, _)) => HttpError::new(StatusCode::NOT_IMPLEMENTED, *why),
        None => HttpError::no_endpoint(),
    }
}
