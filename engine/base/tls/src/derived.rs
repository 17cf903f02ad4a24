//! The certificates that a cluster key implies, and the weaker key of client agents.
//!
//! ```text
//! seed(role)    HKDF-SHA256(salt "curia cluster key", key, info role), 32 bytes: an Ed25519 private key
//! "ca"          signs the other two
//! "server"      server.DATACENTER.consul, for both sides of a handshake
//! "client"      only for the side that dials, and admitted only as a client agent
//!
//! client key    "client:" Base64(the CA's certificate | the client's certificate | its PKCS #8 key), each in DER
//! ```
//! Every holder of the cluster key derives the same certificates, so none is stored or exchanged. They are valid from
//! 1970 to 9999, so no clock matters. Agents of all releases must derive the same keys and the same name of the CA.

use std::{fmt, sync::Arc};

use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, KeyUsagePurpose, PublicKeyData, SanType,
};
use rustls::{
    CertificateError,
    pki_types::{DnsName, UnixTime},
    sign::CertifiedKey,
};

use crate::{
    chain::{Authorities, Usage},
    cluster_key::ClusterKey,
    der, issue, key,
    pem::{Certificate, Identity},
    settings::Settings,
    verify::server_name,
};

/// The domain of the servers' names. The setting `domain` is not used, because it may differ between agents.
const DOMAIN: &str = "consul";
const CLIENT_KEY_PREFIX: &str = "client:";
/// What precedes the seed of an Ed25519 key in PKCS #8 (RFC 8410, section 7).
const PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

/// The value of `encrypt`, or an entry of `encrypt_accept`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Key {
    /// The cluster key.
    Cluster(ClusterKey),
    /// A client key.
    Client(ClientKey),
}

impl Key {
    /// Reads either kind. The error does not quote the text.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        match text.trim().strip_prefix(CLIENT_KEY_PREFIX) {
            Some(encoded) => ClientKey::decode(encoded).map(Self::Client).ok_or(
                "the client key is damaged or incomplete: copy the whole output of `curia keygen -client`",
            ),
            None => ClusterKey::parse(text).map(Self::Cluster).ok_or(
                "a key must be 16, 24 or 32 bytes in Base64: create one with `curia keygen`",
            ),
        }
    }

    fn authority(&self) -> Certificate {
        match self {
            Self::Cluster(key) => Authority::of(key).certificate(),
            Self::Client(key) => key.authority.clone(),
        }
    }
}

/// A secret that verifies the cluster's servers, and admits only a client agent.
#[derive(Clone, PartialEq, Eq)]
pub struct ClientKey {
    authority: Certificate,
    identity: Identity,
    pkcs8: Vec<u8>,
}

impl fmt::Debug for ClientKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientKey(hidden)")
    }
}

impl ClientKey {
    /// The client key of a cluster.
    pub fn of(key: &ClusterKey) -> Self {
        let authority = Authority::of(key);
        let own = key_pair(key, "client");
        let mut params = leaf("curia client agent");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        Self {
            authority: authority.certificate(),
            identity: authority.issue(&params, &own),
            pkcs8: own.serialize_der(),
        }
    }

    /// The text that [`Key::parse`] reads.
    pub fn encode(&self) -> String {
        let parts = [&self.authority, &self.identity.chain()[0], &self.pkcs8[..]];
        format!("{CLIENT_KEY_PREFIX}{}", STANDARD.encode(parts.concat()))
    }

    fn decode(encoded: &str) -> Option<Self> {
        let bytes = STANDARD.decode(encoded).ok()?;
        let values: Vec<_> = der::values(&bytes).map(|value| value.encoded).collect();
        let [authority, certificate, pkcs8] = values[..] else {
            return None;
        };
        let authority = Certificate::from(authority.to_vec());
        let identity = identity(certificate.to_vec().into(), pkcs8)?;
        // A changed character would otherwise show only as a refused handshake.
        let any_time = UnixTime::since_unix_epoch(Default::default());
        Authorities::new(std::slice::from_ref(&authority))
            .verify(&identity.chain()[0], &[], Usage::Client, any_time)
            .ok()?;
        Some(Self {
            authority,
            identity,
            pkcs8: pkcs8.to_vec(),
        })
    }
}

/// The public key, as in a certificate, by which a server recognises the client key of `key`.
pub(crate) fn client_public_key(key: &ClusterKey) -> Vec<u8> {
    key_pair(key, "client").subject_public_key_info()
}

/// The CA of a cluster key.
pub struct Authority {
    params: CertificateParams,
    key: KeyPair,
}

impl Authority {
    /// Derives it.
    pub fn of(key: &ClusterKey) -> Self {
        let key = key_pair(key, "ca");
        // The name differs between keys, so that another key's certificate has an unknown issuer, not a bad signature.
        let first_bytes = key.public_key_raw().first_chunk().expect("32 bytes");
        let mut params = lasting(&format!(
            "curia cluster CA {:016x}",
            u64::from_be_bytes(*first_bytes)
        ));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Self { params, key }
    }

    /// Its certificate and its private key, in PEM.
    pub fn to_pem(&self) -> [String; 2] {
        [
            issue::to_pem("CERTIFICATE", &self.certificate()),
            self.key.serialize_pem(),
        ]
    }

    fn certificate(&self) -> Certificate {
        let signed = self.params.self_signed(&self.key);
        signed.expect("the parameters are fixed").into()
    }

    fn issue(&self, params: &CertificateParams, own: &KeyPair) -> Identity {
        let issuer = rcgen::Issuer::from_params(&self.params, &self.key);
        let signed = params.signed_by(own, &issuer);
        let certificate = signed.expect("the names have been checked").into();
        identity(certificate, own.serialized_der()).expect("the certificate is for this key")
    }
}

/// Where the certificates of a server port come from. Agents with different issuers refuse each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Issuer {
    /// The cluster key.
    Key,
    /// A CA of the operator's.
    Files,
}

impl Issuer {
    /// Its name in the data directory.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Files => "files",
        }
    }

    /// The issuer with this name.
    pub fn named(name: &str) -> Option<Self> {
        let mut all = [Self::Key, Self::Files].into_iter();
        all.find(|issuer| issuer.name() == name)
    }
}

impl Settings {
    /// `None` for a server port without certificates, and for files of the key's CA, which lead from one issuer to the other.
    pub fn issuer(&self) -> Option<Issuer> {
        if self.is_derived {
            return Some(Issuer::Key);
        }
        let has_files = self.rpc.identity.is_some() || !self.rpc.authorities.is_empty();
        let fits_key = |key| {
            let authority = Authority::of(key).certificate();
            let is_issued_by = |own: &Identity, trusted: &[Certificate]| {
                let (leaf, intermediates) = (&own.chain()[0], &own.chain()[1..]);
                let authorities = Authorities::new(trusted);
                let verified =
                    authorities.verify(leaf, intermediates, Usage::Client, UnixTime::now());
                // Another defect, such as an expiry, has its own message.
                verified != Err(CertificateError::UnknownIssuer)
            };
            let own = self.rpc.identity.as_ref();
            is_issued_by(&ClientKey::of(key).identity, &self.rpc.authorities)
                && own.is_none_or(|own| is_issued_by(own, &[authority]))
        };
        (has_files && !self.cluster_keys().any(fits_key)).then_some(Issuer::Files)
    }

    /// Whether `text` is one of the keys that the agent accepts, or the other kind of key of the same cluster.
    pub fn accepts_key(&self, text: &str) -> bool {
        let Ok(authority) = Key::parse(text).map(|key| key.authority()) else {
            return false;
        };
        let mut keys = self.cluster_keys();
        (self.is_derived && self.rpc.authorities.contains(&authority))
            || keys.any(|key| Authority::of(key).certificate() == authority)
    }

    /// Gives the server port the certificates of `primary`, and lets it trust the CAs of all the keys. `server_of` is
    /// a server's datacenter, and `None` for a client agent.
    ///
    /// # Errors
    /// If a server has only a client key, or its datacenter cannot be part of a certificate's name.
    pub fn derive_certificates(
        &mut self,
        primary: &Key,
        accepted: &[Key],
        server_of: Option<&str>,
    ) -> Result<(), String> {
        assert!(
            self.rpc.authorities.is_empty() && self.rpc.identity.is_none(),
            "a derived CA is never trusted beside configured files"
        );
        let identity = match (primary, server_of) {
            (Key::Cluster(key), Some(datacenter)) => server(key, datacenter, &self.domain)?,
            (Key::Cluster(key), None) => ClientKey::of(key).identity,
            (Key::Client(key), None) => key.identity.clone(),
            (Key::Client(_), Some(_)) => return Err("a client key admits no server".to_owned()),
        };
        let keys = std::iter::once(primary).chain(accepted);
        self.rpc.authorities = keys.map(Key::authority).collect();
        self.rpc.identity = Some(identity);
        self.rpc.tls13_only = true;
        self.domain = DOMAIN.to_owned();
        self.verify_server_hostname = true;
        self.for_checks = false;
        self.is_derived = true;
        Ok(())
    }
}

/// A server's certificate. It also has the name in `domain`, which agents with the operator's own CA expect.
fn server(key: &ClusterKey, datacenter: &str, domain: &str) -> Result<Identity, String> {
    let as_alternative = |name: &str| {
        DnsName::try_from(name).ok()?;
        Some(SanType::DnsName(name.try_into().ok()?))
    };
    let name = server_name(datacenter, DOMAIN);
    let mut params = leaf("curia server");
    params.subject_alt_names.push(as_alternative(&name).ok_or_else(|| {
        format!("a server's certificate needs the name {name}, which is no DNS name: choose another datacenter")
    })?);
    if domain != DOMAIN {
        let own = server_name(datacenter, domain);
        params.subject_alt_names.extend(as_alternative(&own));
    }
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    Ok(Authority::of(key).issue(&params, &key_pair(key, "server")))
}

fn key_pair(key: &ClusterKey, role: &str) -> KeyPair {
    let pkcs8 = [PKCS8_PREFIX, &key.seed(role)].concat();
    KeyPair::try_from(pkcs8).expect("any 32 bytes are an Ed25519 key")
}

fn lasting(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.not_before = rcgen::date_time_ymd(1970, 1, 1);
    params.not_after = rcgen::date_time_ymd(9999, 12, 31);
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, common_name);
    params
}

fn leaf(common_name: &str) -> CertificateParams {
    let mut params = lasting(common_name);
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params
}

fn identity(certificate: Certificate, pkcs8: &[u8]) -> Option<Identity> {
    let chain = vec![certificate];
    let (key, _) = key::load(pkcs8, &chain).ok()?;
    Some(Identity {
        file: "the cluster key".into(),
        certified: Arc::new(CertifiedKey::new(chain, key)),
    })
}
