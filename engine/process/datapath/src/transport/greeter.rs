//! Exchanges greetings with other servers, and admits them by the process's one [`Directory`].

use std::{
    io,
    net::{IpAddr, SocketAddr, UdpSocket},
    rc::Rc,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use curia_gateway::auth::{ReplicatedMode, TokenLookups};
use curia_membership::{Admission, Directory, Greeting, NewerCluster};
use curia_runtime::{
    clock::boottime_ns,
    dial::{DIAL_TIMEOUT, DialError},
    security::Security,
    stream::Stream,
    timer,
};
use wire::{FrameDecoder, Hello, Role, texts::SERVER_REMOVED};

/// How long a member's old address has to answer before its new one is accepted. The member itself waits twice
/// as long for the answer to its greeting.
const OLD_ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);

/// The directory of all executors. It is locked for greetings and changes, not for messages.
#[derive(Clone, Debug)]
pub struct SharedDirectory(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    directory: Mutex<Directory>,
    generation: AtomicU64,
    is_removed: AtomicBool,
    is_leaving: AtomicBool,
    is_outdated: AtomicBool,
    token_lookups: OnceLock<Arc<TokenLookups>>,
    acl_mode: OnceLock<Arc<ReplicatedMode>>,
}

impl SharedDirectory {
    /// Shares a directory.
    pub fn new(directory: Directory) -> Self {
        Self(Arc::new(Shared {
            generation: AtomicU64::new(directory.generation()),
            is_removed: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            is_outdated: AtomicBool::new(false),
            token_lookups: OnceLock::new(),
            acl_mode: OnceLock::new(),
            directory: Mutex::new(directory),
        }))
    }

    /// Has the server's cached tokens invalidated when it is removed, or its state turns out to be outdated. They
    /// would go on authorizing the requests that need no shard, although the cluster may have revoked them.
    pub fn invalidating(self, token_lookups: Arc<TokenLookups>) -> Self {
        self.0.token_lookups.get_or_init(|| token_lookups);
        self
    }

    /// Has greetings carry the replicated ACL mode. A server forwards requests before its own state has the mode.
    pub fn sharing(self, acl_mode: Arc<ReplicatedMode>) -> Self {
        self.0.acl_mode.get_or_init(|| acl_mode);
        self
    }

    /// Takes the replicated ACL mode from the greeting of a server of this cluster.
    fn learn_acl_mode(&self, theirs: &Greeting) {
        let record = theirs.details.as_ref().and_then(|details| details.acl_mode);
        if let (Some(mode), Some(record)) = (self.0.acl_mode.get(), record) {
            mode.learn(record, false);
        }
    }

    /// Reads or changes the directory.
    pub fn with<T>(&self, work: impl FnOnce(&mut Directory) -> T) -> T {
        let shared = &*self.0;
        let mut directory = shared
            .directory
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let result = work(&mut directory);
        shared
            .generation
            .store(directory.generation(), Ordering::Release);
        if directory.is_removed()
            && !shared.is_removed.swap(true, Ordering::AcqRel)
            && !shared.is_leaving.load(Ordering::Acquire)
        {
            self.begin_refusal(&self.removal());
        }
        let is_outdated = directory.newer_cluster().is_some();
        if shared.is_outdated.swap(is_outdated, Ordering::AcqRel) != is_outdated {
            match directory.newer_cluster() {
                Some(newer) => self.begin_refusal(&describe_outdated(newer)),
                None => {
                    log::info!(target: "agent.server", "this server's cluster has a leader, so it serves again");
                }
            }
        }
        result
    }

    /// Voids all cached tokens of this agent.
    pub(crate) fn invalidate_tokens(&self) {
        if let Some(token_lookups) = self.0.token_lookups.get() {
            token_lookups.invalidate_all();
        }
    }

    fn begin_refusal(&self, why: &str) {
        self.invalidate_tokens();
        log::warn!(target: "agent.server", "{why}");
    }

    /// The error for clients while this server serves nothing, because it is removed or its state is outdated.
    #[inline]
    pub fn refusal(&self) -> Option<String> {
        if self.is_removed() {
            return Some(self.removal());
        }
        self.outdated()
    }

    /// The error for clients while this server's state is outdated.
    #[inline]
    pub fn outdated(&self) -> Option<String> {
        if !self.is_outdated() {
            return None;
        }
        self.with(|directory| directory.newer_cluster().map(describe_outdated))
    }

    /// [`Directory::servers_of_other_clusters`] now.
    pub fn servers_of_other_clusters(&self) -> Vec<String> {
        self.with(|directory| directory.servers_of_other_clusters(boottime_ns()))
    }

    /// Whether there is a [`Directory::newer_cluster`], without the lock.
    #[inline]
    pub fn is_outdated(&self) -> bool {
        self.0.is_outdated.load(Ordering::Acquire)
    }

    /// Records whether this server has asked for its own removal.
    pub fn set_leaving(&self, is_leaving: bool) {
        self.0.is_leaving.store(is_leaving, Ordering::Release);
    }

    /// Whether this server has asked for its own removal, or is about to.
    pub fn is_leaving(&self) -> bool {
        self.0.is_leaving.load(Ordering::Acquire)
    }

    /// The error for clients once this server is removed.
    pub fn removal(&self) -> String {
        match self.is_leaving() {
            true => format!("{SERVER_REMOVED} at its own request, and is stopping"),
            false => format!(
                "{SERVER_REMOVED} and serves nothing; to add it again, stop it, move its data directory aside \
                 and start it with -retry-join"
            ),
        }
    }

    /// [`Directory::generation`], without the lock.
    pub fn generation(&self) -> u64 {
        self.0.generation.load(Ordering::Acquire)
    }

    /// [`Directory::is_removed`], without the lock.
    pub fn is_removed(&self) -> bool {
        self.0.is_removed.load(Ordering::Acquire)
    }
}

fn describe_outdated(newer: &NewerCluster) -> String {
    format!(
        "this server has met a newer cluster, and serves nothing from its old state: {}",
        newer.explanation
    )
}

/// A connection after its greetings.
pub struct Greeted {
    /// The other server's greeting.
    pub theirs: Greeting,
    /// The connection.
    pub stream: Stream,
    /// Holds what has arrived after the greeting.
    pub decoder: FrameDecoder,
}

/// Exchanges greetings with other servers for one executor.
#[derive(Clone)]
pub struct Greeter {
    /// The process's directory.
    pub directory: SharedDirectory,
    /// The address that connections are dialled from.
    pub bind: IpAddr,
    /// TLS and the cluster key.
    pub security: Rc<Security>,
    /// Makes this server's Hello, without what the directory adds.
    pub hello: Rc<dyn Fn() -> Hello>,
}

impl Greeter {
    /// This server's greeting.
    pub fn greeting(&self, role: Role) -> Greeting {
        let hello = Hello {
            role,
            ..(self.hello)()
        };
        let mut greeting = self.directory.with(|directory| directory.greeting(hello));
        if let Some(details) = &mut greeting.details {
            let mode = self.directory.0.acl_mode.get();
            details.acl_mode = mode.and_then(|mode| mode.record());
        }
        // Between servers, the flag marks the members that have a cluster.
        if role == Role::Client {
            for member in &mut greeting.hello.members {
                member.leader = member.address == greeting.hello.leader;
            }
        }
        greeting
    }

    /// Dials `address` and exchanges greetings.
    ///
    /// # Errors
    /// When no server answers there, or one side refuses the other's credentials.
    pub async fn greet(&self, address: SocketAddr, own: &Greeting) -> Result<Greeted, DialError> {
        let datacenter = (self.hello)().datacenter;
        self.greet_in(Some(&datacenter), address, own, DIAL_TIMEOUT)
            .await
    }

    /// As [`Self::greet`], for a server of `datacenter`. With `None` it may be of any, and its certificate is
    /// checked against the datacenter that it names. `patience` is the wait for each of its answers.
    ///
    /// # Errors
    /// As [`Self::greet`].
    pub async fn greet_in(
        &self,
        datacenter: Option<&str>,
        address: SocketAddr,
        own: &Greeting,
        patience: Duration,
    ) -> Result<Greeted, DialError> {
        let hello = own.frame();
        let dialled = (self.security).dial(address, Some(self.bind), datacenter, &hello, patience);
        let answered = dialled.await.map_err(|error| self.explained(error))?;
        Ok(Greeted {
            theirs: Greeting::decode(&answered.hello)?,
            stream: answered.stream,
            decoder: answered.decoder,
        })
    }

    /// Names a bind address that the machine has lost. The kernel has the same error for a lack of local ports.
    fn explained(&self, error: DialError) -> DialError {
        let kind = io::ErrorKind::AddrNotAvailable;
        let is_lost = matches!(&error, DialError::Io(cause) if cause.kind() == kind)
            && UdpSocket::bind((self.bind, 0)).is_err_and(|cause| cause.kind() == kind);
        if !is_lost {
            return error;
        }
        let text = format!("this machine lacks the address {} (bind_addr)", self.bind);
        io::Error::new(kind, text).into()
    }

    /// The greeting of the server at `address`, if one answers. This server stays anonymous: two servers that have
    /// both moved would otherwise verify each other in circles.
    pub async fn identify(&self, address: &str) -> Option<Greeting> {
        let anonymous = Greeting::anonymous();
        let greeted = self.greet(address.parse().ok()?, &anonymous).await;
        Some(greeted.ok()?.theirs)
    }

    /// Learns from another server's greeting, without asking who answers at a former address of its sender.
    pub fn learn_from(&self, theirs: &Greeting) -> Admission {
        let is_own_datacenter = theirs.hello.datacenter == (self.hello)().datacenter;
        let admission = self.directory.with(|directory| {
            if is_own_datacenter {
                directory.look_for_newer_cluster(theirs, boottime_ns());
            }
            directory.take_greeting(theirs)
        });
        if !matches!(admission, Admission::Refuse(_)) {
            self.directory.learn_acl_mode(theirs);
        }
        admission
    }

    /// Learns from another server's greeting, and decides whether that server is a peer.
    ///
    /// # Errors
    /// Why that server is not a peer.
    pub async fn admit(&self, theirs: &Greeting) -> Result<(), String> {
        let old_address = match self.learn_from(theirs) {
            Admission::Accept => return Ok(()),
            Admission::Refuse(why) => return Err(why),
            Admission::Verify(old_address) => old_address,
        };
        let found = timer::timeout(OLD_ADDRESS_TIMEOUT, self.identify(&old_address))
            .await
            .flatten();
        let verified =
            (self.directory).with(|directory| directory.verified(theirs, found.as_ref()));
        verified.map_err(|why| why.to_string())
    }
}
