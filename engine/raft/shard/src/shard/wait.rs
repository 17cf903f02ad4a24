//! Names the wait without a time limit that keeps an open shard out of elections.

use curia_membership::{recovery::may_campaign, status::Wait};

use super::Shard;

impl Shard {
    /// What this server waits for before it campaigns, for the status.
    pub fn wait(&self) -> Option<Wait> {
        let replica = &self.replica;
        if replica.may_have_forgotten() {
            let names = self.unheard_voters().map(|voter| voter.name.as_str());
            return Some(Wait::on_copy(&Vec::from_iter(names)));
        }
        let peers = replica.peer_set();
        if !peers.is_recovering() || replica.leader().is_some() {
            return None;
        }
        let (index, term) = replica.last_entry();
        let last = (term.0, index.0);
        let why = may_campaign(peers, replica.id(), last, &self.membership.roster).err()?;
        Some(Wait::in_recovery(&why.to_string()))
    }
}
