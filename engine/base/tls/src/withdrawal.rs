//! Decides which open connections a reload ends: those that rest on a CA or a cluster key which it has removed.
//!
//! A certificate is verified again for the time of its handshake. One that has only expired since keeps its connection,
//! as it would without a reload.

use rustls::pki_types::UnixTime;

use crate::{
    chain::{Authorities, Usage},
    cluster_key::ClusterKey,
    der, derived,
    pem::Certificate,
    policy::Port,
    session::Session,
    settings::{Endpoint, Settings},
};

/// The credentials on which an open connection rests.
#[derive(Debug)]
pub struct Proof {
    /// The port that has accepted the connection; `None` if this agent has dialled.
    port: Option<Port>,
    /// The remote side's certificate and its intermediates.
    chain: Vec<Certificate>,
    /// The key of the challenge.
    key: Option<ClusterKey>,
    verified_at: UnixTime,
}

impl Proof {
    /// That of a connection which was just made, or `None` if its remote side has shown nothing.
    pub fn new(
        port: Option<Port>,
        session: Option<&Session>,
        key: Option<&ClusterKey>,
    ) -> Option<Self> {
        let chain = session.map(Session::remote_chain).unwrap_or_default();
        (!chain.is_empty() || key.is_some()).then(|| Self {
            port,
            chain: chain.to_vec(),
            key: key.cloned(),
            verified_at: UnixTime::now(),
        })
    }
}

/// What an agent has trusted, and no longer does.
#[derive(Debug)]
pub struct Withdrawal {
    /// The remaining CAs of each port that has lost one.
    https: Option<Authorities>,
    rpc: Option<Authorities>,
    keys: Vec<ClusterKey>,
    /// The public keys of their client keys.
    client_keys: Vec<Vec<u8>>,
}

impl Withdrawal {
    /// `None` if `now` trusts all that `before` did.
    pub fn between(before: &Settings, now: &Settings) -> Option<Self> {
        let remaining = |before: &Endpoint, now: &Endpoint| {
            let is_kept = |authority| now.authorities.contains(authority);
            (!before.authorities.iter().all(is_kept)).then(|| Authorities::new(&now.authorities))
        };
        let https = remaining(&before.https, &now.https);
        let rpc = remaining(&before.rpc, &now.rpc);
        // A client agent that changes to a client key names no cluster key any more, but still has the CAs.
        let is_removed =
            |key: &&ClusterKey| now.key.is_some() && now.cluster_keys().all(|kept| kept != *key);
        let keys: Vec<_> = before.cluster_keys().filter(is_removed).cloned().collect();
        (https.is_some() || rpc.is_some() || !keys.is_empty()).then(|| Self {
            https,
            rpc,
            client_keys: keys.iter().map(derived::client_public_key).collect(),
            keys,
        })
    }

    /// Whether the connection with this proof must end. That may take the verification of a chain.
    pub fn ends(&self, proof: &Proof) -> bool {
        if (proof.key.as_ref()).is_some_and(|key| self.keys.contains(key)) {
            return true;
        }
        let Some((leaf, intermediates)) = proof.chain.split_first() else {
            return false;
        };
        let is_client_key = |shown: &[u8]| self.client_keys.iter().any(|key| key == shown);
        let (remaining, usage) = match proof.port {
            Some(Port::Rpc) if der::public_key_info(leaf).is_some_and(is_client_key) => {
                return true;
            }
            Some(Port::Rpc) => (&self.rpc, Usage::Client),
            Some(Port::Https) => (&self.https, Usage::Client),
            None => (&self.rpc, Usage::Server),
        };
        remaining.as_ref().is_some_and(|authorities| {
            let verified = authorities.verify(leaf, intermediates, usage, proof.verified_at);
            verified.is_err()
        })
    }
}
