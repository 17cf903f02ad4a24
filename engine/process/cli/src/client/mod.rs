//! The HTTP client that the commands use to reach a server.
//!
//! It distinguishes two kinds of failure, because locks and watches retry only one of them: a request
//! that got no response is an `Err`, and a response with any status is a [`Reply`].

mod address;
mod codes;
mod credentials;
mod endpoint;
pub(crate) mod events;
mod failover;
pub(crate) mod flags;
pub(crate) mod kv_row;
pub(crate) mod load;
mod owner;
mod partial;
mod tls;

use std::{
    env,
    io::Read,
    sync::Arc,
    time::{Duration, Instant},
};

use address::Address;
pub(crate) use address::DEFAULT as DEFAULT_ADDRESS;
use curia_syntax::go_compat::{is_print, quote};
use endpoint::{Endpoint, Environment};
use failover::List;
use flags::ClientFlags;
pub(crate) use partial::warn_of_acls;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Serialize, de::DeserializeOwned};
use ureq::{Agent, Body, RequestBuilder, SendBody, Timeout, http::Response};
use wire::error_code::{ERROR_HEADER, ErrorCode, TXN_ERRORS_HEADER};

use crate::{error::CliError, format::output::note};

/// What is escaped in a path: everything but what RFC 3986 allows there.
const PATH: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'%')
    .add(b'<')
    .add(b'>')
    .add(b'?')
    .add(b'[')
    .add(b'\\')
    .add(b']')
    .add(b'^')
    .add(b'`')
    .add(b'{')
    .add(b'|')
    .add(b'}');
/// What is escaped in a query: that, and what separates pairs.
const QUERY: &AsciiSet = &PATH.add(b'&').add(b'+').add(b'=').add(b'/');
/// What is escaped in one segment of a path: everything but what RFC 3986 calls unreserved.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// For a server to begin its answer, beyond what it was told to wait. It waits up to 7 s for a
/// leader itself.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);
/// Longest answer that is read, bytes.
const ANSWER_BYTES_MAX: u64 = 4 << 30;
/// What stands before an error in the address or the TLS settings.
const ERROR_PREFIX: &str = "Error: ";
/// What follows the error of a write that was sent and not answered.
const OUTCOME_UNKNOWN: &str = "The write may have been applied, or may still be, even after a read that does not show it. \
    Repeat it only if it may be applied twice, or with -cas";

/// A server's HTTP API. Copies share connections, and may be used on several threads.
#[derive(Clone)]
pub(crate) struct Client {
    /// The first agent, or the only one.
    endpoint: Arc<Endpoint>,
    /// All agents, if there are several.
    list: Option<Arc<List>>,
    /// The authentication headers.
    who: Vec<(&'static str, String)>,
    query: Vec<String>,
    /// For a server to begin its answer, beyond what it was told to wait.
    timeout: Duration,
    /// What to do if no server answers.
    remedy: &'static str,
    /// What to do if TLS fails, for commands that lack the flags which the usual advice names.
    tls_remedy: Option<&'static str>,
}

/// What sending a request again would do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// No harm: it is a read or a renewal.
    Repeatable,
    Write,
    /// A write whose body can be read only once.
    Upload,
}

type Called = Result<Response<Body>, ureq::Error>;

/// A response whose head has arrived.
enum Begun {
    /// One with status 200, whose body is unread, and the client of its agent.
    Open(Box<Client>, Response<Body>),
    Whole(Reply),
}

impl Begun {
    fn reply(self) -> Result<Reply, CliError> {
        match self {
            Self::Open(client, response) => client.read(response),
            Self::Whole(reply) => Ok(reply),
        }
    }

    fn open(self) -> Result<Response<Body>, CliError> {
        match self {
            Self::Open(_, response) => Ok(response),
            Self::Whole(reply) => Err(reply.refusal()),
        }
    }
}

/// A server's answer.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    /// `X-Consul-Index`; 0 if there is none.
    pub(crate) index: u64,
    /// `X-Consul-ContentHash`, of documents that are waited for by their hash.
    pub(crate) content_hash: Option<String>,
    /// `Location`, of a redirect. It is not followed.
    pub(crate) elsewhere: Option<String>,
    /// The values of `X-Curia-Warning` that are printable ASCII.
    pub(crate) warnings: Vec<String>,
    /// Whether ACLs may have hidden a part of a listing.
    pub(crate) may_be_filtered: bool,
    /// Whether the token's rules allow no key of a listing.
    pub(crate) is_nothing_readable: bool,
    /// Whether it has `X-Curia-Whole-Prefix`, with which a server confirms that ACLs hide nothing.
    pub(crate) has_whole_prefix: bool,
    /// Whether it has `X-Curia-Range`, with which a server confirms that it knows ranges.
    pub(crate) is_of_range: bool,
    /// `X-Curia-Next`, percent-encoded.
    pub(crate) next_page_after: Option<String>,
    /// Whether it has `X-Curia-Audited`.
    pub(crate) is_audited: bool,
    /// Whether `X-Consul-KnownLeader` is false.
    pub(crate) lacks_leader: bool,
    /// Whether it has `X-Curia-Outdated`.
    pub(crate) is_from_outdated_server: bool,
    /// `X-Curia-Error`, for [`Self::code`].
    pub(crate) error_name: Option<String>,
    /// `X-Curia-Txn-Errors`, for [`Self::failed_ops`].
    pub(crate) txn_errors: Option<String>,
    pub(crate) body: Vec<u8>,
}

impl Client {
    pub(crate) fn new(flags: &ClientFlags) -> Result<Self, CliError> {
        Self::with_environment(flags, env_or_empty, ERROR_PREFIX)
    }

    /// As [`Client::new`], for a caller that puts `Error: ` before its errors itself.
    pub(crate) fn without_error_prefix(flags: &ClientFlags) -> Result<Self, CliError> {
        Self::with_environment(flags, env_or_empty, "")
    }

    /// As [`Client::new`], for the server that has started this process: what the environment says of HTTPS is
    /// meant for others.
    pub(crate) fn of_parent(flags: &ClientFlags) -> Result<Self, CliError> {
        Self::with_environment(flags, |_| String::new(), ERROR_PREFIX)
    }

    /// A client of an HTTPS address that trusts only `ca_file`, whatever the environment says.
    pub(crate) fn verified(
        address: &str,
        server_name: Option<String>,
        ca_file: &str,
        token: &str,
    ) -> Result<Self, CliError> {
        let mut flags = ClientFlags {
            http_addr: format!("https://{address}"),
            token: Some(token.to_owned()),
            ..ClientFlags::default()
        };
        flags.tls.ca_file = Some(ca_file.to_owned());
        flags.tls.tls_server_name = server_name;
        Self::with_environment(&flags, |_| String::new(), ERROR_PREFIX)
    }

    fn with_environment(
        flags: &ClientFlags,
        environment: Environment,
        prefix: &str,
    ) -> Result<Self, CliError> {
        let prefixed = |CliError(why)| CliError(format!("{prefix}{why}"));
        let has_tls_files = tls::has_files(&flags.tls, environment);
        let addresses = Address::all(&flags.http_addr, environment, has_tls_files);
        let mut endpoints = Vec::new();
        for address in addresses.map_err(prefixed)? {
            let endpoint = Endpoint::new(address, &flags.tls, environment);
            endpoints.push(Arc::new(endpoint.map_err(prefixed)?));
        }
        let mut query = Vec::new();
        if let Some(datacenter) = &flags.datacenter {
            query.push(pair("dc", datacenter));
        }
        if flags.stale {
            query.push("stale".into());
        }
        // There are none here, and the server says so: what is another's is not to be taken for it.
        for (value, name) in [(&flags.namespace, "ns"), (&flags.partition, "partition")] {
            let value = value.as_ref().filter(|value| !value.is_empty());
            query.extend(value.map(|value| pair(name, value)));
        }
        Ok(Self {
            endpoint: Arc::clone(&endpoints[0]),
            list: (endpoints.len() > 1).then(|| Arc::new(List::new(endpoints))),
            who: credentials::headers(flags)?,
            query,
            timeout: ANSWER_TIMEOUT,
            remedy: "Check that the agent runs (under systemd: `systemctl status curia`), or set its address with \
                     -http-addr=HOST:PORT or CONSUL_HTTP_ADDR",
            tls_remedy: None,
        })
    }

    /// The same client with a different response timeout.
    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// The same client, whose `stale` reads go to the leader if the state is older than `limit`.
    pub(crate) fn with_max_stale(mut self, limit: Duration) -> Self {
        if self.query.iter().any(|it| it == "stale") {
            self.query.push(format!("max_stale={}s", limit.as_secs()));
        }
        self
    }

    /// GETs `path` with the pairs of `query`.
    pub(crate) fn get(&self, path: &str, query: &[String]) -> Result<Reply, CliError> {
        self.get_within(path, query, self.timeout)
    }

    /// As [`Client::get`], of a server that was told to wait up to `wait` before it answers.
    pub(crate) fn get_blocking(
        &self,
        path: &str,
        query: &[String],
        wait: Duration,
    ) -> Result<Reply, CliError> {
        // Servers add up to a sixteenth.
        self.get_or_leave(path, query, wait + wait / 16 + self.timeout)
    }

    /// GETs an endless stream; returns its body once the server has started the response.
    pub(crate) fn stream(
        &self,
        path: &str,
        query: &[String],
    ) -> Result<impl Read + Send + 'static, CliError> {
        let body = self.begin_get(path, query, self.timeout, None)?.open()?;
        Ok(body.into_body().into_reader())
    }

    /// GETs a document that is too long for memory: its index, and its body once the server has begun it.
    /// The response timeout also limits each pause within the body.
    pub(crate) fn download(&self, path: &str) -> Result<(u64, impl Read + use<>), CliError> {
        let begun = self.begin_get(path, &[], self.timeout, Some(self.timeout))?;
        let response = begun.open()?;
        self.warn_if_outdated(response.headers());
        Ok((index_of(&response), response.into_body().into_reader()))
    }

    /// As [`Client::get`], for a response that may be too long for memory. With status 200, its body is left to the reader.
    pub(crate) fn get_unread(
        &self,
        path: &str,
        query: &[String],
    ) -> Result<(Reply, Option<impl Read + use<>>), CliError> {
        match self.begin_get(path, query, self.timeout, Some(self.timeout))? {
            Begun::Open(client, response) => {
                let head = client.head(&response);
                Ok((head, Some(response.into_body().into_reader())))
            }
            Begun::Whole(reply) => Ok((reply, None)),
        }
    }

    /// PUTs what is too long for memory. A server that does not want it says so before it was sent.
    pub(crate) fn upload(
        &self,
        path: &str,
        query: &[String],
        body: &mut dyn Read,
    ) -> Result<Reply, CliError> {
        let attempt = |one: &Self| {
            let request = one.signed(one.agent().put(one.url(path, query)));
            let request = request.header("Expect", "100-continue").config();
            let request = request.timeout_recv_response(Some(self.timeout)).build();
            request.send(SendBody::from_reader(&mut *body))
        };
        self.send(path, Effect::Upload, self.timeout, None, attempt)?
            .reply()
    }

    fn get_within(
        &self,
        path: &str,
        query: &[String],
        timeout: Duration,
    ) -> Result<Reply, CliError> {
        let pause_max = timeout.max(ANSWER_TIMEOUT);
        self.begin_get(path, query, timeout, Some(pause_max))?
            .reply()
    }

    /// `pause_max` limits each wait for more of the response.
    fn begin_get(
        &self,
        path: &str,
        query: &[String],
        timeout: Duration,
        pause_max: Option<Duration>,
    ) -> Result<Begun, CliError> {
        let target = self.target(path, query);
        self.send_read(path, timeout, move |one| {
            one.get_as_owner_if_asked(&target, |request| {
                let request = request.config().timeout_recv_response(Some(timeout));
                request.timeout_per_read(pause_max).build().call()
            })
        })
    }

    /// PUTs `body` to `path`.
    pub(crate) fn put(&self, path: &str, query: &[String], body: &[u8]) -> Result<Reply, CliError> {
        self.write(path, |one| {
            let request = one.signed(one.agent().put(one.url(path, query))).config();
            let request = request.timeout_recv_response(Some(self.timeout));
            request.build().send(body)
        })
    }

    /// POSTs `body` to `path`.
    pub(crate) fn post(
        &self,
        path: &str,
        query: &[String],
        body: &[u8],
    ) -> Result<Reply, CliError> {
        self.write(path, |one| {
            let request = one.signed(one.agent().post(one.url(path, query))).config();
            let request = request.timeout_recv_response(Some(self.timeout));
            request.build().send(body)
        })
    }

    fn write(&self, path: &str, attempt: impl Fn(&Self) -> Called) -> Result<Reply, CliError> {
        self.send(path, Effect::Write, self.timeout, None, attempt)?
            .reply()
    }

    /// PUTs a document to `path`; the document that is answered.
    pub(crate) fn put_json(
        &self,
        path: &str,
        document: &impl Serialize,
    ) -> Result<Vec<u8>, CliError> {
        let body = serde_json::to_vec(document)
            .map_err(|error| CliError(format!("cannot encode the request as JSON: {error}")))?;
        self.put(path, &[], &body)?.warned().success()
    }

    /// PUTs a renewal, which may be repeated. It is given up after `timeout` whatever it hangs at.
    pub(crate) fn renew_within(&self, path: &str, timeout: Duration) -> Result<Reply, CliError> {
        let deadline = Instant::now() + timeout;
        // A frozen agent must leave time for another.
        let each = timeout / (1 + u32::from(self.has_list()));
        let attempt = |one: &Self| {
            let left = deadline.saturating_duration_since(Instant::now());
            let request = one.signed(one.agent().put(one.url(path, &[]))).config();
            request
                .timeout_global(Some(left.min(each)))
                .build()
                .send(&[][..])
        };
        self.send(path, Effect::Repeatable, each, Some(deadline), attempt)?
            .reply()
    }

    fn agent(&self) -> Agent {
        self.endpoint.agent().clone()
    }

    fn signed<Kind>(&self, request: RequestBuilder<Kind>) -> RequestBuilder<Kind> {
        let who = self.who.iter();
        who.fold(request, |request, (name, value)| {
            request.header(*name, value.as_bytes())
        })
    }

    /// DELETEs `path`.
    pub(crate) fn delete(&self, path: &str, query: &[String]) -> Result<Reply, CliError> {
        self.write(path, |one| {
            let request = one
                .signed(one.agent().delete(one.url(path, query)))
                .config();
            let request = request.timeout_recv_response(Some(self.timeout));
            request.build().call()
        })
    }

    /// The URL at the first agent.
    pub(crate) fn url(&self, path: &str, query: &[String]) -> String {
        self.endpoint.address.base().to_owned() + &self.target(path, query)
    }

    fn target(&self, path: &str, query: &[String]) -> String {
        let mut target = path.to_owned();
        for (at, pair) in self.query.iter().chain(query).enumerate() {
            target.push(if at == 0 { '?' } else { '&' });
            target.push_str(pair);
        }
        target
    }

    fn begun(&self, called: Called, effect: Effect, timeout: Duration) -> Result<Begun, CliError> {
        let response = called.map_err(|error| self.failed(&error, effect, timeout))?;
        match response.status().as_u16() {
            200 => Ok(Begun::Open(Box::new(self.clone()), response)),
            _ => self.read(response).map(Begun::Whole),
        }
    }

    fn read(&self, response: Response<Body>) -> Result<Reply, CliError> {
        let name = self.endpoint.address.name();
        let mut reply = self.head(&response);
        response
            .into_body()
            .into_with_config()
            .limit(ANSWER_BYTES_MAX)
            .reader()
            .read_to_end(&mut reply.body)
            .map_err(|error| CliError(format!("cannot read the response from {name}: {error}")))?;
        Ok(reply)
    }

    /// A response without its body.
    fn head(&self, response: &Response<Body>) -> Reply {
        let status = response.status().as_u16();
        let header = |name: &str| {
            let value = response.headers().get(name)?;
            Some(value.to_str().ok()?.to_owned())
        };
        let index = index_of(response);
        let content_hash = header("X-Consul-ContentHash");
        let elsewhere = header("Location").filter(|_| (300..400).contains(&status));
        let may_be_filtered = self.may_be_filtered(response.headers());
        let lacks_leader = partial::lacks_leader(response.headers());
        let is_from_outdated_server = header("X-Curia-Outdated").is_some();
        let is_nothing_readable = header(partial::NOTHING_READABLE).is_some();
        let has_whole_prefix = header("X-Curia-Whole-Prefix").is_some();
        let is_of_range = header("X-Curia-Range").is_some();
        let next_page_after = header("X-Curia-Next");
        let is_audited = header("X-Curia-Audited").is_some();
        let error_name = header(ERROR_HEADER);
        let txn_errors = header(TXN_ERRORS_HEADER);
        self.warn_if_outdated(response.headers());
        let warnings = response.headers().get_all("X-Curia-Warning").iter();
        let warnings = warnings
            .filter_map(|value| Some(value.to_str().ok()?.to_owned()))
            .collect();
        Reply {
            status,
            index,
            content_hash,
            elsewhere,
            warnings,
            may_be_filtered,
            is_nothing_readable,
            has_whole_prefix,
            is_of_range,
            next_page_after,
            is_audited,
            lacks_leader,
            is_from_outdated_server,
            error_name,
            txn_errors,
            body: Vec::new(),
        }
    }

    fn failed(&self, error: &ureq::Error, effect: Effect, timeout: Duration) -> CliError {
        self.endpoint.reload();
        let name = self.endpoint.address.name();
        if let Some(why) = tls::trouble(error, self.tls_remedy) {
            return CliError(format!("cannot establish HTTPS with {name}: {why}"));
        }
        let why = match error {
            ureq::Error::Timeout(Timeout::RecvResponse | Timeout::PerRead | Timeout::Global) => {
                let seconds = timeout.as_secs();
                format!(
                    "the server at {name} accepted the request but did not respond within {seconds} s"
                )
            }
            error => self.unreachable(&error.to_string()).0,
        };
        if effect == Effect::Repeatable || curia_https::is_unsent(error) {
            return CliError(why);
        }
        CliError(format!("{why}. {OUTCOME_UNKNOWN}"))
    }

    /// Replaces the advice for a server that does not answer.
    pub(crate) fn with_remedy(self, remedy: &'static str) -> Self {
        Self { remedy, ..self }
    }

    /// Replaces the advice for a failure of TLS.
    pub(crate) fn with_tls_remedy(self, remedy: &'static str) -> Self {
        Self {
            tls_remedy: Some(remedy),
            ..self
        }
    }

    fn unreachable(&self, why: &str) -> CliError {
        CliError(format!(
            "no server answers at {}: {why}. {}",
            self.endpoint.address.name(),
            self.remedy
        ))
    }
}

impl Reply {
    /// The body of a success; otherwise status and text as Consul's client library prints them.
    pub(crate) fn success(self) -> Result<Vec<u8>, CliError> {
        match self.status {
            200 => Ok(self.body),
            _ => Err(self.refusal()),
        }
    }

    /// Whether a read of keys has found none. The 404 of another path or program has no index, and is an error.
    pub(crate) fn has_no_keys(&self) -> Result<bool, CliError> {
        match (self.status, self.index) {
            (404, 0) => Err(CliError(
                "Unexpected response code: 404 (the response has no X-Consul-Index, so this address is not the \
                 API: check -http-addr or CONSUL_HTTP_ADDR, which must not end in /v1 or /ui)"
                    .into(),
            )),
            (status, _) => Ok(status == 404),
        }
    }

    /// Prints the server's warnings.
    pub(crate) fn warned(self) -> Self {
        for warning in &self.warnings {
            note(format_args!("Warning: {warning}"));
        }
        self
    }

    /// The error that an answer other than 200 is.
    pub(crate) fn refusal(&self) -> CliError {
        let why = match &self.elsewhere {
            Some(elsewhere) => format!(
                "redirect to {elsewhere} was not followed: if that is the server's address, set \
                 it with -http-addr or CONSUL_HTTP_ADDR"
            ),
            None => String::from_utf8_lossy(&self.body).trim_end().to_owned(),
        };
        let remedy = if self.code() == Some(ErrorCode::AclDisabled) {
            "\nThis command needs ACLs: start the agents with acl.enabled, as in `curia agent -dev -set=acl.enabled=true`"
        } else {
            ""
        };
        CliError(format!(
            "Unexpected response code: {} ({why}){remedy}",
            self.status
        ))
    }

    /// The document of a success.
    pub(crate) fn json<T: DeserializeOwned>(self) -> Result<T, CliError> {
        serde_json::from_slice(&self.success()?)
            .map_err(|error| CliError(format!("unexpected response from the server: {error}")))
    }

    /// Consul's answer to a write.
    pub(crate) fn took_effect(self) -> Result<bool, CliError> {
        Ok(self.success()?.trim_ascii() == b"true")
    }
}

/// `X-Consul-Index`; 0 if there is none.
fn index_of(response: &Response<Body>) -> u64 {
    let index = response.headers().get("X-Consul-Index");
    let index = index.and_then(|index| index.to_str().ok());
    index.and_then(|index| index.parse().ok()).unwrap_or(0)
}

/// The index to wait with after an answer of index `answered` to a wait with `asked`.
///
/// An index that goes back (the state was restored) means to start over, with 0; no index at all
/// is 1, for 0 would not wait.
pub(crate) fn next_index(asked: u64, answered: u64) -> u64 {
    match answered < asked {
        true => 0,
        false => answered.max(1),
    }
}

/// What the environment says; empty if nothing.
fn env_or_empty(variable: &str) -> String {
    env::var(variable).unwrap_or_default()
}

/// Path of a key.
pub(crate) fn kv_path(key: &str) -> String {
    // As one segment, such a key can still be read and deleted.
    match is_redirected(key) {
        true => path_of("/v1/kv", key),
        false => format!("/v1/kv/{}", utf8_percent_encode(key, PATH)),
    }
}

/// Whether a server answers the plain path of a key with a redirect to another key.
fn is_redirected(key: &str) -> bool {
    let is_dots = |segment: &str| matches!(segment, "." | "..");
    key.starts_with('/') || key.contains("//") || key.split('/').any(is_dots)
}

/// Refuses to write a key that HTTP clients cannot name in a path.
pub(crate) fn check_key(key: &str) -> Result<(), String> {
    let rule = if key.starts_with('/') {
        return Err(format!("Invalid key. Key must not begin with a '/': {key}"));
    } else if is_redirected(key) {
        "an empty, '.' or '..' segment"
    } else if !key.chars().all(is_print) {
        "unprintable characters"
    } else {
        return Ok(());
    };
    Err(format!(
        "Invalid key. Key must not contain {rule}, which HTTP clients cannot request: {}",
        quote(key)
    ))
}

/// `prefix/name`, where the name is one segment whatever is in it.
pub(crate) fn path_of(prefix: &str, name: &str) -> String {
    let escaped = match name {
        "." | ".." => NON_ALPHANUMERIC,
        _ => SEGMENT,
    };
    format!("{prefix}/{}", utf8_percent_encode(name, escaped))
}

/// `name=value`, escaped.
pub(crate) fn pair(name: &str, value: &str) -> String {
    format!("{name}={}", utf8_percent_encode(value, QUERY))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_no_path_names_are_refused() {
        for key in ["a", "a/", "a/.lock", "a/.../b", "a b?", "\u{e9}"] {
            assert_eq!(check_key(key), Ok(()));
        }
        for key in ["/a", "a//b", "a//", ".", "a/./b", "../a", "a/..", "a\r"] {
            assert!(check_key(key).is_err(), "{key:?}");
        }
    }

    #[test]
    fn keys_survive_the_path() {
        for (key, path) in [
            ("a/b", "/v1/kv/a/b"),
            ("a b?c#d%", "/v1/kv/a%20b%3Fc%23d%25"),
            ("a//b", "/v1/kv/a%2F%2Fb"),
            ("/a/b", "/v1/kv/%2Fa%2Fb"),
            ("a/../b", "/v1/kv/a%2F..%2Fb"),
            ("..", "/v1/kv/%2E%2E"),
            ("\u{e9}", "/v1/kv/%C3%A9"),
        ] {
            assert_eq!(kv_path(key), path);
        }
        assert_eq!(
            path_of("/v1/catalog/node", "a/b c"),
            "/v1/catalog/node/a%2Fb%20c"
        );
    }
}
