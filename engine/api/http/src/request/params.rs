//! Parses the query string.
//!
//! One pass puts the pairs into named fields. If a name is repeated the first value applies, as with Go's
//! `url.Values.Get`. Unknown names are ignored, as in Consul, because clients send parameters of other
//! versions and editions.
//!
//! There are two exceptions. A write is refused if a name looks like a misspelling of a parameter that decides
//! *what* it changes ([`Decisive`]): `DELETE …?recurce` would delete one key instead of many, and
//! `PUT …?Cas=7` would overwrite another client's write. And a write of anything but a key is refused if it has one of
//! [`ONLY_OF_KEYS`]: `session/create?ttl=30s` would make a session that never ends.

use std::borrow::Cow;

use curia_config::http_limits::HttpLimits;
use curia_syntax::{
    durations::parse_duration,
    go_compat::{parse_uint, quote},
    suggest::is_near_miss,
};
use http::{Method, request::Parts};
use wire::{Index, ReadMode, Wait, limits};

use super::tenant;
use crate::error::HttpError;

/// The parameters that decide what a write changes.
pub(crate) type Decisive = &'static [&'static str];

/// For keys.
pub(crate) const OF_KEYS: Decisive = &["acquire", "cas", "flags", "recurse", "release"];
/// For config entries and autopilot.
pub(crate) const OF_ENTRIES: Decisive = &["cas"];
/// For restores.
pub(crate) const OF_RESTORES: Decisive = &["accept-loss", "grace"];
/// For events.
pub(crate) const OF_EVENTS: Decisive = &["node", "service", "tag"];
/// For the agent's endpoints.
pub(crate) const OF_AGENTS: Decisive = &["enable", "prune", "replace-existing-checks"];

/// Parameters of `/v1/kv/` that Consul has on no route.
const ONLY_OF_KEYS: [&str; 9] = [
    "add", "append", "end", "expire", "keep-ttl", "max", "min", "start", "ttl",
];

/// The headers that name a tenant, each with its equivalent parameter.
const TENANTS: [(&str, &str); 2] = [
    ("x-consul-namespace", "ns"),
    ("x-consul-partition", "partition"),
];

/// A parsed query string. A field is `Some("")` for a name without a value.
#[derive(Debug, Default)]
pub struct Params<'q> {
    query: &'q str,
    pub(crate) raw: bool,
    pub(crate) recurse: bool,
    pub(crate) keys: bool,
    /// `?pretty`.
    pub pretty: bool,
    pub(crate) watch: bool,
    stale: bool,
    consistent: bool,
    pub(crate) cached: bool,
    pub(crate) separator: Option<Cow<'q, str>>,
    /// `?limit=`.
    pub limit: Option<Cow<'q, str>>,
    /// Not decoded yet, because a key need not be UTF-8.
    pub(crate) start_after: Option<&'q str>,
    /// `?cas=`.
    pub cas: Option<Cow<'q, str>>,
    pub(crate) flags: Option<Cow<'q, str>>,
    pub(crate) acquire: Option<Cow<'q, str>>,
    pub(crate) release: Option<Cow<'q, str>>,
    max_stale: Option<Cow<'q, str>>,
    index: Option<Cow<'q, str>>,
    wait: Option<Cow<'q, str>>,
    waits: WaitBounds,
    /// `?dc=`. After [`Self::of`] it is set only if the request must be forwarded there.
    pub(crate) dc: Option<Cow<'q, str>>,
    /// All other parameters, in order.
    others: Vec<(Cow<'q, str>, Cow<'q, str>)>,
}

/// The default and the longest wait.
#[derive(Clone, Copy, Debug)]
struct WaitBounds {
    default_ms: u32,
    max_ms: u32,
}

impl Default for WaitBounds {
    fn default() -> Self {
        Self {
            default_ms: limits::WAIT_MS_DEFAULT,
            max_ms: limits::WAIT_MS_MAX,
        }
    }
}

/// How fresh an answer must be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Freshness {
    /// The consistency mode.
    pub mode: ReadMode,
    /// With [`ReadMode::Stale`]: ask the leader when the answer is older than this, milliseconds.
    pub max_stale_ms: Option<u64>,
}

impl<'q> Params<'q> {
    /// Parses and checks a request's parameters. `datacenter` is this server's; `None` if the endpoint ignores `?dc=`.
    pub(crate) fn of(
        parts: &'q Parts,
        datacenter: Option<&str>,
        decisive: Decisive,
    ) -> Result<Self, HttpError> {
        let mut params = Self::parse(parts.uri.query())?;
        // One pass over a few headers costs less than a lookup of each tenant's.
        for (header, tenant) in &parts.headers {
            if let Some((_, name)) = TENANTS.iter().find(|(own, _)| *own == header.as_str()) {
                tenant::only(name, &String::from_utf8_lossy(tenant.as_bytes()))?;
            }
        }
        (params.dc).take_if(|dc| dc.is_empty() || datacenter.is_none_or(|own| own == dc));
        if parts.method != Method::GET && params.dc.is_none() && params.has_others() {
            params.refuse_misspellings(decisive)?;
            params.refuse_dry_run()?;
            if decisive != OF_KEYS {
                params.refuse_those_of_keys()?;
            }
        }
        Ok(params)
    }

    /// Applies the configured default and longest wait.
    pub(crate) fn within(mut self, limits: &HttpLimits) -> Self {
        self.waits = WaitBounds {
            default_ms: limits.wait_ms_default,
            max_ms: limits.wait_ms_max,
        };
        self
    }

    /// Parses what follows the `?`.
    pub(crate) fn parse(query: Option<&'q str>) -> Result<Self, HttpError> {
        let mut params = Params::default();
        let Some(query) = query.filter(|query| !query.is_empty()) else {
            return Ok(params);
        };
        params.query = query;
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            params.take(leniently(name), value)?;
        }
        Ok(params)
    }

    fn take(&mut self, name: Cow<'q, str>, value: &'q str) -> Result<(), HttpError> {
        let switch = match &*name {
            "raw" => Some(&mut self.raw),
            "recurse" => Some(&mut self.recurse),
            "keys" => Some(&mut self.keys),
            "pretty" => Some(&mut self.pretty),
            "watch" => Some(&mut self.watch),
            "stale" => Some(&mut self.stale),
            "consistent" => Some(&mut self.consistent),
            "cached" => Some(&mut self.cached),
            _ => None,
        };
        if let Some(switch) = switch {
            *switch = true;
            return Ok(());
        }
        if name == "start-after" {
            self.start_after.get_or_insert(value);
            return Ok(());
        }
        let field = match &*name {
            "separator" | "seperator" => &mut self.separator,
            "limit" => &mut self.limit,
            "cas" => &mut self.cas,
            "flags" => &mut self.flags,
            "acquire" => &mut self.acquire,
            "release" => &mut self.release,
            "max_stale" => &mut self.max_stale,
            "index" => &mut self.index,
            "wait" => &mut self.wait,
            "dc" | "datacenter" => &mut self.dc,
            "ns" | "partition" => return tenant::only(&name, &leniently(value)),
            _ => {
                self.others.push((name, leniently(value)));
                return Ok(());
            }
        };
        if field.is_none() {
            *field = Some(decode(value)?);
        }
        Ok(())
    }

    /// Some commands have `-dry-run`, so a caller may expect it of a route.
    fn refuse_dry_run(&self) -> Result<(), HttpError> {
        match self.first_like(&["dry-run"]) {
            Some((given, _)) => Err(HttpError::bad(format!(
                "Unknown query parameter {}: the HTTP API has no dry run, so nothing was changed",
                quote(given)
            ))),
            None => Ok(()),
        }
    }

    fn refuse_those_of_keys(&self) -> Result<(), HttpError> {
        for (name, _) in &self.others {
            if ONLY_OF_KEYS
                .iter()
                .any(|own| own.eq_ignore_ascii_case(name))
            {
                return Err(HttpError::bad(format!(
                    "Query parameter {} applies only to /v1/kv/: remove it, or use a field of the body",
                    quote(name)
                )));
            }
        }
        Ok(())
    }

    /// A parameter that only some endpoints know, and the one of `names` that it spells or misspells.
    pub fn first_like(&self, names: &[&'static str]) -> Option<(&str, &'static str)> {
        self.others.iter().find_map(|(given, _)| {
            let meant = names.iter().find(|meant| is_misspelling(given, meant))?;
            Some((&**given, *meant))
        })
    }

    /// Refuses likely misspellings of the `decisive` names.
    pub(crate) fn refuse_misspellings(&self, decisive: Decisive) -> Result<(), HttpError> {
        for (name, _) in &self.others {
            if decisive.contains(&&**name) {
                continue;
            }
            if let Some(meant) = decisive.iter().find(|meant| is_misspelling(name, meant)) {
                return Err(HttpError::bad(format!(
                    "Unknown query parameter {} (did you mean {}?)",
                    quote(name),
                    quote(meant)
                )));
            }
        }
        Ok(())
    }

    /// Whether all parameters have one of these names, spelt without escapes.
    pub(crate) fn has_only(&self, names: &[&str]) -> bool {
        let mut pairs = self.query.split('&').filter(|pair| !pair.is_empty());
        pairs.all(|pair| names.contains(&pair.split_once('=').map_or(pair, |(name, _)| name)))
    }

    /// The decoded names of all parameters.
    pub(crate) fn names(&self) -> impl Iterator<Item = Cow<'q, str>> + use<'q> {
        let pairs = self.query.split('&').filter(|pair| !pair.is_empty());
        pairs.map(|pair| leniently(pair.split_once('=').map_or(pair, |(name, _)| name)))
    }

    /// Whether it has a parameter that only some endpoints know.
    pub(crate) fn has_others(&self) -> bool {
        !self.others.is_empty()
    }

    /// Whether a switch has a value that means false. Consul ignores the value.
    pub fn denies(&self, switch: &str) -> bool {
        let mut pairs = self
            .query
            .split('&')
            .filter_map(|pair| pair.split_once('='));
        pairs.any(|(name, value)| {
            let is_value = |word: &&str| word.eq_ignore_ascii_case(value);
            leniently(name) == switch && ["0", "f", "false", "no", "off"].iter().any(is_value)
        })
    }

    /// The value of a parameter that only some endpoints know; the first of several.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// The first of `names`, which only some endpoints know, that is given.
    pub(crate) fn first_of(&self, names: &[&'static str]) -> Option<&'static str> {
        let mut given = self.others.iter();
        given.find_map(|(known, _)| names.iter().copied().find(|name| known == name))
    }

    /// As [`Self::get`], for a key or prefix, which need not be UTF-8; empty if there is none.
    pub fn bytes(&self, name: &str) -> Vec<u8> {
        let pairs = self.query.split('&');
        let mut pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        let (_, value) = pairs
            .find(|(known, _)| leniently(known) == name)
            .unwrap_or_default();
        percent_encoding::percent_decode_str(&value.replace('+', " ")).collect()
    }

    /// All values of a parameter that only some endpoints know.
    pub fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.others.iter().filter(move |(known, _)| known == name);
        named.map(|(_, value)| &**value)
    }

    /// The wait of a blocking query. A wait above the limit is shortened, and index 0 does not block.
    pub fn wait(&self) -> Result<Wait, HttpError> {
        let ms = self.wait_ms()?;
        let index = self.index()?;
        Ok(match index {
            0 => Wait::default(),
            // No index exceeds `INDEX_MAX`, so clamping does not change the wait.
            _ => Wait {
                index: Index(index.min(limits::INDEX_MAX)),
                ms,
            },
        })
    }

    /// `?index=`, unless it is empty.
    pub(crate) fn index_text(&self) -> Option<&str> {
        self.index.as_deref().filter(|text| !text.is_empty())
    }

    /// The mode of a read.
    pub fn freshness(&self) -> Result<Freshness, HttpError> {
        let mut stale = self.stale;
        let mut max_stale_ms = None;
        if let Some(text) = self.max_stale.as_deref().filter(|text| !text.is_empty()) {
            let bad = || HttpError::bad(format!("Invalid max_stale value {}", quote(text)));
            let nanos = parse_duration(text).ok_or_else(bad)?;
            if nanos > 0 {
                stale = true;
                max_stale_ms = Some(nanos as u64 / 1_000_000);
            }
        }
        if stale && self.consistent {
            return Err(HttpError::bad(
                "Cannot specify ?stale with ?consistent, conflicting semantics.",
            ));
        }
        if self.cached && self.consistent {
            return Err(HttpError::bad(
                "Cannot specify ?cached with ?consistent, conflicting semantics.",
            ));
        }
        let mode = match (stale, self.consistent) {
            (true, _) => ReadMode::Stale,
            (_, true) => ReadMode::Consistent,
            _ => ReadMode::Default,
        };
        Ok(Freshness { mode, max_stale_ms })
    }

    /// Whether a read is valid and has the mode `consistent`.
    pub(crate) fn is_consistent(&self) -> bool {
        self.consistent && self.freshness().is_ok()
    }

    /// The index that was given; 0 for none.
    pub fn index(&self) -> Result<u64, HttpError> {
        match self.index.as_deref().filter(|text| !text.is_empty()) {
            Some(text) => parse_uint(text).map_err(|_| HttpError::bad("Invalid index")),
            None => Ok(0),
        }
    }

    /// `?wait=` within its limits, ms.
    pub(crate) fn wait_ms(&self) -> Result<u32, HttpError> {
        let WaitBounds { default_ms, max_ms } = self.waits;
        let Some(text) = self.wait.as_deref().filter(|text| !text.is_empty()) else {
            return Ok(default_ms);
        };
        let nanos = parse_duration(text).ok_or_else(|| HttpError::bad("Invalid wait time"))?;
        Ok(match nanos {
            ..=0 => default_ms,
            nanos => (nanos as u64 / 1_000_000).clamp(1, max_ms.into()) as u32,
        })
    }

    /// Refuses mutually exclusive parameters.
    pub(crate) fn exclusive(&self, given: &[bool]) -> Result<(), HttpError> {
        if given.iter().filter(|given| **given).count() < 2 {
            return Ok(());
        }
        let mut pairs: Vec<&str> = self
            .query
            .split('&')
            .filter(|pair| !pair.is_empty())
            .collect();
        pairs.sort_by_key(|pair| pair.split_once('=').map_or(*pair, |(name, _)| name));
        let pairs: Vec<String> = pairs
            .iter()
            .map(|pair| {
                if pair.contains('=') {
                    pair.to_string()
                } else {
                    format!("{pair}=")
                }
            })
            .collect();
        Err(HttpError::bad(format!(
            "Conflicting flags: {}\n",
            pairs.join("&")
        )))
    }
}

/// Whether `name` differs from `meant` only in case, by one wrong, missing, extra or swapped letter, or in its ending
/// (`recursive`).
fn is_misspelling(name: &str, meant: &str) -> bool {
    /// Length of the common prefix by which two endings count as one word.
    const STEM: usize = 5;
    let stem = name
        .as_bytes()
        .get(..STEM)
        .zip(meant.as_bytes().get(..STEM));
    stem.is_some_and(|(a, b)| a.eq_ignore_ascii_case(b)) || is_near_miss(name, meant)
}

/// As [`decode`], with U+FFFD for invalid UTF-8.
fn leniently(text: &str) -> Cow<'_, str> {
    if !text.bytes().any(|b| matches!(b, b'%' | b'+')) {
        return Cow::Borrowed(text);
    }
    let spaced = text.replace('+', " ");
    let decoded = percent_encoding::percent_decode_str(&spaced).decode_utf8_lossy();
    Cow::Owned(decoded.into_owned())
}

/// Undoes form encoding of a value.
fn decode(text: &str) -> Result<Cow<'_, str>, HttpError> {
    if !text.bytes().any(|b| matches!(b, b'%' | b'+')) {
        return Ok(Cow::Borrowed(text));
    }
    let spaced = text.replace('+', " ");
    let decoded = percent_encoding::percent_decode_str(&spaced).decode_utf8();
    match decoded {
        Ok(decoded) => Ok(Cow::Owned(decoded.into_owned())),
        Err(_) => Err(HttpError::bad(format!(
            "Query parameter {} is not UTF-8",
            quote(text)
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parts(method: Method, query: &str) -> Parts {
        let request = http::Request::builder().method(method);
        let request = request.uri(format!("/v1/kv/k?{query}"));
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn only_another_datacenter_is_kept() {
        for (query, own, other) in [
            ("dc=dc2", Some("dc1"), Some("dc2")),
            ("datacenter=dc2&recurce", Some("dc1"), Some("dc2")),
            ("dc=dc1", Some("dc1"), None),
            ("dc=", Some("dc1"), None),
            ("dc=dc2", None, None),
        ] {
            let parts = parts(Method::DELETE, query);
            let params = Params::of(&parts, own, OF_KEYS).unwrap();
            assert_eq!(params.dc.as_deref(), other, "{query}");
        }
    }

    fn refusal(method: Method, query: &str, decisive: Decisive) -> String {
        let parts = parts(method, query);
        let params = Params::of(&parts, Some("dc1"), decisive);
        let checked = params.and_then(|params| {
            params.freshness()?;
            params.wait()
        });
        checked.map_or_else(|refusal| refusal.text.into_owned(), |_| String::new())
    }

    #[test]
    fn bad_parameters_are_named() {
        for (query, text) in [
            (
                "stale&consistent",
                "Cannot specify ?stale with ?consistent, conflicting semantics.",
            ),
            (
                "max_stale=5s&consistent",
                "Cannot specify ?stale with ?consistent, conflicting semantics.",
            ),
            (
                "cached&consistent",
                "Cannot specify ?cached with ?consistent, conflicting semantics.",
            ),
            ("max_stale=x", "Invalid max_stale value \"x\""),
            ("index=-1", "Invalid index"),
            ("wait=10", "Invalid wait time"),
            ("ns=team1", "Namespaces are not supported: ns is \"team1\""),
            ("separator=%ff", "Query parameter \"%ff\" is not UTF-8"),
            ("dc=dc1&token=x&ns=default&index=5&wait=10s&stale", ""),
        ] {
            assert_eq!(refusal(Method::GET, query, OF_KEYS), text, "{query}");
        }
    }

    /// Unknown names are ignored: Consul's own client sends new ones, such as `merge-central-config`, to
    /// every server.
    #[test]
    fn what_nobody_asks_for_changes_nothing() {
        let others = "sg=a&peer=&partition=default&ns=*&merge-central-config&local-only=true&\
                      relay-factor=3&leader&stale&_=1723&t=5&ts=5&made-up=%ff&%ff=1&id=7&Index=x";
        for method in [Method::GET, Method::PUT, Method::DELETE] {
            assert_eq!(refusal(method, others, OF_KEYS), "");
        }
        assert_eq!(refusal(Method::GET, "recurce&Cas=1&aquire=x", OF_KEYS), "");
    }

    #[test]
    fn misspelt_parameters_that_decide_a_change_are_refused() {
        for (slip, meant) in [
            ("recurce", "recurse"),
            ("recurs", "recurse"),
            ("recursive=true", "recurse"),
            ("Recurse", "recurse"),
            ("Cas=1", "cas"),
            ("csa=1", "cas"),
            ("ca=1", "cas"),
            ("cass=1", "cas"),
            ("aquire=x", "acquire"),
            ("acqiure=x", "acquire"),
            ("relase=x", "release"),
            ("flag=1", "flags"),
        ] {
            let name = slip.split('=').next().unwrap();
            let text = format!("Unknown query parameter {name:?} (did you mean {meant:?}?)");
            assert_eq!(refusal(Method::PUT, slip, OF_KEYS), text, "{slip}");
        }
        assert_ne!(refusal(Method::PUT, "tags=a", OF_EVENTS), "");
        assert_eq!(refusal(Method::PUT, "tags=a&node=b", OF_AGENTS), "");
    }

    #[test]
    fn a_tenant_in_a_header_is_as_one_in_the_query() {
        let mut parts = parts(Method::PUT, "");
        let mut ask = |tenant: &'static str| {
            let tenant = http::HeaderValue::from_static(tenant);
            parts.headers.insert("X-Consul-Namespace", tenant);
            Params::of(&parts, None, OF_KEYS).map(drop)
        };
        assert_eq!(ask("default"), Ok(()));
        assert!(ask("team1").unwrap_err().text.contains("Namespaces"));
    }

    #[test]
    fn the_first_of_a_repeated_name_counts() {
        let params = Params::parse(Some("cas=1&cas=2&&flags=a%2Bb+c")).unwrap();
        assert_eq!(params.cas.as_deref(), Some("1"));
        assert_eq!(params.flags.as_deref(), Some("a+b c"));
    }

    #[test]
    fn max_stale_implies_stale() {
        let params = Params::parse(Some("max_stale=1500us")).unwrap();
        let freshness = params.freshness().unwrap();
        assert_eq!(
            freshness,
            Freshness {
                mode: ReadMode::Stale,
                max_stale_ms: Some(1)
            }
        );
    }

    #[test]
    fn a_wait_has_consuls_default_and_is_cut_at_consuls_maximum() {
        let wait = |query: &str| {
            let params = Params::parse(Some(query)).unwrap();
            let wait = params.wait().unwrap();
            (wait.index.0, wait.ms)
        };
        assert_eq!(wait("index=7"), (7, limits::WAIT_MS_DEFAULT));
        assert_eq!(wait("index=7&wait=10m"), (7, limits::WAIT_MS_MAX));
        assert_eq!(wait("index=7&wait=10m1ms"), (7, limits::WAIT_MS_MAX));
        assert_eq!(wait("index=7&wait=1500us"), (7, 1));
        assert_eq!(wait("index=7&wait=1ns"), (7, 1));
        // As in Consul, a wait that is not positive means the default.
        assert_eq!(wait("index=7&wait=0s"), (7, limits::WAIT_MS_DEFAULT));
        assert_eq!(wait("index=7&wait=-5s"), (7, limits::WAIT_MS_DEFAULT));
        for at_once in ["", "index=0", "index=0&wait=5s", "wait=5s", "index="] {
            assert_eq!(wait(at_once), (0, 0), "{at_once}");
        }
        let future = format!("index={}", u64::MAX);
        assert_eq!(wait(&future).0, limits::INDEX_MAX);
    }
}
