//! `/v1/kv/<key>`: GET, PUT and DELETE of keys. [`post`] has the writes that Consul lacks.
//!
//! The parameters become one wire query or command, and its result becomes Consul's JSON. What depends on the
//! state (whether the key exists, whether the index matches) is not decided here.

mod names;
pub(crate) mod pages;
pub(crate) mod post;
mod ranges;
pub(crate) mod single_key;
pub(crate) mod watch;

use std::{borrow::Cow, rc::Rc};

use bytes::Bytes;
use curia_config::http_limits::ANSWER_PIECE_BYTES;
use curia_fsm::Refusal;
use curia_gateway::{
    Answer, AnswerBody, Gateway, RowBatch, RowStream, ServerRequests, Written,
    deletions::Deletions, metrics::Timed,
};
use curia_link::KvWrite;
use curia_state::Feature;
use curia_syntax::go_compat::{parse_uint, quote};
use http::{Method, StatusCode};
use pages::Page;
use watch::Begin;
use wire::{
    Command, Index, KvCommand, KvVerb, QueryBody, RefusalCode,
    limits::{KEY_BYTES_MAX, SESSION_BYTES_MAX},
};

use crate::{
    auth,
    auth::{ListingMarks, Principal},
    connection::admission::Demand,
    error::HttpError,
    handler::{
        context::Context,
        datacenters,
        request::{Outcome, Request},
    },
    request::{
        body::{BodyLimit, Upload},
        ids, params,
        params::Params,
        reads,
        reads::ReadOptions,
    },
    response::{
        gzip,
        json::Style,
        kv_result,
        reply::{Content, Meta, Reply},
        row_text::RowText,
        rows::{Listing, RowFilter, RowsBody},
    },
};

/// Refuses a key that is too long, or empty.
pub fn check_key(key: &[u8], may_be_empty: bool) -> Result<(), HttpError> {
    if key.is_empty() && !may_be_empty {
        return Err(HttpError::bad("Missing key name"));
    }
    if key.len() > KEY_BYTES_MAX {
        let text = format!(
            "Key of {} bytes is too long, max size: {KEY_BYTES_MAX} bytes",
            key.len()
        );
        return Err(HttpError::new(StatusCode::URI_TOO_LONG, text));
    }
    Ok(())
}

/// Answers one request about a key, whose method is GET, PUT or DELETE.
pub(crate) async fn answer<G: Gateway>(
    request: &Request<'_, G>,
    body: &mut Upload,
    key: &[u8],
) -> Outcome<G> {
    let (context, parts) = (request.context, request.parts);
    let params = Params::of(parts, Some(&context.info.datacenter), params::OF_KEYS)?
        .within(&context.limits());
    // Before it is forwarded, because a datacenter of 0.10 would ignore some of them.
    post::refuse_its_parameters(&parts.method, &params)?;
    if let Some(datacenter) = &params.dc {
        return datacenters::forward(request, body, datacenter).await;
    }
    match parts.method {
        Method::PUT => {
            let put = parse_put(key, &params)?;
            let limit = BodyLimit::of_value(&context.limits());
            request.acquire_for_body(body, limit)?;
            let principal = request.resolve_token(&params).await?;
            auth::must_change(&principal, KvVerb::Set, key)?;
            let value = request.read_permitted_body(body, limit).await?;
            let written = write(context, key, &put, &value).await?;
            let reply = written_reply(&written, context.style(params.pretty));
            Ok(reply.modify_index(modify_index(context, put.verb, &written)))
        }
        Method::DELETE => {
            request.acquire(false)?;
            let principal = request.resolve_token(&params).await?;
            let delete = parse_delete(key, &params)?;
            auth::must_change(&principal, delete.verb, key)?;
            let written = match delete.verb {
                KvVerb::DeleteTree => Box::pin(delete_tree(request, &principal, key)).await?,
                _ => write(context, key, &delete, b"").await?,
            };
            Ok(written_reply(&written, context.style(params.pretty)))
        }
        _ if params.watch => {
            let begin = Begin::parse(&params, &parts.headers)?;
            request.acquire_for(Demand::Watch)?;
            Box::pin(watch(request, key, &params, begin)).await
        }
        _ => {
            let asked = ReadOptions::parse(&params)?;
            request.acquire(asked.waits())?;
            get(request, key, &params, asked).await
        }
    }
}

async fn get<G: Gateway>(
    request: &Request<'_, G>,
    key: &[u8],
    params: &Params<'_>,
    asked: ReadOptions,
) -> Outcome<G> {
    let context = request.context;
    let page = Page::parse(params)?;
    let many = params.keys || params.recurse || page.is_range();
    check_key(key, many)?;
    let mut principal = request.caller(params).await?;
    must_read(context, &principal, key, many)?;
    let mut hides = many && !principal.may_read_prefix(key);
    let prefix_length = key.len();
    let key = Bytes::copy_from_slice(key);
    let mut body = if many {
        page.query(params, key, hides)
    } else {
        QueryBody::KvGet { key }
    };
    let mut options = asked;
    if hides {
        auth::list_all(&mut body);
        if asked.waits() && !principal.may_read_some(named_key(&body)) {
            Box::pin(auth::unreadable_wait(asked.wait())).await;
            options = asked.at_once();
        }
    }
    let mut answer = reads::read(&context.gateway, request.connection, options, &body).await?;
    if context.acl_resolver.is_enabled() && asked.waits() {
        // Permissions may have changed during the wait.
        principal = request.resolve_token(params).await?;
        must_read(context, &principal, named_key(&body), many)?;
        hides = many && !principal.may_read_prefix(named_key(&body));
        if hides && auth::list_all(&mut body) {
            let all = reads::fresh(&context.gateway, params.freshness()?, body.clone());
            answer = Box::pin(all).await?;
        }
    }
    let marks = hides.then(|| ListingMarks::of(&principal, named_key(&body)));
    if marks.is_some_and(|marks| marks.nothing_readable) {
        answer.index = auth::unreadable_index(asked.wait());
    }
    let meta = Meta::of(&answer);
    let mut reply = match answer.body {
        AnswerBody::Count(count) => ranges::count_reply(count, context.style(params.pretty)),
        AnswerBody::Keys(found) if page.is_count() => {
            let count = Box::pin(auth::count_visible(&principal, found)).await?;
            ranges::count_reply(count, context.style(params.pretty))
        }
        AnswerBody::Keys(found) => {
            let hides_from = hides.then_some(&principal);
            Box::pin(names::answer(
                context,
                params,
                &page,
                found,
                hides_from,
                prefix_length,
            ))
            .await?
        }
        AnswerBody::Rows(stream) => {
            let mut reply = rows(request, params, &page, stream, &principal, hides).await?;
            // It follows from the caller's rules alone, so the anonymous token may learn it too.
            if many && !hides && params.get("whole").is_some() {
                let yes = http::HeaderValue::from_static("true");
                reply.headers.insert("x-curia-whole-prefix", yes);
            }
            reply
        }
        AnswerBody::Status(_)
        | AnswerBody::Txn(_)
        | AnswerBody::Document(_)
        | AnswerBody::Changes(_) => {
            return Err(HttpError::internal("internal error: no rows for a key"));
        }
    };
    if let Some(marks) = marks {
        reply = reply.marked(marks);
    }
    if page.is_range() {
        reply = reply.header(ranges::HONOURED, http::HeaderValue::from_static("true"));
    }
    Ok(reply.meta(meta))
}

/// Responds with the rows that the caller may read. `hides` is set if its token may not read all of them.
async fn rows<G: Gateway>(
    request: &Request<'_, G>,
    params: &Params<'_>,
    page: &Page,
    mut stream: G::Rows,
    principal: &Principal,
    hides: bool,
) -> Outcome<G> {
    let seen = RowFilter::new(principal, hides);
    let style = request.context.style(params.pretty);
    let Some((first, at)) = next_with_rows(&mut stream, &seen).await? else {
        let nothing = match page.is_partial() {
            true => {
                let mut out = Vec::from(*b"[");
                style.end_array(&mut out, true);
                Reply::json(Content::Whole(out.into()))
            }
            false => Reply::new(StatusCode::NOT_FOUND, Content::Empty),
        };
        return Ok(nothing);
    };
    if page.is_bounded() {
        return Box::pin(page.rows(stream, first, style, &seen)).await;
    }
    if !params.recurse {
        return Ok(one_row(first, at, params.raw, style));
    }
    let mut listing = Listing::new(stream, first, style, seen);
    let is_whole = if gzip::is_for(request.connection, &request.parts.headers) {
        Box::pin(listing.gather_whole()).await?
    } else {
        listing.gather().await?
    };
    let content = match is_whole {
        true => listing.into_text().into(),
        false => Content::Rows(RowsBody::new(listing)),
    };
    Ok(Reply::json(content))
}

/// Responds with the row at position `at` of `batch`. A long value is rendered as it is sent.
fn one_row<R: RowStream>(batch: R::Batch, at: usize, is_raw: bool, style: Style) -> Reply<R> {
    let row = batch.row(at);
    if row.value.len() <= ANSWER_PIECE_BYTES {
        return kv_result::short_row(&row, batch.ttl_ms(at), is_raw, style);
    }
    if is_raw {
        return Reply::raw(RowText::raw(Rc::new(batch), at).into());
    }
    let mut text = RowText::from(&b"["[..]);
    text.push_row(style, &Rc::new(batch), at, true);
    style.end_array(&mut text.tail, false);
    Reply::json(text.into())
}

/// Watches one key, or the keys with a prefix.
async fn watch<G: Gateway>(
    request: &Request<'_, G>,
    prefix: &[u8],
    params: &Params<'_>,
    begin: Begin,
) -> Outcome<G> {
    let context = request.context;
    let many = !watch::is_exact(params);
    check_key(prefix, many)?;
    let principal = request.caller(params).await?;
    must_read(context, &principal, prefix, many)?;
    let rights = request.rights(params);
    watch::watch(
        context,
        request.connection,
        rights,
        Bytes::copy_from_slice(prefix),
        params,
        begin,
    )
    .await
}

/// The next batch with a visible row, and that row's position.
async fn next_with_rows<R: RowStream>(
    stream: &mut R,
    seen: &RowFilter,
) -> Result<Option<(R::Batch, usize)>, HttpError> {
    while let Some(batch) = stream.next_batch().await {
        let batch = batch?;
        if let Some(at) = seen.next(&batch, 0) {
            return Ok(Some((batch, at)));
        }
    }
    Ok(None)
}

/// Authorizes a read as a whole. A listing omits unreadable keys instead.
pub fn must_read<G: Gateway>(
    context: &Context<G>,
    principal: &Principal,
    key: &[u8],
    many: bool,
) -> Result<(), HttpError> {
    match context.acl_resolver.enabled() {
        None => Ok(()),
        Some(acl_resolver) => Ok(auth::must_read(acl_resolver, principal, key, many)?),
    }
}

/// The key or prefix that a query is about.
fn named_key(query: &QueryBody) -> &[u8] {
    match query {
        QueryBody::KvGet { key } => key,
        QueryBody::KvList { prefix, .. } | QueryBody::KvKeys { prefix, .. } => prefix,
        QueryBody::KvRange(range) => &range.prefix,
        _ => b"",
    }
}

/// What a PUT does, decided from its parameters before its body is read.
fn parse_put(key: &[u8], params: &Params<'_>) -> Result<KvWrite, HttpError> {
    check_key(key, false)?;
    Page::refuse(params)?;
    params.exclusive(&[
        params.cas.is_some(),
        params.acquire.is_some(),
        params.release.is_some(),
    ])?;
    let number = |text: &Option<Cow<'_, str>>| match text {
        Some(text) => parse_uint(text).map_err(HttpError::internal),
        None => Ok(0),
    };
    let flags = number(&params.flags)?;
    let index = number(&params.cas)?;
    let (verb, session) = match (&params.cas, &params.acquire, &params.release) {
        (Some(_), _, _) => (KvVerb::Cas, ""),
        (_, Some(session), _) => (KvVerb::Lock, &**session),
        (_, _, Some(session)) => (KvVerb::Unlock, &**session),
        _ => (KvVerb::Set, ""),
    };
    // No session has such an id, and no command can carry it.
    if session.len() > SESSION_BYTES_MAX {
        let refusal = Refusal::InvalidSession(quote(session).into());
        let error = HttpError::refused(wire::texts::APPLY_FAILED, refusal.into());
        return Err(with_uuid_error(error, session));
    }
    Ok(KvWrite {
        verb,
        flags,
        index,
        session: session.to_owned(),
    })
}

/// Adds to the error for an unknown session why its id is not a UUID.
fn with_uuid_error(error: HttpError, session: &str) -> HttpError {
    match ids::check_uuid(session) {
        Err(why) if error.refusal() == RefusalCode::InvalidSession => {
            let text = format!("{}: {why}", error.text).into();
            HttpError { text, ..error }
        }
        _ => error,
    }
}

/// What a DELETE does.
fn parse_delete(key: &[u8], params: &Params<'_>) -> Result<KvWrite, HttpError> {
    // `recurse=false`, which rs-consul always sends, deletes one key. Consul would delete the whole prefix.
    let recurse = params.recurse && !params.denies("recurse");
    check_key(key, recurse)?;
    Page::refuse(params)?;
    params.exclusive(&[recurse, params.cas.is_some()])?;
    let index = match &params.cas {
        Some(text) => parse_uint(text).map_err(HttpError::internal)?,
        None => 0,
    };
    let verb = match (recurse, &params.cas) {
        (true, _) => KvVerb::DeleteTree,
        (_, Some(_)) => KvVerb::DeleteCas,
        _ => KvVerb::Delete,
    };
    Ok(KvWrite {
        verb,
        flags: 0,
        index,
        session: String::new(),
    })
}

/// Commits and applies a write that is authorized.
async fn write<G: Gateway>(
    context: &Context<G>,
    key: &[u8],
    write: &KvWrite,
    value: &[u8],
) -> Result<Written, HttpError> {
    let _stopwatch = context.meter.begin(Timed::KvsApply);
    let command = Command::Kv(KvCommand {
        verb: write.verb,
        key,
        value,
        flags: write.flags,
        index: write.index,
        session: write.session.as_bytes(),
    })
    .encode();
    let shard = context.gateway.shard_of(key);
    let server = context.gateway.server()?;
    let written = server.write(shard, command).await;
    written.map_err(|failure| with_uuid_error(failure.into(), &write.session))
}

/// As [`write()`] for a recursive delete, which is a cluster event.
async fn delete_tree<G: Gateway>(
    request: &Request<'_, G>,
    principal: &Principal,
    prefix: &[u8],
) -> Result<Written, HttpError> {
    let context = request.context;
    let _stopwatch = context.meter.begin(Timed::KvsApply);
    let command = Command::Kv(KvCommand {
        verb: KvVerb::DeleteTree,
        key: prefix,
        value: b"",
        flags: 0,
        index: 0,
        session: b"",
    });
    let shard = context.gateway.shard_of(prefix);
    let server = context.gateway.server()?;
    let mut deletions = Deletions::of(&command, || request.connection.client_ip());
    deletions.begin(&context.info.events, principal.accessor());
    let written = server.write(shard, command.encode()).await;
    deletions.finish(|| written.as_ref().map(|it| it.ok));
    Ok(written?)
}

/// The modify index that a put has left its key with; 0 after any other write, and while a leader might not report it.
#[inline]
fn modify_index<G: Gateway>(context: &Context<G>, verb: KvVerb, written: &Written) -> Index {
    use KvVerb::{Cas, Lock, Set, Unlock};
    let is_known = written.ok
        && matches!(verb, Set | Cas | Lock | Unlock)
        && Feature::ModifyIndexHeader.is_on(context.gateway.feature_level());
    match written.kept_index {
        _ if !is_known => Index(0),
        Index(0) => written.index,
        kept => kept,
    }
}

fn written_reply<R: RowStream>(written: &Written, style: Style) -> Reply<R> {
    Reply::written(written.ok, written.index.0, style)
}

impl Meta {
    /// That of an answer.
    pub fn of<S>(answer: &Answer<S>) -> Self {
        let Index(index) = answer.index;
        Self {
            index,
            known_leader: answer.known_leader,
            last_contact_ms: answer.last_contact_ms,
        }
    }
}
