//! The internal routes, which only links serve.
//!
//! The caller is never trusted as a peer: each route authorizes it by its token, or by an id that it must know.

mod heartbeat;

use std::rc::Rc;

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_config::acl::DownPolicy;
use curia_fsm::{catalog::RegisterRequest, records, records::RecordOp};
use curia_gateway::{
    AGE_UNKNOWN_MS, AnswerBody, ClusterRequests, ClusterView, ServerRequests,
    auth::{AclResolver, Principal, Purpose, check_command, unix_time_ns},
};
use curia_http::{HttpService, check_packed, status_of};
use curia_link::{LinkBody, LinkCall, LinkRoutes, LocalFuture, wan::PROBE_ROUTE};
use curia_membership::{
    clients::CatalogWrite,
    events::{EventKind, Occurrence},
};
use curia_query::{AclQuery, AgentQuery, RecordQuery, SessionQuery, acl::View};
use http::Method;
use wire::{Command, Failure, FailureKind, Query, QueryBody, ReadMode, Uuid, Wait, limits};

use crate::routing::{any_router::AnyRouter, router::Router, upstream::UNKNOWN_AGE_PREFIX};

/// Tokens with one write of a client agent: those of a service and of its checks, and the agent's own.
const SYNC_TOKENS_MAX: usize = 256;
/// The length of a node id as text.
const NODE_ID_BYTES: usize = 36;

/// The internal routes of one executor.
pub struct InternalRoutes {
    /// Routes requests to the shards.
    pub router: Router,
    /// Validates commands.
    pub service: HttpService<AnyRouter>,
    /// Resolves the tokens of callers.
    pub acl_resolver: Rc<AclResolver>,
    /// Answers the routes below `wan/`.
    pub wan: Rc<dyn LinkRoutes>,
}

impl LinkRoutes for InternalRoutes {
    fn answer(self: Rc<Self>, call: LinkCall) -> LocalFuture<'static, Result<LinkBody, Failure>> {
        Box::pin(async move {
            // Each route is boxed, so that its size does not add to the others'.
            match call.name.as_str() {
                "heartbeat" | "report" | PROBE_ROUTE if self.router.channels().index() != 0 => {
                    Box::pin(self.router.answer_on_first::<Self>(call)).await
                }
                "heartbeat" => Box::pin(heartbeat::answer(self, call)).await,
                "report" => report(&self, &call),
                "sync" => Box::pin(sync(&self, call)).await,
                "restored" => Box::pin(restored(&self, call)).await,
                "any-restore" => any_restore(&self, &call),
                "query" => Box::pin(query(&self, call)).await,
                name if name.starts_with("wan/") => Rc::clone(&self.wan).answer(call).await,
                name => Err(invalid(format!(
                    "this server has no internal route {name:?}; upgrade it"
                ))),
            }
        })
    }
}

/// Answers with this server's report. Like the news of a heartbeat stream, it needs no token.
fn report(routes: &InternalRoutes, call: &LinkCall) -> Result<LinkBody, Failure> {
    call.admit_as(&Method::GET, "/v1/status/leader")?;
    let report = routes.router.client_agents().server_report();
    Ok(Bytes::from(curia_query::json(&report)).into())
}

/// Answers whether a restore has created the client's node whose id is the body. It takes no token, because a
/// client must not show its own to a cluster that it has not accepted.
async fn restored(routes: &InternalRoutes, mut call: LinkCall) -> Result<LinkBody, Failure> {
    call.admit_as(&Method::GET, "/v1/catalog/nodes")?;
    let id = call.payload(NODE_ID_BYTES).await?;
    let id = Uuid::parse(&String::from_utf8_lossy(&id));
    let id = id.ok_or_else(|| invalid("the body is not a node id"))?;
    let catalog = routes.router.client_agents().catalog();
    let is_restored = catalog.get(id).is_some_and(|node| node.is_restored);
    Ok(Bytes::from(is_restored.to_string()).into())
}

/// Answers whether this cluster has completed a restore. Like [`restored`], it takes no token.
fn any_restore(routes: &InternalRoutes, call: &LinkCall) -> Result<LinkBody, Failure> {
    call.admit_as(&Method::GET, "/v1/status/leader")?;
    let is_restored = routes.router.client_agents().catalog().is_restored();
    Ok(Bytes::from(is_restored.to_string()).into())
}

/// Answers one of the queries that an agent needs for itself. The body is an encoded [`Query`].
async fn query(routes: &InternalRoutes, mut call: LinkCall) -> Result<LinkBody, Failure> {
    let payload = call.payload(limits::QUESTION_BYTES_MAX).await?;
    let mut query = Query::decode(&payload).map_err(invalid)?;
    query.wait = Wait::default();
    if query.mode == ReadMode::Stale
        && routes.router.is_replayed()
        && routes.router.info().acl.down_policy == DownPolicy::Deny
    {
        query.mode = ReadMode::Default;
    }
    let QueryBody::Record(question) = &query.body else {
        return Err(invalid("a link takes no native query on keys"));
    };
    let mut token = None;
    let mut tells_only_whether_any = false;
    match RecordQuery::decode(question).map_err(invalid)? {
        // The secret in the query is the credential for the token's rules.
        RecordQuery::Acl(AclQuery::Resolve { secret, .. }) => {
            call.admit_as(&Method::GET, "/v1/acl/token/self")?;
            token = (query.mode != ReadMode::Stale).then_some(secret);
        }
        // For the audit log of a client agent. This server's clock decides whether the token has expired.
        RecordQuery::Acl(AclQuery::TokenSelf { secret, .. }) => {
            call.admit_as(&Method::GET, "/v1/acl/token/self")?;
            let view = View {
                now_ns: unix_time_ns(),
                hide_secrets: true,
            };
            let own = RecordQuery::from(AclQuery::TokenSelf { secret, view });
            query.body = QueryBody::Record(own.encode());
        }
        RecordQuery::Agent(AgentQuery::Node { node }) => {
            call.admit_as(&Method::GET, &format!("/v1/catalog/node/{node}"))?;
            call.admit_as(&Method::GET, &format!("/v1/health/node/{node}"))?;
            let principal = routes.principal(&call.token, Purpose::LocalRead).await?;
            principal.must(Resource::Node, node.as_bytes(), Access::Write)?;
        }
        // Before it leaves. The token that may end these sessions need not be allowed to read them.
        RecordQuery::Session(SessionQuery::Node { node }) => {
            call.admit_as(&Method::PUT, "/v1/catalog/deregister")?;
            let principal = routes.principal(&call.token, Purpose::LocalRead).await?;
            principal.must(Resource::Node, node.as_bytes(), Access::Write)?;
            tells_only_whether_any = true;
        }
        _ => return Err(invalid("a link does not take this query")),
    }
    // A client asks in this mode about a token that it has refused.
    let needs_confirmation = query.mode == ReadMode::Consistent;
    let answer = routes.router.read(query).await?;
    let AnswerBody::Document(text) = answer.body else {
        return Err(invalid("the query has no JSON result"));
    };
    let mut json = text.whole().await?;
    if tells_only_whether_any {
        return Ok(Bytes::from((json != "[]").to_string()).into());
    }
    if let Some(secret) = token {
        if json == "null" {
            json = curia_query::json(&routes.router.resolve_in_primary(&secret).await).into();
        } else if needs_confirmation && routes.router.is_unconfirmed_copy(&secret).await {
            json = Bytes::from_static(b"null");
        }
    }
    if answer.last_contact_ms >= AGE_UNKNOWN_MS {
        json = [UNKNOWN_AGE_PREFIX, &json].concat().into();
    }
    Ok(json.into())
}

/// Commits a client agent's registration or deregistration, and answers with its index.
async fn sync(routes: &InternalRoutes, mut call: LinkCall) -> Result<LinkBody, Failure> {
    let payload = call.payload(limits::CLIENT_FRAME_BYTES_MAX).await?;
    check_packed(&payload).map_err(invalid)?;
    let write = CatalogWrite::decode(&payload).map_err(invalid)?;
    // As on a server, an invalid registration must not hold up the agent's others.
    let refused = |why: String| Failure::new(FailureKind::Refused, why);
    if write.tokens.len() > SYNC_TOKENS_MAX {
        return Err(refused(format!(
            "the checks of one service or node have more than {SYNC_TOKENS_MAX} tokens; let them share tokens"
        )));
    }
    let command = Bytes::from(write.command.into_vec());
    let op = routes.check_sent(&command);
    let (mut departure, mut token) = (None, write.tokens.first());
    let (path, parts): (_, Box<dyn Iterator<Item = RecordOp>>) =
        match op.map_err(|failure| refused(failure.message))? {
            Some(RecordOp::Register(request)) => ("/v1/catalog/register", Box::new(parts(request))),
            Some(RecordOp::Deregister(request)) => {
                if request.service_id.is_empty() && request.check_id.is_empty() {
                    departure = Some(Occurrence::of_client(
                        EventKind::Leave,
                        &request.node,
                        "left",
                    ));
                }
                let op = RecordOp::Deregister(request);
                ("/v1/catalog/deregister", Box::new(std::iter::once(op)))
            }
            _ => return Err(invalid("a link does not take this command")),
        };
    let allowed = async {
        call.admit_as(&Method::PUT, path)?;
        for part in parts {
            token = Some(authorize(routes, &write.tokens, &part).await?);
        }
        Ok(())
    };
    let allowed: Result<(), Failure> = allowed.await;
    // Only now is it known which of the tokens allows the write.
    let audited = (routes.service).audit_command(
        &Method::PUT,
        path,
        token.unwrap_or(&call.token),
        call.peer.address,
    );
    let written = match allowed {
        Ok(()) => routes.router.record(command).await,
        Err(failure) => Err(failure),
    };
    if let Some(audited) = audited {
        audited.note(curia_http::effect_of(&written));
        audited.complete(written.as_ref().map_or_else(status_of, |_| 200));
    }
    let written = written?;
    if let Some(departure) = departure {
        routes.router.events().record(departure);
    }
    Ok(Bytes::copy_from_slice(&written.index.0.to_be_bytes()).into())
}

/// Splits a registration into one per check, because each check may have a token of its own. Each part has a
/// copy of the service, so they are made one at a time.
fn parts(mut request: RegisterRequest) -> impl Iterator<Item = RecordOp> {
    let checks = std::mem::take(&mut request.checks);
    let without_checks = checks.is_empty().then(Vec::new);
    let lists = checks.into_iter().map(|check| vec![check]);
    lists.chain(without_checks).map(move |checks| {
        RecordOp::Register(RegisterRequest {
            checks,
            ..request.clone()
        })
    })
}

/// The token that allows a command. If none does, the refusal has the reason of the first.
async fn authorize<'t>(
    routes: &InternalRoutes,
    tokens: &'t [String],
    op: &RecordOp,
) -> Result<&'t String, Failure> {
    let mut refusal = None;
    for token in tokens {
        let allowed = match routes.principal(token, Purpose::Cluster).await {
            Ok(principal) => check_command(&routes.router, &principal, op).await,
            Err(failure) => Err(failure),
        };
        match allowed {
            Err(failure) if failure.kind == FailureKind::Forbidden => {
                refusal.get_or_insert(failure);
            }
            decided => return decided.map(|()| token),
        }
    }
    Err(refusal.unwrap_or_else(|| invalid("the write has no token")))
}

impl InternalRoutes {
    /// The permissions of a link's caller.
    async fn principal(&self, token: &str, purpose: Purpose) -> Result<Principal, Failure> {
        self.acl_resolver
            .bearer_for(&self.router, token, || purpose)
            .await
    }

    /// Validates a command that comes from outside, and decodes it if it is about records.
    fn check_sent(&self, command: &[u8]) -> Result<Option<RecordOp>, Failure> {
        if let Ok(Command::Record(record)) = Command::decode(command) {
            check_packed(record.body).map_err(invalid)?;
        }
        let (command, op) = records::check_sent(command).map_err(invalid)?;
        self.service.check_sent(&command, op.as_ref())?;
        Ok(op)
    }
}

fn invalid(why: impl ToString) -> Failure {
    Failure::new(FailureKind::Invalid, why.to_string())
}
