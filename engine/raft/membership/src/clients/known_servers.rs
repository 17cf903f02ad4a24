//! A client agent's record of its cluster, and the rules for the servers that it may attach to.
//!
//! An address does not identify a cluster: a wiped server with `-bootstrap` answers at its old address as a new,
//! empty one. So a client attaches only to the cluster that it knows, and takes another only on evidence that it
//! replaces that one. Time is no such evidence, and neither are addresses alone: the cluster there may be empty.
//! A recovery or a restore may be a mistake at one server, so it is evidence only once the client's own cluster is gone.
//!
//! ```text
//! known-servers    10.0.0.1:8300          the peer set, one address per line
//!                  cluster UUID EPOCH     the client's cluster; the recovery epoch is hexadecimal
//!                  former UUID EPOCH      a cluster that it has left, oldest first
//! ```
//!
//! Other lines are ignored. A file of release 0.2 has only the addresses.

use core::{net::SocketAddr, time::Duration};

use wire::{
    Member, PeerSet,
    incarnation::{Incarnation, LEADERLESS_HOLD, Witness},
};

use crate::{Details, Greeting};

/// The name of the file in the data directory.
pub const KNOWN_SERVERS_FILE: &str = "known-servers";
/// Clusters that a client remembers having left.
const FORMER_CLUSTERS_MAX: usize = 16;

impl Greeting {
    /// The cluster of its sender.
    pub(crate) fn incarnation(&self) -> Incarnation {
        Incarnation {
            cluster: self.hello.cluster_id,
            epoch: system_set(self).epoch,
        }
    }
}

fn system_set(greeting: &Greeting) -> PeerSet {
    let sets = greeting.details.iter().flat_map(Details::peer_sets);
    sets.flatten().next().unwrap_or_default()
}

/// What a server has told a client that dialled it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerAnswer {
    /// The address that was dialled.
    pub address: SocketAddr,
    /// The address that the server advertises.
    pub advertised: SocketAddr,
    /// Its cluster.
    pub incarnation: Incarnation,
    /// The addresses of its peer set.
    pub members: Vec<SocketAddr>,
    /// Those of them that vote.
    pub voters: Vec<SocketAddr>,
    /// Whether it knows a leader.
    pub has_leader: bool,
    /// Whether it has refused the link.
    pub is_refusing: bool,
    /// The clusters that it has seen beside its own, while that worked.
    pub second_clusters: Vec<Incarnation>,
    /// The addresses of the servers that its cluster has removed last.
    pub departed: Vec<SocketAddr>,
    /// Whether its catalog has the client's node from a snapshot restore.
    pub has_restored_node: bool,
    /// Whether its cluster has completed any restore.
    pub is_restored: bool,
}

impl ServerAnswer {
    /// Reads the greeting of the server at `address`.
    pub fn of(address: SocketAddr, greeting: &Greeting) -> Self {
        let system = system_set(greeting);
        let address_of = |member: &Member| member.address.parse().ok();
        let hello = &greeting.hello;
        let departed = system.departed.iter();
        let voters = hello.members.iter().filter(|member| member.voter);
        let details = greeting.details.as_ref();
        let second_clusters = details
            .into_iter()
            .flat_map(|details| &details.second_clusters);
        Self {
            address,
            advertised: hello.address.parse().unwrap_or(address),
            incarnation: greeting.incarnation(),
            members: hello.members.iter().filter_map(address_of).collect(),
            voters: voters.filter_map(address_of).collect(),
            has_leader: !hello.leader.is_empty(),
            is_refusing: details.is_some_and(|details| details.refusal.is_some()),
            second_clusters: second_clusters
                .filter_map(|text| Incarnation::parse(text))
                .collect(),
            departed: departed.filter_map(|it| address_of(&it.member)).collect(),
            has_restored_node: false,
            is_restored: false,
        }
    }

    fn is_from(&self, address: &SocketAddr) -> bool {
        [self.address, self.advertised].contains(address)
    }

    /// How many of `addresses` are, or were, servers of this answer's cluster.
    fn lists(&self, addresses: &[SocketAddr]) -> usize {
        let is_listed = |it: &&SocketAddr| {
            self.is_from(it) || self.members.contains(it) || self.departed.contains(it)
        };
        addresses.iter().filter(is_listed).count()
    }
}

impl Witness for ServerAnswer {
    fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    fn second_clusters(&self) -> &[Incarnation] {
        &self.second_clusters
    }

    fn shows_quorum(&self, fellows: &[&Self]) -> bool {
        let has_answered = |voter: &&SocketAddr| fellows.iter().any(|fellow| fellow.is_from(voter));
        self.has_leader || 2 * self.voters.iter().filter(has_answered).count() > self.voters.len()
    }
}

/// The server that a client takes although it does not recognise its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The position of that server's answer in the list that was given.
    pub at: usize,
    /// What the operator must be told.
    pub warning: Option<String>,
}

/// What a client remembers of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownServers {
    /// `None` before the first attachment, and from a file of release 0.2.
    own: Option<Incarnation>,
    former: Vec<Incarnation>,
    servers: Vec<SocketAddr>,
}

impl KnownServers {
    /// Reads the file.
    pub fn parse(text: &str) -> Self {
        let mut known = Self::default();
        for line in text.lines().map(str::trim) {
            match line.split_once(' ') {
                Some(("cluster", rest)) => known.own = Incarnation::parse(rest),
                Some(("former", rest)) => known.former.extend(Incarnation::parse(rest)),
                _ => known.servers.extend(line.parse::<SocketAddr>()),
            }
        }
        known
    }

    /// The content of the file.
    pub fn encode(&self) -> String {
        let line = |word, cluster: &Incarnation| format!("{word} {}\n", cluster.encode());
        let servers = self.servers.iter().map(|address| format!("{address}\n"));
        let own = self.own.iter().map(|it| line("cluster", it));
        let former = self.former.iter().map(|it| line("former", it));
        servers.chain(own).chain(former).collect()
    }

    /// The client's cluster, if it knows one.
    pub fn own(&self) -> Option<Incarnation> {
        self.own
    }

    /// The addresses of its servers.
    pub fn servers(&self) -> &[SocketAddr] {
        &self.servers
    }

    /// Whether the client has never had a cluster.
    pub fn is_empty(&self) -> bool {
        self.own.is_none() && self.servers.is_empty()
    }

    /// Whether the client may attach to this server without waiting for the other `candidates`.
    pub fn recognises(&self, answer: &ServerAnswer, candidates: &[SocketAddr]) -> bool {
        match self.own {
            Some(own) => own == answer.incarnation,
            None if self.is_empty() => {
                // The servers that a recovery has left out may still be a cluster.
                let is_left_out = |address| {
                    answer.incarnation.epoch != 0
                        && answer.departed.contains(address)
                        && !answer.members.contains(address)
                };
                answer.lists(candidates) == candidates.len() && !candidates.iter().any(is_left_out)
            }
            None => self.is_most(answer.lists(&self.servers)),
        }
    }

    /// Whether `answer` is from a later recovery of the client's cluster, which the client has never left.
    pub fn is_recovery(&self, answer: &ServerAnswer) -> bool {
        let theirs = &answer.incarnation;
        self.own.is_some_and(|own| own.is_older_than(theirs)) && !self.former.contains(theirs)
    }

    /// The server of a recovery that has replaced the client's cluster, among the `answers` of all candidates. The client
    /// has reached no leader of its own for `leaderless_for`.
    pub fn choose_recovery(
        &self,
        answers: &[ServerAnswer],
        leaderless_for: Duration,
    ) -> Option<Choice> {
        if self.is_own_running(answers) {
            return None;
        }
        let is_successor = |(_, answer): &(usize, &ServerAnswer)| {
            if answer.is_refusing || !self.is_recovery(answer) {
                return false;
            }
            self.has_most_servers(answer, answers)
                || self.may_leave_for(answer, answers, leaderless_for)
        };
        let successors = answers.iter().enumerate().filter(is_successor);
        let (at, _) = successors.min_by_key(|(_, answer)| !answer.has_leader)?;
        Some(Choice { at, warning: None })
    }

    /// Decides among `answers` after all candidates have been dialled, and none was recognised.
    pub fn choose(&self, answers: &[ServerAnswer], leaderless_for: Duration) -> Option<Choice> {
        if self.is_empty() {
            return Self::largest(answers);
        }
        if self.is_own_running(answers) {
            return None;
        }
        if let Some(recovery) = self.choose_recovery(answers, leaderless_for) {
            return Some(recovery);
        }
        let eligible = || {
            let answers = answers.iter().enumerate();
            answers
                .filter(|(_, answer)| !answer.is_refusing && !self.is_outdated(&answer.incarnation))
        };
        let take = |(at, answer): (usize, &ServerAnswer), why: &str| Choice {
            at,
            warning: Some(format!(
                "this agent moves to {} at {}, because {} does not answer and {why}",
                answer.incarnation,
                answer.address,
                self.own_name()
            )),
        };
        let has_most_servers =
            |(_, answer): &(usize, &ServerAnswer)| self.has_most_servers(answer, answers);
        // An empty cluster would tell the applications that their keys and locks do not exist.
        let has_data = |(_, answer): &(usize, &ServerAnswer)| {
            answer.is_restored || answer.has_restored_node || self.has_visited(answer)
        };
        if let Some(found) = eligible().filter(has_data).find(has_most_servers) {
            return Some(take(found, "most of its servers belong to that one now"));
        }
        // A cluster that the client has been in before has its node anyway. There, a restored node is no evidence that
        // the cluster replaces the client's.
        let is_restored = |(_, answer): &(usize, &ServerAnswer)| {
            answer.has_restored_node
                && !self.has_visited(answer)
                && self.may_leave_for(answer, answers, leaderless_for)
        };
        if let Some(found) = eligible().find(is_restored) {
            return Some(take(found, "that one has this node from a restore"));
        }
        // A client that knows only addresses cannot tell another cluster from its own at all new addresses.
        let has_moved = |(_, answer): &(usize, &ServerAnswer)| {
            self.own.is_none() && answer.lists(&self.servers) == 0
        };
        let found = eligible().find(has_moved)?;
        Some(take(found, "the identity of that cluster is not recorded"))
    }

    /// Decides among `answers` for a client that has no preference: the cluster with the most servers, unless it is down
    /// and has been recovered since it last worked.
    pub fn largest(answers: &[ServerAnswer]) -> Option<Choice> {
        let is_candidate = |(_, answer): &(usize, &ServerAnswer)| {
            let is_second =
                |other: &ServerAnswer| answer.second_clusters.contains(&other.incarnation);
            !answer.is_refusing
                || answer.incarnation.is_running(answers)
                || answers.iter().any(is_second)
        };
        let candidates = answers.iter().enumerate().rev().filter(is_candidate);
        let (at, best) = candidates.max_by_key(|(_, answer)| {
            let theirs = answer.incarnation;
            let same = answers.iter().filter(|other| other.incarnation == theirs);
            let is_newer = |other: &&ServerAnswer| theirs.is_older_than(&other.incarnation);
            let mut newer = answers.iter().filter(is_newer);
            let is_newest = newer.clone().count() == 0;
            let is_current = theirs.is_running(answers)
                || newer.all(|other| theirs.has_worked_beside(&other.incarnation, answers));
            (
                is_current,
                answer.members.len(),
                same.count(),
                is_newest,
                !answer.is_refusing,
            )
        })?;
        if best.is_refusing {
            return None;
        }
        let other = answers
            .iter()
            .find(|other| !other.is_refusing && other.incarnation != best.incarnation);
        let warning = other.map(|other| {
            format!(
                "the addresses to join belong to different clusters: this agent takes {} at {}, and not {} at {}; \
                 `curia join ADDRESS` moves it",
                best.incarnation, best.address, other.incarnation, other.address
            )
        });
        Some(Choice { at, warning })
    }

    /// Why the client does not attach to a server that it has neither recognised nor chosen.
    pub fn refusal(&self, answer: &ServerAnswer) -> String {
        let (address, theirs) = (answer.address, answer.incarnation);
        let what = if self.is_outdated(&theirs) {
            "from before an outage recovery"
        } else if self.is_recovery(answer) {
            "a recovery that this agent follows once the servers that it left out are gone"
        } else if answer.is_restored || self.has_visited(answer) {
            "which is another cluster"
        } else {
            "which is another cluster and has restored no snapshot archive"
        };
        format!(
            "{address}: it is in {theirs}, {what}, and this agent stays with {}; to move the agent there, run \
             `curia join {address}` on it, or delete {KNOWN_SERVERS_FILE} in its data directory",
            self.own_name()
        )
    }

    /// Records the peer set of the server that the client is attached to. A recovery of the client's cluster
    /// counts only once it has a leader: until then it may be given up, or repeated with other servers.
    pub fn learn(&mut self, theirs: Incarnation, servers: Vec<SocketAddr>, has_leader: bool) {
        if has_leader || !self.own.is_some_and(|own| own.is_older_than(&theirs)) {
            self.adopt(theirs, servers);
        }
    }

    /// Makes a cluster the client's own.
    pub fn adopt(&mut self, theirs: Incarnation, servers: Vec<SocketAddr>) {
        self.former.extend(self.own.replace(theirs));
        self.former.retain(|former| *former != theirs);
        let surplus = self.former.len().saturating_sub(FORMER_CLUSTERS_MAX);
        self.former.drain(..surplus);
        self.servers = servers;
    }

    fn is_own_running(&self, answers: &[ServerAnswer]) -> bool {
        self.own.is_some_and(|own| own.is_running(answers))
    }

    /// Whether the client has waited long enough for its own cluster, and that has not worked beside the one of `answer`.
    fn may_leave_for(
        &self,
        answer: &ServerAnswer,
        answers: &[ServerAnswer],
        leaderless_for: Duration,
    ) -> bool {
        match self.own {
            Some(own) => own.gives_way_to(&answer.incarnation, answers, leaderless_for),
            None => leaderless_for >= LEADERLESS_HOLD,
        }
    }

    /// Whether most of the client's servers answer as members of the cluster of `answer`.
    fn has_most_servers(&self, answer: &ServerAnswer, answers: &[ServerAnswer]) -> bool {
        let same = || {
            answers
                .iter()
                .filter(|other| other.incarnation == answer.incarnation)
        };
        let has_changed = |address: &&SocketAddr| same().any(|other| other.is_from(address));
        self.is_most(self.servers.iter().filter(has_changed).count())
    }

    fn is_most(&self, servers: usize) -> bool {
        2 * servers > self.servers.len()
    }

    fn has_visited(&self, answer: &ServerAnswer) -> bool {
        let mut visited = self.own.iter().chain(&self.former);
        visited.any(|known| known.cluster == answer.incarnation.cluster)
    }

    fn is_outdated(&self, theirs: &Incarnation) -> bool {
        let mut visited = self.own.iter().chain(&self.former);
        visited.any(|it| theirs.is_older_than(it))
    }

    fn own_name(&self) -> String {
        let unnamed = || format!("the cluster in {KNOWN_SERVERS_FILE}");
        self.own.map_or_else(unnamed, |own| own.to_string())
    }
}

#[cfg(test)]
mod tests {
    use wire::Uuid;

    use super::*;

    const A: Incarnation = incarnation(0xa, 0, 0);
    const A1: Incarnation = incarnation(0xa, 1, 7);
    /// Another recovery from `A`, with other servers.
    const A1_OTHER: Incarnation = incarnation(0xa, 1, 3);
    const A2: Incarnation = incarnation(0xa, 2, 1);
    const B: Incarnation = incarnation(0xb, 0, 0);
    const C: Incarnation = incarnation(0xc, 0, 0);

    const fn incarnation(cluster: u8, recoveries: u64, hash: u64) -> Incarnation {
        Incarnation {
            cluster: Uuid([cluster; 16]),
            epoch: recoveries << 32 | hash,
        }
    }

    fn addresses(hosts: &[u8]) -> Vec<SocketAddr> {
        let address = |host: &u8| SocketAddr::from(([10, 0, 0, *host], 8300));
        hosts.iter().map(address).collect()
    }

    fn answer(host: u8, incarnation: Incarnation, members: &[u8]) -> ServerAnswer {
        let address = addresses(&[host])[0];
        ServerAnswer {
            address,
            advertised: address,
            incarnation,
            members: addresses(members),
            voters: addresses(members),
            has_leader: false,
            is_refusing: false,
            second_clusters: Vec::new(),
            departed: Vec::new(),
            has_restored_node: false,
            is_restored: false,
        }
    }

    /// The answers of all servers of a cluster.
    fn all(incarnation: Incarnation, members: &[u8]) -> Vec<ServerAnswer> {
        let of = |host: &u8| answer(*host, incarnation, members);
        members.iter().map(of).collect()
    }

    /// The same after a restore of an archive that lacks the client's node.
    fn rebuilt(incarnation: Incarnation, members: &[u8]) -> Vec<ServerAnswer> {
        let mut answers = all(incarnation, members);
        for answer in &mut answers {
            answer.is_restored = true;
        }
        answers
    }

    fn restored(incarnation: Incarnation) -> Vec<ServerAnswer> {
        vec![ServerAnswer {
            has_restored_node: true,
            ..answer(9, incarnation, &[9])
        }]
    }

    /// A client that has been in these clusters in turn, each with the servers 1, 2 and 3.
    fn after(history: &[Incarnation]) -> KnownServers {
        let mut known = KnownServers::default();
        for incarnation in history {
            known.adopt(*incarnation, addresses(&[1, 2, 3]));
        }
        known
    }

    /// The cluster that a search ends with, and whether with a warning.
    fn search(known: &KnownServers, answers: &[ServerAnswer]) -> Option<(Incarnation, bool)> {
        search_after(known, answers, LEADERLESS_HOLD)
    }

    fn search_after(
        known: &KnownServers,
        answers: &[ServerAnswer],
        leaderless_for: Duration,
    ) -> Option<(Incarnation, bool)> {
        let candidates: Vec<_> = answers.iter().map(|answer| answer.address).collect();
        let is_own =
            |answer: &&ServerAnswer| !answer.is_refusing && known.recognises(answer, &candidates);
        if let Some(own) = answers.iter().find(is_own) {
            return Some((own.incarnation, false));
        }
        let choice = known.choose(answers, leaderless_for)?;
        Some((answers[choice.at].incarnation, choice.warning.is_some()))
    }

    #[test]
    fn a_client_takes_another_cluster_only_on_evidence_that_it_replaces_its_own() {
        let own = || vec![answer(3, A, &[1, 2, 3])];
        let (stays, moves) = (|it| Some((it, false)), |it| Some((it, true)));
        let mut twice = rebuilt(B, &[1]);
        twice.push(ServerAnswer {
            address: addresses(&[8])[0],
            ..twice[0].clone()
        });
        #[rustfmt::skip]
        let rows = [
            ("nobody answers", vec![A], vec![], None),
            ("own cluster", vec![A], own(), stays(A)),
            ("own cluster at new addresses", vec![A], all(A, &[7]), stays(A)),
            ("one wiped server", vec![A], all(B, &[1]), None),
            ("one wiped server after a restore", vec![A], rebuilt(B, &[1]), None),
            ("one wiped server at two addresses", vec![A], twice, None),
            ("one server that lists the others", vec![A], vec![answer(1, B, &[1, 2, 3])], None),
            ("two wiped servers, each alone", vec![A], [rebuilt(B, &[1]), rebuilt(C, &[2])].concat(), None),
            ("a large cluster elsewhere", vec![A], rebuilt(B, &[1, 7, 8, 9]), None),
            ("empty in place", vec![A], all(B, &[1, 2, 3]), None),
            ("rebuilt in place", vec![A], rebuilt(B, &[1, 2]), moves(B)),
            ("rebuilt, and own answers", vec![A], [rebuilt(B, &[1, 2]), own()].concat(), stays(A)),
            ("restored elsewhere", vec![A], restored(B), moves(B)),
            ("restored, and own answers", vec![A], [restored(B), own()].concat(), stays(A)),
            ("a former cluster with the node", vec![A, B], restored(A), None),
            ("a former cluster back in place", vec![A, B], all(A, &[1, 2, 3]), moves(A)),
            ("recovered", vec![A], all(A1, &[1]), stays(A1)),
            ("recovered twice", vec![A], all(A2, &[1]), stays(A2)),
            ("left out of a recovery", vec![A1], all(A, &[1, 2, 3]), None),
            ("left out, with the node", vec![A1], restored(A), None),
            ("left out of a former cluster", vec![A1, B], all(A, &[1, 2, 3]), None),
            ("a rival recovery", vec![A1], all(A1_OTHER, &[2]), None),
            ("a rival recovery of most", vec![A1], all(A1_OTHER, &[2, 3]), moves(A1_OTHER)),
            ("a recovery that was left by a join", vec![A1, A], all(A1, &[1]), None),
        ];
        for (case, history, answers, wanted) in rows {
            assert_eq!(search(&after(&history), &answers), wanted, "{case}");
        }
    }

    /// Servers of `A` that run, and refuse links.
    fn refusing(hosts: &[u8], second_clusters: &[Incarnation]) -> Vec<ServerAnswer> {
        let of = |host: &u8| ServerAnswer {
            is_refusing: true,
            second_clusters: second_clusters.to_vec(),
            ..answer(*host, A, &[1, 2, 3])
        };
        hosts.iter().map(of).collect()
    }

    #[test]
    fn a_client_follows_a_recovery_only_when_its_own_cluster_is_gone() {
        let early = LEADERLESS_HOLD - Duration::from_millis(1);
        let late = LEADERLESS_HOLD;
        let mut led = refusing(&[2], &[]);
        led[0].has_leader = true;
        let mut with_non_voter = refusing(&[2, 4], &[]);
        for answer in &mut with_non_voter {
            answer.members = addresses(&[1, 2, 3, 4]);
        }
        #[rustfmt::skip]
        let rows = [
            ("a restart", all(A1, &[1]), vec![], early, None),
            ("no other answers", all(A1, &[1]), vec![], late, Some(A1)),
            ("most are recovered", all(A1, &[1, 2]), refusing(&[3], &[A1]), early, Some(A1)),
            ("one is left behind", all(A1, &[1]), refusing(&[2], &[]), late, Some(A1)),
            ("a non-voter too", all(A1, &[1]), with_non_voter, late, Some(A1)),
            ("a majority runs", all(A1, &[1]), refusing(&[2, 3], &[]), late, None),
            ("one knows a leader", all(A1, &[1]), led, late, None),
            ("a known mistake", all(A1, &[1]), refusing(&[2], &[A1]), late, None),
            ("another known mistake", all(A1, &[1]), refusing(&[2], &[A1_OTHER]), late, Some(A1)),
            ("a restore beside a majority", restored(B), refusing(&[2, 3], &[]), late, None),
            ("a restore by mistake", restored(B), refusing(&[2], &[B]), late, None),
            ("a restore during a restart", restored(B), vec![], early, None),
            ("a restore", restored(B), refusing(&[2], &[]), late, Some(B)),
        ];
        for (case, newer, own, leaderless_for, wanted) in rows {
            let found = search_after(&after(&[A]), &[newer, own].concat(), leaderless_for);
            assert_eq!(found.map(|(cluster, _)| cluster), wanted, "{case}");
        }
    }

    #[test]
    fn a_new_client_prefers_a_running_cluster_to_its_recovery() {
        let recovered = ServerAnswer {
            departed: addresses(&[2, 3, 4]),
            has_leader: true,
            ..answer(1, A1, &[1])
        };
        let replaced = vec![answer(2, A, &[2, 3]), answer(3, A, &[2, 3])];
        let electing = ServerAnswer {
            second_clusters: vec![A1],
            ..answer(2, A, &[2, 3])
        };
        for (own, wanted) in [
            (replaced, Some(A)),
            (vec![electing], Some(A)),
            (refusing(&[2], &[A1]), None),
            (refusing(&[2, 3], &[]), None),
            (refusing(&[2], &[]), Some(A1)),
        ] {
            let answers = [vec![recovered.clone()], own].concat();
            let found = search(&KnownServers::default(), &answers);
            assert_eq!(found.map(|(cluster, _)| cluster), wanted, "{answers:?}");
        }
    }

    #[test]
    fn half_of_the_servers_are_not_most() {
        let mut known = KnownServers::default();
        known.adopt(A, addresses(&[1, 2]));
        assert_eq!(search(&known, &rebuilt(B, &[1])), None);
        known.adopt(A, addresses(&[1]));
        assert_eq!(search(&known, &rebuilt(B, &[1])), Some((B, true)));
    }

    #[test]
    fn a_file_of_release_0_2_identifies_the_cluster_by_its_addresses() {
        let known = KnownServers::parse("10.0.0.1:8300\n10.0.0.2:8300\n10.0.0.3:8300\n");
        assert_eq!(known.servers(), addresses(&[1, 2, 3]));
        let shrunk = ServerAnswer {
            departed: addresses(&[2, 3]),
            ..answer(1, A, &[1])
        };
        for (answers, wanted) in [
            (vec![answer(2, A, &[1, 2, 3])], Some((A, false))),
            (vec![answer(4, A, &[2, 3, 4])], Some((A, false))),
            (vec![shrunk], Some((A, false))),
            (all(B, &[1]), None),
            (restored(B), Some((B, true))),
            (all(A, &[7, 8, 9]), Some((A, true))),
        ] {
            assert_eq!(search(&known, &answers), wanted, "{answers:?}");
        }
    }

    #[test]
    fn a_new_client_takes_the_largest_cluster_and_names_any_other() {
        let own = || vec![answer(2, A, &[1, 2, 3])];
        for (answers, wanted) in [
            (all(B, &[1]), (B, false)),
            ([all(B, &[7]), own()].concat(), (A, true)),
            ([all(B, &[1]), own()].concat(), (A, false)),
            ([own(), all(A1, &[7])].concat(), (A1, true)),
            ([all(B, &[7]), all(C, &[8])].concat(), (B, true)),
        ] {
            let found = search(&KnownServers::default(), &answers);
            assert_eq!(found, Some(wanted), "{answers:?}");
        }
    }

    #[test]
    fn a_recovery_is_remembered_once_it_has_a_leader() {
        let mut known = after(&[A]);
        known.learn(A1, addresses(&[1]), false);
        assert_eq!(known, after(&[A]));
        known.learn(A1, addresses(&[1]), true);
        assert_eq!(known.own(), Some(A1));
        let refusal = known.refusal(&answer(2, A, &[1, 2, 3]));
        for part in ["before an outage", "curia join 10.0.0.2", "known-servers"] {
            assert!(refusal.contains(part), "{refusal}");
        }
    }

    #[test]
    fn the_file_keeps_everything() {
        let known = after(&[B, A1]);
        let text = known.encode();
        assert_eq!(
            text,
            "10.0.0.1:8300\n10.0.0.2:8300\n10.0.0.3:8300\n\
             cluster 0a0a0a0a-0a0a-0a0a-0a0a-0a0a0a0a0a0a 100000007\n\
             former 0b0b0b0b-0b0b-0b0b-0b0b-0b0b0b0b0b0b 0\n"
        );
        assert_eq!(KnownServers::parse(&text), known);
        let edited = format!("later field\n{}", text.replace('\n', "\r\n"));
        assert_eq!(KnownServers::parse(&edited), known);
    }

    #[test]
    fn the_oldest_former_clusters_are_forgotten() {
        let history: Vec<_> = (0..20).map(|cluster| incarnation(cluster, 0, 0)).collect();
        let former = after(&history).former;
        assert_eq!(former, history[19 - FORMER_CLUSTERS_MAX..19]);
    }
}
