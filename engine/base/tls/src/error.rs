//! Explains why a TLS connection failed, and what to do about it.
//!
//! The side that rejects a certificate sends an alert, so both sides can name the cause. The text of a
//! failure is the same at each repetition, which lets the log throttle by it. rustls's own texts are not shown:
//! many are debug output.

use std::{
    fmt, io,
    time::{Duration, UNIX_EPOCH},
};

use rustls::{AlertDescription, CertificateError, Error, ExtendedKeyPurpose, pki_types::UnixTime};

use crate::defect::Defect;

/// A failure of the TLS protocol, as opposed to one of the network. It is displayed with the remedy for an agent.
#[derive(Clone, Debug, PartialEq)]
pub struct TlsError(pub(crate) Error);

/// The kinds of failure whose remedy depends on the program's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsErrorKind {
    /// No trusted CA has issued the remote certificate.
    UnknownAuthority,
    /// The remote certificate is for another name.
    WrongName,
    /// The remote certificate is refused for a cause that includes its remedy.
    InvalidCertificate,
    /// The remote side does not speak TLS.
    NotTls,
    /// The remote side wants a client certificate.
    CertificateRequired,
    /// The two sides agree on no parameters. In TLS 1.2 a missing client certificate can look the same.
    Incompatible,
    /// Any other failure.
    Other,
}

impl TlsError {
    /// The TLS failure that an I/O error of a session or of rustls carries, if any.
    pub fn of(error: &io::Error) -> Option<Self> {
        let inner = error.get_ref()?;
        let of_rustls = || inner.downcast_ref().cloned().map(Self);
        inner.downcast_ref().cloned().or_else(of_rustls)
    }

    /// Its kind.
    pub fn kind(&self) -> TlsErrorKind {
        match &self.0 {
            Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
                TlsErrorKind::UnknownAuthority
            }
            Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            ) => TlsErrorKind::WrongName,
            Error::InvalidCertificate(_) => TlsErrorKind::InvalidCertificate,
            Error::InvalidMessage(_) => TlsErrorKind::NotTls,
            Error::AlertReceived(AlertDescription::CertificateRequired) => {
                TlsErrorKind::CertificateRequired
            }
            Error::PeerIncompatible(_)
            | Error::AlertReceived(
                AlertDescription::ProtocolVersion
                | AlertDescription::HandshakeFailure
                | AlertDescription::InsufficientSecurity,
            ) => TlsErrorKind::Incompatible,
            _ => TlsErrorKind::Other,
        }
    }

    /// Whether the remote side does not know the CA of the local certificate.
    pub fn is_local_authority_unknown(&self) -> bool {
        self.0 == Error::AlertReceived(AlertDescription::UnknownCA)
    }

    /// The cause, with the remedy if that is the same for every program.
    pub fn cause(&self) -> String {
        let of_remote_side = match &self.0 {
            Error::InvalidCertificate(why) => {
                return format!("the remote certificate {}", certificate_fault(why));
            }
            _ if self.kind() == TlsErrorKind::Incompatible => {
                "has no TLS version, cipher suite or key type in common with this one (curia has \
                 TLS 1.2 and 1.3, with ECDHE, AES-GCM or ChaCha20-Poly1305, and without P-521)"
            }
            Error::AlertReceived(alert) => {
                return format!("the remote side {}", alert_meaning(*alert));
            }
            Error::NoCertificatesPresented => {
                "presented no certificate, and verify_incoming requires one; give it a \
                 certificate and key of this CA"
            }
            Error::InvalidMessage(_) => "does not speak TLS",
            Error::NoApplicationProtocol => "offers no application protocol (ALPN) of this port",
            Error::DecryptError => "sent data that cannot be decrypted; check the network path",
            Error::InappropriateMessage { .. }
            | Error::InappropriateHandshakeMessage { .. }
            | Error::PeerMisbehaved(_)
            | Error::PeerSentOversizedRecord => "violates the TLS protocol; see its log",
            other => return format!("TLS failed: {other}"),
        };
        format!("the remote side {of_remote_side}")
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
        let remedy = match self.kind() {
            TlsErrorKind::UnknownAuthority => {
                "add its CA to ca_file, or its intermediate certificates to its cert_file"
            }
            TlsErrorKind::WrongName => {
                "create a server's certificate with `curia tls cert create -server -dc=DATACENTER`"
            }
            TlsErrorKind::NotTls => {
                "give it a certificate (cert_file, key_file), or connect without TLS"
            }
            TlsErrorKind::CertificateRequired => "give this side a certificate and key",
            TlsErrorKind::Incompatible => "check tls_min_version and tls_cipher_suites",
            TlsErrorKind::InvalidCertificate | TlsErrorKind::Other => {
                return f.write_str(&self.cause());
            }
        };
        write!(f, "{}; {remedy}", self.cause())
    }
}

fn date(time: UnixTime) -> impl fmt::Display {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(time.as_secs()))
}

/// Continues "the certificate".
pub(crate) fn certificate_fault(why: &CertificateError) -> String {
    if let Some(defect) = Defect::of(why) {
        return defect.to_string();
    }
    match why {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired at {}; renew it", date(*not_after))
        }
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "is not valid before {}; check the clocks of both machines",
            date(*not_before)
        ),
        CertificateError::UnknownIssuer => "is signed by an unknown authority".into(),
        CertificateError::BadSignature => {
            "does not belong to the key that signed the handshake; give that side the \
             certificate's key"
                .into()
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => format!(
            "is not valid for the name {}{}",
            expected.to_str(),
            match presented.is_empty() {
                true => ": it has no subject alternative name, and the common name does not count",
                false => "",
            }
        ),
        CertificateError::NotValidForName => "is not valid for the name of any server".into(),
        CertificateError::InvalidPurposeContext { required, .. } => format!(
            "lacks the extended key usage {}; issue it with serverAuth and clientAuth",
            match required {
                ExtendedKeyPurpose::ClientAuth => "clientAuth",
                _ => "serverAuth",
            }
        ),
        _ => "is malformed; check it with `openssl x509 -text`, and issue a new one".into(),
    }
}

fn alert_meaning(alert: AlertDescription) -> String {
    let fault = match alert {
        AlertDescription::CertificateRequired => {
            return "requires a client certificate (verify_incoming)".into();
        }
        AlertDescription::UnrecognisedName => {
            return "serves no site of the requested name; check the server name".into();
        }
        AlertDescription::NoApplicationProtocol => {
            return "does not serve the requested application protocol (ALPN); check the port"
                .into();
        }
        AlertDescription::CertificateExpired => "it has expired or is not valid yet; renew it",
        AlertDescription::UnknownCA => {
            "it is signed by an unknown authority; add its CA to the remote side's ca_file"
        }
        AlertDescription::DecryptError => {
            "it is signed by an unknown authority or with an unsupported algorithm; see the \
             remote side's log"
        }
        AlertDescription::BadCertificate => {
            "it is not valid for the expected name, or not trusted; see the remote side's log"
        }
        AlertDescription::UnsupportedCertificate => {
            "it has the wrong extended key usage; an agent's needs serverAuth and clientAuth"
        }
        AlertDescription::CertificateUnknown => {
            "it is invalid or not supported; the remote side's log has the cause"
        }
        other => return format!("ended TLS with alert {}; see its log", u8::from(other)),
    };
    format!("rejects the local certificate: {fault}")
}
