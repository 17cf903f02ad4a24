//! Sends signed requests to S3, and describes their failures without secrets.
//!
//! A presigned URL is a credential, and S3's error documents may quote it. So an error contains neither the
//! URL nor the response, only the status and S3's error code.

use std::{io::Read, time::Duration};

use rusty_s3::Method;
use ureq::{Agent, Body, Error, http::Response};
use url::Url;

use crate::commands::snapshot::agent::cancel::Failure;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time without progress in a request or response.
const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Longest XML document that is read. A page of a listing has at most 1,000 keys of 1 KiB.
pub(super) const DOCUMENT_BYTES_MAX: u64 = 8 << 20;
/// Longest error code that is shown.
const CODE_BYTES_MAX: usize = 64;

/// A header that is both signed and sent.
pub(super) type Header<'v> = (&'static str, &'v str);

/// The connections to one endpoint.
pub(super) struct Http {
    agent: Agent,
    /// Scheme, host and port, for errors.
    origin: String,
}

impl Http {
    pub(super) fn new(endpoint: &Url) -> Result<Self, String> {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            // Archives and signatures go to the configured endpoint and nowhere else.
            .proxy(None)
            .max_redirects(0)
            // An archive is gzip already, and must be read back as it is.
            .accept_encoding("identity")
            .timeout_resolve(Some(CONNECT_TIMEOUT))
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .timeout_per_read(Some(STALL_TIMEOUT))
            .timeout_per_write(Some(STALL_TIMEOUT));
        Ok(Self {
            agent: curia_https::system_agent(config, endpoint.scheme() == "https")?,
            origin: endpoint.origin().ascii_serialization(),
        })
    }

    /// Returns a response with a status of success, whose body is not read yet.
    pub(super) fn send(
        &self,
        method: Method,
        url: &Url,
        headers: &[Header<'_>],
        body: &[u8],
    ) -> Result<Response<Body>, Failure> {
        let url = url.as_str();
        let sent = match method {
            Method::Get => self.agent.get(url).call(),
            Method::Head => self.agent.head(url).call(),
            Method::Delete => self.agent.delete(url).call(),
            Method::Put | Method::Post => {
                let mut request = match method {
                    Method::Put => self.agent.put(url),
                    _ => self.agent.post(url),
                };
                for &(name, value) in headers {
                    request = request.header(name, value.as_bytes());
                }
                request.send(body)
            }
        };
        let response = sent.map_err(|error| self.unanswered(&error))?;
        match response.status().as_u16() {
            200..300 => Ok(response),
            status => Err(refusal(status, &text(response).unwrap_or_default())),
        }
    }

    fn unanswered(&self, error: &Error) -> Failure {
        if let Some(why) = curia_https::explain(error) {
            return Failure::transient(format!("no response from {}: {why}", self.origin));
        }
        let why = match error {
            Error::Io(_) | Error::Timeout(_) | Error::HostNotFound | Error::ConnectionFailed => {
                error.to_string()
            }
            // The others may quote the URL.
            _ => "not a valid HTTP exchange".to_owned(),
        };
        let remedy = "check -aws-s3-endpoint and -aws-s3-force-path-style";
        Failure::transient(format!("no response from {}: {why}; {remedy}", self.origin))
    }
}

/// The XML document of a success. S3 may report an error there, after it has sent the status.
pub(super) fn document(response: Response<Body>) -> Result<String, Failure> {
    let status = response.status().as_u16();
    let text = text(response)?;
    match text.contains("<Error>") || text.contains("<Error ") {
        true => Err(refusal(status, &text)),
        false => Ok(text),
    }
}

/// Gives the root element AWS's namespace, which the parser requires. Other vendors have another one, or none.
pub(super) fn in_aws_namespace(document: &str, root: &str) -> String {
    let parts = document.split_once(&format!("<{root}"));
    match parts.and_then(|(_, rest)| rest.split_once('>')) {
        Some((_, content)) => {
            format!("<{root} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{content}")
        }
        None => document.to_owned(),
    }
}

fn text(response: Response<Body>) -> Result<String, Failure> {
    let mut text = String::new();
    let body = response.into_body().into_reader();
    match body.take(DOCUMENT_BYTES_MAX + 1).read_to_string(&mut text) {
        Ok(bytes) if bytes as u64 <= DOCUMENT_BYTES_MAX => Ok(text),
        Ok(_) => {
            Err(format!("the response is too long (limit: {DOCUMENT_BYTES_MAX} bytes)").into())
        }
        Err(error) => Err(Failure::transient(format!(
            "cannot read the response: {error}"
        ))),
    }
}

fn refusal(status: u16, document: &str) -> Failure {
    let is_code = |code: &&str| {
        code.len() <= CODE_BYTES_MAX && code.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let code = document
        .split_once("<Code>")
        .and_then(|(_, rest)| rest.split_once("</Code>"));
    let code = code
        .map(|(code, _)| code)
        .filter(is_code)
        .unwrap_or("no S3 error code");
    let remedy = match (status, code) {
        (_, "NoSuchBucket") => "create the bucket, or correct -aws-s3-bucket",
        (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch") => "check the credentials",
        (_, "ExpiredToken" | "InvalidToken") => "renew the session token",
        (_, "InvalidObjectState") => "restore the object from its storage class, such as Glacier",
        (_, "RequestTimeTooSkewed") => "set this machine's clock",
        (300..400, _) | (_, "AuthorizationQueryParametersError") => {
            "check -aws-s3-region and -aws-s3-endpoint"
        }
        (403, _) => "check the credentials, their permission for this action, and the clock",
        _ => "see the log of the S3 server",
    };
    Failure {
        why: format!("status {status} ({code}); {remedy}"),
        is_transient: status >= 500
            || matches!(status, 408 | 429)
            || matches!(code, "InternalError" | "RequestTimeout" | "SlowDown"),
        is_denied: status == 404 || code == "AccessDenied",
        is_archived: code == "InvalidObjectState",
    }
}
