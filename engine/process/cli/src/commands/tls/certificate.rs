//! `curia tls cert create`: issues a certificate for a server, a client agent or the command line.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
};

use clap::Args;
use curia_tls::{
    issue,
    pem::{Certificate, Identity},
};
use rcgen::{
    CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, PublicKeyData, SanType,
    SignatureAlgorithm, SigningKey,
};
use rustls::{SignatureScheme, sign::Signer};
use x509_parser::parse_x509_certificate;

use super::{authority, dns_name, failed, file_names, params, save, sec1_pem};
use crate::{
    error::{CliError, Context},
    format::output,
};

/// The usual validity of a certificate.
pub(crate) const DAYS: u32 = 365;

const SERVER_WARNING: &str = "\
==> WARNING: A server certificate lets its holder join the cluster and read all data,
    including all ACL tokens. Keep it on the servers, and protect it like the CA's key.";

/// Creates a certificate and its key in the current directory.
///
///   curia tls cert create -server -additional-ipaddress=10.0.0.1
///   curia tls cert create -client
///   curia tls cert create -cli
///
/// The files are named like dc1-server-consul-0.pem and dc1-server-consul-0-key.pem, with the first
/// number that is free. Every certificate is valid for localhost, and an agent's also for 127.0.0.1.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct CreateFlags {
    /// Creates a server's certificate, named server.DC.DOMAIN
    #[arg(long)]
    server: bool,
    /// Creates a client agent's certificate, named client.DC.DOMAIN
    #[arg(long)]
    client: bool,
    /// Creates a certificate for the command line and other clients, named cli.DC.DOMAIN
    #[arg(long)]
    cli: bool,
    /// Certificate of the CA [default: DOMAIN-agent-ca.pem]
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
    /// Private key of the CA [default: DOMAIN-agent-ca-key.pem]
    #[arg(long, value_name = "FILE")]
    key: Option<String>,
    /// Number of days that the certificate is valid for
    #[arg(long, value_name = "N", default_value_t = DAYS)]
    days: u32,
    /// Datacenter of the agent
    #[arg(long, value_name = "NAME", default_value = "dc1")]
    dc: String,
    /// Domain of the cluster
    #[arg(long, value_name = "NAME", default_value = "consul")]
    domain: String,
    /// With -server: adds the name NODE.server.DC.DOMAIN
    #[arg(long, value_name = "NODE", requires = "server")]
    node: Option<String>,
    /// A further DNS name that the certificate is valid for. Repeatable
    #[arg(long, value_name = "NAME")]
    additional_dnsname: Vec<String>,
    /// A further IP address that the certificate is valid for. Repeatable
    #[arg(long, value_name = "IP")]
    additional_ipaddress: Vec<IpAddr>,
}

pub(super) fn create(flags: &CreateFlags) -> Result<(), CliError> {
    let kind = match (flags.server, flags.client, flags.cli) {
        (true, false, false) => "server",
        (false, true, false) => "client",
        (false, false, true) => "cli",
        _ => {
            return Err(CliError(
                "Please provide either -server, -client, or -cli".into(),
            ));
        }
    };
    let (dc, domain) = (
        dns_name("-dc", &flags.dc)?,
        dns_name("-domain", &flags.domain)?,
    );
    let params = params_of(flags, &format!("{kind}.{dc}.{domain}"))?;
    let [ca_file, key_file] = file_names(&authority::stem(&domain));
    let ca_file = flags.ca.clone().unwrap_or(ca_file);
    let key_file = flags.key.clone().unwrap_or(key_file);
    let issuer = issuer(&ca_file, &key_file).map_err(|why| {
        CliError(format!(
            "Error reading CA: {why}; create one with `curia tls ca create`, or name it with -ca and -key"
        ))
    })?;
    let pair = issuer.issue(&params)?;
    if flags.server {
        output::say(SERVER_WARNING)?;
    }
    output::say(format!("==> Using {ca_file} and {key_file}"))?;
    let is_free = |stem: &String| !file_names(stem).iter().any(|it| Path::new(it).exists());
    let mut stems = (0u64..).map(|number| format!("{dc}-{kind}-{domain}-{number}"));
    let stem = stems.find(is_free).expect("some number is free");
    save(&stem, pair)
}

/// A server's certificate with the usual settings, and its key. `names` are DNS names and IP addresses.
pub(crate) fn of_server(
    [ca_file, key_file]: [&str; 2],
    datacenter: &str,
    names: &[String],
) -> Result<[String; 2], CliError> {
    let hosts = names.iter().filter(|it| it.parse::<IpAddr>().is_err());
    let flags = CreateFlags {
        days: DAYS,
        additional_dnsname: hosts.cloned().collect(),
        additional_ipaddress: names.iter().filter_map(|it| it.parse().ok()).collect(),
        ..CreateFlags::default()
    };
    let params = params_of(&flags, &format!("server.{datacenter}.consul"))?;
    let issuer = issuer(ca_file, key_file).context("Error reading CA")?;
    issuer.issue(&params)
}

fn params_of(flags: &CreateFlags, name: &str) -> Result<CertificateParams, CliError> {
    let mut params = params(name, flags.days)?;
    params.subject_alt_names = alternative_names(flags, name)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if !flags.cli {
        (params.extended_key_usages).push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    Ok(params)
}

/// Checks a flag's DNS name, which may have a wildcard.
pub(crate) fn host_name(flag: &str, given: &str) -> Result<String, CliError> {
    let (wildcard, rest) = given.split_at(if given.starts_with("*.") { 2 } else { 0 });
    Ok(wildcard.to_owned() + &dns_name(flag, rest)?)
}

fn alternative_names(flags: &CreateFlags, name: &str) -> Result<Vec<SanType>, CliError> {
    let mut names = vec![name.to_owned(), "localhost".to_owned()];
    if let Some(node) = &flags.node {
        names.push(format!("{}.{name}", dns_name("-node", node)?));
    }
    for given in flags.additional_dnsname.iter().filter(|it| !it.is_empty()) {
        names.push(host_name("-additional-dnsname", given)?);
    }
    let mut all = Vec::new();
    for name in names {
        all.push(SanType::DnsName(name.try_into().map_err(failed)?));
    }
    let localhost = (!flags.cli).then_some(IpAddr::V4(Ipv4Addr::LOCALHOST));
    let addresses = localhost.iter().chain(&flags.additional_ipaddress);
    all.extend(addresses.copied().map(SanType::IpAddress));
    Ok(all)
}

/// A CA that was read from its files.
struct Issuer {
    file: String,
    certificate: Certificate,
    key: AuthorityKey,
}

impl Issuer {
    /// A verified certificate and its new key, in PEM format.
    fn issue(self, params: &CertificateParams) -> Result<[String; 2], CliError> {
        let key = issue::new_key().map_err(failed)?;
        let failure = format!("Error: {} cannot issue this certificate", self.file);
        let issued = issue::certificate(params, &key, &self.certificate, self.key);
        Ok([issued.context(failure)?, sec1_pem(&key)])
    }
}

/// A CA's key. rcgen's own reads only PKCS #8, and Consul writes SEC1.
struct AuthorityKey {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    public_key: Vec<u8>,
}

impl PublicKeyData for AuthorityKey {
    fn der_bytes(&self) -> &[u8] {
        &self.public_key
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl SigningKey for AuthorityKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let signature = self.signer.sign(message);
        signature.map_err(|_| rcgen::Error::RingUnspecified)
    }
}

fn issuer(ca_file: &str, key_file: &str) -> Result<Issuer, String> {
    let identity = Identity::load(Path::new(ca_file), Path::new(key_file));
    let identity = identity.map_err(|error| error.to_string())?;
    let der = &identity.chain()[0];
    let (_, parsed) = parse_x509_certificate(der).map_err(|error| format!("{ca_file}: {error}"))?;
    if !parsed.is_ca() {
        return Err(format!("{ca_file} is not the certificate of a CA"));
    }
    if !parsed.validity().is_valid() {
        return Err(format!("{ca_file} has expired, or is not valid yet"));
    }
    let schemes = [
        (
            SignatureScheme::ECDSA_NISTP256_SHA256,
            &rcgen::PKCS_ECDSA_P256_SHA256,
        ),
        (
            SignatureScheme::ECDSA_NISTP384_SHA384,
            &rcgen::PKCS_ECDSA_P384_SHA384,
        ),
        (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
        (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
    ];
    let key = schemes.into_iter().find_map(|(scheme, algorithm)| {
        Some(AuthorityKey {
            signer: identity.certified.key.choose_scheme(&[scheme])?,
            algorithm,
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
        })
    });
    let key = key.ok_or_else(|| format!("{key_file}: the key cannot sign certificates"))?;
    Ok(Issuer {
        file: ca_file.to_owned(),
        certificate: der.clone(),
        key,
    })
}
