//! Answers the internal routes that servers of other datacenters call.
//!
//! A caller is never trusted for being a server. A probe only yields hints, and the routes with data authorize
//! the caller's token like their counterparts in the HTTP API.

use std::{rc::Rc, time::Duration};

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_datapath::routing::{any_router::AnyRouter, router::Router};
use curia_fsm::{Feature, replication::Kind};
use curia_gateway::{
    ClusterView,
    auth::{AclResolver, Principal, Purpose, ask, executed},
    json_stream::JsonStream,
};
use curia_http::{HttpService, status_of};
use curia_io::random::random_u64;
use curia_link::{
    Broken, LinkBody, LinkCall, LinkRoutes, LocalFuture,
    wan::{
        EXECUTE_ROUTE, LAST_RESTORE_ROUTE, OBJECTS_ROUTE, ObjectsRequest, PING_ROUTE, PROBE_ROUTE,
        RESOLVE_ROUTE, RemoteExecution, STATUS_ROUTE, WanState, parse, read,
    },
};
use curia_membership::wan::WanReport;
use curia_query::{
    AclQuery,
    acl::{Resolved, View},
    json,
    prepared::Execution,
    wan::{Selection, WanQuery},
};
use futures_lite::{StreamExt, stream};
use http::Method;
use serde_json::Value;
use wire::{Failure, FailureKind, Index, ReadMode, Wait, limits};

use super::probes::Prober;

/// How long a request for objects waits for a change.
const OBJECTS_WAIT: Duration = Duration::from_secs(60);
const TOKENS_PATH: &str = "/v1/acl/tokens";

/// The routes below `wan/`, on one executor.
pub(crate) struct WanRoutes {
    pub(crate) router: Router,
    pub(crate) service: HttpService<AnyRouter>,
    pub(crate) acl_resolver: Rc<AclResolver>,
    pub(crate) prober: Rc<Prober>,
}

impl LinkRoutes for WanRoutes {
    fn answer(self: Rc<Self>, call: LinkCall) -> LocalFuture<'static, Result<LinkBody, Failure>> {
        Box::pin(async move { self.route(call).await })
    }
}

fn refused(why: impl Into<String>) -> Failure {
    Failure::new(FailureKind::Internal, why)
}

impl WanRoutes {
    async fn route(&self, mut call: LinkCall) -> Result<LinkBody, Failure> {
        let body = call.payload(limits::COMMAND_BYTES_MAX).await?;
        let answer = match call.name.as_str() {
            PING_ROUTE => Vec::new(),
            PROBE_ROUTE => json(&self.probe(&call, &body)?),
            STATUS_ROUTE => {
                call.admit_as(&Method::GET, "/v1/acl/replication")?;
                json(&*self.state().replication())
            }
            LAST_RESTORE_ROUTE => {
                call.admit_as(&Method::GET, "/v1/status/leader")?;
                json(&self.last_restore().await?)
            }
            RESOLVE_ROUTE => json(&self.resolve(&call, &body).await?),
            EXECUTE_ROUTE => return Ok(self.execute(&call, parse(&body)?).await?.into()),
            OBJECTS_ROUTE => return self.audited_objects(&call, parse(&body)?).await,
            name => {
                return Err(refused(format!(
                    "this server has no internal route {name:?}; upgrade it"
                )));
            }
        };
        Ok(Bytes::from(answer).into())
    }

    /// Only a server may announce a datacenter, and only its own.
    fn probe(&self, call: &LinkCall, body: &[u8]) -> Result<WanReport, Failure> {
        let forbidden = |why: &str| Failure::new(FailureKind::Forbidden, why);
        let datacenter = call.peer.server_of.as_ref();
        let datacenter = datacenter.ok_or_else(|| forbidden("only a server may probe"))?;
        let report: WanReport = parse(body)?;
        if report.server.name.datacenter != *datacenter {
            return Err(forbidden("the report contradicts its sender's greeting"));
        }
        self.prober.probed(&report)
    }

    fn state(&self) -> &WanState {
        &self.prober.state
    }

    async fn last_restore(&self) -> Result<String, Failure> {
        let state = (self.router.wan()).replication_state(&self.router, ReadMode::Default);
        Ok(state.await?.last_restore)
    }

    async fn principal(&self, call: &LinkCall, purpose: Purpose) -> Result<Principal, Failure> {
        match self.acl_resolver.enabled() {
            Some(resolver) => {
                resolver
                    .bearer_for(&self.router, &call.token, || purpose)
                    .await
            }
            None => Ok(Principal::ANYONE),
        }
    }

    /// The permissions of the caller's token in the caller's datacenter, if it is a global one.
    async fn resolve(&self, call: &LinkCall, body: &[u8]) -> Result<Option<Resolved>, Failure> {
        call.admit_as(&Method::GET, "/v1/acl/token/self")?;
        let (secret, view) = (call.token.clone(), View::default());
        let query = AclQuery::TokenSelf { secret, view };
        let token: Value = ask(&self.router, ReadMode::Default, &query.into()).await?;
        if self.acl_resolver.enabled().is_none() || token["Local"] != false {
            return Ok(None);
        }
        let query = AclQuery::Resolve {
            secret: call.token.clone(),
            datacenter: String::from_utf8_lossy(body).into_owned(),
        };
        ask(&self.router, ReadMode::Default, &query.into()).await
    }

    async fn execute(&self, call: &LinkCall, asked: RemoteExecution) -> Result<Bytes, Failure> {
        call.admit_as(&Method::GET, "/v1/query/")?;
        let principal = self.principal(call, Purpose::LocalRead).await?;
        let how = Execution {
            connect: asked.connect,
            // With ACLs, the limit applies to what the token may see.
            limit: self.acl_resolver.enabled().map_or(asked.limit, |_| 0),
            seed: random_u64(),
            datacenter: self.state().own.name.datacenter.clone(),
            ..Execution::default()
        };
        let mode = [ReadMode::Default, ReadMode::Stale][usize::from(asked.stale)];
        let query = WanQuery::Execute(Box::new((asked.query, how)));
        let (_, outcome) = read(&self.router, mode, Wait::default(), &query).await?;
        let filtered = executed(
            self.acl_resolver.enabled(),
            &self.router,
            &principal,
            outcome,
            asked.limit,
        );
        let found = filtered
            .await?
            .ok_or_else(|| refused("the execution has no result"))?;
        JsonStream::from(found.instances).whole().await
    }

    /// As [`Self::objects`]. Tokens have their secrets, so a request for them is audited.
    async fn audited_objects(
        &self,
        call: &LinkCall,
        asked: ObjectsRequest,
    ) -> Result<LinkBody, Failure> {
        if asked.kind != Kind::Token {
            return self.objects(call, asked).await;
        }
        let audited =
            (self.service).audit_command(&Method::GET, TOKENS_PATH, &call.token, call.peer.address);
        let objects = self.objects(call, asked).await;
        if let Some(audited) = audited {
            audited.complete(objects.as_ref().map_or_else(status_of, |_| 200));
        }
        objects
    }

    /// No ACL filter applies: a list that ACLs had filtered would make the secondary delete the rest.
    async fn objects(&self, call: &LinkCall, asked: ObjectsRequest) -> Result<LinkBody, Failure> {
        let path = match asked.kind {
            Kind::Policy => "/v1/acl/policies",
            Kind::Role => "/v1/acl/roles",
            Kind::Token => TOKENS_PATH,
            Kind::ConfigEntry => "/v1/config/",
        };
        call.admit_as(&Method::GET, path)?;
        let own = &self.state().own;
        let is_meant = asked.cluster == self.router.peer_set().cluster_id.to_string();
        if self.state().is_secondary() || !is_meant {
            let name = &own.name;
            return Err(refused(format!(
                "server {name} is not in the primary cluster"
            )));
        }
        if !Kind::replicated(self.state().has_acls()).contains(&asked.kind) {
            return Err(refused(format!(
                "ACL support disabled in the primary datacenter; set acl.enabled in {}",
                own.primary
            )));
        }
        let authorize = async || {
            (self.principal(call, Purpose::Cluster).await?).must(Resource::Acl, b"", Access::Write)
        };
        authorize().await?;
        let wait = match asked.index {
            0 => Wait::default(),
            index => Wait {
                index: Index(index.min(limits::INDEX_MAX)),
                ms: OBJECTS_WAIT.as_millis() as u32,
            },
        };
        let query = match asked.digests {
            Some(digests) if Feature::ReplicatedChanges.is_on(self.router.feature_level()) => {
                WanQuery::Selected(asked.kind, Selection::Since(digests))
            }
            _ => WanQuery::Objects(asked.kind),
        };
        let (index, list) = read(&self.router, ReadMode::Default, wait, &query).await?;
        // The token may have been revoked during the wait.
        authorize().await?;
        // Checked after the read, so that the list cannot be from a later restore.
        if self.last_restore().await? != asked.restore {
            return Err(refused("a snapshot was restored in the primary datacenter"));
        }
        let head = Bytes::copy_from_slice(&index.0.max(1).to_le_bytes());
        let pieces = stream::unfold(list, async |mut list| {
            let piece = list.next().await?;
            Some((piece.map_err(|failure| Broken(failure.message)), list))
        });
        Ok(LinkBody::streamed(stream::once(Ok(head)).chain(pieces)))
    }
}
