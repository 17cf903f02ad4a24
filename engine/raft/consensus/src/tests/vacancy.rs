//! Tests of a follower's promise, and of its campaign after the leader was lost.

use super::*;

const MS: u64 = 1_000_000;

impl Rig {
    fn heartbeat_with(&mut self, promise_ms: u64) {
        let mut heartbeat = of_kind(MessageType::MsgHeartbeat, 1, 0, 0);
        heartbeat.reject_hint = promise_ms * MS;
        self.responses_to(2, heartbeat);
    }

    /// The milliseconds after which the follower asks for pre-votes, in the 2 s after it has lost server 2.
    fn campaigns_ms(&mut self) -> Vec<u64> {
        let lost_ns = self.now;
        self.replica.report_lost(lost_ns, ServerId(2));
        let asks = |ms: &u64| {
            self.now = lost_ns + ms * MS;
            self.replica.campaign_if_due(self.now);
            !self.drain().send.is_empty()
        };
        (0..2000).filter(asks).collect()
    }
}

#[test]
fn a_follower_asks_from_the_end_of_its_promise_for_one_election_timeout() {
    let mut rig = Rig::with_ticks(3, LEASE_TICK_NS_MAX);
    rig.heartbeat_with(120);
    let campaigns = rig.campaigns_ms();
    assert_eq!(campaigns[..3], [120, 135, 150]);
    assert_eq!(campaigns.last(), Some(&615));
    assert_eq!(rig.replica.campaign_due_ns(), None);
}

/// Server 3 has dropped the first request, because its promise has ended later.
#[test]
fn a_follower_asks_again_at_once_when_one_with_a_worse_claim_asks() {
    let mut rig = Rig::with_ticks(3, LEASE_TICK_NS_MAX);
    rig.heartbeat_with(120);
    rig.replica.report_lost(rig.now, ServerId(2));
    rig.now += 120 * MS;
    rig.replica.campaign_if_due(rig.now);
    rig.drain();

    rig.now += MS;
    let mut request = of_kind(MessageType::MsgRequestPreVote, 2, 1, 1);
    request.from = 3;
    request.to = 1;
    let envelope = RaftEnvelope {
        message: request,
        ..RaftEnvelope::default()
    };
    rig.replica.step(rig.now, ServerId(3), envelope);
    rig.replica.campaign_if_due(rig.now);
    let sent = rig.drain().send;
    let to_3 = sent.iter().filter(|outgoing| outgoing.to == ServerId(3));
    let kinds = Vec::from_iter(to_3.map(|outgoing| outgoing.envelope.message.get_msg_type()));
    assert_eq!(kinds, [MessageType::MsgRequestPreVote]);
}

/// The lease may rest on the earlier message.
#[test]
fn a_later_message_does_not_shorten_a_promise() {
    let mut rig = Rig::with_ticks(3, LEASE_TICK_NS_MAX);
    rig.heartbeat_with(450);
    rig.heartbeat_with(120);
    assert_eq!(rig.campaigns_ms()[0], 450);
}
curia_fault::pins!(a_later_message_does_not_shorten_a_promise: PromiseShortened);

#[test]
fn no_promise_exceeds_the_election_timeout() {
    let mut rig = Rig::with_ticks(3, LEASE_TICK_NS_MAX);
    rig.heartbeat_with(60_000);
    assert_eq!(rig.campaigns_ms()[0], 450);
}

#[test]
fn a_non_voter_forgets_its_leader_and_does_not_campaign() {
    let mut peers = Rig::new(3).replica.peer_set().clone();
    peers.members[0].voter = false;
    let mut rig = Rig::open(peers, LEASE_TICK_NS_MAX, &[]);
    rig.heartbeat_with(120);
    assert_eq!(rig.campaigns_ms(), [0; 0]);
    assert_eq!(rig.replica.leader(), None);
}
curia_fault::pins!(a_non_voter_forgets_its_leader_and_does_not_campaign: NonVoterCampaigns);

#[test]
fn a_follower_does_not_campaign_where_a_tick_would_not() {
    let guards: [fn(&mut Replica); 2] = [|it| it.tick(true), |it| it.set_may_campaign(false)];
    for guard in guards {
        let mut rig = Rig::with_ticks(3, LEASE_TICK_NS_MAX);
        rig.heartbeat_with(120);
        guard(&mut rig.replica);
        assert_eq!(rig.campaigns_ms(), [0; 0]);
    }
}
