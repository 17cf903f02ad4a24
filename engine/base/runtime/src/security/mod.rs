//! Applies TLS and the cluster key to the connections of one executor.
//!
//! | file | purpose |
//! |---|---|
//! | `failures` | throttles the log lines about refused connections |
//! | `order` | decides which callers of a port begin their handshakes, and which are closed |
//! | `callers` | lets accepted connections wait by those rules |
//! | `handshake` | runs TLS handshakes, those of incoming connections on a worker thread |
//! | `challenge` | the frames that prove the cluster key |
//! | `outgoing` | dials a server port, up to the exchange of Hello frames |
//! | `incoming` | the same for a connection that a port has accepted |
//! | `admitted` | closes the open connections of a withdrawn CA or key |
//!
//! Invariant: no Hello is acted on before its sender has shown the credentials that the settings require.

mod admitted;
mod callers;
mod challenge;
mod failures;
mod handshake;
mod incoming;
pub mod order;
mod outgoing;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use crate::timer::sleep;
pub(crate) use admitted::Admitted;
use admitted::{OpenList, close_withdrawn};
use callers::Callers;
pub use callers::Place;
pub use curia_tls::{Claim, auto_encrypt};
use curia_tls::{
    Endpoint, Policy, Port, Proof, Settings, Withdrawal,
    cluster_key::ClusterKey,
    expiry::{Validity, validities},
    pem::Identity,
};
use futures_lite::FutureExt;
pub use incoming::Caller;
pub use outgoing::Answered;

use crate::{clock::unix_time, dial::DialError, notify::Signal, stream::Stream, task::JoinHandle};

/// Between two checks of the certificates' expiry.
const EXPIRY_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Between two warnings about it.
const EXPIRY_WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// The TLS settings and cluster keys in force on one executor.
pub struct Security {
    /// As they are configured.
    settings: RefCell<Settings>,
    /// The CA of `auto_encrypt` in PEM, and on a client agent the certificate that it has issued.
    issued: RefCell<Option<(String, Option<Identity>)>>,
    /// Whether a server has refused a connection since `issued` was set.
    was_refused: Cell<bool>,
    /// Of both together.
    policy: RefCell<Rc<Policy>>,
    /// Each port has its own, so that HTTPS clients cannot delay peers.
    https_callers: Rc<Callers>,
    rpc_callers: Rc<Callers>,
    /// See [`Self::provisional_callers`]. A connection owns its name, on whichever executor it is served.
    provisional: OpenList<String>,
    admitted: OpenList<Admitted>,
    handshakes_dialled: Cell<u64>,
    reloaded: Signal,
}

impl Security {
    /// Applies validated settings.
    pub fn new(settings: &Settings) -> Rc<Self> {
        Rc::new(Self {
            settings: RefCell::new(settings.clone()),
            issued: RefCell::default(),
            was_refused: Cell::new(false),
            policy: RefCell::new(Rc::new(Policy::new(settings.clone()))),
            https_callers: Callers::of_https(),
            rpc_callers: Callers::of_server_port(),
            provisional: OpenList::new(),
            admitted: OpenList::new(),
            handshakes_dialled: Cell::new(0),
            reloaded: Signal::default(),
        })
    }

    /// Applies reloaded settings. If they lack a former CA or cluster key, a task closes its connections, and is returned.
    pub fn configure(&self, settings: &Settings) -> Option<JoinHandle<()>> {
        if self.settings.replace(settings.clone()) == *settings {
            return None;
        }
        let before = self.policy();
        self.renew_policy();
        self.reloaded.notify();
        let withdrawal = Withdrawal::between(before.settings(), self.policy().settings())?;
        let closing = close_withdrawn(self.admitted.values(), withdrawal);
        Some(crate::spawn_local(closing).detach())
    }

    /// Lists a connection that `policy` has verified, and that `port` has accepted or else this agent has dialled.
    ///
    /// # Errors
    /// [`DialError::Closed`] if a reload has withdrawn its CA or its `key` during the handshake.
    fn admit(
        &self,
        policy: &Rc<Policy>,
        stream: &mut Stream,
        port: Option<Port>,
        key: Option<&ClusterKey>,
    ) -> Result<(), DialError> {
        let proof = match stream.session() {
            Some(session) => Proof::new(port, Some(&session.borrow()), key),
            None => Proof::new(port, None, key),
        };
        let Some(proof) = proof else {
            return Ok(());
        };
        let current = self.policy();
        if !Rc::ptr_eq(policy, &current)
            && let Some(withdrawal) = Withdrawal::between(policy.settings(), current.settings())
            && withdrawal.ends(&proof)
        {
            return Err(DialError::Closed);
        }
        let admitted = Admitted::new(proof, stream.weak_socket());
        self.admitted.add(&admitted);
        stream.keep(admitted);
        Ok(())
    }

    /// Sets the CA of `auto_encrypt`. A server admits the client agents that have its certificates, and a client
    /// agent presents `own` from now on.
    pub fn set_auto_encrypt(&self, authority: String, own: Option<Identity>) {
        self.issued.replace(Some((authority, own)));
        self.was_refused.set(false);
        self.renew_policy();
    }

    /// The certificate of that CA in PEM, once this agent knows it.
    pub fn auto_encrypt_authority(&self) -> Option<String> {
        (self.issued.borrow().as_ref()).map(|(authority, _)| authority.clone())
    }

    /// Whether a server has refused a connection since [`Self::set_auto_encrypt`].
    pub fn was_refused(&self) -> bool {
        self.was_refused.get()
    }

    fn renew_policy(&self) {
        let mut settings = self.settings.borrow().clone();
        match &*self.issued.borrow() {
            None => {}
            Some((authority, None)) => {
                (settings.rpc.authorities).extend(auto_encrypt::parse(authority))
            }
            Some((_, Some(own))) => {
                settings.rpc.identity = Some(own.clone());
                settings.https.identity.get_or_insert_with(|| own.clone());
            }
        }
        self.policy.replace(Rc::new(Policy::new(settings)));
    }

    fn policy(&self) -> Rc<Policy> {
        Rc::clone(&self.policy.borrow())
    }

    /// The TLS settings of health checks: those of the server port with `enable_agent_tls_for_checks`, or else none.
    pub fn for_checks(&self) -> Endpoint {
        let policy = self.policy();
        match policy.settings().for_checks {
            true => policy.settings().rpc.clone(),
            false => Endpoint::default(),
        }
    }

    /// The validity of the agent's certificates, and of their CAs.
    pub fn validities(&self) -> Vec<Validity> {
        validities(self.policy().settings())
    }

    /// The seconds until the first of the agent's certificates expires, and the first of their CAs, and how many of
    /// both are due.
    pub fn gauges(&self) -> Vec<(String, f64)> {
        let validities = self.validities();
        let gauge = |(name, is_authority): (&str, bool)| {
            let of_kind = validities
                .iter()
                .filter(|it| it.is_authority == is_authority);
            let not_after_s = of_kind.map(|it| it.not_after_s).min()?;
            Some((name.to_owned(), (not_after_s - now_s()) as f64))
        };
        let names = [
            ("consul.agent.tls.cert.expiry", false),
            ("curia.tls.ca.expiry", true),
        ];
        let due = validities.iter().filter(|it| it.is_due(now_s())).count();
        let due =
            (!validities.is_empty()).then(|| ("curia.tls.certificates_due".to_owned(), due as f64));
        names.into_iter().filter_map(gauge).chain(due).collect()
    }

    /// Warns of certificates that have expired or soon will, for as long as the agent runs.
    pub async fn warn_of_expiry(self: Rc<Self>) {
        loop {
            let validities = validities(&self.settings.borrow());
            let mut pause = EXPIRY_CHECK_INTERVAL;
            for warning in validities.iter().filter_map(|it| it.warning(now_s())) {
                log::warn!(target: "agent.tls", "{warning}");
                pause = EXPIRY_WARNING_INTERVAL;
            }
            match validities.is_empty() {
                true => self.reloaded.notified().await,
                false => sleep(pause).or(self.reloaded.notified()).await,
            }
        }
    }
}

fn now_s() -> i64 {
    unix_time().as_secs() as i64
}
