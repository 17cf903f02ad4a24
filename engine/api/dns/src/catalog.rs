//! The interface from DNS to the catalog.
//!
//! Each read corresponds to one request of the HTTP API and has that request's JSON as its result. A server
//! answers it from its own state; a client agent, or a lookup in another datacenter, sends the request.

use std::{net::IpAddr, pin::Pin, time::Duration};

use bytes::Bytes;
use curia_gateway::{
    Gateway,
    auth::{AclFilter, AclResolver, Principal},
};
use curia_link::LinkBody;
use curia_membership::wan::NoRoute;
use curia_syntax::go_compat::is_print;
use http::{Response, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use wire::limits::DOCUMENT_BYTES_MAX;

use crate::address::spellings;

/// Reads the catalog for DNS.
pub trait Catalog {
    /// Performs one read.
    fn read<'a>(&'a self, read: Read<'a>) -> Reading<'a>;

    /// The permissions of a token, which a cached answer must not outlast; `None` if they cannot be resolved.
    fn principal<'a>(&'a self, token: &'a str) -> Resolving<'a>;
}

/// The resolution of a token in progress.
pub type Resolving<'a> = Pin<Box<dyn Future<Output = Option<Principal>> + 'a>>;

/// [`Catalog::principal`] by an agent's resolver, which is `None` with ACLs disabled.
pub(crate) fn resolve<'a, G: Gateway>(
    acl_resolver: Option<&'a AclResolver>,
    gateway: &'a G,
    token: &'a str,
) -> Resolving<'a> {
    Box::pin(async move {
        match acl_resolver {
            Some(resolver) => resolver.bearer_of(gateway, token).await.ok(),
            None => Some(Principal::ANYONE),
        }
    })
}

/// A read in progress.
pub type Reading<'a> = Pin<Box<dyn Future<Output = Result<Document, ReadError>> + 'a>>;

/// One read.
#[derive(Clone, Copy, Debug)]
pub struct Read<'a> {
    /// What is read.
    pub subject: Subject<'a>,
    /// Another datacenter; `None` for this one.
    pub datacenter: Option<&'a str>,
    /// The ACL token.
    pub token: &'a str,
    /// Whether any server may answer, and not only the leader.
    pub stale: bool,
}

/// What is read.
#[derive(Clone, Copy, Debug)]
pub enum Subject<'a> {
    /// The instances of a service, with their nodes and checks.
    Instances {
        /// The service's name.
        service: &'a str,
        /// Only those with this tag.
        tag: Option<&'a str>,
        /// Its mesh endpoints instead of its own instances.
        connect: bool,
    },
    /// A node by name; `null` if there is none.
    Node(&'a str),
    /// The nodes whose address may be this one. Like the next two, it can include similar addresses.
    NodesAt(IpAddr),
    /// The names of the services with an instance at this address, even on a node that the token may not read.
    ServicesAt(IpAddr),
    /// The instances of a service at this address.
    InstancesAt(&'a str, IpAddr),
    /// The execution of a prepared query.
    Query {
        /// Its name or id.
        name: &'a str,
        /// The address of the client, for `Near = "_ip"`.
        client: IpAddr,
    },
}

/// The result of a read.
#[derive(Clone)]
pub struct Document {
    /// The JSON.
    pub json: Bytes,
    /// The filter that is still to be applied to it, and for whom. `None` if it is filtered already.
    pub acl: Option<(AclFilter, Principal)>,
    /// How long ago the answering server heard from its leader.
    pub last_contact: Duration,
}

/// Why a read has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The datacenter or the prepared query does not exist.
    NotFound,
    /// The token is not valid.
    Denied(String),
    /// Any other cause, such as a cluster without a leader.
    Failed(String),
}

impl Subject<'_> {
    /// The filter expression of the read; empty for none.
    pub(crate) fn filter(&self) -> String {
        match self {
            Self::NodesAt(ip) => format!("Address matches \"{}\"", spellings(*ip)),
            Self::ServicesAt(ip) | Self::InstancesAt(_, ip) => {
                format!("ServiceAddress matches \"{}\"", spellings(*ip))
            }
            _ => String::new(),
        }
    }
}

impl Read<'_> {
    /// The path and query of the corresponding `GET` request, without the token.
    ///
    /// The HTTP API refuses a path with an unprintable character, so such a name is not found.
    pub(crate) fn http_target(&self) -> Result<String, ReadError> {
        let escaped = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
        let segment = |name: &str| match name.chars().all(is_print) {
            true => Ok(escaped(name)),
            false => Err(ReadError::NotFound),
        };
        let filter = Some(self.subject.filter()).filter(|filter| !filter.is_empty());
        let mut pairs = vec![("dc", self.datacenter), ("filter", filter.as_deref())];
        let path = match self.subject {
            Subject::Instances {
                service,
                tag,
                connect,
            } => {
                pairs.push(("tag", tag));
                let kind = if connect { "connect" } else { "service" };
                format!("health/{kind}/{}", segment(service)?)
            }
            Subject::Node(node) => format!("catalog/node/{}", segment(node)?),
            Subject::NodesAt(_) => "catalog/nodes".to_owned(),
            Subject::ServicesAt(_) => "catalog/services".to_owned(),
            Subject::InstancesAt(service, _) => format!("catalog/service/{}", segment(service)?),
            Subject::Query { name, .. } => format!("query/{}/execute", segment(name)?),
        };
        pairs.push(("stale", self.stale.then_some("")));
        let pairs = pairs.into_iter();
        let pairs = pairs.filter_map(|(name, value)| Some(format!("{name}={}", escaped(value?))));
        Ok(format!(
            "/v1/{path}?{}",
            pairs.collect::<Vec<_>>().join("&")
        ))
    }
}

impl Document {
    /// The result in the response to [`Read::http_target`], which its server has filtered.
    pub(crate) async fn from_response(mut response: Response<LinkBody>) -> Result<Self, ReadError> {
        let body = response.body_mut().whole(DOCUMENT_BYTES_MAX).await;
        let body = body.map_err(|broken| ReadError::Failed(broken.0))?;
        let text = || String::from_utf8_lossy(&body).trim().to_owned();
        match response.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => return Err(ReadError::NotFound),
            StatusCode::FORBIDDEN => return Err(ReadError::Denied(text())),
            // Consul's API has no status or header for an unknown datacenter: this body is its encoding.
            StatusCode::INTERNAL_SERVER_ERROR if body == NoRoute::Unknown.text() => {
                return Err(ReadError::NotFound);
            }
            _ => return Err(ReadError::Failed(text())),
        }
        let last_contact = response.headers().get("x-consul-lastcontact");
        let last_contact_ms = last_contact.and_then(|ms| ms.to_str().ok()?.parse().ok());
        Ok(Self {
            json: body,
            acl: None,
            last_contact: Duration::from_millis(last_contact_ms.unwrap_or(0)),
        })
    }

    /// The JSON without what the token may not read.
    pub(crate) fn visible(&self) -> Result<Bytes, ReadError> {
        match &self.acl {
            Some((filter, principal)) if !filter.hides_nothing(principal) => {
                Ok(filter.apply_acls(principal, self.json.clone())?.json)
            }
            _ => Ok(self.json.clone()),
        }
    }

    /// Whether both have the same bytes and the same compiled permissions.
    pub(crate) fn is(&self, other: &Self) -> bool {
        let same_rights = match (&self.acl, &other.acl) {
            (Some((_, one)), Some((_, other))) => one.is(other),
            (one, other) => one.is_none() && other.is_none(),
        };
        // A server's catalog cache returns the very same buffer while the result is unchanged.
        let same_buffer = std::ptr::eq::<[u8]>(&*self.json, &*other.json);
        same_rights && (same_buffer || self.json == other.json)
    }
}

impl From<wire::Failure> for ReadError {
    fn from(failure: wire::Failure) -> Self {
        match failure.kind {
            wire::FailureKind::Forbidden => Self::Denied(failure.message),
            _ => Self::Failed(failure.message),
        }
    }
}

impl From<serde_json::Error> for ReadError {
    fn from(error: serde_json::Error) -> Self {
        Self::Failed(format!("the catalog's result is not readable: {error}"))
    }
}
