//! Replicates and checks tokens and config entries between the [simulated datacenters](super::datacenter_scenario).
//!
//! Each leader of the secondary runs a *replicator*, which makes the requests of `engine/process/server/src/wan/replication.rs`
//! for one kind after another. The queries, the inspection, the plan and the commands are the shipped ones. Requests
//! to the primary are delayed and lost, and the link between the datacenters is cut at times.
//!
//! | subject | invariant |
//! |---|---|
//! | a token that the primary has deleted | does not come back in the secondary, unless a restore brings it back in the primary |
//! | a token of the secondary's own | is deleted only if it is global, and an operator has confirmed its loss |
//! | the time after the faults | the secondary has exactly the primary's objects |

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use curia_fsm::{
    acl::{TokenDelete, TokenSet},
    config::{ConfigRequest, ConfigVerb},
    records::RecordOp,
    replication::{self, Kind, Object, Replication, Source, losses, plan},
};
use curia_query::wan::{Changes, Digests, ReplicationState, Selection, WanQuery};
use curia_shard::{ReadBody, Reply, Request};
use curia_state::{
    Tables,
    records::{AclToken, ConfigEntry, JsonText},
};
use serde::de::DeserializeOwned;
use wire::{Index, Query, QueryBody, ReadMode, ShardId, Wait};

use super::{
    datacenter_scenario::{Asker, DatacenterEvent, PRIMARY, SECONDARY, Tenure},
    plan::MS,
    recorder::Broken,
    world::World,
};

/// How long a request for objects waits for a change, ms.
const WAIT_MS: u32 = 30;
/// Until then the secondary's clients also try to write global tokens, ns.
const OWN_WRITES_NS: u64 = 1_000 * MS;
/// Of a thousand messages between the datacenters, those that are lost.
const LOST: u32 = 15;
/// Of a thousand writes, those at which the link between the datacenters is cut.
const CUTS: u32 = 15;

/// What a replicator waits for.
enum Wanted {
    /// The reply of the primary, or else of its own server.
    Reply(ShardId, Request),
    /// The way of a message between the datacenters, which may be lost.
    Way,
    /// Up to so many ns.
    Pause(u64),
}

/// The connection between a replicator's future and the simulator.
#[derive(Default)]
struct Port {
    wanted: Cell<Option<Wanted>>,
    reply: Cell<Option<Reply>>,
    is_lost: Cell<bool>,
    /// The accessor ids of the tokens whose loss an operator has confirmed.
    confirmed: Rc<RefCell<BTreeSet<String>>>,
}

struct Replicator {
    at: usize,
    tenure: Tenure,
    port: Rc<Port>,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

/// The newest state of a datacenter.
#[derive(Default)]
struct Note {
    objects: Vec<Object>,
    /// The accessor ids of its tokens, the local ones included.
    tokens: BTreeSet<String>,
    /// How often each of them has appeared.
    appeared: BTreeMap<String, u32>,
    last_restore: String,
}

/// The replicators, and what the checker knows of both datacenters.
#[derive(Default)]
pub struct Replicas {
    replicators: BTreeMap<u64, Replicator>,
    /// The last number of a replicator or token.
    numbers: u64,
    cut_until_ns: u64,
    confirmed: Rc<RefCell<BTreeSet<String>>>,
    notes: [Note; 2],
    /// Deletions of tokens that have reached the secondary.
    pub revoked: u64,
}

impl Port {
    async fn wait(&self, wanted: Wanted) {
        self.wanted.set(Some(wanted));
        let mut has_waited = false;
        poll_fn(|_| match std::mem::replace(&mut has_waited, true) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
    }

    /// A message crosses to the other datacenter, if `shard` is there.
    async fn cross(&self, shard: ShardId) -> Option<()> {
        if shard == PRIMARY {
            self.wait(Wanted::Way).await;
        }
        (!self.is_lost.take()).then_some(())
    }

    async fn read<T: DeserializeOwned>(
        &self,
        shard: ShardId,
        query: WanQuery,
        wait: Wait,
    ) -> Option<(Index, T)> {
        let query = Query {
            mode: ReadMode::Default,
            min_index: Index(0),
            wait,
            body: QueryBody::Record(query.encode()),
        };
        self.cross(shard).await?;
        self.wait(Wanted::Reply(shard, Request::Read(query))).await;
        let Reply::Read(read) = self.reply.take()? else {
            unreachable!("it has asked a query");
        };
        let ReadBody::Document(json) = read.body else {
            unreachable!("it has asked for a document");
        };
        self.cross(shard).await?;
        let parsed = serde_json::from_slice(&json.whole());
        Some((read.index, parsed.expect("the query's document")))
    }

    async fn state(&self, shard: ShardId) -> Option<ReplicationState> {
        Some(self.read(shard, WanQuery::State, Wait::default()).await?.1)
    }

    async fn write(&self, command: &Replication) -> Option<()> {
        let write = Request::write(command.encode());
        self.wait(Wanted::Reply(SECONDARY, write)).await;
        matches!(self.reply.take()?, Reply::Written { ok: true, .. }).then_some(())
    }

    /// The secondary's objects of a kind and the primary's.
    async fn compare(&self, kind: Kind) -> Option<(Vec<Object>, Vec<Object>)> {
        let query = || WanQuery::Objects(kind);
        let (_, primary) = self.read(PRIMARY, query(), Wait::default()).await?;
        let (_, local) = self.read(SECONDARY, query(), Wait::default()).await?;
        Some((local, primary))
    }

    /// The source that the secondary follows, after it has stored it if necessary, and the secondary's last restore.
    async fn follow(&self) -> Option<(Source, String)> {
        let state = self.state(SECONDARY).await?;
        let source = Source {
            datacenter: "dc1".to_owned(),
            cluster: "primary".to_owned(),
            acls: true,
            restore: self.state(PRIMARY).await?.last_restore,
        };
        if state.source.as_ref() == Some(&source) {
            return Some((source, state.last_restore));
        }
        let ((kinds, index), mut lost) = (state.inspection(&source, true), Vec::new());
        for kind in kinds {
            let (local, primary) = self.compare(kind).await?;
            lost.extend(losses(&local, &primary).iter().map(|it| it.object.id().id));
        }
        if !lost.is_empty() {
            // An operator reads the list.
            self.wait(Wanted::Pause(200 * MS)).await;
            self.confirmed.borrow_mut().extend(lost);
        }
        let stored = source.clone();
        self.write(&Replication::Follow { source, index }).await?;
        Some((stored, state.last_restore))
    }

    /// Copies each kind that has objects, until a request fails or either datacenter is restored.
    async fn rounds(&self) -> Option<()> {
        let mut kinds = [Kind::Token, Kind::ConfigEntry]
            .map(|kind| (kind, Wait::default(), Digests::default()));
        let followed = self.follow().await?;
        loop {
            for (kind, wait, copied) in &mut kinds {
                let query = WanQuery::Selected(*kind, Selection::Since(copied.clone()));
                let (index, changes): (_, Changes) = self.read(PRIMARY, query, *wait).await?;
                let changed = Selection::In(copied.differing(&changes.digests));
                let query = WanQuery::Selected(*kind, changed);
                let (_, local): (_, Vec<Object>) =
                    self.read(SECONDARY, query, Wait::default()).await?;
                for command in plan(&followed.0, &local, &changes.objects) {
                    self.write(&command).await?;
                }
                *wait = Wait { index, ms: WAIT_MS };
                *copied = changes.digests;
            }
            if self.follow().await? != followed {
                return None;
            }
        }
    }
}

impl Replicas {
    /// Looks at the newest state of a datacenter.
    pub fn observe(&mut self, shard: ShardId, tables: &Tables) -> Result<(), Broken> {
        let listed = Kind::ALL.into_iter().flat_map(|kind| {
            let document = WanQuery::Objects(kind).begin(tables).expect("it is short");
            serde_json::from_slice::<Vec<Object>>(&document.whole()).expect("a list of objects")
        });
        let (mut tokens, mut rows) = (BTreeSet::new(), tables.acl_tokens.view().cursor());
        while rows.scan(|token| tokens.insert(token.accessor_id.clone())) {}
        let note = &mut self.notes[usize::from(shard.0)];
        let last_restore = replication::last_restore(tables);
        let is_restored = note.last_restore != last_restore;
        (note.objects, note.last_restore) = (listed.collect(), last_restore);
        let before = std::mem::replace(&mut note.tokens, tokens);
        for token in note.tokens.difference(&before) {
            *note.appeared.entry(token.clone()).or_default() += 1;
        }
        let [primary, secondary] = &self.notes;
        if shard == PRIMARY {
            return Ok(());
        }
        for token in secondary.tokens.difference(&before) {
            if (primary.appeared.get(token)).is_some_and(|it| *it < secondary.appeared[token]) {
                return Err(format!(
                    "replication: the deleted token {token} comes back in the secondary"
                ));
            }
        }
        for token in before.difference(&secondary.tokens) {
            if primary.appeared.contains_key(token) {
                self.revoked += 1;
            } else if !is_restored && !self.confirmed.borrow().contains(token) {
                return Err(format!(
                    "replication: the secondary's own token {token} is deleted without a confirmation"
                ));
            }
        }
        Ok(())
    }

    /// An object that only one of the datacenters has in this version.
    pub fn difference(&self) -> Option<String> {
        let [primary, secondary] = self.notes.each_ref().map(|note| &note.objects);
        let is_shared = |it: &&Object| primary.contains(it) && secondary.contains(it);
        let id = primary
            .iter()
            .chain(secondary)
            .find(|it| !is_shared(it))?
            .id();
        Some(format!("replication: the datacenters differ in {id:?}"))
    }
}

impl World {
    fn replicas(&mut self) -> &mut Replicas {
        &mut self.datacenters().replicas
    }

    /// A client of either datacenter writes a token or a config entry.
    pub(super) fn write_object(&mut self) {
        let now_ns = self.now_ns;
        let scenario = self.datacenters();
        let (replicas, draw) = (&mut scenario.replicas, &mut scenario.draw);
        if draw.chance(CUTS) {
            replicas.cut_until_ns = now_ns + draw.spread(50 * MS, 800 * MS);
        }
        let shard = *draw.pick(&[PRIMARY, PRIMARY, PRIMARY, PRIMARY, SECONDARY]);
        let tokens = Vec::from_iter(&replicas.notes[0].tokens);
        replicas.numbers += 1;
        let op = match draw.below(4) {
            0 if shard == PRIMARY => RecordOp::ConfigEntry(ConfigRequest {
                op: *draw.pick(&[ConfigVerb::Upsert, ConfigVerb::Delete]),
                entry: ConfigEntry {
                    kind: "service-defaults".to_owned(),
                    name: format!("web-{}", draw.below(3)),
                    body: JsonText::parse(&format!("{{\"Version\":{}}}", replicas.numbers))
                        .expect("it is JSON"),
                    ..ConfigEntry::default()
                },
            }),
            _ if shard == PRIMARY && draw.below(8) < tokens.len() as u64 => {
                let ids = vec![(*draw.pick(&tokens)).clone()];
                RecordOp::AclTokenDelete(TokenDelete { ids })
            }
            _ => RecordOp::AclTokenSet(TokenSet {
                tokens: vec![AclToken {
                    accessor_id: format!("a0000000-0000-4000-8000-{:012x}", replicas.numbers),
                    secret_id: format!("secret-{}", replicas.numbers),
                    local: shard == SECONDARY && now_ns > OWN_WRITES_NS || draw.chance(100),
                    ..AclToken::default()
                }],
                create: true,
                ..TokenSet::default()
            }),
        };
        let pause_ns = draw.below(60 * MS);
        self.send_commands(shard, [op.encode()]);
        self.happen_after(pause_ns, DatacenterEvent::Write);
    }

    /// Ends the replicator of a server's former tenure, and starts that of its present one.
    pub(super) fn restart_replicator(&mut self, at: usize) {
        let (tenure, replicas) = (self.tenure_in(at, SECONDARY), self.replicas());
        (replicas.replicators).retain(|_, it| it.at != at || Some(it.tenure) == tenure);
        let has_one = replicas.replicators.values().any(|it| it.at == at);
        let Some(tenure) = tenure.filter(|_| !has_one) else {
            return;
        };
        let port = Rc::new(Port {
            confirmed: Rc::clone(&replicas.confirmed),
            ..Port::default()
        });
        let own = Rc::clone(&port);
        let future = Box::pin(async move {
            while own.rounds().await.is_none() {
                own.wait(Wanted::Pause(50 * MS)).await;
            }
        });
        let replicator = Replicator {
            at,
            tenure,
            port,
            future,
        };
        replicas.numbers += 1;
        let number = replicas.numbers;
        replicas.replicators.insert(number, replicator);
        self.happen_after(0, DatacenterEvent::Resume(number));
    }

    /// Runs a replicator until it waits again. One whose server has been deposed does not know that yet.
    pub(super) fn resume_replicator(&mut self, number: u64, reply: Option<Reply>) {
        let (calm, now_ns) = (self.calm, self.now_ns);
        let scenario = self.datacenters.as_mut().expect("it has replicators");
        let (replicas, draw) = (&mut scenario.replicas, &mut scenario.draw);
        let replicator = replicas.replicators.get_mut(&number);
        let Some(replicator) = replicator.filter(|_| !scenario.is_over) else {
            return;
        };
        let (at, port) = (replicator.at, &replicator.port);
        if self.servers[at].boot != replicator.tenure.0 {
            return;
        }
        port.reply.set(reply);
        let _ = (replicator.future.as_mut()).poll(&mut Context::from_waker(Waker::noop()));
        let pause_ns = match port.wanted.take().expect("it never ends") {
            Wanted::Reply(shard, request) => {
                let asker = Asker::Replicator(number, shard == SECONDARY);
                return self.ask_as(asker, shard, at, request);
            }
            Wanted::Pause(most_ns) => draw.below(most_ns),
            Wanted::Way if calm => 5 * MS,
            Wanted::Way => {
                (port.is_lost).set(now_ns < replicas.cut_until_ns || draw.chance(LOST));
                draw.spread(MS, 32 * MS)
            }
        };
        self.happen_after(pause_ns, DatacenterEvent::Resume(number));
    }
}
