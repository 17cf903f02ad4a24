//! The kinds of config entries and their fields.
//!
//! Names and types are those of the JSON of Consul's newest version. Some kinds still change in Consul:
//! for these, listed fields get their name and type, and other fields stay as they were written.

use Holds::{Anything, Flag, Fraction, List, Means, Named, Nanos, Number, Object, Span, Text};
use curia_syntax::{go_compat::quote, suggest::nearest};

use super::EntryError;

/// What a field holds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Holds {
    Flag,
    Number,
    /// A number that need not be whole.
    Fraction,
    Text,
    /// A duration, shown as text.
    Span,
    /// One that is shown in nanoseconds.
    Nanos,
    /// An object whose writer alone knows what is in it.
    Anything,
    Object(&'static [Field]),
    List(&'static Holds),
    /// An object whose names are its writer's.
    Named(&'static Holds),
    /// Nothing: it is another name of this field.
    Means(&'static str),
}

/// A field's name and type.
pub(super) type Field = (&'static str, Holds);

/// A kind of config entries.
#[derive(Debug)]
pub struct Kind {
    /// The kind's name.
    pub name: &'static str,
    /// The one name that an entry of it can have, if it is so.
    pub(super) only: Option<&'static str>,
    /// Its fields beside `Kind` and `Name`.
    pub(super) fields: &'static [Field],
    /// Whether these are all.
    pub(super) complete: bool,
}

const fn all(name: &'static str, only: Option<&'static str>, fields: &'static [Field]) -> Kind {
    Kind {
        name,
        only,
        fields,
        complete: true,
    }
}

const fn some(name: &'static str, fields: &'static [Field]) -> Kind {
    Kind {
        name,
        only: None,
        fields,
        complete: false,
    }
}

/// All kinds.
pub(super) const KINDS: &[Kind] = &[
    all("service-defaults", None, SERVICE_DEFAULTS),
    all("proxy-defaults", Some("global"), PROXY_DEFAULTS),
    all("service-router", None, SERVICE_ROUTER),
    all("service-splitter", None, SERVICE_SPLITTER),
    all("service-resolver", None, SERVICE_RESOLVER),
    all("service-intentions", None, SERVICE_INTENTIONS),
    all("ingress-gateway", None, INGRESS_GATEWAY),
    some("terminating-gateway", TERMINATING_GATEWAY),
    all("mesh", Some("mesh"), MESH),
    all("exported-services", Some("default"), EXPORTED_SERVICES),
    some("sameness-group", SAMENESS_GROUP),
    some("api-gateway", API_GATEWAY),
    some("bound-api-gateway", &[]),
    some("file-system-certificate", CERTIFICATE),
    some("inline-certificate", CERTIFICATE),
    some("http-route", HTTP_ROUTE),
    some("tcp-route", TCP_ROUTE),
    some("jwt-provider", JWT_PROVIDER),
    some("control-plane-request-limit", REQUEST_LIMIT),
    some("rate-limit", &[]),
];

/// The kind of this name, or that there is none.
pub fn kind(name: &str) -> Result<&'static Kind, EntryError> {
    let found = KINDS.iter().find(|kind| kind.name == name);
    found.ok_or_else(|| {
        let hint = match nearest(name, KINDS.iter().map(|kind| kind.name)) {
            Some(known) => format!(" (did you mean {}?)", quote(known)),
            None => String::new(),
        };
        EntryError::Unreadable(format!("invalid config entry kind: {name}{hint}"))
    })
}

const TEXTS: Holds = List(&Text);
const TEXT_MAP: Holds = Named(&Text);
const META: Field = ("Meta", TEXT_MAP);

const SERVICE_DEFAULTS: &[Field] = &[
    ("Protocol", Text),
    ("Mode", Text),
    ("TransparentProxy", Object(TRANSPARENT_PROXY)),
    ("MutualTLSMode", Text),
    ("MeshGateway", Object(MODE)),
    ("Expose", Object(EXPOSE)),
    ("ExternalSNI", Text),
    ("UpstreamConfig", Object(UPSTREAMS)),
    ("Destination", Object(DESTINATION)),
    ("MaxInboundConnections", Number),
    ("LocalConnectTimeoutMs", Number),
    ("LocalRequestTimeoutMs", Number),
    ("BalanceInboundConnections", Text),
    ("RateLimits", Object(RATE_LIMITS)),
    ("EnvoyExtensions", List(&Object(ENVOY_EXTENSION))),
    META,
];

const PROXY_DEFAULTS: &[Field] = &[
    ("Config", Anything),
    ("Mode", Text),
    ("TransparentProxy", Object(TRANSPARENT_PROXY)),
    ("MutualTLSMode", Text),
    ("MeshGateway", Object(MODE)),
    ("Expose", Object(EXPOSE)),
    ("AccessLogs", Object(ACCESS_LOGS)),
    ("EnvoyExtensions", List(&Object(ENVOY_EXTENSION))),
    ("FailoverPolicy", Object(FAILOVER_POLICY)),
    ("PrioritizeByLocality", Object(MODE)),
    META,
];

const MODE: &[Field] = &[("Mode", Text)];

const TRANSPARENT_PROXY: &[Field] = &[("OutboundListenerPort", Number), ("DialedDirectly", Flag)];

const EXPOSE: &[Field] = &[("Checks", Flag), ("Paths", List(&Object(EXPOSED_PATH)))];

const EXPOSED_PATH: &[Field] = &[
    ("ListenerPort", Number),
    ("Path", Text),
    ("LocalPathPort", Number),
    ("Protocol", Text),
    ("ParsedFromCheck", Flag),
];

const UPSTREAMS: &[Field] = &[
    ("Overrides", List(&Object(UPSTREAM))),
    ("Defaults", Object(UPSTREAM)),
];

const UPSTREAM: &[Field] = &[
    ("Name", Text),
    ("Peer", Text),
    ("EnvoyListenerJSON", Text),
    ("EnvoyClusterJSON", Text),
    ("Protocol", Text),
    ("ConnectTimeoutMs", Number),
    ("Limits", Object(LIMITS)),
    ("PassiveHealthCheck", Object(PASSIVE_HEALTH_CHECK)),
    ("MeshGateway", Object(MODE)),
    ("BalanceOutboundConnections", Text),
];

const LIMITS: &[Field] = &[
    ("MaxConnections", Number),
    ("MaxPendingRequests", Number),
    ("MaxConcurrentRequests", Number),
];

const PASSIVE_HEALTH_CHECK: &[Field] = &[
    ("Interval", Nanos),
    ("MaxFailures", Number),
    ("EnforcingConsecutive5xx", Number),
    ("MaxEjectionPercent", Number),
    ("BaseEjectionTime", Nanos),
];

const DESTINATION: &[Field] = &[("Addresses", TEXTS), ("Port", Number)];

const RATE_LIMITS: &[Field] = &[("InstanceLevel", Object(INSTANCE_LIMITS))];

const INSTANCE_LIMITS: &[Field] = &[
    ("RequestsPerSecond", Number),
    ("RequestsMaxBurst", Number),
    ("Routes", List(&Object(ROUTE_LIMITS))),
];

const ROUTE_LIMITS: &[Field] = &[
    ("PathExact", Text),
    ("PathPrefix", Text),
    ("PathRegex", Text),
    ("RequestsPerSecond", Number),
    ("RequestsMaxBurst", Number),
];

const ENVOY_EXTENSION: &[Field] = &[
    ("Name", Text),
    ("Required", Flag),
    ("Arguments", Anything),
    ("ConsulVersion", Text),
    ("EnvoyVersion", Text),
];

const ACCESS_LOGS: &[Field] = &[
    ("Enabled", Flag),
    ("DisableListenerLogs", Flag),
    ("Type", Text),
    ("Path", Text),
    ("JSONFormat", Text),
    ("TextFormat", Text),
];

const SERVICE_ROUTER: &[Field] = &[("Routes", List(&Object(ROUTE))), META];

const ROUTE: &[Field] = &[
    ("Match", Object(&[("HTTP", Object(ROUTE_MATCH))])),
    ("Destination", Object(ROUTE_DESTINATION)),
];

const ROUTE_MATCH: &[Field] = &[
    ("PathExact", Text),
    ("PathPrefix", Text),
    ("PathRegex", Text),
    ("CaseInsensitive", Flag),
    ("Header", List(&Object(HEADER_MATCH))),
    ("QueryParam", List(&Object(PARAM_MATCH))),
    ("Methods", TEXTS),
];

const HEADER_MATCH: &[Field] = &[
    ("Name", Text),
    ("Present", Flag),
    ("Exact", Text),
    ("Prefix", Text),
    ("Suffix", Text),
    ("Contains", Text),
    ("Regex", Text),
    ("Invert", Flag),
    ("IgnoreCase", Flag),
];

const PARAM_MATCH: &[Field] = &[
    ("Name", Text),
    ("Present", Flag),
    ("Exact", Text),
    ("Regex", Text),
];

const ROUTE_DESTINATION: &[Field] = &[
    ("Service", Text),
    ("ServiceSubset", Text),
    ("Namespace", Text),
    ("Partition", Text),
    ("PrefixRewrite", Text),
    ("RequestTimeout", Span),
    ("IdleTimeout", Span),
    ("NumRetries", Number),
    ("RetryOnConnectFailure", Flag),
    ("RetryOnStatusCodes", List(&Number)),
    ("RetryOn", TEXTS),
    ("RequestHeaders", Object(HEADER_CHANGES)),
    ("ResponseHeaders", Object(HEADER_CHANGES)),
];

const HEADER_CHANGES: &[Field] = &[("Add", TEXT_MAP), ("Set", TEXT_MAP), ("Remove", TEXTS)];

const SERVICE_SPLITTER: &[Field] = &[("Splits", List(&Object(SPLIT))), META];

const SPLIT: &[Field] = &[
    ("Weight", Fraction),
    ("Service", Text),
    ("ServiceSubset", Text),
    ("Namespace", Text),
    ("Partition", Text),
    ("RequestHeaders", Object(HEADER_CHANGES)),
    ("ResponseHeaders", Object(HEADER_CHANGES)),
];

const SERVICE_RESOLVER: &[Field] = &[
    ("DefaultSubset", Text),
    ("Subsets", Named(&Object(SUBSET))),
    ("Redirect", Object(REDIRECT)),
    ("Failover", Named(&Object(FAILOVER))),
    ("ConnectTimeout", Span),
    ("RequestTimeout", Span),
    ("PrioritizeByLocality", Object(MODE)),
    ("LoadBalancer", Object(LOAD_BALANCER)),
    META,
];

const SUBSET: &[Field] = &[("Filter", Text), ("OnlyPassing", Flag)];

const REDIRECT: &[Field] = &[
    ("Service", Text),
    ("ServiceSubset", Text),
    ("Namespace", Text),
    ("Partition", Text),
    ("Datacenter", Text),
    ("Peer", Text),
    ("SamenessGroup", Text),
];

const FAILOVER: &[Field] = &[
    ("Service", Text),
    ("ServiceSubset", Text),
    ("Namespace", Text),
    ("Datacenters", TEXTS),
    ("Targets", List(&Object(REDIRECT))),
    ("Policy", Object(FAILOVER_POLICY)),
    ("SamenessGroup", Text),
];

const FAILOVER_POLICY: &[Field] = &[("Mode", Text), ("Regions", TEXTS)];

const LOAD_BALANCER: &[Field] = &[
    ("Policy", Text),
    ("RingHashConfig", Object(RING_HASH)),
    ("LeastRequestConfig", Object(&[("ChoiceCount", Number)])),
    ("HashPolicies", List(&Object(HASH_POLICY))),
];

const RING_HASH: &[Field] = &[("MinimumRingSize", Number), ("MaximumRingSize", Number)];

const HASH_POLICY: &[Field] = &[
    ("Field", Text),
    ("FieldValue", Text),
    ("CookieConfig", Object(COOKIE)),
    ("SourceIP", Flag),
    ("Terminal", Flag),
];

const COOKIE: &[Field] = &[("Session", Flag), ("TTL", Nanos), ("Path", Text)];

const SERVICE_INTENTIONS: &[Field] = &[
    ("Sources", List(&Object(SOURCE))),
    ("JWT", Object(JWT)),
    META,
];

const SOURCE: &[Field] = &[
    ("Name", Text),
    ("Peer", Text),
    ("Partition", Text),
    ("Namespace", Text),
    ("SamenessGroup", Text),
    ("Action", Text),
    ("Permissions", List(&Object(PERMISSION))),
    ("Precedence", Number),
    ("Type", Text),
    ("Description", Text),
    ("LegacyID", Text),
    ("LegacyMeta", TEXT_MAP),
    ("LegacyCreateTime", Text),
    ("LegacyUpdateTime", Text),
];

const PERMISSION: &[Field] = &[
    ("Action", Text),
    ("HTTP", Object(HTTP_PERMISSION)),
    ("JWT", Object(JWT)),
];

const HTTP_PERMISSION: &[Field] = &[
    ("PathExact", Text),
    ("PathPrefix", Text),
    ("PathRegex", Text),
    ("Header", List(&Object(HEADER_MATCH))),
    ("Methods", TEXTS),
];

const JWT: &[Field] = &[("Providers", List(&Object(JWT_OF)))];

const JWT_OF: &[Field] = &[("Name", Text), ("VerifyClaims", List(&Object(CLAIM)))];

const CLAIM: &[Field] = &[("Path", TEXTS), ("Value", Text)];

const INGRESS_GATEWAY: &[Field] = &[
    ("TLS", Object(GATEWAY_TLS)),
    ("Listeners", List(&Object(INGRESS_LISTENER))),
    ("Defaults", Object(INGRESS_DEFAULTS)),
    META,
];

const GATEWAY_TLS: &[Field] = &[
    ("Enabled", Flag),
    ("SDS", Object(SDS)),
    ("TLSMinVersion", Text),
    ("TLSMaxVersion", Text),
    ("CipherSuites", TEXTS),
];

const SDS: &[Field] = &[("ClusterName", Text), ("CertResource", Text)];

const INGRESS_LISTENER: &[Field] = &[
    ("Port", Number),
    ("Protocol", Text),
    ("TLS", Object(GATEWAY_TLS)),
    ("Services", List(&Object(INGRESS_SERVICE))),
];

const INGRESS_SERVICE: &[Field] = &[
    ("Name", Text),
    ("Hosts", TEXTS),
    ("TLS", Object(&[("SDS", Object(SDS))])),
    ("RequestHeaders", Object(HEADER_CHANGES)),
    ("ResponseHeaders", Object(HEADER_CHANGES)),
    ("MaxConnections", Number),
    ("MaxPendingRequests", Number),
    ("MaxConcurrentRequests", Number),
    ("PassiveHealthCheck", Object(PASSIVE_HEALTH_CHECK)),
    META,
];

const INGRESS_DEFAULTS: &[Field] = &[
    ("MaxConnections", Number),
    ("MaxPendingRequests", Number),
    ("MaxConcurrentRequests", Number),
    ("PassiveHealthCheck", Object(PASSIVE_HEALTH_CHECK)),
];

const TERMINATING_GATEWAY: &[Field] = &[("Services", List(&Object(LINKED_SERVICE))), META];

const LINKED_SERVICE: &[Field] = &[
    ("Name", Text),
    ("CAFile", Text),
    ("CertFile", Text),
    ("KeyFile", Text),
    ("SNI", Text),
    ("DisableAutoHostRewrite", Flag),
];

const MESH: &[Field] = &[
    (
        "TransparentProxy",
        Object(&[("MeshDestinationsOnly", Flag)]),
    ),
    ("AllowEnablingPermissiveMutualTLS", Flag),
    ("ValidateClusters", Flag),
    (
        "TLS",
        Object(&[
            ("Incoming", Object(MESH_TLS)),
            ("Outgoing", Object(MESH_TLS)),
        ]),
    ),
    ("HTTP", Object(MESH_HTTP)),
    ("Peering", Object(&[("PeerThroughMeshGateways", Flag)])),
    META,
];

const MESH_TLS: &[Field] = &[
    ("TLSMinVersion", Text),
    ("TLSMaxVersion", Text),
    ("CipherSuites", TEXTS),
];

const MESH_HTTP: &[Field] = &[
    ("SanitizeXForwardedClientCert", Flag),
    (
        "Incoming",
        Object(&[("RequestNormalization", Object(NORMALIZATION))]),
    ),
];

const NORMALIZATION: &[Field] = &[
    ("InsecureDisablePathNormalization", Flag),
    ("MergeSlashes", Flag),
    ("PathWithEscapedSlashesAction", Text),
    ("HeadersWithUnderscoresAction", Text),
];

const EXPORTED_SERVICES: &[Field] = &[("Services", List(&Object(EXPORTED_SERVICE))), META];

const EXPORTED_SERVICE: &[Field] = &[
    ("Name", Text),
    ("Namespace", Text),
    ("Consumers", List(&Object(CONSUMER))),
];

const CONSUMER: &[Field] = &[
    ("Partition", Text),
    ("Peer", Text),
    ("PeerName", Means("Peer")),
    ("SamenessGroup", Text),
];

const SAMENESS_GROUP: &[Field] = &[
    ("DefaultForFailover", Flag),
    ("IncludeLocal", Flag),
    (
        "Members",
        List(&Object(&[("Partition", Text), ("Peer", Text)])),
    ),
    META,
];

const CERTIFICATE: &[Field] = &[("Certificate", Text), ("PrivateKey", Text), META];

const REFERENCE: &[Field] = &[("Kind", Text), ("Name", Text), ("SectionName", Text)];

const API_GATEWAY: &[Field] = &[("Listeners", List(&Object(API_LISTENER))), META];

const API_LISTENER: &[Field] = &[
    ("Name", Text),
    ("Hostname", Text),
    ("Port", Number),
    ("Protocol", Text),
    ("TLS", Object(API_TLS)),
    ("Override", Object(&[("JWT", Object(JWT))])),
    ("Default", Object(&[("JWT", Object(JWT))])),
];

const API_TLS: &[Field] = &[
    ("Certificates", List(&Object(REFERENCE))),
    ("MaxVersion", Text),
    ("TLSMaxVersion", Means("MaxVersion")),
    ("MinVersion", Text),
    ("TLSMinVersion", Means("MinVersion")),
    ("CipherSuites", TEXTS),
];

const HTTP_ROUTE: &[Field] = &[
    ("Parents", List(&Object(REFERENCE))),
    ("Rules", List(&Object(HTTP_RULE))),
    ("Hostnames", TEXTS),
    META,
];

const HTTP_RULE: &[Field] = &[
    ("Filters", Object(HTTP_FILTERS)),
    ("ResponseFilters", Object(HTTP_FILTERS)),
    ("Matches", List(&Object(HTTP_MATCH))),
    ("Services", List(&Object(HTTP_SERVICE))),
];

const HTTP_FILTERS: &[Field] = &[
    ("Headers", List(&Object(HEADER_CHANGES))),
    ("URLRewrite", Object(&[("Path", Text)])),
    ("RetryFilter", Object(RETRY_FILTER)),
    ("TimeoutFilter", Object(TIMEOUT_FILTER)),
    ("JWT", Object(JWT)),
];

const RETRY_FILTER: &[Field] = &[
    ("NumRetries", Number),
    ("RetryOn", TEXTS),
    ("RetryOnStatusCodes", List(&Number)),
    ("RetryOnConnectFailure", Flag),
];

const TIMEOUT_FILTER: &[Field] = &[("RequestTimeout", Nanos), ("IdleTimeout", Nanos)];

const HTTP_MATCH: &[Field] = &[
    ("Headers", List(&Object(HTTP_PATTERN))),
    ("Method", Text),
    ("Path", Object(HTTP_PATTERN)),
    ("Query", List(&Object(HTTP_PATTERN))),
];

const HTTP_PATTERN: &[Field] = &[("Match", Text), ("Name", Text), ("Value", Text)];

const HTTP_SERVICE: &[Field] = &[
    ("Name", Text),
    ("Weight", Number),
    ("Filters", Object(HTTP_FILTERS)),
    ("ResponseFilters", Object(HTTP_FILTERS)),
];

const TCP_ROUTE: &[Field] = &[
    ("Parents", List(&Object(REFERENCE))),
    ("Services", List(&Object(&[("Name", Text)]))),
    META,
];

const JWT_PROVIDER: &[Field] = &[
    ("JSONWebKeySet", Object(KEY_SET)),
    ("Issuer", Text),
    ("Audiences", TEXTS),
    ("Locations", List(&Object(JWT_LOCATION))),
    ("Forwarding", Object(JWT_FORWARDING)),
    ("ClockSkewSeconds", Number),
    ("CacheConfig", Object(&[("Size", Number)])),
    META,
];

const KEY_SET: &[Field] = &[
    ("Local", Object(&[("JWKS", Text), ("Filename", Text)])),
    ("Remote", Object(REMOTE_KEYS)),
];

const REMOTE_KEYS: &[Field] = &[
    ("URI", Text),
    ("RequestTimeoutMs", Number),
    ("CacheDuration", Nanos),
    ("FetchAsynchronously", Flag),
    ("UseSNI", Flag),
    ("RetryPolicy", Object(KEYS_RETRY)),
    ("JWKSCluster", Object(KEYS_CLUSTER)),
];

const KEYS_RETRY: &[Field] = &[
    ("NumRetries", Number),
    (
        "RetryPolicyBackOff",
        Object(&[("BaseInterval", Nanos), ("MaxInterval", Nanos)]),
    ),
];

const KEYS_CLUSTER: &[Field] = &[
    ("DiscoveryType", Text),
    ("TLSCertificates", Object(KEYS_TLS)),
    ("ConnectTimeout", Nanos),
];

const KEYS_TLS: &[Field] = &[
    (
        "CaCertificateProviderInstance",
        Object(&[("InstanceName", Text), ("CertificateName", Text)]),
    ),
    ("TrustedCA", Object(TRUSTED_CA)),
];

const TRUSTED_CA: &[Field] = &[
    ("Filename", Text),
    ("EnvironmentVariable", Text),
    ("InlineString", Text),
    ("InlineBytes", Text),
];

const JWT_LOCATION: &[Field] = &[
    (
        "Header",
        Object(&[("Name", Text), ("ValuePrefix", Text), ("Forward", Flag)]),
    ),
    ("QueryParam", Object(&[("Name", Text)])),
    ("Cookie", Object(&[("Name", Text)])),
];

const JWT_FORWARDING: &[Field] = &[("HeaderName", Text), ("PadForwardPayloadHeader", Flag)];

const REQUEST_LIMIT: &[Field] = &[
    ("Mode", Text),
    ("ReadRate", Fraction),
    ("WriteRate", Fraction),
    ("ACL", Object(RATES)),
    ("Catalog", Object(RATES)),
    ("ConfigEntry", Object(RATES)),
    ("ConnectCA", Object(RATES)),
    ("Coordinate", Object(RATES)),
    ("DiscoveryChain", Object(RATES)),
    ("Health", Object(RATES)),
    ("Intention", Object(RATES)),
    ("KV", Object(RATES)),
    ("Tenancy", Object(RATES)),
    ("PreparedQuery", Object(RATES)),
    ("Session", Object(RATES)),
    ("Txn", Object(RATES)),
    META,
];

const RATES: &[Field] = &[("ReadRate", Fraction), ("WriteRate", Fraction)];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_counted() {
        let counted = curia_fsm::usage::CONFIG_KINDS;
        let mut known: Vec<_> = KINDS.iter().map(|kind| kind.name).collect();
        known.sort_unstable();
        let counted: Vec<_> = counted.iter().map(|kind| kind.name).collect();
        assert_eq!(known, counted);
    }

    #[test]
    fn a_kind_that_nobody_knows_is_refused_with_the_nearest() {
        assert_eq!(kind("mesh").map(|kind| kind.name), Ok("mesh"));
        assert_eq!(
            kind("service-default").map(|kind| kind.name),
            Err(EntryError::Unreadable(
                "invalid config entry kind: service-default (did you mean \"service-defaults\"?)"
                    .into()
            ))
        );
    }
}
