//! Entry points for fuzzing the HTTP layer.
//!
//! They expose the parsers of client input through public types only; an error is returned as its text.

use bytes::Bytes;
use curia_fsm::{
    catalog::DeregisterRequest,
    queries::{QueryRequest, QueryVerb},
    records::RecordOp,
    sessions::{SessionRequest, SessionVerb},
};
use curia_registry::local::{CheckDefinition, ServiceDefinition};
use http::{HeaderMap, HeaderValue, Method};

use crate::{
    endpoints::{
        agent,
        catalog::{DeregisterBody, RegisterBody, check_registration},
        kv::{
            pages::{Page, cursor},
            watch::Begin,
        },
        queries, sessions, txn,
    },
    error::HttpError,
    handler::{
        call::{RECORD_BODY_BYTES_MAX, decode},
        route::Rest,
    },
    lookup,
    request::{json_text, params::Params, path::Unserved, reads::ReadOptions, tenant},
    response::{json, json::Style},
};

/// Replaces the random id that a handler generates.
pub const DRAWN_ID: &str = "11111111-2222-3333-4444-555555555555";

/// The text of an error response.
pub type Refused = String;

fn text_of(refusal: HttpError) -> Refused {
    refusal.text.into_owned()
}

/// The target of the redirect for this path, if there is one.
pub fn moved(path: &str) -> Option<String> {
    match lookup::find_path(&Method::GET, path).rest {
        Rest::Unserved(Unserved::Moved(to)) => Some(to),
        _ => None,
    }
}

/// The permission for this method and path, as text. KV and transaction handlers check their own.
pub fn need(method: &Method, path: &str) -> String {
    let target = lookup::find_path(method, path);
    let argument = target.argument().unwrap_or_default();
    format!("{:?}", target.route.need.of(method, argument, "n1"))
}

/// Parses a query string in every way that an endpoint does, and returns the result as text.
///
/// # Errors
/// The first refusal.
pub fn query(query: &str) -> Result<String, Refused> {
    let params = Params::parse(Some(query)).map_err(text_of)?;
    let given = [params.recurse, params.keys, params.raw];
    params.exclusive(&given).map_err(text_of)?;
    let asked = ReadOptions::parse(&params).map_err(text_of)?;
    let page = Page::parse(&params).map_err(text_of)?;
    let writes = [&params.cas, &params.flags, &params.acquire, &params.release];
    Ok(format!("{given:?} {asked:?} {page:?} {writes:?}"))
}

/// The key after which a page starts, if it is requested with the cursor of one that ended with `last`.
///
/// # Errors
/// The refusal of the cursor.
pub fn next_page_start(last: &[u8]) -> Result<Bytes, Refused> {
    let cursor = cursor(last);
    let query = format!(
        "keys&start-after={}",
        String::from_utf8_lossy(cursor.as_bytes())
    );
    let params = Params::parse(Some(&query)).map_err(text_of)?;
    Ok(Page::parse(&params).map_err(text_of)?.start_after)
}

/// The start of a watch with these parameters, as text.
///
/// # Errors
/// A refusal.
pub fn watch_begins(query: &str, last_event_id: &[u8]) -> Result<String, Refused> {
    let params = Params::parse(Some(query)).map_err(text_of)?;
    let mut headers = HeaderMap::new();
    if let Ok(id) = HeaderValue::from_bytes(last_event_id) {
        headers.insert("last-event-id", id);
    }
    let begin = Begin::parse(&params, &headers).map_err(text_of)?;
    Ok(format!("{begin:?}"))
}

/// Parses an event id and formats it again.
pub fn event_id(text: &str) -> Option<String> {
    Some(text.parse::<wire::WatchCursor>().ok()?.to_string())
}

/// A compact document, indented.
pub fn indented(compact: Bytes) -> Bytes {
    json::styled(compact, Style::Pretty)
}

/// A string as a listing encodes it.
pub fn json_text(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    json::string(&mut out, text);
    out
}

/// The endpoint that parses a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "named after their endpoints")]
pub enum Endpoint {
    CatalogRegister,
    CatalogDeregister,
    AgentService,
    AgentCheck,
    Session,
    Config,
    Coordinate,
    Txn,
    AclToken,
    AclPolicy,
    AclRole,
    AclBootstrap,
    AclClone,
    PreparedQuery,
    Autopilot,
    AgentToken,
    CheckUpdate,
}

impl Endpoint {
    /// All of them.
    pub const ALL: [Self; 17] = [
        Self::CatalogRegister,
        Self::CatalogDeregister,
        Self::AgentService,
        Self::AgentCheck,
        Self::Session,
        Self::Config,
        Self::Coordinate,
        Self::Txn,
        Self::AclToken,
        Self::AclPolicy,
        Self::AclRole,
        Self::AclBootstrap,
        Self::AclClone,
        Self::PreparedQuery,
        Self::Autopilot,
        Self::AgentToken,
        Self::CheckUpdate,
    ];
}

/// Parses the body of an endpoint of `curia-admin`.
pub type AdminParser = fn(Endpoint, &[u8]) -> Result<Option<RecordOp>, HttpError>;

/// The command for a body, as its handler parses it; `None` for the agent's own endpoints, and if it depends on the
/// state.
///
/// # Errors
/// A refusal.
pub fn read(endpoint: Endpoint, body: &[u8], admin: AdminParser) -> Result<Option<Bytes>, Refused> {
    let json = json_text::valid_utf8(Bytes::copy_from_slice(body), RECORD_BODY_BYTES_MAX);
    let body = &json.map_err(text_of)?[..];
    tenant::only_in(body).map_err(text_of)?;
    let op = match endpoint {
        Endpoint::CatalogRegister => {
            let body = decode::<RegisterBody>(body).map_err(text_of)?;
            let request = body.request()?;
            check_registration(&request)?;
            RecordOp::Register(request)
        }
        Endpoint::CatalogDeregister => {
            let body = decode::<DeregisterBody>(body).map_err(text_of)?;
            RecordOp::Deregister(DeregisterRequest {
                node: body.node,
                service_id: body.serviceid,
                check_id: body.checkid,
            })
        }
        Endpoint::AgentService => {
            ServiceDefinition::from_json(body).map_err(|error| error.to_string())?;
            return Ok(None);
        }
        Endpoint::AgentCheck => {
            CheckDefinition::from_json(body).map_err(|error| error.to_string())?;
            return Ok(None);
        }
        Endpoint::Session => {
            let mut session = sessions::parse(body).map_err(text_of)?;
            let ttl_min = std::time::Duration::from_secs(10);
            sessions::validate(&mut session, ttl_min).map_err(text_of)?;
            session.id = DRAWN_ID.into();
            let op = SessionVerb::Create;
            RecordOp::Session(SessionRequest { op, session })
        }
        Endpoint::Txn => return txn::command(body).map(Some),
        Endpoint::PreparedQuery => {
            let mut query = queries::wanted_query(body).map_err(text_of)?;
            query.id = DRAWN_ID.into();
            queries::check(&query).map_err(text_of)?;
            let (op, query) = (QueryVerb::Create, query.record());
            RecordOp::PreparedQuery(QueryRequest { op, query })
        }
        Endpoint::AgentToken => {
            return no_command(agent::secret_in(&decode(body).map_err(text_of)?));
        }
        Endpoint::CheckUpdate => {
            return no_command(agent::status_in(&decode(body).map_err(text_of)?));
        }
        _ => {
            return Ok(admin(endpoint, body)
                .map_err(text_of)?
                .map(|op| op.encode()));
        }
    };
    Ok(Some(op.encode()))
}

fn no_command<T>(read: Result<T, HttpError>) -> Result<Option<Bytes>, Refused> {
    read.map(|_| None).map_err(text_of)
}
