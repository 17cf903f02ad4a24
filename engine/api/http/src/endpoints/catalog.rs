//! `/v1/catalog/…` and `/v1/health/…`: writes and reads of the catalog.

use std::collections::BTreeMap;

use bytes::Bytes;
use curia_collections::Collect;
use curia_definitions::{fields::FieldError, registration::COPIED_BYTES_MAX, service_fields};
use curia_fsm::{
    catalog,
    catalog::{CATALOG_NAME_BYTES_MAX, DeregisterRequest, RegisterRequest},
    records::RecordOp,
};
use curia_link::lists::X_CURIA_ENDPOINTS;
use curia_query::{
    CatalogQuery, RecordQuery,
    catalog::{About, EndpointsQuery, Instances, Narrow},
};
use curia_state::{
    locality,
    locality::Locality,
    records::{Check, JsonText, Service, ServiceAddress, Weights},
};
use curia_syntax::go_compat::quote;
use serde::{
    Deserialize, Deserializer,
    de::{Error as _, IgnoredAny},
};
use serde_json::Value;

use crate::{
    auth,
    error::HttpError,
    handler::{
        cached,
        cached::Cache,
        call::{Call, Outcome, decode},
    },
    request::reads::ReadOptions,
    response::json::Style,
    response::reply::{Content, Reply},
};

pub(crate) async fn node(call: &mut Call<'_>) -> Outcome {
    let node = named(call.argument(), "Missing node name")?;
    ask(call, About::Node { node }).await
}

pub(crate) async fn node_services(call: &mut Call<'_>) -> Outcome {
    let node = named(call.argument(), "Missing node name")?;
    ask(call, About::NodeServices { node }).await
}

/// The instances of a service, or with `connect` its proxies.
pub(crate) async fn service(call: &mut Call<'_>, connect: bool) -> Outcome {
    let instances = Instances {
        service: named(call.argument(), "Missing service name")?,
        connect,
        tags: tags(call),
        passing: false,
    };
    ask(call, About::Service(instances)).await
}

/// The same with their checks.
pub(crate) async fn health(call: &mut Call<'_>, connect: bool) -> Outcome {
    let instances = Instances {
        service: named(call.argument(), "Missing service name")?,
        connect,
        tags: tags(call),
        passing: passing(call)?,
    };
    ask(call, About::Health(instances)).await
}

pub(crate) async fn checks_of_node(call: &mut Call<'_>) -> Outcome {
    let node = named(call.argument(), "Missing node name")?;
    ask(call, About::ChecksOfNode { node }).await
}

pub(crate) async fn checks_of_service(call: &mut Call<'_>) -> Outcome {
    let service = named(call.argument(), "Missing service name")?;
    ask(call, About::ChecksOfService { service }).await
}

pub(crate) async fn checks_in_state(call: &mut Call<'_>) -> Outcome {
    let status = named(call.argument(), "Missing check state")?;
    ask(call, About::ChecksInState { status }).await
}

/// The name in a path. An empty one is refused with the text `missing`.
pub fn named(argument: &str, missing: &'static str) -> Result<String, HttpError> {
    match argument {
        "" => Err(HttpError::bad(missing)),
        given => Ok(given.to_owned()),
    }
}

fn tags(call: &Call<'_>) -> Vec<String> {
    call.params.all("tag").map(str::to_owned).collect()
}

/// `?passing`, which may have a value that Go takes for true or false.
fn passing(call: &Call<'_>) -> Result<bool, HttpError> {
    match call.params.get("passing") {
        None | Some("0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(false),
        Some("" | "1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(true),
        Some(_) => Err(HttpError::bad("Invalid value for ?passing")),
    }
}

pub(crate) async fn ask(call: &mut Call<'_>, about: About) -> Outcome {
    let params = &call.params;
    let near = match params.get("near").unwrap_or_default() {
        "_agent" => call.agent_node(),
        node => node,
    };
    let pairs = params.all("node-meta").map(|pair| {
        let (key, value) = pair.split_once(':').unwrap_or((pair, ""));
        (key.to_owned(), value.to_owned())
    });
    let narrow = Narrow {
        filter: params.get("filter").unwrap_or_default().to_owned(),
        node_meta: pairs.collect(),
        near: near.to_owned(),
    };
    let question = CatalogQuery { about, narrow };
    question.check()?;
    let principal = call.principal().await?;
    // The header would otherwise reveal whether `?filter=` matches hidden rows.
    let is_filtered =
        auth::selects_among_hidden(&principal, &question) && principal.reports_filtering();
    // Cluster peering is not supported, so a peer has no rows.
    let is_of_another = !call.params.get("peer").unwrap_or_default().is_empty();
    let nothing = match &question.about {
        About::Services => "{}",
        About::Node { .. } => "null",
        About::NodeServices { .. } => r#"{"Node":null,"Services":[]}"#,
        _ => "[]",
    };
    let asked = ReadOptions::parse(&call.params)?;
    let is_cached = call.params.cached && has_cache(&question.about);
    let takes_endpoints = call.connection.origin().is_some()
        && call.parts.headers.contains_key(X_CURIA_ENDPOINTS)
        && !asked.waits();
    let endpoints = match takes_endpoints.then(|| EndpointsQuery::of(&question)) {
        Some(Some(query)) => Box::pin(call.ask_endpoints(asked, query)).await?,
        _ => None,
    };
    let question = RecordQuery::Catalog(question);
    let (meta, mut text, asked, cache) = match endpoints {
        Some((meta, text)) => (meta, text, asked, Cache::Unasked),
        None if is_cached => Box::pin(cached::ask(call, asked, question)).await?,
        None => {
            let (meta, text) = call.ask_list(asked, question).await?;
            (meta, text, asked, Cache::Unasked)
        }
    };
    if is_of_another {
        text = Bytes::from(nothing).into();
    }
    let listing = call.listing(&mut text).await?.map(|it| &*it);
    let takes_deltas = call.connection.origin().is_some()
        && call.params.get("near").is_none()
        && call.context.style(call.params.pretty) == Style::Compact;
    let listing = listing.filter(|_| takes_deltas);
    let (path, headers) = (call.parts.uri.path(), &call.parts.headers);
    let offer = listing.and_then(|it| call.context.sent_lists.offer(path, headers, it));
    let (header, delta) = offer.map(|it| (it.header, it.delta)).unzip();
    let mut reply = match delta.flatten() {
        Some(delta) => Reply::json(Content::Whole(delta)),
        None => Reply::json(call.content(text).await?),
    };
    reply.headers.extend(header);
    let reply = reply.meta(meta).level(asked.mode()).filtered(is_filtered);
    Ok(cache.add_headers(reply))
}

/// Whether Consul's agents cache the result of this query.
fn has_cache(about: &About) -> bool {
    matches!(
        about,
        About::Services | About::Service(_) | About::Health(_)
    )
}

pub(crate) async fn datacenters(call: &Call<'_>) -> Outcome {
    let document = serde_json::json!(call.context.datacenters()).to_string();
    let document = call.styled(Bytes::from(document));
    let cache = match call.params.cached {
        true => Cache::Hit { age_ms: 0 },
        false => Cache::Unasked,
    };
    Ok(cache.add_headers(Reply::json(Content::Whole(document))))
}

pub(crate) async fn register(call: &mut Call<'_>) -> Outcome {
    let json = call.body().await?;
    let mut body: RegisterBody = decode(&json)?;
    if is_elsewhere(call, &body.datacenter) {
        return call.forward(json, &body.datacenter).await;
    }
    refuse_peer(&body.peername)?;
    body.datacenter.clone_from(&call.context.info.datacenter);
    let request = body.request().map_err(HttpError::internal)?;
    check_copies(&request).map_err(HttpError::bad)?;
    check_registration(&request).map_err(|why| {
        // Consul's clients expect 500 for the mistakes that Consul knows. It has no limit on names.
        if has_long_name(&request) {
            return HttpError::bad(why);
        }
        HttpError::internal(why)
    })?;
    let reply = commit(call, RecordOp::Register(request)).await?;
    super::named_ports::warn_of_lost(&json);
    Ok(reply)
}

fn refuse_peer(name: &str) -> Result<(), HttpError> {
    if name.is_empty() {
        return Ok(());
    }
    Err(HttpError::bad(format!("There is no peer {}", quote(name))))
}

fn has_long_name(request: &RegisterRequest) -> bool {
    let services = request.service.iter();
    let checks = request.checks.iter().chain(&request.check);
    let mut names = services
        .flat_map(|service| [&service.service, &service.id, &service.kind])
        .chain(checks.flat_map(|check| [&check.check_id, &check.name]))
        .chain([&request.node]);
    names.any(|name| name.len() > CATALOG_NAME_BYTES_MAX)
}

/// Whether a registration may be proposed.
pub(crate) fn check_registration(request: &RegisterRequest) -> Result<(), String> {
    catalog::check(request).map_err(|why| why.to_string())?;
    let mut service = request.service.iter();
    service.try_for_each(|service| check_reserved_meta(&request.node, service))
}

/// Refuses a registration whose checks would copy too much of its node.
pub(crate) fn check_copies(request: &RegisterRequest) -> Result<(), String> {
    let copied_bytes = request.node.len() * request.checks.len();
    if copied_bytes > COPIED_BYTES_MAX {
        return Err(format!(
            "Too many checks: each repeats the name of its node, {copied_bytes} bytes in all (limit: \
             {COPIED_BYTES_MAX} bytes); register them in several requests"
        ));
    }
    Ok(())
}

/// Refuses the service metadata that Consul reserves: it cannot restore an archive that has any. The state
/// machine accepts it, because old logs contain it. Node metadata is exempt, as in Consul.
pub(crate) fn check_reserved_meta(node: &str, service: &Service) -> Result<(), String> {
    let is_reserved = |key: &str| {
        key.starts_with("consul-")
            && (service.kind != "mesh-gateway" || key != "consul-wan-federation")
    };
    let Some((key, value)) = service.meta.iter().find(|(key, _)| is_reserved(key)) else {
        return Ok(());
    };
    let id = match service.id.is_empty() {
        true => &service.service,
        false => &service.id,
    };
    Err(format!(
        "Invalid Service Meta for node {node} and serviceID {id}: Couldn't load metadata pair \
         ('{key}', '{value}'): Key prefix 'consul-' is reserved for internal use"
    ))
}

pub(crate) async fn deregister(call: &mut Call<'_>) -> Outcome {
    let json = call.body().await?;
    let body: DeregisterBody = decode(&json)?;
    if is_elsewhere(call, &body.datacenter) {
        return call.forward(json, &body.datacenter).await;
    }
    if body.node.is_empty() {
        return Err(HttpError::internal("Must provide node"));
    }
    refuse_peer(&body.peername)?;
    let request = DeregisterRequest {
        node: body.node,
        service_id: body.serviceid,
        check_id: body.checkid,
    };
    commit(call, RecordOp::Deregister(request)).await
}

async fn commit(call: &mut Call<'_>, op: RecordOp) -> Outcome {
    let written = call.write(&op, "").await?;
    let style = call.context.style(call.params.pretty);
    Ok(Reply::written(written.ok, written.index.0, style))
}

/// Whether the `Datacenter` field of a body names another datacenter.
fn is_elsewhere(call: &Call<'_>, datacenter: &str) -> bool {
    !datacenter.is_empty() && datacenter != call.context.info.datacenter
}

/// Unknown fields are refused, as in Consul: a misspelt service or check would remove the whole node.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct DeregisterBody {
    datacenter: String,
    pub(crate) node: String,
    pub(crate) serviceid: String,
    pub(crate) checkid: String,
    peername: String,
    // Fields that clients send and that are ignored.
    #[serde(rename = "address")]
    _address: IgnoredAny,
    #[serde(rename = "namespace")]
    _namespace: IgnoredAny,
    #[serde(rename = "partition")]
    _partition: IgnoredAny,
    #[serde(rename = "token")]
    _token: IgnoredAny,
    #[serde(rename = "writerequest")]
    _write_request: IgnoredAny,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct RegisterBody {
    datacenter: String,
    id: String,
    node: String,
    address: String,
    taggedaddresses: BTreeMap<String, String>,
    nodemeta: BTreeMap<String, String>,
    locality: Option<LocalityBody>,
    service: Option<ServiceBody>,
    check: Option<CheckBody>,
    checks: Vec<CheckBody>,
    skipnodeupdate: bool,
    peername: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ServiceBody {
    id: String,
    service: String,
    kind: String,
    tags: Vec<String>,
    address: String,
    taggedaddresses: BTreeMap<String, AddressBody>,
    meta: BTreeMap<String, String>,
    locality: Option<LocalityBody>,
    port: u32,
    ports: Vec<PortBody>,
    socketpath: String,
    weights: Option<WeightsBody>,
    enabletagoverride: bool,
    #[serde(deserialize_with = "proxy")]
    proxy: Option<Value>,
    #[serde(deserialize_with = "connect")]
    connect: Option<Value>,
    /// The index for a `cas` in a transaction.
    modifyindex: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct LocalityBody {
    region: String,
    zone: String,
}

/// The stored form of a client's metadata and locality.
pub(crate) fn stored_meta(
    of: &str,
    mut meta: BTreeMap<String, String>,
    given: Option<LocalityBody>,
) -> Result<BTreeMap<String, String>, String> {
    if locality::is_in(&meta) {
        // The reserved keys are invalid, but the state machine would accept them.
        catalog::check_meta(of, &meta).map_err(|why| why.to_string())?;
    }
    if let Some(LocalityBody { region, zone }) = given {
        locality::set(&mut meta, Locality { region, zone });
    }
    Ok(meta)
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct PortBody {
    port: u32,
    default: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct AddressBody {
    address: String,
    port: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct WeightsBody {
    passing: u64,
    warning: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct CheckBody {
    node: String,
    checkid: String,
    name: String,
    status: String,
    notes: String,
    output: String,
    serviceid: String,
    #[serde(rename = "type")]
    kind: String,
    interval: String,
    timeout: String,
    exposedport: u32,
    #[serde(deserialize_with = "definition")]
    definition: Option<Value>,
    /// The index for a `cas` in a transaction.
    modifyindex: u64,
}

fn proxy<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    part(deserializer, service_fields::proxy)
}

fn connect<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    part(deserializer, service_fields::connect)
}

fn definition<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    part(deserializer, |given| {
        service_fields::check_definition_spelling(given)?;
        service_fields::definition(given)
    })
}

/// A field that is stored as JSON; `None` if it is empty.
fn part<'de, D: Deserializer<'de>>(
    deserializer: D,
    read: fn(&Value) -> Result<Value, FieldError>,
) -> Result<Option<Value>, D::Error> {
    let given = Option::<Value>::deserialize(deserializer)?;
    let part = given.as_ref().map(read).transpose();
    let part = part.map_err(D::Error::custom)?;
    Ok(part.filter(|part| part.as_object().is_some_and(|fields| !fields.is_empty())))
}

fn text(json: &Option<Value>) -> JsonText {
    let text = json.as_ref().map(Value::to_string);
    text.map_or(JsonText::NONE, |text| {
        JsonText::parse(&text).expect("it was JSON")
    })
}

impl RegisterBody {
    pub(crate) fn request(self) -> Result<RegisterRequest, String> {
        Ok(RegisterRequest {
            datacenter: self.datacenter,
            id: self.id,
            node: self.node,
            address: self.address,
            tagged_addresses: self.taggedaddresses,
            node_meta: stored_meta("Node", self.nodemeta, self.locality)?,
            service: self.service.map(ServiceBody::record).transpose()?,
            check: self.check.map(CheckBody::record),
            checks: self.checks.into_iter().map(CheckBody::record).collect(),
            skip_node_update: self.skipnodeupdate,
        })
    }
}

/// Largest weight of a service, as in DNS.
const WEIGHT_MAX: u64 = 65_535;

impl ServiceBody {
    pub(crate) fn record(self) -> Result<Service, String> {
        let address = |given: AddressBody| ServiceAddress {
            address: given.address,
            port: given.port.into(),
        };
        let named = self.ports.iter().map(|it| (it.port, it.default));
        Ok(Service {
            node: String::new(),
            id: self.id,
            service: self.service,
            kind: self.kind,
            tags: self.tags,
            address: self.address,
            tagged_addresses: self
                .taggedaddresses
                .into_iter()
                .map(|(tag, given)| (tag, address(given)))
                .collect_map(),
            meta: stored_meta("Service", self.meta, self.locality)?,
            port: service_fields::single_port(self.port, named).into(),
            socket_path: self.socketpath,
            // Go's client always sends weights, 0 and 0 if none were set.
            weights: match self.weights {
                Some(given)
                    if (1..=WEIGHT_MAX).contains(&given.passing) && given.warning <= WEIGHT_MAX =>
                {
                    Weights {
                        passing: given.passing,
                        warning: given.warning,
                    }
                }
                _ => Weights::default(),
            },
            enable_tag_override: self.enabletagoverride,
            proxy: text(&self.proxy),
            connect: text(&self.connect),
            create_index: 0,
            modify_index: self.modifyindex,
        })
    }
}

impl CheckBody {
    pub(crate) fn record(self) -> Check {
        Check {
            node: self.node,
            check_id: self.checkid,
            name: self.name,
            status: self.status,
            notes: self.notes,
            output: self.output,
            service_id: self.serviceid,
            kind: match self.kind {
                kind if kind.is_empty() => kind_of(&self.definition).to_owned(),
                kind => kind,
            },
            interval: self.interval,
            timeout: self.timeout,
            exposed_port: self.exposedport.into(),
            definition: text(&self.definition),
            modify_index: self.modifyindex,
            ..Check::default()
        }
    }
}

/// A check's type, derived from its definition as in Consul.
fn kind_of(definition: &Option<Value>) -> &'static str {
    let fields = definition.as_ref().and_then(Value::as_object);
    let given = |wanted: &str| {
        fields.is_some_and(|fields| {
            fields.iter().any(|(name, value)| {
                name.eq_ignore_ascii_case(wanted)
                    && !value.is_null()
                    && value.as_str() != Some("")
                    && value.as_u64() != Some(0)
            })
        })
    };
    let kinds = ["grpc", "http", "ttl", "tcp", "udp"];
    kinds.into_iter().find(|kind| given(kind)).unwrap_or("")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::lenient_json;

    #[test]
    fn bodies_are_read_as_consul_reads_them() {
        let text = r#"{
            "node": "n", "ADDRESS": "1.1.1.1", "NodeMeta": {"Rack": "7"}, "TaggedAddresses": null,
            "Service": {"Service": "web", "Tags": null, "Port": 80, "Weights": {"Passing": 3},
                        "TaggedAddresses": {"lan": {"address": "10.0.0.1", "Port": 8080}},
                        "Proxy": {"DestinationServiceName": "db"}},
            "Check": {"Name": "alive", "Definition": {"HTTP": "http://x", "TCP": ""}},
            "Checks": [{"CheckID": "c", "Status": "passing", "Type": "ttl"}],
            "Unknown": 1
        }"#;
        let body = lenient_json::from_slice::<RegisterBody>(text.as_bytes()).expect("fits");
        let request = body.request().expect("valid");
        assert_eq!((&*request.node, &*request.address), ("n", "1.1.1.1"));
        assert_eq!(request.node_meta["Rack"], "7");
        let service = request.service.expect("given");
        assert_eq!((service.weights.passing, service.weights.warning), (3, 0));
        assert_eq!(service.tagged_addresses["lan"].port, 8080);
        assert_eq!(service.proxy.as_str(), r#"{"DestinationServiceName":"db"}"#);
        assert!(service.connect.is_empty());
        let check = request.check.expect("given");
        assert_eq!((&*check.name, &*check.kind), ("alive", "http"));
        assert_eq!(
            (&*request.checks[0].check_id, &*request.checks[0].kind),
            ("c", "ttl")
        );
    }

    /// As in Consul 1.8.7, `service_id` is rejected. If it were ignored, a deregistration that names nothing
    /// else would remove the whole node.
    #[test]
    fn a_deregistration_with_a_slip_is_refused() {
        let read = |text: &str| lenient_json::from_slice::<DeregisterBody>(text.as_bytes());
        let error = read(r#"{"Node": "n", "service_id": "web"}"#).unwrap_err();
        assert!(error.to_string().contains("`service_id`"), "{error}");
        let fine = r#"{"Node": "n", "serviceID": "web", "Address": "10.0.0.1", "Namespace": "default",
            "Partition": null, "Token": ""}"#;
        assert_eq!(read(fine).expect("known").serviceid, "web");
    }

    /// As in Consul 1.8.7, a registration may have `null` among its tags or in its metadata.
    #[test]
    fn a_null_within_is_as_good_as_an_empty_text() {
        let text = r#"{"NodeMeta": {"a": null}, "Service": {"Service": "web", "Tags": ["x", null],
            "Meta": {"b": null}, "TaggedAddresses": {"lan": null}, "Proxy": null, "Connect": {}}}"#;
        let body = lenient_json::from_slice::<RegisterBody>(text.as_bytes()).expect("fits");
        let request = body.request().expect("valid");
        assert_eq!(request.node_meta["a"], "");
        let service = request.service.expect("given");
        assert_eq!((&*service.tags[1], &*service.meta["b"]), ("", ""));
        assert_eq!(service.tagged_addresses["lan"].port, 0);
        assert!(service.proxy.is_empty() && service.connect.is_empty());
    }

    #[test]
    fn a_locality_is_kept_and_its_keys_are_refused() {
        let read = |text: &str| {
            let body = lenient_json::from_slice::<RegisterBody>(text.as_bytes());
            body.expect("fits").request()
        };
        let text = r#"{"Locality": {"Region": "eu"}, "Service": {"locality": {"zone": "z"}}}"#;
        let request = read(text).unwrap();
        assert_eq!(locality::of(&request.node_meta).unwrap().region, "eu");
        assert_eq!(
            locality::of(&request.service.unwrap().meta).unwrap().zone,
            "z"
        );
        for text in [
            r#"{"NodeMeta": {"curia:region": "eu"}}"#,
            r#"{"Service": {"Meta": {"curia:zone": "z"}}}"#,
        ] {
            assert!(
                read(text)
                    .unwrap_err()
                    .ends_with("Key contains invalid characters")
            );
        }
    }

    /// The errors for each part are tested in `curia_definitions::service_fields`.
    #[test]
    fn parts_that_no_client_could_read_are_refused() {
        for bad in [
            r#"{"Service": {"Service": "web", "Proxy": "x"}}"#,
            r#"{"Service": {"Service": "web", "Connect": 1}}"#,
            r#"{"Check": {"Name": "c", "Definition": {"Interval": "soon"}}}"#,
            r#"{"Service": {"Service": "web", "Port": 18446744073709551615}}"#,
        ] {
            let read = lenient_json::from_slice::<RegisterBody>(bad.as_bytes());
            assert!(read.is_err(), "{bad}");
        }
    }
}
