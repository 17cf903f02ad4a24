//! Configures HTTPS for the commands: trusted CAs, the client certificate and the server name.
//!
//! The flags, the variables and their precedence are Consul's: a flag overrides its variable, a CA file
//! overrides a CA directory, and either overrides the system's CAs.
//!
//! `ureq` panics on an invalid client certificate and silently skips invalid CA certificates. Both are
//! therefore validated here, where an error can still name the file.

use std::{fmt::Display, fs, path::Path};

use curia_syntax::go_compat::parse_bool;
use curia_tls::pem::{self, FileError, Identity};
use rustls::{
    CertificateError, Error as TlsError,
    pki_types::{CertificateDer, ServerName},
};
use ureq::{
    Agent, Error,
    config::ConfigBuilder,
    http::Uri,
    tls::{Certificate, ClientCert, PrivateKey, RootCerts, TlsConfig},
    typestate::AgentScope,
    unversioned::{
        resolver::DefaultResolver,
        transport::{ConnectionDetails, Connector, RustlsConnector, TcpConnector, Transport},
    },
};

use super::flags::TlsFlags;
use crate::error::CliError;

const CA_FILE: &str = "-ca-file (CONSUL_CACERT)";
const CA_PATH: &str = "-ca-path (CONSUL_CAPATH)";
const CLIENT_CERT: &str = "-client-cert (CONSUL_CLIENT_CERT)";
const CLIENT_KEY: &str = "-client-key (CONSUL_CLIENT_KEY)";
const SERVER_NAME: &str = "-tls-server-name (CONSUL_TLS_SERVER_NAME)";

/// Completes `config` to a client that speaks HTTPS and nothing less, as flags and environment say.
pub(super) fn agent(
    config: ConfigBuilder<AgentScope>,
    flags: &TlsFlags,
    environment: impl Fn(&str) -> String,
) -> Result<Agent, CliError> {
    // As in Consul, an empty flag says nothing.
    let said = |flag: &Option<String>, variable: &str| match flag.as_deref() {
        None | Some("") => environment(variable),
        Some(given) => given.to_owned(),
    };
    let verify = environment("CONSUL_HTTP_SSL_VERIFY");
    let verify = match parse_bool(&verify) {
        Some(verify) => verify,
        None if verify.is_empty() => true,
        None => {
            return Err(CliError(format!(
                "Error: CONSUL_HTTP_SSL_VERIFY={verify}: must be true or false; nothing was sent"
            )));
        }
    };
    let mut tls = TlsConfig::builder().disable_verification(!verify);
    if verify {
        let file = said(&flags.ca_file, "CONSUL_CACERT");
        let dir = said(&flags.ca_path, "CONSUL_CAPATH");
        tls = tls.root_certs(match (&*file, &*dir) {
            ("", "") => authorities_of_machine()
                .map_err(|why| CliError(format!("Error: {why}, or with {CA_FILE}")))?,
            ("", dir) => roots(&pem::authorities_in(Path::new(dir)).map_err(named(CA_PATH))?),
            (file, _) => roots(&pem::authorities(Path::new(file)).map_err(named(CA_FILE))?),
        });
    }
    let certificate = said(&flags.client_cert, "CONSUL_CLIENT_CERT");
    let key = said(&flags.client_key, "CONSUL_CLIENT_KEY");
    match (&*certificate, &*key) {
        ("", "") => {}
        ("", _) | (_, "") => {
            return Err(CliError(format!(
                "Error: {CLIENT_CERT} and {CLIENT_KEY} must be given together"
            )));
        }
        (certificate, key) => {
            let identity = identity(Path::new(certificate), Path::new(key))?;
            tls = tls.client_cert(Some(identity));
        }
    }
    let config = config.https_only(true).tls_config(tls.build()).build();
    let name = said(&flags.tls_server_name, "CONSUL_TLS_SERVER_NAME");
    if name.is_empty() {
        return Ok(config.into());
    }
    let named = format!("https://{name}").parse::<Uri>();
    let (Ok(named), Ok(_)) = (named, ServerName::try_from(&*name)) else {
        return Err(CliError(format!(
            "Error: {SERVER_NAME} {name:?}: not a valid DNS name or IP address"
        )));
    };
    let connector = ().chain(TcpConnector::default()).chain(NamedConnector {
        named,
        tls: RustlsConnector::default(),
    });
    Ok(Agent::with_parts(
        config,
        connector,
        DefaultResolver::default(),
    ))
}

/// Whom this machine believes, as by a server's checks.
pub(crate) fn authorities_of_machine() -> Result<RootCerts, String> {
    let found = rustls_native_certs::load_native_certs();
    if found.certs.is_empty() {
        let why = found.errors.first().map(|error| format!(": {error}"));
        return Err(format!(
            "this machine has no CA certificates{}; install them (ca-certificates), or specify \
             them with SSL_CERT_FILE",
            why.unwrap_or_default()
        ));
    }
    Ok(roots(&found.certs))
}

/// Why there is no HTTPS with a server, and what to do; `None` if the error is about something else.
pub(super) fn trouble(error: &Error) -> Option<String> {
    let error = match error {
        Error::Io(error) => error.get_ref()?.downcast_ref::<TlsError>()?,
        Error::Rustls(error) => error,
        _ => return None,
    };
    let advice = match error {
        TlsError::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => format!(". Specify one of the certificate's names with {SERVER_NAME}"),
        TlsError::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => format!(". Specify the CA certificate with {CA_FILE}"),
        TlsError::InvalidMessage(_) => {
            ". That address does not serve HTTPS (an agent serves it on ports.https): use that \
             port, or use http://HOST:PORT and leave CONSUL_HTTP_SSL unset"
                .into()
        }
        TlsError::AlertReceived(_) => {
            format!(
                ". The server may require a client certificate: use {CLIENT_CERT} and {CLIENT_KEY}"
            )
        }
        _ => String::new(),
    };
    Some(format!("{error}{advice}"))
}

fn wrong(name: &str, file: &Path, why: impl Display) -> CliError {
    CliError(format!("Error: {name} {}: {why}", file.display()))
}

fn named(name: &str) -> impl Fn(FileError) -> CliError {
    move |error| wrong(name, &error.path, error.why)
}

fn roots(certificates: &[CertificateDer<'static>]) -> RootCerts {
    let certificates = certificates.iter();
    RootCerts::from(certificates.map(|one| Certificate::from_der(one).to_owned()))
}

/// A client's certificate, with those that lead to its authority, and its key.
fn identity(certificate: &Path, key: &Path) -> Result<ClientCert, CliError> {
    let chain = pem::certificates(certificate).map_err(named(CLIENT_CERT))?;
    Identity::load(certificate, key).map_err(|error| match error.path == key {
        true => named(CLIENT_KEY)(error),
        false => named(CLIENT_CERT)(error),
    })?;
    let text = fs::read(key).map_err(|error| wrong(CLIENT_KEY, key, error))?;
    let private = PrivateKey::from_pem(&text).map_err(|error| wrong(CLIENT_KEY, key, error))?;
    let chain = chain.iter();
    let chain: Vec<_> = chain
        .map(|one| Certificate::from_der(one).to_owned())
        .collect();
    Ok(ClientCert::new_with_certs(&chain, private))
}

/// Speaks TLS with whoever holds a certificate of another name than the address has.
#[derive(Debug)]
struct NamedConnector {
    /// `https://NAME`.
    named: Uri,
    tls: RustlsConnector,
}

impl<In: Transport> Connector<In> for NamedConnector {
    type Out = <RustlsConnector as Connector<In>>::Out;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        chained: Option<In>,
    ) -> Result<Option<Self::Out>, Error> {
        let named = ConnectionDetails {
            uri: &self.named,
            addrs: details.addrs.clone(),
            config: details.config,
            request_level: details.request_level,
            resolver: details.resolver,
            now: details.now,
            timeout: details.timeout,
            current_time: details.current_time.clone(),
            run_connector: details.run_connector.clone(),
            register_shutdown: details.register_shutdown.clone(),
        };
        self.tls.connect(&named, chained)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_file_and_what_is_wrong_with_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let identity = || {
            let key = rcgen::KeyPair::generate().unwrap();
            let certificate = rcgen::CertificateParams::new(vec!["me.example".to_owned()]).unwrap();
            let certificate = certificate.self_signed(&key).unwrap();
            (certificate.pem(), key.serialize_pem())
        };
        let (certificate, key) = identity();
        let (certificate, key) = (file("certificate", &certificate), file("key", &key));
        let (strange, text) = (file("strange", &identity().1), file("text", "hello"));
        let hollow = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let hollow = file("hollow", hollow);
        let missing = dir.path().join("missing").display().to_string();
        let authorities = dir.path().join("authorities").display().to_string();
        fs::create_dir(&authorities).unwrap();
        let readme = file("authorities/readme", "hello");

        let refusal = |variables: &[(&str, &str)]| {
            let environment = |name: &str| {
                let said = variables.iter().find(|(variable, _)| *variable == name);
                said.map_or_else(String::new, |(_, value)| (*value).to_owned())
            };
            let made = agent(Agent::config_builder(), &TlsFlags::default(), environment);
            made.map_or_else(|CliError(why)| why, |_| "none".into())
        };
        let refused = |variables: &[(&str, &str)], name: &str, file: &str, why: &str| {
            let (refusal, told) = (refusal(variables), format!("Error: {name} {file}: {why}"));
            assert!(refusal.starts_with(&told), "{refusal}\nand not {told}");
        };
        let nothing = "the file contains no certificate";
        let by_file = |file: &str, why: &str| {
            refused(&[("CONSUL_CACERT", file)], CA_FILE, file, why);
        };
        by_file(&missing, "No such file");
        by_file(&text, nothing);
        by_file(&hollow, "the file contains no valid certificate");
        refused(
            &[("CONSUL_CAPATH", &missing)],
            CA_PATH,
            &missing,
            "No such file",
        );
        refused(
            &[("CONSUL_CAPATH", &authorities)],
            CA_PATH,
            &readme,
            nothing,
        );

        let anyone = ("CONSUL_HTTP_SSL_VERIFY", "false");
        let (shown, with) = (("CONSUL_CLIENT_CERT", &*certificate), "CONSUL_CLIENT_KEY");
        assert_eq!(refusal(&[anyone, shown, (with, &key)]), "none");
        let misfit = format!("the key does not match {certificate}");
        refused(
            &[anyone, shown, (with, &strange)],
            CLIENT_KEY,
            &strange,
            &misfit,
        );
        refused(
            &[anyone, shown, (with, &text)],
            CLIENT_KEY,
            &text,
            "cannot read the private key",
        );
        let swapped = [anyone, ("CONSUL_CLIENT_CERT", &*key), (with, &*key)];
        refused(&swapped, CLIENT_CERT, &key, nothing);
        for (variables, why) in [
            ([anyone, shown], "must be given together"),
            ([anyone, (with, &*key)], "must be given together"),
            (
                [anyone, ("CONSUL_TLS_SERVER_NAME", "a b")],
                "not a valid DNS name or IP address",
            ),
            (
                [shown, ("CONSUL_HTTP_SSL_VERIFY", "maybe")],
                "must be true or false",
            ),
        ] {
            let refusal = refusal(&variables);
            assert!(refusal.contains(why), "{refusal}");
        }
    }
}
