//! Explains why a TLS connection failed, and what to do about it.
//!
//! The side that rejects a certificate sends an alert, so both sides can name the cause. The text of a
//! failure is the same at each repetition, which lets the log throttle by it.

use std::{
    fmt, io,
    time::{Duration, UNIX_EPOCH},
};

use rustls::{AlertDescription, CertificateError, Error, pki_types::UnixTime};

/// A failure of the TLS protocol, as opposed to one of the network.
#[derive(Clone, Debug, PartialEq)]
pub struct TlsError(pub(crate) Error);

impl TlsError {
    /// The TLS failure that an I/O error carries, if any.
    pub fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

impl std::error::Error for TlsError {}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Error::InvalidCertificate(why) => {
                write!(f, "the remote certificate {}", certificate_fault(why))
            }
            Error::NoCertificatesPresented => f.write_str(
                "the remote side presented no certificate, and verify_incoming requires one; \
                 give it a certificate and key of this CA",
            ),
            Error::AlertReceived(alert) => write!(f, "the remote side {}", alert_meaning(*alert)),
            Error::InvalidMessage(_) => f.write_str(
                "the remote side does not speak TLS; give it a certificate (cert_file, key_file), \
                 or connect without TLS",
            ),
            Error::PeerIncompatible(why) => write!(
                f,
                "the remote side has no TLS version or cipher suite in common with this one \
                 ({why:?}); check tls_min_version and tls_cipher_suites"
            ),
            other => write!(f, "TLS failed: {other}"),
        }
    }
}

fn date(time: UnixTime) -> impl fmt::Display {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs()))
}

fn certificate_fault(why: &CertificateError) -> String {
    match why {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired at {}; renew it", date(*not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "is not valid before {}; check the clocks of both machines",
            date(*not_before)
        ),
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "is signed by an unknown authority; add its CA to ca_file, or replace the certificate"
                .into()
        }
        CertificateError::NotValidForNameContext { expected, .. } => format!(
            "is not valid for the name {}; create a server's certificate with `curia tls cert \
             create -server -dc=DATACENTER`",
            expected.to_str()
        ),
        CertificateError::NotValidForName => {
            "is not valid for the name of any server; create a server's certificate with `curia \
             tls cert create -server -dc=DATACENTER`"
                .into()
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "has the wrong extended key usage; an agent's needs serverAuth and clientAuth".into()
        }
        other => format!(
            "is invalid ({other}); it must be an X.509 v3 certificate that a CA has issued, and \
             not the CA's own"
        ),
    }
}

fn alert_meaning(alert: AlertDescription) -> String {
    let fault = match alert {
        AlertDescription::CertificateRequired => {
            return "requires a client certificate (verify_incoming); give this side a \
                    certificate and key"
                .into();
        }
        AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => {
            return "has no TLS version or cipher suite in common with this one; check \
                    tls_min_version and tls_cipher_suites"
                .into();
        }
        AlertDescription::CertificateExpired => "it has expired or is not valid yet; renew it",
        AlertDescription::UnknownCA | AlertDescription::DecryptError => {
            "it is signed by an unknown authority; add its CA to the remote side's ca_file"
        }
        AlertDescription::BadCertificate => {
            "it is not valid for the expected name, or not trusted; see the remote side's log"
        }
        AlertDescription::UnsupportedCertificate => {
            "it has the wrong extended key usage; an agent's needs serverAuth and clientAuth"
        }
        AlertDescription::CertificateUnknown => "it is invalid; see the remote side's log",
        other => return format!("ended TLS with the alert {other:?}"),
    };
    format!("rejects the local certificate: {fault}")
}
