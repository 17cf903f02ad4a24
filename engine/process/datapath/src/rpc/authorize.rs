//! Authorizes the requests of native clients when ACLs are on.
//!
//! HTTP and the native protocol share one authorization layer ([`auth`]), applied where the request
//! arrives. From there the request takes the usual path, without its token:
//!
//! ```text
//!  token ──► resolve ──► authorize ──► router ──► leader, log, state ──► ACL filter ──► client
//!                                                            (after a wait: with the current permissions)
//! ```
//!
//! A write or a non-blocking read that depends on one key needs no second check. If its token is known
//! here, it is authorized inline ([`at_once`]) and needs no task of its own.

use std::{cell::Cell, rc::Rc};

use bytes::Bytes;
use curia_fsm::{
    command::{ClassifiedCommand, CommandClass, LogCommand},
    records::RecordOp,
    txn_catalog::MixedTxn,
};
use curia_gateway::{
    Answer, AnswerBody, ClusterRequests, ClusterView, auth,
    auth::{AclResolver, AuthorizedRead, Narrowed, Principal, Shown, WatchScope},
};
use curia_query::{RecordQuery, txn};
use curia_runtime::pacing::{self, Uncounted};
use curia_shard::Request;
use futures_channel::oneshot;
use futures_lite::FutureExt;
use wire::{
    Command, Failure, FailureKind, Index, Query, QueryBody, ReadMode, Reply as WireReply,
    ReplyBody, ShardId, TxnError, TxnOps, TxnResult, Wait, WatchFrom,
};

use super::visible::{self, MarkedSink};
use crate::{
    reply::{
        forwarded::{
            ReplySink, UNREAD, WriteResult, busy, is_copy, relay_answer, while_wanted, without_meta,
        },
        native::NativeSink,
        rows::Rows,
    },
    routing::router::Router,
};

/// Authorizes a request that depends on one key, with a token that is known here; `None` for others.
pub fn at_once(
    acl_resolver: &AclResolver,
    router: &Router,
    secret: &str,
    request: &Request,
) -> Option<Result<(), Failure>> {
    let known = || acl_resolver.known_current(router, secret);
    match request {
        Request::Operator(_) => unreachable!("only servers send operations"),
        Request::Write(command) => match command.class() {
            CommandClass::Kv(verb) => Some(
                known()?.and_then(|principal| auth::must_change(&principal, verb, command.key())),
            ),
            _ => None,
        },
        Request::Read(query) => match &query.body {
            QueryBody::KvGet { key } if !query.waits() => Some(
                known()?
                    .and_then(|principal| auth::must_read(acl_resolver, &principal, key, false)),
            ),
            // Like `/v1/status/leader`, it accepts any token or none.
            QueryBody::Status => Some(Ok(())),
            _ => None,
        },
    }
}

/// One request's path through authorization.
pub struct NativeAuthorizer {
    acl_resolver: Rc<AclResolver>,
    router: Router,
    secret: String,
    /// Dropped when the token has been resolved.
    lookup: Cell<Option<oneshot::Sender<()>>>,
    uncounted: Cell<Option<Box<Uncounted>>>,
}

impl NativeAuthorizer {
    /// An authorizer for this token.
    pub fn new(
        acl_resolver: &Rc<AclResolver>,
        router: &Router,
        secret: String,
        lookup: oneshot::Sender<()>,
    ) -> Self {
        Self {
            acl_resolver: Rc::clone(acl_resolver),
            router: router.clone(),
            secret,
            lookup: Cell::new(Some(lookup)),
            uncounted: Cell::new(None),
        }
    }

    /// Counts the request for its token, once that is resolved.
    pub fn counting(self, uncounted: Option<Box<Uncounted>>) -> Self {
        self.uncounted.set(uncounted);
        self
    }

    /// Answers a request to its end.
    pub async fn answer(&self, shard: ShardId, request: Request, sink: &NativeSink) {
        let answered = match request {
            Request::Operator(_) => unreachable!("only servers send operations"),
            Request::Write(command) => self.write(shard, command, sink).await,
            Request::Read(query) => self.read(shard, query, sink).await,
        };
        let reply = match answered {
            Ok(Some(reply)) => reply,
            Ok(None) => return,
            Err(why) => without_meta(Index(0), ReplyBody::Failed(why)),
        };
        sink.reply(reply).await;
    }

    /// The caller, with its current permissions, for a read in `mode`. A write counts as `default`.
    async fn principal(&self, mode: ReadMode) -> Result<Principal, Failure> {
        let _lookup = self.lookup.take();
        let principal = self
            .acl_resolver
            .bearer_for(&self.router, &self.secret, || auth::Purpose::of_read(mode))
            .await?;
        if let Some(uncounted) = self.uncounted.take() {
            pacing::identify(|address| self.router.meter().account(principal.accessor(), address));
            drop(uncounted);
        }
        Ok(principal)
    }

    async fn write(
        &self,
        shard: ShardId,
        mut command: ClassifiedCommand,
        sink: &NativeSink,
    ) -> Result<Option<WireReply>, Failure> {
        let principal = self.principal(ReadMode::Default).await?;
        let mut narrowed = None;
        match command.content().map_err(invalid)? {
            LogCommand::Kv(kv) => auth::must_change(&principal, kv.verb, kv.key)?,
            LogCommand::KvTxn(ops) => match self.check_keys(&principal, &ops) {
                Ok(txn) => narrowed = txn,
                Err(errors) => return Ok(Some(failed_keys(errors))),
            },
            LogCommand::Record(RecordOp::Txn(txn)) => {
                match self.check_mixed(&principal, &txn).await? {
                    Ok(txn) => narrowed = txn,
                    Err(errors) => return Ok(Some(failed_ops(&errors))),
                }
            }
            LogCommand::Record(op) => {
                auth::check_command(&self.router, &principal, &op).await?;
                if let RecordOp::AclTokenDelete(delete) = &op {
                    // Boxed, so that it does not enlarge the futures of other writes.
                    Box::pin(auth::prepare_token_deletion(
                        &self.router,
                        &self.router,
                        &delete.ids,
                    ))
                    .await?;
                }
            }
            // `records::check_sent` has refused these already.
            _ => {
                return Err(auth::forbidden(
                    "Permission denied: no client may send this command",
                ));
            }
        }
        if let Some(narrowed) = &narrowed {
            command = ClassifiedCommand::trusted(match command.class() {
                CommandClass::KvTxn => narrowed.key_command(),
                _ => RecordOp::Txn(narrowed.mixed()).encode(),
            });
        }
        let narrowed = narrowed.as_deref();
        let mut deletions = sink.deletions.take();
        deletions.begin(self.router.events(), principal.accessor());
        sink.deletions.set(deletions);
        let mut written = self.router.write_for_client(shard, command).await?;
        let is_filtered = match &mut written {
            WriteResult::Txn(_, result) => {
                narrowed.is_some_and(|txn| txn.finish(&principal, result))
            }
            WriteResult::Document(_, json) => {
                let seen = auth::filter_results(&principal, narrowed, std::mem::take(json))?;
                *json = seen.json;
                seen.filtered
            }
            _ => false,
        };
        let mut reply = written.reply(sink).await;
        reply.filtered = is_filtered;
        Ok(Some(reply))
    }

    async fn read(
        &self,
        shard: ShardId,
        query: Query,
        sink: &impl ReplySink,
    ) -> Result<Option<WireReply>, Failure> {
        let mut principal = self.principal(query.mode).await?;
        if !auth::hides_secrets(&principal) && auth::reveals_secrets(&query.body) {
            let resolver = &self.acl_resolver;
            principal = resolver
                .confirm_for_secrets(&self.router, &self.secret, principal, query.mode)
                .await?;
        }
        let now_ns = auth::unix_time_ns();
        let mut asked = match self.check_read(&principal, &query.body, now_ns).await? {
            Ok(asked) => asked,
            Err(failed) => return Ok(Some(*failed)),
        };
        let ask = |shard, wait, body| {
            let query = Query {
                wait,
                body,
                ..query
            };
            self.router.read_for_client(shard, query)
        };
        let first = principal.clone();
        let waited = async {
            match &asked.body {
                QueryBody::KvWatch {
                    prefix,
                    from: WatchFrom::Cursor(after),
                    exact: false,
                    of_shard,
                } if asked.shown != Shown::Whole => {
                    let ask = |wait, after| {
                        let body = QueryBody::KvWatch {
                            prefix: prefix.clone(),
                            from: WatchFrom::Cursor(after),
                            exact: false,
                            of_shard: *of_shard,
                        };
                        ask(shard, wait, body)
                    };
                    Box::pin(visible::changes(&first, *after, query.wait, ask)).await
                }
                body => {
                    let mut wait = query.wait;
                    if query.waits() && asked.is_unreadable_listing() {
                        Box::pin(auth::unreadable_wait(wait)).await;
                        wait = Wait::default();
                    }
                    let shard = shard_of(asked.narrowed.as_deref(), shard);
                    ask(shard, wait, body.clone()).await
                }
            }
        };
        let mut answer = match &query.body {
            QueryBody::KvWatch { prefix, exact, .. } if query.waits() => {
                let changed = async {
                    auth::scope_changed(&first, prefix, *exact, || self.principal(query.mode))
                        .await;
                    ask(shard, Wait::default(), asked.body.clone()).await
                };
                Box::pin(waited.or(changed)).await?
            }
            _ => waited.await?,
        };
        if query.waits() {
            // Permissions may have changed during the wait.
            principal = self.principal(query.mode).await?;
            let now = match self.check_read(&principal, &query.body, now_ns).await? {
                Ok(now) => now,
                Err(failed) => return Ok(Some(*failed)),
            };
            if now.body != asked.body {
                let shard = shard_of(now.narrowed.as_deref(), shard);
                answer = ask(shard, Wait::default(), now.body.clone()).await?;
            }
            asked = now;
        }
        if asked.is_unreadable_listing() {
            answer.index = auth::unreadable_index(query.wait);
        }
        if let (QueryBody::KvWatch { prefix, exact, .. }, AnswerBody::Changes(changes)) =
            (&query.body, &mut answer.body)
        {
            let scope = WatchScope::of(&principal, prefix, *exact);
            changes.origin = scope.origin(changes.origin);
            // The changes were selected for other rules. A client need not compare origins.
            if !principal.is(&first) && scope != WatchScope::of(&first, prefix, *exact) {
                (changes.gone, changes.changes) = (true, Vec::new());
            }
        }
        if let QueryBody::Record(question) = &asked.body
            && auth::sees_none(&principal, &RecordQuery::decode(question).map_err(invalid)?)
        {
            answer.body = AnswerBody::Document(Bytes::from_static(b"[]").into());
        }
        // A folder of a listing across shards can be in another shard than the frame's.
        let read = |body| {
            let wait = Wait::default();
            self.router.read(Query {
                wait,
                body,
                ..query
            })
        };
        self.show(&principal, asked, answer, read, sink).await?;
        Ok(None)
    }

    /// Authorizes and narrows a transaction on keys.
    fn check_keys(&self, principal: &Principal, ops: &TxnOps<'_>) -> Checked {
        let wrong = auth::wrong_keys(principal, ops);
        if !wrong.is_empty() {
            return Err(wrong);
        }
        Narrowed::of_keys(&self.router, principal, ops).map_err(|error| vec![error])
    }

    /// The same for a transaction with catalog operations.
    async fn check_mixed(&self, principal: &Principal, txn: &MixedTxn) -> Result<Checked, Failure> {
        let wrong = auth::wrong_ops(&self.router, principal, &txn.ops).await?;
        if !wrong.is_empty() {
            return Ok(Err(wrong));
        }
        Ok(Narrowed::of_mixed(&self.router, principal, txn).map_err(|error| vec![error]))
    }

    /// Authorizes a read. The inner error is the reply to a transaction with operations that the caller may not run.
    async fn check_read(
        &self,
        principal: &Principal,
        body: &QueryBody,
        now_ns: u64,
    ) -> Result<Result<AuthorizedRead, Box<WireReply>>, Failure> {
        let mut asked = AuthorizedRead::authorize(&self.acl_resolver, principal, body, now_ns)?;
        let checked = match body {
            QueryBody::Txn(command) => match Command::decode(command).map_err(invalid)? {
                Command::Txn(ops) => self.check_keys(principal, &ops).map_err(failed_keys),
                _ => Ok(None),
            },
            QueryBody::Record(question) => match RecordQuery::decode(question).map_err(invalid)? {
                RecordQuery::Txn(txn) => {
                    let checked = self.check_mixed(principal, &txn).await?;
                    checked.map_err(|errors| failed_ops(&errors))
                }
                _ => Ok(None),
            },
            _ => Ok(None),
        };
        match checked {
            Ok(Some(narrowed)) => asked.narrow(narrowed),
            Ok(None) => {}
            Err(failed) => return Ok(Err(Box::new(failed))),
        }
        Ok(Ok(asked))
    }

    /// Sends the part of an answer that the caller may see. `read` runs further queries with the same options.
    async fn show<F>(
        &self,
        principal: &Principal,
        asked: AuthorizedRead,
        answer: Answer<Rows>,
        read: impl Fn(QueryBody) -> F,
        sink: &impl ReplySink,
    ) -> Result<(), Failure>
    where
        F: Future<Output = Result<Answer<Rows>, Failure>>,
    {
        let AuthorizedRead {
            shown,
            mut marks,
            narrowed,
            ..
        } = asked;
        let limit = match shown {
            Shown::Keys(0) | Shown::Names(0, _) => Some(u64::MAX),
            Shown::Keys(limit) | Shown::Names(limit, _) => Some(limit),
            _ => None,
        };
        let body = match answer.body {
            AnswerBody::Document(text) if narrowed.is_some() => {
                let document = Box::pin(text.whole()).await?;
                let seen = auth::filter_results(principal, narrowed.as_deref(), document)?;
                marks.filtered = seen.filtered;
                AnswerBody::Document(seen.json.into())
            }
            AnswerBody::Document(text) => {
                let (acl_resolver, router) = (&self.acl_resolver, &self.router);
                let seen = Box::pin(shown.document(acl_resolver, router, principal, text));
                let Some(seen) = while_wanted(sink, seen).await else {
                    return Ok(());
                };
                let (text, filtered) = seen?;
                marks.filtered = filtered && principal.reports_filtering();
                AnswerBody::Document(text)
            }
            AnswerBody::Keys(names) => match shown {
                Shown::Whole => AnswerBody::Keys(names),
                Shown::Names(_, folders) => {
                    let limit = limit.unwrap_or(u64::MAX);
                    let seen = visible::names(principal, &folders, names, limit, read);
                    AnswerBody::Keys(Box::pin(seen).await?.into())
                }
                Shown::Count => {
                    let counting = Box::pin(auth::count_visible(principal, names));
                    let Some(count) = while_wanted(sink, counting).await else {
                        return Ok(());
                    };
                    AnswerBody::Count(count?)
                }
                _ => {
                    let why = "internal error: key names in answer to another query";
                    return Err(Failure::new(FailureKind::Internal, why));
                }
            },
            AnswerBody::Txn(mut result) => {
                marks.filtered = narrowed.is_some_and(|txn| txn.finish(principal, &mut result));
                AnswerBody::Txn(result)
            }
            AnswerBody::Changes(mut changes) => {
                changes
                    .changes
                    .retain(|change| auth::may_read_change(principal, change));
                AnswerBody::Changes(changes)
            }
            body @ (AnswerBody::Rows(_) | AnswerBody::Count(_) | AnswerBody::Status(_)) => body,
        };
        if sink.is_overloaded() && is_copy(&body) {
            return Err(busy(UNREAD.to_owned()));
        }
        let sink = MarkedSink { sink, marks };
        match (body, limit) {
            (AnswerBody::Rows(rows), Some(limit)) => {
                let piece = |more, body| WireReply {
                    known_leader: answer.known_leader,
                    last_contact_ms: answer.last_contact_ms,
                    more,
                    ..without_meta(answer.index, body)
                };
                Box::pin(visible::relay_rows(principal, rows, limit, piece, &sink)).await;
            }
            (body, _) => relay_answer(Answer { body, ..answer }, &sink).await,
        }
        Ok(())
    }
}

/// The form of a transaction that is run, if it differs from the given one; or the errors of its refused operations.
type Checked = Result<Option<Box<Narrowed>>, Vec<TxnError>>;

/// The shard of a request that was sent to `shard`.
fn shard_of(narrowed: Option<&Narrowed>, shard: ShardId) -> ShardId {
    if narrowed.is_some_and(Narrowed::is_empty) {
        return ShardId(0);
    }
    shard
}

/// The reply for a KV transaction with refused operations.
fn failed_keys(errors: Vec<TxnError>) -> WireReply {
    let result = TxnResult {
        rows: Vec::new(),
        errors,
        row_counts: wire::RowCounts::default(),
    };
    without_meta(Index(0), ReplyBody::Txn(result))
}

/// The same for a transaction with catalog operations.
fn failed_ops(errors: &[TxnError]) -> WireReply {
    without_meta(Index(0), ReplyBody::Document(txn::failed(errors).into()))
}

fn invalid(error: wire::WireError) -> Failure {
    Failure::new(FailureKind::Invalid, error.to_string())
}
