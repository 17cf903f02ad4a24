//! Serves DNS over UDP and TCP on one executor.
//!
//! Datagrams that are received together and have the same question share one read of the catalog. Each still gets
//! its own order of records. A TCP connection answers its requests one after the other.

use std::{io, net::TcpListener, rc::Rc, time::Duration};

use curia_config::dns::DnsOptions;
use curia_gateway::metrics::Meter;
use curia_io::{Interest, Readiness};
use curia_runtime::{
    accept::{Acceptor, accept_clients},
    notify::Signal,
    pacing::{self, Work},
    reactor,
    shares::{self, Holding, Limit, Owner, Rank, Use},
    stream::Stream,
    timer,
};
use futures_lite::FutureExt;
use socket2::Socket;

use crate::{
    cache::SWEEP_INTERVAL,
    datagrams::{BATCH_MAX, DatagramSocket, Inbox, Peer},
    recursor::{read_message, write_message},
    request::{Request, Transport},
    resolver::{Resolver, Sources},
    route::Route,
};

/// UDP requests in progress, for all sockets. Further ones get SERVFAIL.
pub(crate) const REQUESTS_MAX: usize = 4096;
/// TCP connections, for all listeners. Further ones are closed.
pub(crate) const CONNECTIONS_MAX: usize = 256;
/// How long a TCP client may take to send a request, or to receive a response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The route of lookups in the list of the heaviest clients.
static ROUTE: &str = "DNS";

/// The UDP and TCP sockets of one address.
pub struct Listener {
    pub(crate) udp: DatagramSocket,
    pub(crate) tcp: TcpListener,
}

impl Listener {
    /// Binds the UDP port that has the address of `tcp`.
    ///
    /// # Errors
    /// When that port is taken, for example.
    pub fn beside(tcp: &TcpListener) -> io::Result<Self> {
        Ok(Self {
            udp: DatagramSocket::bind(tcp.local_addr()?)?,
            tcp: tcp.try_clone()?,
        })
    }

    /// New descriptors of the same sockets.
    ///
    /// # Errors
    /// When the process has no descriptor left.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self {
            udp: self.udp.try_clone()?,
            tcp: self.tcp.try_clone()?,
        })
    }
}

/// The DNS interface of an agent.
pub struct DnsService {
    resolver: Resolver,
    /// Has the accounts of the clients. A lookup brings no token, so a client is an address.
    meter: Meter,
    /// Each UDP request in progress holds a clone.
    requests: Rc<()>,
    /// Each TCP connection holds a clone.
    connections: Rc<()>,
}

/// UDP requests with the same question.
struct Batch {
    route: Route,
    requests: Vec<Request>,
    peers: Vec<Peer>,
}

impl Batch {
    fn takes(&self, request: &Request) -> bool {
        let first = &self.requests[0];
        self.route.is_shared(|| first.client() == request.client())
            && first.has_question_of(&request.message)
            && first.edns_version() == request.edns_version()
    }
}

impl DnsService {
    /// Serves `listeners` on the current executor, for as long as that runs.
    ///
    /// # Errors
    /// When the kernel gives no io_uring.
    pub fn start(
        listeners: Vec<Listener>,
        sources: Sources,
        options: DnsOptions,
    ) -> io::Result<Rc<Self>> {
        let service = Rc::new(Self {
            meter: sources.meter.clone(),
            resolver: Resolver::new(sources, options),
            requests: Rc::default(),
            connections: Rc::default(),
        });
        let swept = Rc::clone(&service);
        pacing::spawn(Work::Dns, async move {
            loop {
                timer::sleep(SWEEP_INTERVAL).await;
                swept.resolver.sweep();
            }
        });
        for Listener { udp, tcp } in listeners {
            let readable = Readiness::new(reactor::ring()?, Interest::Read);
            pacing::spawn(
                Work::Dns,
                Rc::clone(&service).serve_udp(Rc::new(udp), readable),
            );
            let service = Rc::clone(&service);
            let serve = move |socket| service.accept(socket);
            curia_runtime::spawn_local(accept_clients(
                Acceptor::new(tcp)?,
                serve,
                |_| false,
                |_| {},
            ))
            .detach();
        }
        Ok(service)
    }

    /// Applies reloaded settings, except the addresses.
    pub fn configure(&self, options: &DnsOptions) {
        self.resolver.configure(options);
    }

    async fn serve_udp(self: Rc<Self>, socket: Rc<DatagramSocket>, mut readable: Readiness) {
        readable.ready(socket.fd()).await;
        let mut inbox = Inbox::new();
        loop {
            let datagrams = socket.receive(&mut inbox);
            let is_drained = datagrams.len() < BATCH_MAX;
            for batch in self.batches(&socket, datagrams) {
                self.start_batch(&socket, batch);
            }
            match is_drained {
                true => readable.ready(socket.fd()).await,
                false => reactor::let_others_run().await,
            }
        }
    }

    /// Groups requests by their question, and rejects unusable ones.
    fn batches(&self, socket: &DatagramSocket, datagrams: Vec<(&[u8], Peer)>) -> Vec<Batch> {
        let mut batches: Vec<Batch> = Vec::new();
        for (message, peer) in datagrams {
            let request = match Request::parse(message, peer.ip(), Transport::Udp) {
                Ok(request) => request,
                Err(rejection) => {
                    socket.send(rejection.as_slice(), &mut [peer]);
                    continue;
                }
            };
            match batches.iter_mut().find(|batch| batch.takes(&request)) {
                Some(batch) => {
                    batch.requests.push(request);
                    batch.peers.push(peer);
                }
                None => batches.push(Batch {
                    route: self.resolver.route(&request),
                    requests: vec![request],
                    peers: vec![peer],
                }),
            }
        }
        batches
    }

    fn start_batch(self: &Rc<Self>, socket: &Rc<DatagramSocket>, mut batch: Batch) {
        let count = batch.requests.len();
        // The whole batch counts for its first client.
        let account = self.meter.account("", Some(batch.requests[0].client()));
        let in_progress = Rc::strong_count(&self.requests) - 1 + count;
        if in_progress > REQUESTS_MAX
            && !shares::make_room(Limit::DnsRequests, &account, Rank::Ordinary, count)
        {
            let responses = (self.resolver).fail(&batch.requests, "too many requests in progress");
            return socket.send(&responses, &mut batch.peers);
        }
        let counted = vec![Rc::clone(&self.requests); count];
        // Only in a crowd, so that an ordinary lookup costs nothing more.
        let holding = (in_progress > REQUESTS_MAX / 8).then(|| {
            Holding::new(
                account.clone(),
                Use::DnsRequest,
                Rank::Ordinary,
                count,
                Owner::default(),
            )
        });
        let (service, socket) = (Rc::clone(self), Rc::clone(socket));
        let answering = async move {
            let responses = service
                .resolver
                .respond(&batch.route, &batch.requests)
                .await;
            count_responses(&responses);
            socket.send(&responses, &mut batch.peers);
            drop((counted, holding));
        };
        let own = pacing::set_account(Some(account));
        pacing::spawn(Work::Dns, answering);
        pacing::set_account(own);
    }

    fn accept(self: &Rc<Self>, socket: Socket) {
        let peer = socket.peer_addr().ok().and_then(|it| it.as_socket());
        let account = self
            .meter
            .account("", peer.map(|it| it.ip().to_canonical()));
        if Rc::strong_count(&self.connections) > CONNECTIONS_MAX
            && !shares::make_room(Limit::DnsConnections, &account, Rank::Idle, 1)
        {
            return;
        }
        let (service, counted) = (Rc::clone(self), Rc::clone(&self.connections));
        let serving = async move {
            let displaced = Rc::<Signal>::default();
            let owner = Owner::new(&displaced, 0);
            let _holding = Holding::new(account, Use::DnsConnection, Rank::Idle, 0, owner);
            // Every error only ends the connection.
            let served = async { _ = service.serve_tcp(socket).await };
            served.or(displaced.notified()).await;
            drop(counted);
        };
        pacing::spawn(Work::Dns, serving);
    }

    async fn serve_tcp(&self, socket: Socket) -> io::Result<()> {
        let peer = socket.peer_addr()?.as_socket();
        let source = peer.ok_or(io::ErrorKind::InvalidInput)?.ip().to_canonical();
        pacing::set_account(Some(self.meter.account("", Some(source))));
        socket.set_tcp_nodelay(true)?;
        let mut stream = Stream::new(socket)?;
        loop {
            let message = in_time(read_message(&mut stream)).await?;
            let responses = match Request::parse(&message, source, Transport::Tcp) {
                Ok(request) => {
                    let route = self.resolver.route(&request);
                    self.resolver.respond(&route, &[request]).await
                }
                Err(Some(rejection)) => vec![rejection],
                Err(None) => return Ok(()),
            };
            count_responses(&responses);
            for response in responses {
                in_time(write_message(&mut stream, &response)).await?;
            }
            reactor::let_others_run().await;
        }
    }
}

/// Adds responses to the account of the running task.
fn count_responses(responses: &[Vec<u8>]) {
    for response in responses {
        pacing::count_request(ROUTE, false, 0);
        pacing::count_sent(response.len());
    }
}

/// Fails if `work` takes longer than [`CONNECTION_TIMEOUT`].
pub(crate) async fn in_time<T>(work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let result = timer::timeout(CONNECTION_TIMEOUT, work).await;
    result.unwrap_or(Err(io::ErrorKind::TimedOut.into()))
}
