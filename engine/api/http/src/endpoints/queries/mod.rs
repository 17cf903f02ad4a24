//! `/v1/query…`: stores, explains and executes prepared queries.
//!
//! Errors that do not depend on the state are reported before the command is proposed ([`request`]), so every
//! accepted query can be executed. Whether its name is free and its session exists is decided when the
//! command is applied.
//!
//! [`curia_gateway::auth`] authorizes reads (`prepared_queries.rs`) and writes (`commands.rs`).

mod request;

use bytes::Bytes;
use curia_fsm::{
    queries::{QueryRequest, QueryVerb},
    records::RecordOp,
};
use curia_gateway::{dynamic::DynGateway, json_stream::JsonStream};
use curia_io::random::random_uuid;
use curia_query::{
    PreparedQueryRead,
    prepared::{Definition, Execution},
};
use curia_syntax::go_compat::parse_int;
use http::{Method, StatusCode};
pub(crate) use request::{check, query as wanted_query};
use serde::{Serialize, de::IgnoredAny};
use serde_json::value::RawValue;
use wire::ReadMode;

use super::txn::Level;
use crate::{
    auth::{
        AclFilter, Executed, Principal, executed, found, hides_secrets, must_explain, must_see,
    },
    error::HttpError,
    handler::{
        cached,
        cached::Cache,
        call::{Call, Outcome},
        versions::Versioned,
    },
    request::{ids, reads::ReadOptions},
    response::reply::{Content, Meta, Reply},
};

/// Prefix of the state machine's reason for a refusal.
const APPLY_FAILED: &str = "raft apply failed: ";
/// Prefix of the error for a malformed id in a command.
const LOOKUP_FAILED: &str = "Prepared Query lookup failed: ";

pub(crate) async fn list_or_create(call: &mut Call<'_>) -> Outcome {
    match call.parts.method {
        Method::POST => create(call).await,
        _ => list(call).await,
    }
}

pub(crate) async fn by_id(call: &mut Call<'_>) -> Outcome {
    let id = call.argument();
    // A name with a slash in it matches only this route.
    let executed = id.strip_suffix("/execute");
    let explained = id.strip_suffix("/explain");
    if executed.or(explained).is_some()
        && let Some(reply) = call.refuse_other_methods(&[Method::GET])
    {
        return Ok(reply);
    }
    match (executed, explained, &call.parts.method) {
        (Some(name), ..) => execute_named(call, name).await,
        (_, Some(name), _) => explain_named(call, name).await,
        (.., &Method::PUT) => update(call, id).await,
        (.., &Method::DELETE) => delete(call, id).await,
        _ => get(call, id).await,
    }
}

pub(crate) async fn execute(call: &mut Call<'_>) -> Outcome {
    execute_named(call, call.argument()).await
}

pub(crate) async fn explain(call: &mut Call<'_>) -> Outcome {
    explain_named(call, call.argument()).await
}

fn not_found() -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, "Query not found")
}

/// Refuses an id that is not a UUID. `said` is the error's prefix, which differs between Consul's endpoints.
fn check_id(id: &str, said: &str) -> Result<(), HttpError> {
    ids::check_uuid(id).map_err(|why| {
        HttpError::internal(format!(
            "{said}failed prepared query lookup: index error: {why}"
        ))
    })
}

// ---------------------------------------------------------------------------------- commands

async fn create(call: &mut Call<'_>) -> Outcome {
    let body = call.body().await?;
    let mut query = wanted_query(&body)?;
    if !query.id.is_empty() {
        return Err(HttpError::internal(
            "ID must be empty when creating a new prepared query",
        ));
    }
    request::check(&query)?;
    query.id = random_uuid().to_string();
    let index = write(call, QueryVerb::Create, &query).await?;
    let document = serde_json::json!({ "ID": query.id }).to_string();
    let reply = Reply::json(Content::Whole(call.styled(document.into())));
    Ok(reply.index(index))
}

async fn update(call: &mut Call<'_>, id: &str) -> Outcome {
    let body = call.body().await?;
    let mut query = match body.is_empty() {
        true => Definition::default(),
        false => wanted_query(&body)?,
    };
    check_id(id, LOOKUP_FAILED)?;
    // The id in the path has precedence, as in Consul.
    id.clone_into(&mut query.id);
    request::check(&query)?;
    let index = write(call, QueryVerb::Update, &query).await?;
    Ok(Reply::new(StatusCode::OK, Content::Empty).index(index))
}

async fn delete(call: &mut Call<'_>, id: &str) -> Outcome {
    check_id(id, LOOKUP_FAILED)?;
    let query = Definition {
        id: id.to_owned(),
        ..Definition::default()
    };
    let index = write(call, QueryVerb::Delete, &query).await?;
    Ok(Reply::new(StatusCode::OK, Content::Empty).index(index))
}

/// Commits a command, and returns its index.
async fn write(call: &mut Call<'_>, op: QueryVerb, query: &Definition) -> Result<u64, HttpError> {
    let (id, query) = (query.id.clone(), query.record());
    let request = RecordOp::PreparedQuery(QueryRequest { op, query });
    match call.apply(&request).await? {
        Ok(written) => Ok(written.index.0),
        // Consul finds a missing query before the log, so that error has no prefix.
        Err(failure) if op != QueryVerb::Create && is_missing(&call.context.gateway, id).await => {
            Err(HttpError::refused("", failure))
        }
        Err(failure) => Err(HttpError::refused(APPLY_FAILED, failure)),
    }
}

/// Whether no query has this id. `false` if the lookup fails.
async fn is_missing(gateway: &DynGateway, id: String) -> bool {
    let hide_tokens = true;
    let query = PreparedQueryRead::Get { id, hide_tokens }.into();
    let found = curia_gateway::auth::ask(gateway, ReadMode::Default, &query).await;
    matches!(found, Ok(None::<IgnoredAny>))
}

// --------------------------------------------------------------------------------- questions

/// Runs a query. Also returns the caller, resolved again after any wait.
async fn ask(
    call: &mut Call<'_>,
    asked: ReadOptions,
    question: impl Fn(bool) -> PreparedQueryRead,
) -> Result<(Meta, JsonStream, Principal), HttpError> {
    let hidden = hides_secrets(&call.principal().await?);
    let (meta, document) = call.ask_list(asked, question(hidden).into()).await?;
    let principal = call.principal_now().await?;
    if hidden || !hides_secrets(&principal) {
        return Ok((meta, document, principal));
    }
    // The caller lost the permission to see secrets during the wait.
    let (meta, document) = call
        .ask_list(asked.at_once(), question(true).into())
        .await?;
    Ok((meta, document, principal))
}

fn reply(call: &Call<'_>, asked: ReadOptions, meta: Meta, document: Bytes) -> Outcome {
    let reply = Reply::json(Content::Whole(call.styled(document)));
    Ok(reply.meta(meta).level(asked.mode()))
}

async fn list(call: &mut Call<'_>) -> Outcome {
    let asked = ReadOptions::parse(&call.params)?;
    let question = |hide_tokens| PreparedQueryRead::List { hide_tokens };
    let (meta, document, principal) = ask(call, asked, question).await?;
    let (text, filtered) = match hides_secrets(&principal) {
        true => (AclFilter::Queries.apply_acls_to_stream(&principal, document, false)).await?,
        false => (document, false),
    };
    let reply = Reply::json(call.content(text).await?).meta(meta);
    Ok(reply
        .level(asked.mode())
        .filtered(filtered && principal.reports_filtering()))
}

async fn get(call: &mut Call<'_>, id: &str) -> Outcome {
    let mut asked = ReadOptions::parse(&call.params)?;
    check_id(id, "")?;
    // A missing or hidden query does not block, because ids are never reused.
    if asked.waits() && one(call, asked.at_once(), id).await?.1.is_none() {
        asked = asked.at_once();
    }
    match one(call, asked, id).await? {
        (meta, Some(document)) => reply(call, asked, meta, document),
        (meta, None) => Ok(Reply::refusal(not_found()).meta(meta)),
    }
}

/// The query with this id in a list, if the caller may see it; `None` if it does not exist.
async fn one(
    call: &mut Call<'_>,
    asked: ReadOptions,
    id: &str,
) -> Result<(Meta, Option<Bytes>), HttpError> {
    let question = |hide_tokens| PreparedQueryRead::Get {
        id: id.to_owned(),
        hide_tokens,
    };
    let (meta, document, principal) = ask(call, asked, question).await?;
    let document = document.whole().await?;
    must_see(&principal, &document)?;
    Ok((meta, (document != "null").then_some(document)))
}

async fn explain_named(call: &mut Call<'_>, name: &str) -> Outcome {
    let asked = ReadOptions::parse(&call.params)?.at_once();
    limit(call)?;
    let question = |hide_tokens| PreparedQueryRead::Explain {
        asked: name.to_owned(),
        hide_tokens,
    };
    let (meta, document, principal) = ask(call, asked, question).await?;
    let document = document.whole().await?;
    let Some(query) = found(&document)? else {
        return Ok(Reply::refusal(not_found()).meta(meta));
    };
    must_explain(&principal, query)?;
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Shown<'a> {
        query: &'a RawValue,
    }
    let shown = curia_query::json(&Shown { query });
    let document = Level::new(&meta, asked.mode())
        .filtered(false)
        .after(&shown);
    reply(call, asked, meta, document)
}

async fn execute_named(call: &mut Call<'_>, name: &str) -> Outcome {
    let asked = ReadOptions::parse(&call.params)?.at_once();
    let limit = limit(call)?;
    let guarded = call.context.acl_resolver.is_enabled();
    let how = Execution {
        asked: name.to_owned(),
        connect: connect(call)?,
        near: near(call),
        agent: call.agent_node().to_owned(),
        ip: source_ip(call),
        // With ACLs the limit applies after filtering, which happens here.
        limit: if guarded { 0 } else { limit },
        // Without a random seed the order is fixed, which is acceptable.
        seed: getrandom::u64().unwrap_or(0),
        datacenter: call.context.info.datacenter.clone(),
    };
    let question = PreparedQueryRead::Execute(how.clone()).into();
    let (meta, text, asked, cache) = match call.params.cached {
        true => Box::pin(cached::ask(call, asked, question)).await?,
        false => {
            let (meta, text) = call.ask_list(asked, question).await?;
            (meta, text, asked, Cache::Unasked)
        }
    };
    let principal = call.principal().await?;
    let (acl_resolver, gateway) = (call.context.acl_resolver.enabled(), &call.context.gateway);
    let found = Box::pin(executed(acl_resolver, gateway, &principal, text, limit)).await?;
    let Some(Executed {
        mut instances,
        filtered,
    }) = found
    else {
        return Ok(Reply::refusal(not_found()).meta(meta));
    };
    let level = Level::new(&meta, asked.mode()).filtered(filtered);
    let (text, version) = match call.context.wan.get() {
        Some(wan) if instances.is_empty() => {
            let (how, local) = (Execution { limit, ..how }, instances.into_text());
            let token = call.context.token(call.parts, &call.params);
            let json = Box::pin(wan.fail_over(gateway, &how, asked.mode(), &token, local)).await?;
            (level.after(&json).into(), None)
        }
        _ => {
            // An order that is drawn already must not be cached.
            let version = Versioned::of(call, &instances).filter(|_| instances.is_shuffled());
            instances.tail = level.after(&instances.tail);
            (instances.into(), version)
        }
    };
    let reply = call.versioned(text, version).await?.meta(meta);
    Ok(cache.add_headers(reply.level(asked.mode()).filtered(filtered)))
}

// -------------------------------------------------------------------------------- parameters

/// `?limit=`; 0 for none. A negative value means none, as in Consul.
fn limit(call: &Call<'_>) -> Result<u64, HttpError> {
    let given = call.params.limit.as_deref().filter(|text| !text.is_empty());
    let Some(text) = given else {
        return Ok(0);
    };
    let limit = parse_int(text).map_err(|why| HttpError::bad(format!("Bad limit: {why}")))?;
    Ok(u64::try_from(limit).unwrap_or(0))
}

fn connect(call: &Call<'_>) -> Result<bool, HttpError> {
    match call.params.get("connect").unwrap_or_default() {
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        other => Err(HttpError::bad(format!(
            "Error parsing 'connect' value: strconv.ParseBool: parsing {}: invalid syntax",
            curia_syntax::go_compat::quote(other)
        ))),
    }
}

fn near(call: &Call<'_>) -> String {
    match call.params.get("near").unwrap_or_default() {
        "_agent" => call.agent_node().to_owned(),
        node => node.to_owned(),
    }
}

/// The client's address: the first in `X-Forwarded-For`, else the connection's.
fn source_ip(call: &Call<'_>) -> String {
    let forwarded = call.parts.headers.get("x-forwarded-for");
    let forwarded = forwarded.and_then(|value| value.to_str().ok());
    let first = forwarded.and_then(|list| list.split(',').next()?.trim().parse().ok());
    let ip = first.or_else(|| call.connection.client_ip());
    ip.map_or_else(String::new, |ip| ip.to_string())
}
