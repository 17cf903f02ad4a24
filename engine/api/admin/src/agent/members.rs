//! `/v1/agent/members`: the servers and client agents, in the shape of Consul's gossip members.

use std::{collections::BTreeMap, mem, sync::Arc, time::Duration};

use bytes::Bytes;
use curia_acl::{Access, Resource};
use curia_config::BootstrapMode;
use curia_gateway::{
    Answer, AnswerBody, ClusterView, Gateway, ServerInfo, ServerRequests, auth::Principal,
    dynamic::DynGateway, json_stream::JsonStream,
};
use curia_http::support::{Context, Freshness, reads};
use curia_membership::{
    clients::ClientNode,
    operator::{ClusterState, Operation},
    wan::WanStatus,
};
use curia_query::{AgentQuery, NodeHealth, RecordQuery};
use curia_runtime::pacing::wait_for_slice;
use curia_state::records::catalog::{CONSUL_VERSION, SERF_HEALTH};
use curia_syntax::filter::Filter;
use futures_lite::stream;
use serde::Serialize;
use wire::{ClusterStatus, Member, NodeId, PeerSet, QueryBody, ReadMode};

use crate::raft::RAFT_PROTOCOL;

/// Serf's numbers for the status of a member.
const ALIVE: u8 = 1;
const LEFT: u8 = 3;
const FAILED: u8 = 4;

/// How long the list waits for the leader to name the read replicas. It must also work during an outage.
const LEADER_TIMEOUT: Duration = Duration::from_millis(250);
/// How often to check whether the scan for client agents has caught up with the catalog.
const SCAN_POLL: Duration = Duration::from_millis(10);

/// Client agents that are rendered between two yields.
const SLICE_ROWS: usize = 256;

/// An agent as Consul's gossip would show it.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct MemberRow {
    name: String,
    addr: String,
    port: u16,
    tags: BTreeMap<&'static str, String>,
    status: u8,
    protocol_min: u8,
    protocol_max: u8,
    protocol_cur: u8,
    delegate_min: u8,
    delegate_max: u8,
    delegate_cur: u8,
}

impl MemberRow {
    fn new(info: &ServerInfo, id: &str, name: &str, address: &str, status: u8) -> Self {
        let (ip, port) = address.rsplit_once(':').unwrap_or((address, "0"));
        let acls = match info.has_acls() {
            true => "1",
            false => "0",
        };
        // Nomad requires the colon, even without a revision.
        let build = format!("{CONSUL_VERSION}:{}", info.revision);
        let tags = [
            ("acls", acls),
            ("build", &build),
            ("curia", &info.version),
            ("dc", &info.datacenter),
            ("ft_fs", "1"),
            ("ft_si", "1"),
            ("id", id),
            ("port", port),
            ("raft_vsn", RAFT_PROTOCOL),
            ("role", "consul"),
            ("segment", ""),
            ("vsn", "2"),
            ("vsn_max", "3"),
            ("vsn_min", "2"),
        ];
        let is_own = id == info.node_id;
        let forming = match info.bootstrap {
            BootstrapMode::Alone if is_own => Some(("bootstrap", "1".to_owned())),
            BootstrapMode::Expect(servers) => Some(("expect", servers.to_string())),
            BootstrapMode::Alone | BootstrapMode::None => None,
        };
        let read_replica = (is_own && info.read_replica).then(|| ("read_replica", "1".to_owned()));
        Self {
            name: name.to_owned(),
            addr: ip.trim_matches(['[', ']']).to_owned(),
            port: port.parse().unwrap_or_default(),
            tags: tags
                .map(|(name, value)| (name, value.to_owned()))
                .into_iter()
                .chain(forming)
                .chain(read_replica)
                .collect(),
            status,
            protocol_min: 1,
            protocol_max: 5,
            protocol_cur: 2,
            delegate_min: 2,
            delegate_max: 5,
            delegate_cur: 4,
        }
    }

    fn of(info: &ServerInfo, member: &Member, status: u8) -> Self {
        let id = member.node_id.to_string();
        let mut row = Self::new(info, &id, &member.name, &member.address, status);
        if !member.voter {
            row.tags.insert("nonvoter", "1".to_owned());
        }
        row
    }

    /// A client agent. It listens on no port, and the catalog does not record its version.
    fn client(info: &ServerInfo, id: &str, name: &str, ip: &str, status: u8) -> Self {
        let mut row = Self::new(info, id, name, &format!("{ip}:0"), status);
        for tag in ["bootstrap", "curia", "expect", "port", "raft_vsn"] {
            row.tags.remove(tag);
        }
        row.tags.insert("role", "node".to_owned());
        row
    }

    /// Makes the row of one client agent that of another.
    fn fill(&mut self, id: NodeId, node: &ClientNode) -> &Self {
        self.name.clone_from(&node.name);
        node.address
            .trim_matches(['[', ']'])
            .clone_into(&mut self.addr);
        self.tags.insert("id", id.to_string());
        self.status = if node.is_alive { ALIVE } else { FAILED };
        self
    }

    fn matches(&self, filter: &Filter) -> bool {
        filter.is_empty() || serde_json::to_value(self).is_ok_and(|row| filter.matches(&row))
    }

    /// This agent, also before a cluster lists it and after its removal.
    pub(super) fn own(info: &ServerInfo, status: &ClusterStatus, peer_set: &PeerSet) -> Self {
        if info.is_client {
            let (ip, _) = super::membership::split(&info.server_address);
            return Self::client(info, &info.node_id, &info.node_name, ip, ALIVE);
        }
        let is_own = |member: &&Member| member.node_id.to_string() == info.node_id;
        let mut departed = peer_set.departed.iter().map(|departed| &departed.member);
        let mut row = match (status.members.iter().rfind(is_own), departed.rfind(is_own)) {
            (Some(member), _) => Self::of(info, member, ALIVE),
            (None, Some(member)) => Self::of(info, member, LEFT),
            (None, None) => Self::new(info, &info.node_id, "", &info.server_address, ALIVE),
        };
        row.name.clone_from(&info.node_name);
        row
    }
}

/// One row per node: the members, the servers that have left, and the clients. A member's health is that in the
/// catalog, unless this server's own contact overrides it. With `wan`, the servers of all datacenters.
///
/// Also returns whether ACLs have hidden any.
pub(super) async fn list(
    context: &Context,
    wan: bool,
    filter: Filter,
    principal: Principal,
) -> (JsonStream, bool) {
    let info = &context.info;
    if !wan {
        await_pending_scan(&context.gateway).await;
    }
    let contacts = context.gateway.contacts();
    let (status, peer_set) = (context.gateway.status(), context.gateway.peer_set());
    let healths = healths(context, &status).await;
    let read_replicas = read_replicas(context, &status).await;
    let mut rows = Vec::new();
    for (at, member) in status.members.iter().enumerate() {
        let mut later = status.members[at + 1..].iter();
        if later.any(|other| other.is_same_node(member)) {
            continue;
        }
        let mut row = MemberRow::of(info, member, ALIVE);
        if let Some(Some(health)) = healths.get(at) {
            row.name.clone_from(&health.node);
            row.status = if health.failed { FAILED } else { ALIVE };
        }
        if let Some(is_alive) = contacts.is_alive.get(&member.raft_id) {
            row.status = if *is_alive { ALIVE } else { FAILED };
        }
        if read_replicas.contains(&member.raft_id.0) {
            row.tags.insert("read_replica", "1".to_owned());
        }
        rows.push(row);
    }
    for (at, departed) in peer_set.departed.iter().enumerate() {
        let later = peer_set.departed[at + 1..].iter().map(|it| &it.member);
        let mut later = later.chain(&status.members);
        if !departed.pruned && !later.any(|other| other.is_same_node(&departed.member)) {
            rows.push(MemberRow::of(info, &departed.member, LEFT));
        }
    }
    if rows.is_empty() {
        rows.push(MemberRow::own(info, &status, &peer_set));
        let discovered = contacts.discovered.iter();
        rows.extend(discovered.map(|server| MemberRow::of(info, server, ALIVE)));
    }
    let mut clients = context.gateway.client_nodes();
    if wan {
        widen_to_wan(context, &mut rows);
        clients = Arc::default();
    }
    let sees_all = principal.may_read_all(Resource::Node);
    let sees =
        move |name: &str| sees_all || principal.may(Resource::Node, name.as_bytes(), Access::Read);
    let template = MemberRow::client(info, "", "", "", ALIVE);
    // The filter has no say in this, or it would tell the fields of hidden rows.
    let mut is_filtered = rows.iter().any(|row| !sees(&row.name));
    for (at, (_, node)) in clients.iter().enumerate() {
        if is_filtered || sees_all {
            break;
        }
        if at % SLICE_ROWS == SLICE_ROWS - 1 {
            wait_for_slice().await;
        }
        is_filtered = !sees(&node.name);
    }
    let mut text = MemberText {
        filter,
        out: b"[".to_vec(),
        has_rows: false,
    };
    rows.iter()
        .filter(|row| sees(&row.name))
        .for_each(|row| text.push(row));
    // The list of a fleet is long, so its clients are rendered in slices as they are sent.
    let slices = stream::unfold(Some((text, template, sees, None)), move |state| {
        let clients = Arc::clone(&clients);
        async move {
            let (mut text, mut row, sees, mut last) = state?;
            if last.is_some() {
                wait_for_slice().await;
            }
            for (id, node) in clients.after(last).take(SLICE_ROWS) {
                last = Some(id);
                if sees(&node.name) {
                    text.push(row.fill(id, node));
                }
            }
            let goes_on = clients.after(last).next().is_some();
            text.out.extend((!goes_on).then_some(b']'));
            let piece = Bytes::from(mem::take(&mut text.out));
            Some((Ok(piece), goes_on.then_some((text, row, sees, last))))
        }
    });
    (JsonStream::made(slices), is_filtered)
}

/// The unsent text of the list.
struct MemberText {
    filter: Filter,
    out: Vec<u8>,
    has_rows: bool,
}

impl MemberText {
    fn push(&mut self, row: &MemberRow) {
        if row.matches(&self.filter) {
            self.out
                .extend(mem::replace(&mut self.has_rows, true).then_some(b','));
            serde_json::to_writer(&mut self.out, row).expect("strings and numbers into memory");
        }
    }
}

/// Waits for one scan if the catalog's nodes have just changed, so that a client is listed when its join returns.
pub(super) async fn await_pending_scan(gateway: &DynGateway) {
    let scanned = gateway.client_nodes();
    while gateway.contacts().is_scan_pending && Arc::ptr_eq(&scanned, &gateway.client_nodes()) {
        curia_runtime::timer::sleep(SCAN_POLL).await;
    }
}

/// Gives this datacenter's servers their WAN names and addresses, and adds those of other datacenters.
fn widen_to_wan(context: &Context, rows: &mut Vec<MemberRow>) {
    rows.retain(|row| row.tags["role"] == "consul");
    for row in rows.iter_mut() {
        row.name = format!("{}.{}", row.name, context.info.datacenter);
    }
    let Some(wan) = context.wan.get() else { return };
    let pool = wan.state.pool();
    let members = pool.members().map(|it| (&it.server, it.status));
    for (server, status) in members.chain([(&wan.state.own, WanStatus::Alive)]) {
        let name = server.name.to_string();
        if server.name.datacenter == context.info.datacenter {
            let row = rows.iter_mut().find(|row| row.name == name);
            row.into_iter()
                .for_each(|row| row.addr = server.address.ip().to_string());
            continue;
        }
        let status = match status {
            WanStatus::Alive => ALIVE,
            WanStatus::Failed => FAILED,
            WanStatus::Left => LEFT,
            WanStatus::Pruned => continue,
        };
        let mut info = ServerInfo {
            datacenter: server.name.datacenter.clone(),
            version: server.version.clone(),
            ..ServerInfo::default()
        };
        info.acl.enabled = server.acls;
        rows.push(MemberRow::new(
            &info,
            &server.id,
            &name,
            &server.address.to_string(),
            status,
        ));
    }
}

/// The raft ids of the read replicas. The peer set does not tell them from other non-voters; the leader does.
async fn read_replicas(context: &Context, status: &ClusterStatus) -> Vec<u64> {
    if status.leader.is_empty() || status.members.iter().all(|member| member.voter) {
        return Vec::new();
    }
    let state = async {
        let server = context.gateway.server().ok()?;
        let json = server.operate(Operation::State).await.ok()?;
        serde_json::from_slice::<ClusterState>(&json).ok()
    };
    let state = curia_runtime::timer::timeout(LEADER_TIMEOUT, state).await;
    let servers = state.flatten().unwrap_or_default().servers;
    let replicas = servers.iter().filter(|server| server.read_replica);
    replicas.map(|server| server.raft_id).collect()
}

/// Each member's health in this server's copy of the catalog, in the order of the members.
async fn healths(context: &Context, status: &ClusterStatus) -> Vec<Option<NodeHealth>> {
    if status.members.is_empty() {
        return Vec::new();
    }
    let members = status.members.iter();
    let question = RecordQuery::Agent(AgentQuery::Health {
        nodes: members.map(|member| member.node_id.0).collect(),
        check: SERF_HEALTH.to_owned(),
    });
    let freshness = Freshness {
        mode: ReadMode::Stale,
        max_stale_ms: None,
    };
    let body = QueryBody::Record(question.encode());
    match reads::fresh(&context.gateway, freshness, body).await {
        Ok(Answer {
            body: AnswerBody::Document(text),
            ..
        }) => match text.whole().await {
            Ok(json) => serde_json::from_slice(&json).unwrap_or_default(),
            Err(_) => Vec::new(),
        },
        // Without a readable state, no member is known to have failed.
        _ => Vec::new(),
    }
}
