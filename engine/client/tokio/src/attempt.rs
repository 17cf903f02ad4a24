//! One attempt to connect: the socket, the upgrade at an agent, and the Hellos.
//!
//! It has no effect on a connection, so several can run at once. Invariant: a cluster that requires TLS from the start is
//! not sent the token in clear text.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use curia_client_core::{ClientTls, clusters::Answer, error::Lost};
use curia_wire::{Hello, limits};
use tokio::{select, time::timeout};

use crate::{
    Error,
    agent::Agent,
    connection::{Connection, Settings},
    http::Response,
    socket::Socket,
    targets::Target,
};

pub(crate) struct Attempt {
    pub(crate) settings: Arc<Settings>,
    /// The client's Hello.
    pub(crate) hello: Hello,
    pub(crate) target: Target,
    pub(crate) limit: Duration,
    /// Whether to ask an agent for the leader, which its Hello does not name.
    pub(crate) asks_for_leader: bool,
}

/// A socket that is ready for requests.
pub(crate) struct Greeted {
    pub(crate) target: Target,
    pub(crate) socket: Socket,
    pub(crate) hello: Hello,
    /// False if the other end is known to have no leader.
    pub(crate) has_leader: bool,
    /// How long connecting took, which bounds the network's delay.
    pub(crate) handshake: Duration,
}

/// Why an attempt has failed.
pub(crate) enum Failed {
    /// It has reached this time limit.
    Late(Duration),
    /// The agent will not serve this client as it is configured.
    Refusal(String),
    /// The agent does not serve now. A server still says which cluster it is in.
    Unready(String, Option<Answer>),
    Lost(Lost),
}

impl From<Lost> for Failed {
    fn from(lost: Lost) -> Self {
        Self::Lost(lost)
    }
}

impl Attempt {
    pub(crate) async fn run(self) -> (Target, Result<Greeted, Failed>) {
        let greeted = timeout(self.limit, self.greet()).await;
        let tls = match self.target {
            Target::Server(_) => &self.settings.tls,
            Target::Agent(position, _) => &self.settings.targets.agents[position].tls,
        };
        if let Some(fault) = tls.as_ref().and_then(ClientTls::fault) {
            let text = format!("{fault}; the client keeps the TLS files that it read before");
            self.settings.warnings.once(&text);
        }
        let result = greeted.unwrap_or(Err(Failed::Late(self.limit)));
        (self.target, result)
    }

    async fn greet(&self) -> Result<Greeted, Failed> {
        let began = Instant::now();
        let mut socket = match self.target {
            Target::Server(address) => self.dial(address).await?,
            Target::Agent(position, address) => {
                let agent = &self.settings.targets.agents[position];
                self.upgrade(agent, address).await?
            }
        };
        let own = Connection::for_one_socket(&self.settings, &self.hello);
        let hello = socket.greet(&own).await?;
        let has_leader = if !self.target.is_agent() {
            !hello.leader.is_empty()
        } else if hello.protocol != limits::PROTOCOL_VERSION || hello.shards == 0 {
            return Err(Lost::Refused("its Hello cannot be used".into()).into());
        } else {
            !self.asks_for_leader || names_leader(&mut socket, &own).await?
        };
        Ok(Greeted {
            target: self.target,
            socket,
            hello,
            has_leader,
            handshake: began.elapsed(),
        })
    }

    async fn dial(&self, address: SocketAddr) -> Result<Socket, Lost> {
        let settings = &self.settings;
        let bind = settings.options.bind;
        // The token is part of the Hello, so a server that requires TLS would refuse it too late.
        if !settings.health.has_begun() && settings.tls.is_none() && !self.hello.token.is_none() {
            let mut socket = Socket::tcp(address, bind, None).await?;
            socket.greet(&Connection::anonymous(settings)).await?;
        }
        Socket::tcp(address, bind, settings.tls.as_ref()).await
    }

    async fn upgrade(&self, agent: &Agent, address: Option<SocketAddr>) -> Result<Socket, Failed> {
        let mut socket = agent.connect(address, self.settings.options.bind).await?;
        let Response {
            status,
            body,
            affiliation,
        } = agent.upgrade(&mut socket).await?;
        match status {
            101 => Ok(socket),
            404 | 501 => Err(Failed::Refusal(format!(
                "it lacks the native protocol (status {status}): give the address of an agent of curia 0.10 or later"
            ))),
            408 | 429 | 500.. => {
                let cluster = affiliation.map(|affiliation| Answer::new(affiliation, false));
                Err(Failed::Unready(body, cluster))
            }
            _ => Err(Failed::Refusal(format!(
                "the upgrade to the native protocol got status {status}: {body}"
            ))),
        }
    }
}

/// Whether an agent knows a leader. One that refuses to tell counts as knowing one.
async fn names_leader(socket: &mut Socket, connection: &Connection) -> Result<bool, Lost> {
    connection.state().session.open();
    select! {
        status = connection.probe() => Ok(match status {
            Ok(status) => !status.leader.is_empty(),
            Err(error) => matches!(error, Error::Refused(_)),
        }),
        drained = socket.transfer(connection) => Err(drained.err().unwrap_or(Lost::Elsewhere)),
    }
}
