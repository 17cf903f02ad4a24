//! Validates the keys for TLS, and reads the files that they name.
//!
//! As in Consul, a key of `tls.https` or `tls.internal_rpc` overrides that of `tls.defaults`, and each of them
//! overrides its old top-level name. With a CA and a certificate, the `verify_` keys of the server port default to true.

use std::{net::SocketAddr, path::Path, time::Duration};

use curia_config::{
    HttpAddress,
    keys::find,
    security::{Insecure, SecurityOptions, Step, StoredKey},
};
use curia_tls::{
    Endpoint, Settings,
    auto_encrypt::{self, AutoEncrypt},
    cipher_suite,
    pem::{self, Certificate, Identity},
    verify::{has_name, server_name},
};

use super::{
    ConfigError,
    addresses::https_addresses,
    check::err,
    definitions::Findings,
    layer::{Layer, Sourced},
    warnings::Warnings,
};

/// Shortest `auto_encrypt.cert_ttl`.
const CERT_TTL_MIN: Duration = Duration::from_secs(10);

/// The remedy for a certificate that does not fit the server port. It gives up no protection.
pub(super) const ONLY_FOR_HTTPS: &str = "If it is meant only for HTTPS, move ca_file, cert_file and key_file to tls.https, \
    so that a cluster key protects the server port";

/// The keys of one kind of port.
#[derive(Clone, Copy)]
struct Section<'a> {
    layer: &'a Layer,
    /// Its object in `tls`.
    object: &'static str,
    /// Its name in `verify_incoming_*` and `limits.*_handshake_timeout`.
    short: &'static str,
}

impl<'a> Section<'a> {
    fn rpc(layer: &'a Layer) -> Self {
        Self {
            layer,
            object: "internal_rpc",
            short: "rpc",
        }
    }

    /// The keys for a setting, by precedence.
    fn keys(self, name: &str) -> impl Iterator<Item = &'static str> + use<> {
        let keys = [
            format!("tls.{}.{name}", self.object),
            format!("{name}_{}", self.short),
            format!("tls.defaults.{name}"),
            name.to_owned(),
        ];
        keys.into_iter().filter_map(|key| Some(find(&key)?.0))
    }

    fn text(self, name: &str) -> Option<Sourced<&'a str>> {
        self.keys(name)
            .find_map(|key| self.layer.nonempty_text(key))
    }

    /// The origin of a flag that is true.
    fn flag(self, name: &str) -> Option<String> {
        let flag = self.keys(name).find_map(|key| self.layer.flag(key))?;
        flag.value.then_some(flag.origin)
    }

    fn is_unset(self, name: &str) -> bool {
        self.keys(name).all(|key| self.layer.flag(key).is_none())
    }

    fn endpoint(self, out: &mut Findings) -> Endpoint {
        let errors_before = out.errors.len();
        let authorities = self.authorities(&mut out.warnings);
        let mut endpoint = Endpoint {
            authorities: out.or(authorities, Vec::new()),
            identity: out.or(self.identity(), None),
            ..Endpoint::default()
        };
        if let Some(origin) = self.flag("verify_incoming") {
            endpoint.verify_incoming = true;
            let has_certificate = endpoint.identity.is_some() || requests_certificate(self.layer);
            let is_complete = !endpoint.authorities.is_empty() && has_certificate;
            if !is_complete && out.errors.len() == errors_before {
                let has_https_files = self.layer.nonempty_text("tls.https.cert_file").is_some();
                let or_move = if self.short == "rpc" && has_https_files {
                    ", or move this key to tls.https if it is meant only for HTTPS"
                } else {
                    ""
                };
                out.error(format!(
                    "{origin}: verifying connections needs a CA and a certificate: set ca_file, \
                     cert_file and key_file{or_move}"
                ));
            }
        }
        let timeout = find(&format!("limits.{}_handshake_timeout", self.short));
        let timeout = timeout.and_then(|(key, _)| self.layer.number(key));
        if let Some(timeout) = timeout.filter(|timeout| timeout.value > 0) {
            endpoint.handshake_timeout = Duration::from_nanos(timeout.value as u64);
        }
        if self.is_used() {
            endpoint.tls13_only = self.tls13_only(out);
            self.restrict_suites(&mut endpoint, out);
        }
        endpoint
    }

    fn is_used(self) -> bool {
        let mut files = ["cert_file", "ca_file", "ca_path"].into_iter();
        files.any(|name| self.text(name).is_some())
    }

    fn authorities(self, warnings: &mut Warnings) -> Result<Vec<Certificate>, ConfigError> {
        let (found, given) = match (self.text("ca_file"), self.text("ca_path")) {
            (Some(file), _) => (pem::authorities(Path::new(file.value)), file),
            (None, Some(dir)) => (pem::authorities_in(Path::new(dir.value)), dir),
            (None, None) => return Ok(Vec::new()),
        };
        let Sourced { value, origin } = given;
        let found = found.or_else(|error| err(format!("{origin}: {error}")))?;
        let unsupported = pem::unsupported_authorities(&found);
        warnings.extend(unsupported.map(|why| format!("{origin}: {value}: {why}")));
        Ok(found)
    }

    fn identity(self) -> Result<Option<Identity>, ConfigError> {
        match (self.text("cert_file"), self.text("key_file")) {
            (None, None) => Ok(None),
            (Some(cert), Some(key)) => {
                let identity = Identity::load(Path::new(cert.value), Path::new(key.value));
                identity.map(Some).or_else(|error| {
                    let is_cert = error.path == Path::new(cert.value);
                    let origin = if is_cert { cert.origin } else { key.origin };
                    err(format!("{origin}: {error}"))
                })
            }
            (Some(one), None) | (None, Some(one)) => err(format!(
                "{}: cert_file and key_file must be given together",
                one.origin
            )),
        }
    }

    fn tls13_only(self, out: &mut Findings) -> bool {
        let Some(Sourced { value, origin }) = self.text("tls_min_version") else {
            return false;
        };
        match value {
            "TLSv1_3" | "tls13" => return true,
            "TLSv1_2" | "tls12" | "TLS_AUTO" => {}
            "TLSv1_0" | "tls10" | "TLSv1_1" | "tls11" => out.warnings.push(format!(
                "{origin}: curia does not speak {value}: the minimum is TLSv1_2"
            )),
            _ => out.error(format!(
                "{origin}: {value:?} is not a TLS version: use TLSv1_2 or TLSv1_3"
            )),
        }
        false
    }

    fn restrict_suites(self, endpoint: &mut Endpoint, out: &mut Findings) {
        let Some(Sourced { value, origin }) = self.text("tls_cipher_suites") else {
            return;
        };
        for name in value.split(',').map(str::trim) {
            match cipher_suite(name) {
                Some(suite) => endpoint.cipher_suites.push(suite),
                None => out.warnings.push(format!(
                    "{origin}: {name:?} is not a supported cipher suite of TLS 1.2, and is left out"
                )),
            }
        }
        if endpoint.cipher_suites.is_empty() && !endpoint.tls13_only {
            out.error(format!(
                "{origin}: no suite is supported: name an ECDHE suite with AES-GCM or \
                 ChaCha20-Poly1305, or remove the key"
            ));
        }
    }
}

/// Reads the options as far as they do not depend on the cluster key, and `server_port_tls`.
///
/// `server_of` is a server's datacenter, and `None` for a client agent.
pub(super) fn security(
    layer: &Layer,
    server_of: Option<&str>,
    http: &[HttpAddress],
    out: &mut Findings,
) -> (SecurityOptions, Option<Step>) {
    let rpc = Section::rpc(layer);
    let https = Section {
        layer,
        object: "https",
        short: "https",
    };
    let insecure = Insecure {
        server_port: layer.is_on("insecure.server_port"),
        volatile_data_dir: layer.is_on("insecure.volatile_data_dir"),
    };
    let step = out.or(stated_step(layer, insecure), None);
    // Both sections report what is wrong with a key that they share.
    let mut found = Findings::default();
    let https_addresses = https_listeners(https, http, &mut found);
    let mut settings = Settings {
        rpc: rpc.endpoint(&mut found),
        ..Settings::default()
    };
    if !https_addresses.is_empty() {
        settings.https = https.endpoint(&mut found);
    }
    if let Some(domain) = layer.nonempty_text("domain") {
        settings.domain = domain.value.trim_matches('.').to_lowercase();
    }
    verify_outgoing(rpc, &mut settings, &mut found);
    read_auto_encrypt(layer, server_of.is_some(), &mut settings, &mut found);
    if !insecure.server_port {
        let step = step.unwrap_or(Step::Require);
        imply_verification(rpc, step, server_of.is_some(), &mut settings);
    }
    if let Some(datacenter) = server_of {
        complete_for_server(datacenter, &mut settings, &mut found);
    }
    verify_own(layer, &settings, server_of.is_some(), &mut found);
    let has_tls = rpc.is_used() || https.is_used();
    settings.for_checks = tls_for_checks(rpc, &mut found);
    for name in ["tls_min_version", "tls_cipher_suites"] {
        if let Some(given) = rpc.text(name).filter(|_| !has_tls) {
            let why = "has no effect without TLS: set cert_file and key_file";
            found.warnings.push(format!("{}: {why}", given.origin));
        }
    }
    extend_once(&mut out.errors, found.errors);
    extend_once(&mut out.warnings.texts, found.warnings.texts);
    out.warnings.ignored.extend(found.warnings.ignored);
    let options = SecurityOptions {
        https_addresses,
        settings,
        stored_key: StoredKey::None,
        insecure,
    };
    (options, step)
}

/// `server_port_tls`.
fn stated_step(layer: &Layer, insecure: Insecure) -> Result<Option<Step>, ConfigError> {
    let Some(Sourced { value, origin }) = layer.nonempty_text("server_port_tls") else {
        return Ok(None);
    };
    match Step::named(value) {
        None | Some(Step::Off) => err(format!(
            "{origin}: {value:?} is not a step: use \"accept\", \"dial\" or \"require\""
        )),
        Some(_) if insecure.server_port => err(format!(
            "{origin} and insecure.server_port exclude each other: remove one of them"
        )),
        step => Ok(step),
    }
}

/// Gives the unset `verify_` keys of the server port the values of `step`, if there are a CA and a certificate.
fn imply_verification(rpc: Section<'_>, step: Step, is_server: bool, settings: &mut Settings) {
    let has_certificate = settings.rpc.identity.is_some() || requests_certificate(rpc.layer);
    if settings.rpc.authorities.is_empty() || !has_certificate {
        return;
    }
    if step >= Step::Dial {
        settings.verify_outgoing |= rpc.is_unset("verify_outgoing");
        settings.verify_server_hostname |=
            settings.verify_outgoing && rpc.is_unset("verify_server_hostname");
    }
    if step == Step::Require && is_server {
        settings.rpc.verify_incoming |= settings.verify_outgoing && rpc.is_unset("verify_incoming");
    }
}

/// The step of TLS that the files and the `verify_` keys give without any default.
pub(super) fn explicit_tls_step(layer: &Layer) -> Step {
    let rpc = Section::rpc(layer);
    let is_on = |name| rpc.flag(name).is_some();
    Step::of(
        rpc.text("cert_file").is_some(),
        is_on("verify_outgoing") || is_on("verify_server_hostname") || requests_certificate(layer),
        is_on("verify_incoming"),
    )
}

/// Whether the server port has a certificate's file, and no setting says if its name is verified.
pub(super) fn is_server_name_implied(layer: &Layer) -> bool {
    let rpc = Section::rpc(layer);
    rpc.text("cert_file").is_some() && rpc.is_unset("verify_server_hostname")
}

/// Whether this is a client agent that gets its certificate from the servers.
fn requests_certificate(layer: &Layer) -> bool {
    layer.is_on("auto_encrypt.tls") && super::membership::is_client(layer)
}

/// Fleets share files between servers and clients, so the other kind's key is no error.
fn read_auto_encrypt(layer: &Layer, is_server: bool, settings: &mut Settings, out: &mut Findings) {
    let on = |key| layer.flag(key).filter(|it| it.value).map(|it| it.origin);
    let (issues, requests) = (on("auto_encrypt.allow_tls"), on("auto_encrypt.tls"));
    let (own, other) = if is_server {
        (issues, requests)
    } else {
        (requests, issues)
    };
    let Some(origin) = own else {
        let hint = "has no effect here: servers take allow_tls, and client agents tls";
        return out
            .warnings
            .extend(other.map(|origin| format!("{origin}: {hint}")));
    };
    if is_server && settings.rpc.identity.is_none() {
        // Nothing is exposed: a client agent that asks for a certificate is refused.
        return out.warnings.ignore(&origin, format!(
            "{origin}: has no effect, because this server has no certificate of its own: set cert_file and key_file"
        ));
    }
    if is_server {
        let lifetime = super::check::duration(
            layer.number("auto_encrypt.cert_ttl"),
            auto_encrypt::LIFETIME_DEFAULT,
            CERT_TTL_MIN,
        );
        settings.auto_encrypt = AutoEncrypt::Issues(out.or(lifetime, CERT_TTL_MIN));
        return;
    }
    if settings.rpc.authorities.is_empty() && out.errors.is_empty() {
        out.error(format!(
            "{origin}: verifying the servers needs their CA: set ca_file or ca_path"
        ));
    }
    // The agent token is sent only to a verified server.
    settings.verify_outgoing = true;
    let (mut names, mut addresses) = (Vec::new(), Vec::new());
    for Sourced { value, origin } in layer.texts("auto_encrypt.dns_san") {
        match auto_encrypt::check_name(value, &settings.domain) {
            Ok(()) => names.push(value.clone()),
            Err(why) => out.error(format!("{origin}: {why}")),
        }
    }
    for Sourced { value, origin } in layer.texts("auto_encrypt.ip_san") {
        match value.parse() {
            Ok(address) => addresses.push(address),
            Err(_) => out.error(format!("{origin}: {value:?} is not an IP address")),
        }
    }
    if names.len() + addresses.len() > auto_encrypt::NAMES_MAX {
        out.error(format!("{origin}: {}", auto_encrypt::too_many_names()));
    }
    settings.auto_encrypt = AutoEncrypt::Requests { names, addresses };
}

/// Reports the agent's certificates that others will refuse.
///
/// That is an error only where the agent cannot work. A server may be the only agent, and the servers of a
/// client may ask for no certificate.
fn verify_own(layer: &Layer, settings: &Settings, is_server: bool, out: &mut Findings) {
    let shown = (settings.rpc.identity.clone()).filter(|_| settings.verify_outgoing);
    if let Some(Err(error)) = shown.map(Identity::for_agents) {
        return out.error(format!("{error}. {ONLY_FOR_HTTPS}"));
    }
    let has_peers = match layer.number("bootstrap_expect").map_or(0, |it| it.value) {
        0 if layer.dev || layer.is_on("bootstrap") => false,
        0 => !layer.texts("retry_join").is_empty(),
        expected => expected > 1,
    };
    for finding in settings.verify_own(is_server) {
        let mut text = finding.text;
        if finding.is_fatal {
            text += &format!(". {ONLY_FOR_HTTPS}");
        }
        if finding.is_fatal && is_server && has_peers {
            out.error(text);
        } else {
            out.warnings.push(text);
        }
    }
}

/// Whether health checks use the server port's CAs and certificate.
fn tls_for_checks(rpc: Section<'_>, out: &mut Findings) -> bool {
    let flag = rpc.layer.flag("enable_agent_tls_for_checks");
    let Some(Sourced { origin, .. }) = flag.filter(|flag| flag.value) else {
        return false;
    };
    if !rpc.is_used() {
        out.warnings.push(format!(
            "{origin}: has no effect without ca_file or cert_file in tls.defaults or tls.internal_rpc"
        ));
    }
    true
}

fn extend_once<T: PartialEq>(all: &mut Vec<T>, more: Vec<T>) {
    for one in more {
        if !all.contains(&one) {
            all.push(one);
        }
    }
}

/// Where HTTPS is served.
fn https_listeners(
    https: Section<'_>,
    http: &[HttpAddress],
    out: &mut Findings,
) -> Vec<SocketAddr> {
    let layer = https.layer;
    let is_exposed = |address: &SocketAddr| !address.ip().is_loopback();
    let exposed_http = http.iter().find_map(|address| match address {
        HttpAddress::Tcp(address) => Some(address).filter(|it| is_exposed(it)),
        HttpAddress::Unix(_) => None,
    });
    let Some(port) = layer.number("ports.https").filter(|port| port.value > 0) else {
        let flags = ["tls.https.verify_incoming", "verify_incoming_https"].map(|it| layer.flag(it));
        let why = "HTTPS is not served: set ports.https";
        for Sourced { origin, .. } in flags.into_iter().flatten().filter(|flag| flag.value) {
            match exposed_http {
                Some(http) => out.error(format!(
                    "{origin}: plain HTTP at {http} verifies no client, and {why}, or remove the key"
                )),
                None => out.warnings.push(format!("{origin}: {why}")),
            }
        }
        if let Some(Sourced { origin, .. }) = layer.nonempty_text("addresses.https") {
            out.warnings.push(format!("{origin}: {why}"));
        }
        return Vec::new();
    };
    let addresses = out.or(https_addresses(layer), Vec::new());
    if https.text("cert_file").is_some()
        || https.text("key_file").is_some()
        || requests_certificate(layer)
    {
        if let (Some(origin), Some(http)) = (https.flag("verify_incoming"), exposed_http) {
            out.warnings.push(format!(
                "{origin}: does not protect plain HTTP at {http}: set ports.http = -1, or \
                 addresses.http = \"127.0.0.1\""
            ));
        }
        return addresses;
    }
    let why = format!(
        "{}: HTTPS needs a certificate: set cert_file and key_file, or remove the port",
        port.origin
    );
    // The test server of Consul's Go SDK sets every port, on loopback and without a certificate.
    let is_local = exposed_http.is_none() && !addresses.iter().any(is_exposed);
    let is_test_server = is_local && layer.number("ports.serf_lan").is_some() && !http.is_empty();
    match is_test_server && !https.is_used() && https.flag("verify_incoming").is_none() {
        true => out
            .warnings
            .ignore(&port.origin, why + "; the port stays closed"),
        false => out.error(why),
    }
    Vec::new()
}

fn verify_outgoing(rpc: Section<'_>, settings: &mut Settings, out: &mut Findings) {
    let by_name = rpc.flag("verify_server_hostname");
    settings.verify_server_hostname = by_name.is_some();
    // As in Consul, the name implies the rest.
    let Some(origin) = rpc.flag("verify_outgoing").or(by_name) else {
        return;
    };
    settings.verify_outgoing = true;
    if rpc.text("ca_file").or(rpc.text("ca_path")).is_none() {
        out.error(format!(
            "{origin}: verifying servers needs a CA: set ca_file or ca_path"
        ));
    }
}

/// A server offers its peers what it requires of them: they have the same configuration.
fn complete_for_server(datacenter: &str, settings: &mut Settings, out: &mut Findings) {
    settings.verify_outgoing |= settings.rpc.verify_incoming;
    let name = server_name(datacenter, &settings.domain);
    match &settings.rpc.identity {
        Some(own) if settings.verify_server_hostname && !has_name(&own.chain()[0], &name) => {
            out.warnings.push(format!(
                "{} is not valid for the name {name}, so other agents will refuse this server: \
                 create a certificate with that subject alternative name, as does `curia tls cert create -server -dc={datacenter}`. \
                 {ONLY_FOR_HTTPS}",
                own.file.display()
            ));
        }
        None if settings.verify_outgoing => out.warnings.push(
            "this server has no certificate, so agents with verify_outgoing cannot connect to it: \
             set cert_file and key_file"
                .into(),
        ),
        _ => {}
    }
}
