//! What a secondary datacenter asks its primary, and when it may rely on it.
//!
//! A datacenter follows its primary if it has stored it as its source, or has no objects of its own to lose.
//! Until then it keeps to itself: it takes its own writes, and the primary's tokens are not valid in it.
//! [`AccessState`] names the cases.

use std::time::Instant;

use bytes::Bytes;
use curia_fsm::replication::{Id, Kind, Object, Replication, Source, losses, plan};
use curia_gateway::{
    AnswerBody, Cluster, ServerRequests,
    auth::{AccessState, ask},
    json_stream::JsonStream,
};
use curia_query::{
    AclQuery,
    acl::{Resolved, View},
    wan::{Changes, Digests, ReplicationState, Selection, WanQuery},
};
use curia_runtime::timer;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use wire::{Failure, FailureKind, Index, Query, QueryBody, ReadMode, Wait, limits};
use xxhash_rust::xxh3::Xxh3;

use super::{
    links::{PROBE_TIMEOUT, Wan},
    state::ReplicationStatus,
};
use crate::{Broken, LinkRequest};

/// The internal route that returns the primary's index (8 bytes, little-endian) and a JSON list of [`Object`], or
/// [`Changes`].
pub const OBJECTS_ROUTE: &str = "wan/objects";
/// The internal route that returns the id of a datacenter's last restore, as a JSON string.
pub const LAST_RESTORE_ROUTE: &str = "wan/last-restore";
/// The internal route that resolves the caller's global token for the datacenter in the body.
pub const RESOLVE_ROUTE: &str = "wan/resolve";
/// The internal route that returns a server's [`ReplicationStatus`].
pub const STATUS_ROUTE: &str = "wan/status";

/// The body of a call to [`OBJECTS_ROUTE`].
#[derive(Debug, Serialize, Deserialize)]
pub struct ObjectsRequest {
    /// The cluster that is meant.
    pub cluster: String,
    /// Its last restore. The call fails after another one.
    pub restore: String,
    /// The kind of objects.
    pub kind: Kind,
    /// The call waits for a change after this index; 0 for no wait.
    pub index: u64,
    /// Asks for the [`Changes`] since these digests. A primary below that feature's level lists all objects instead.
    pub digests: Option<Digests>,
}

/// A state of one kind of objects in the primary. The default is none.
#[derive(Debug, Default)]
pub struct Version {
    /// The primary's index.
    pub index: u64,
    digests: Digests,
}

impl Version {
    /// The same if some of its objects were not copied, so that the next plan compares all.
    pub fn incomplete(self) -> Self {
        let digests = Digests::default();
        Self { digests, ..self }
    }
}

type Losses = Vec<(Id, String, bool)>;

/// The start of replication, before it is decided.
#[derive(Debug)]
pub struct Pending {
    /// The source that would be followed.
    pub source: Source,
    /// The objects that would be lost: id, name, and whether the object is replaced and not deleted.
    pub losses: Losses,
    /// Identifies the source and these versions of these objects.
    pub id: String,
    index: u64,
}

impl Pending {
    /// Starts replication. Returns false if an object has changed since the inspection.
    pub async fn accept(&self, server: &impl ServerRequests) -> Result<bool, Failure> {
        let (source, index) = (self.source.clone(), self.index);
        let follow = Replication::Follow { source, index };
        Ok(server.record(follow.encode()).await?.ok)
    }
}

fn internal(why: impl ToString) -> Failure {
    Failure::new(FailureKind::Internal, why.to_string())
}

/// Parses JSON that another server has sent.
#[inline(never)]
pub fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(json).map_err(|error| {
        internal(format!(
            "cannot parse the message of another server: {error}; run one release of curia on all servers"
        ))
    })
}

/// Runs a query in this datacenter.
pub async fn read<G: Cluster>(
    gateway: &G,
    mode: ReadMode,
    wait: Wait,
    query: &WanQuery,
) -> Result<(Index, JsonStream), Failure> {
    let query = Query {
        mode,
        min_index: Index(0),
        wait,
        body: QueryBody::Record(query.encode()),
    };
    let answer = gateway.read(query).await?;
    match answer.body {
        AnswerBody::Document(json) => Ok((answer.index, json)),
        _ => Err(internal("internal error: no document for a question")),
    }
}

impl Wan {
    /// This datacenter's state of replication.
    pub async fn replication_state<G: Cluster>(
        &self,
        gateway: &G,
        mode: ReadMode,
    ) -> Result<ReplicationState, Failure> {
        let (_, json) = read(gateway, mode, Wait::default(), &WanQuery::State).await?;
        parse(&json.whole().await?)
    }

    /// The state of this datacenter for one kind of object. A primary does not read its state for this, and
    /// so is never [`AccessState::Promoted`] here.
    pub async fn access_state<G: Cluster>(
        &self,
        gateway: &G,
        kind: Kind,
    ) -> Result<AccessState, Failure> {
        if !self.state.is_secondary() {
            return Ok(AccessState::Primary);
        }
        let stored = self.replication_state(gateway, ReadMode::Stale).await?;
        Ok(self.state.access_state(&stored, kind))
    }

    /// Resolves a global token that has not been replicated yet. `None` also if the primary cannot be asked: a
    /// datacenter that is cut off goes on with the tokens that it has.
    pub async fn resolve<G: Cluster>(&self, gateway: &G, secret: &str) -> Option<Resolved> {
        use AccessState::*;
        let primary = match self.access_state(gateway, Kind::Token).await.ok()? {
            Starting | Following => self.state.primary().ok()?,
            Primary | Promoted | Unjoined | Waiting | Restored | PrimaryReplaced | CutOff
            | ClientAttached | ClientCutOff | ClientRestarted => return None,
        };
        let links = self.links(&primary.datacenter).ok()?;
        let datacenter = Bytes::from(self.state.own.name.datacenter.clone());
        let request = LinkRequest::internal(RESOLVE_ROUTE, datacenter, true).with_token(secret);
        let resolved =
            timer::timeout(PROBE_TIMEOUT, crate::call(&*links, &request, PROBE_TIMEOUT)).await?;
        let resolved: Option<Resolved> = parse(&resolved.ok()?).ok()?;
        resolved.filter(|resolved| resolved.secret == secret)
    }

    /// Whether this datacenter's token with this secret is a copy that the primary does not confirm now.
    pub async fn is_unconfirmed<G: Cluster>(&self, gateway: &G, secret: &str) -> bool {
        use AccessState::*;
        match self.access_state(gateway, Kind::Token).await {
            Ok(Starting | Following | CutOff) | Err(_) => {}
            Ok(_) => return false,
        }
        let query = AclQuery::TokenSelf {
            secret: secret.to_owned(),
            view: View::default(),
        };
        let token: Result<serde_json::Value, _> =
            ask(gateway, ReadMode::Default, &query.into()).await;
        !token.is_ok_and(|token| token["Local"] == true)
            && self.resolve(gateway, secret).await.is_none()
    }

    /// Waits until the primary's objects of a kind have changed after `copied`, which this datacenter has, or a wait
    /// has ended. Returns their version, and the encoded commands that lead to it.
    pub async fn plan<G: Cluster>(
        &self,
        gateway: &G,
        source: &Source,
        kind: Kind,
        copied: Version,
    ) -> Result<(Version, Vec<Bytes>), Failure> {
        let fetched = self.fetch(gateway, source, kind, Some(&copied));
        let (index, primary) = fetched.await?;
        let parsed = self.worker.run(move || parse_changes(&primary));
        let Changes { digests, objects } = parsed.await.map_err(internal)??;
        let changed = Selection::In(copied.digests.differing(&digests));
        let local = local_objects(gateway, &WanQuery::Selected(kind, changed)).await?;
        let source = source.clone();
        let planned = self.worker.run(move || {
            let commands = plan(&source, &parse::<Vec<Object>>(&local)?, &objects);
            let commands = commands.iter().map(Replication::encode).collect();
            Ok((Version { index, digests }, commands))
        });
        planned.await.map_err(internal)?
    }

    /// Whether the primary datacenter has this object.
    pub async fn primary_has<G: Cluster>(&self, gateway: &G, id: Id) -> Result<bool, Failure> {
        let source = self.primary_source(gateway).await?;
        let (_, objects) = self.fetch(gateway, &source, id.kind, None).await?;
        let has = self.worker.run(move || {
            let objects: Vec<Object> = parse(&objects)?;
            Ok(objects.iter().any(|object| object.id() == id))
        });
        has.await.map_err(internal)?
    }

    async fn fetch<G: Cluster>(
        &self,
        gateway: &G,
        source: &Source,
        kind: Kind,
        after: Option<&Version>,
    ) -> Result<(u64, Bytes), Failure> {
        let info = gateway.info();
        let links = self.links(&source.datacenter)?;
        let link = links.link(Instant::now() + info.hold).await;
        let request = ObjectsRequest {
            cluster: source.cluster.clone(),
            restore: source.restore.clone(),
            kind,
            index: after.map_or(0, |version| version.index),
            digests: after.map(|version| version.digests.clone()),
        };
        let body = Bytes::from(curia_query::json(&request));
        let token = info.tokens.and_then(|tokens| tokens.now().replication);
        let request = LinkRequest::internal(OBJECTS_ROUTE, Bytes::new(), true)
            .with_token(token.as_ref().map_or("", |token| token.expose()));
        let opened = crate::open(&link.map_err(internal)?, &request, body.into()).await;
        let mut body = opened.map_err(|failure| match failure.kind {
            FailureKind::Forbidden => internal(format!(
                "datacenter {} refuses the replication token: {}; set acl.tokens.replication to a global token \
                 with acl:write",
                source.datacenter, failure.message
            )),
            _ => failure,
        })?;
        let whole = body.whole(usize::MAX).await;
        let whole = whole.map_err(|Broken(why)| internal(why))?;
        let index = whole.first_chunk().copied().map(u64::from_le_bytes);
        let index = index.ok_or_else(|| internal("the primary's response is incomplete"))?;
        Ok((index, whole.slice(size_of::<u64>()..)))
    }

    /// The primary datacenter as it is now. The error says why it cannot be a source.
    pub async fn primary_source<G: Cluster>(&self, gateway: &G) -> Result<Source, Failure> {
        let primary = self.state.primary().map_err(internal)?;
        let links = self.links(&primary.datacenter)?;
        let request = LinkRequest::internal(LAST_RESTORE_ROUTE, Bytes::new(), true);
        let restore = parse(&crate::call(&*links, &request, gateway.info().hold).await?)?;
        Ok(Source { restore, ..primary })
    }

    /// The effect that the start of replication would have on local objects; `None` if it has started.
    pub async fn inspect<G: Cluster>(&self, gateway: &G) -> Result<Option<Pending>, Failure> {
        let state = self.replication_state(gateway, ReadMode::Default).await?;
        let own = &self.state.own;
        let source = match (self.primary_source(gateway).await, &state.source) {
            (Ok(source), stored) if stored.as_ref() == Some(&source) => return Ok(None),
            (Ok(source), _) => source,
            (Err(_), Some(it))
                if it.datacenter == own.primary && it.acls == self.state.has_acls() =>
            {
                return Ok(None);
            }
            (Err(failure), _) => return Err(failure),
        };
        let mut hasher = Xxh3::new();
        hasher.update(&curia_query::json(&source));
        let mut losses = Vec::new();
        let (kinds, index) = state.inspection(&source, self.state.has_acls());
        for kind in kinds {
            let (_, primary) = self.fetch(gateway, &source, kind, None).await?;
            let local = local_objects(gateway, &WanQuery::Objects(kind)).await?;
            let listed = self.worker.run(move || list(&local, &primary));
            let (lost, hash) = listed.await.map_err(internal)??;
            hasher.update(&hash.to_le_bytes());
            losses.extend(lost);
        }
        Ok(Some(Pending {
            source,
            losses,
            id: format!("{:016x}", hasher.digest()),
            index,
        }))
    }

    /// The status of replication on this datacenter's leader.
    pub async fn leader_status<G: Cluster>(
        &self,
        gateway: &G,
    ) -> Result<ReplicationStatus, Failure> {
        let leader = gateway.status().leader;
        if leader == gateway.info().server_address {
            return Ok(self.state.replication().clone());
        }
        let no_leader = || Failure::new(FailureKind::NoLeader, "");
        let address = leader.parse().map_err(|_| no_leader())?;
        let cluster = gateway.peer_set().cluster_id.to_string();
        let asked = async {
            let dialled = (self.control).dial(address, &self.state.own.name.datacenter, &cluster);
            let link = dialled.await.map_err(internal)?;
            let request = LinkRequest::internal(STATUS_ROUTE, Bytes::new(), true);
            let mut body = crate::open(&link, &request, Default::default()).await?;
            parse(
                &body
                    .whole(limits::REPLY_BYTES_MAX)
                    .await
                    .map_err(internal)?,
            )
        };
        (timer::timeout(PROBE_TIMEOUT, asked).await).unwrap_or_else(|| Err(no_leader()))
    }
}

/// This datacenter's answer to a query for objects.
async fn local_objects<G: Cluster>(gateway: &G, query: &WanQuery) -> Result<Bytes, Failure> {
    let (_, mut objects) = read(gateway, ReadMode::Default, Wait::default(), query).await?;
    // `whole` alone limits the size, which would stop revocations in a datacenter with many tokens.
    objects.gather(usize::MAX).await?;
    objects.whole().await
}

/// A list of all objects has no digests, so all its buckets count as changed.
fn parse_changes(json: &[u8]) -> Result<Changes, Failure> {
    if !json.starts_with(b"[") {
        return parse(json);
    }
    Ok(Changes {
        digests: Digests::default(),
        objects: parse(json)?,
    })
}

/// The losses of one kind, and a hash of their content without secrets. Both arguments are JSON lists of [`Object`].
fn list(local: &[u8], primary: &[u8]) -> Result<(Losses, u64), Failure> {
    let local: Vec<Object> = parse(local)?;
    let primary: Vec<Object> = parse(primary)?;
    let (mut listed, mut hasher) = (Vec::new(), Xxh3::new());
    for loss in losses(&local, &primary) {
        let mut object = loss.object.clone();
        if let Object::Token(token) = &mut object {
            token.secret_id.clear();
        }
        hasher.update(&curia_query::json(&(&object, loss.is_replaced)));
        listed.push((object.id(), object.name().to_owned(), loss.is_replaced));
    }
    Ok((listed, hasher.digest()))
}
