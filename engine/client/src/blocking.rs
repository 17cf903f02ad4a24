//! A blocking client of the native protocol, for command-line tools and tests.
//!
//! It uses the same session and routing over a plain socket, without an executor, one request at a time.
//! Each call blocks its thread for at most the request timeout. Within that time, a read leaves a server that is
//! paused, and any request leaves one that knows no leader, if another server does.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use wire::{
    ClusterStatus, FailureKind, Hello, Index, KvRow, KvVerb, Placement, Query, ReadMode, Reply,
    ShardId, Token,
};

use crate::{
    ClientError, ClientOptions, ClientTls, PutOptions, Read, Written,
    clusters::{Answer, Judgement},
    dial::socket,
    driver::attempt_timeout,
    error::Lost,
    requests,
    requests::{Encoded, Request, Write},
    route::{Route, RouteStep, Verdict},
    session::{Event, Outcome, Session},
    tls::Encryption,
};

/// A blocking client of the native protocol.
#[derive(Debug)]
pub struct Client {
    options: ClientOptions,
    tls: Option<ClientTls>,
    route: Route,
    session: Session<()>,
    connection: Option<Connection>,
    /// What the server connected last says of its cluster, whenever it knows a leader.
    answer: Option<Answer>,
    placement: Placement,
    last: String,
    /// The token sent with each request; if none, the connection's token applies.
    token: Token,
}

#[derive(Debug)]
struct Connection {
    address: SocketAddr,
    stream: TcpStream,
    encryption: Encryption,
}

impl Connection {
    /// Whether the server closed the connection while it was idle. Sending a write would still appear to
    /// succeed, and its outcome would be needlessly unknown.
    fn is_closed(&self) -> bool {
        let peek = || {
            self.stream.set_nonblocking(true)?;
            let peeked = self.stream.peek(&mut [0]);
            self.stream.set_nonblocking(false)?;
            peeked
        };
        match peek() {
            Ok(n) => n == 0,
            Err(error) => error.kind() != io::ErrorKind::WouldBlock,
        }
    }
}

impl Client {
    /// Finds a server, and through it the leader, within `options.connect_timeout`.
    ///
    /// # Errors
    ///
    /// As [`crate::Client::connect`].
    pub fn connect(options: ClientOptions) -> Result<Self, ClientError> {
        Self::start(options, None)
    }

    /// As [`Self::connect`], with TLS on every connection.
    ///
    /// # Errors
    ///
    /// As [`crate::Client::connect_tls`].
    pub fn connect_tls(options: ClientOptions, tls: ClientTls) -> Result<Self, ClientError> {
        Self::start(options, Some(tls))
    }

    fn start(options: ClientOptions, tls: Option<ClientTls>) -> Result<Self, ClientError> {
        options.check()?;
        let mut client = Self {
            route: Route::new(&options.seeds, getrandom::u32().unwrap_or(1)),
            session: Session::new(&options.hello(), options.answer_bytes_max),
            connection: None,
            answer: None,
            placement: Placement::default(),
            last: "no server was tried yet".into(),
            token: Token::none(),
            options,
            tls,
        };
        let deadline = Instant::now() + client.options.connect_timeout;
        while client.connection.is_none() {
            if Instant::now() >= deadline {
                return Err(ClientError::NoServer {
                    tried: client.options.seed_names(),
                    after: client.options.connect_timeout,
                    last: client.last,
                });
            }
            client.reconnect(deadline);
        }
        Ok(client)
    }

    /// Uses `token` instead of [`ClientOptions::token`] for subsequent requests; [`Token::none`] reverts
    /// that.
    pub fn set_token(&mut self, token: impl Into<Token>) {
        self.token = token.into();
    }

    /// Writes a key.
    pub fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        options: PutOptions,
    ) -> Result<Written, ClientError> {
        let write = Write::new(requests::set(key, value, options), &self.placement)?;
        requests::written(self.request(&write)?)
    }

    /// Writes a key if its modify index is `index`; 0: if it does not exist. [`Written::ok`] reports whether
    /// it was written.
    pub fn cas(&mut self, key: &[u8], value: &[u8], index: Index) -> Result<Written, ClientError> {
        let cas = Some(index);
        self.put(key, value, PutOptions { flags: 0, cas })
    }

    /// Removes a key; ok whether or not it exists.
    pub fn delete(&mut self, key: &[u8]) -> Result<Written, ClientError> {
        self.remove(KvVerb::Delete, key, Index(0))
    }

    /// Removes a key unless it has another modify index than `index`. That is ok for a missing key too, so claim a key
    /// with [`Self::take`].
    pub fn delete_cas(&mut self, key: &[u8], index: Index) -> Result<Written, ClientError> {
        self.remove(KvVerb::DeleteCas, key, index)
    }

    /// Removes a key if it exists with the modify index `index`. Of several callers, one gets [`Written::ok`].
    pub fn take(&mut self, key: &[u8], index: Index) -> Result<Written, ClientError> {
        let take = requests::take(key, index, &self.placement)?;
        requests::taken(self.request(&take)?)
    }

    /// Removes every key that begins with `prefix`, which must not be empty.
    pub fn delete_tree(&mut self, prefix: &[u8]) -> Result<Written, ClientError> {
        requests::check_deleted_prefix(prefix)?;
        self.remove(KvVerb::DeleteTree, prefix, Index(0))
    }

    /// Removes all keys.
    pub fn delete_all(&mut self) -> Result<Written, ClientError> {
        self.remove(KvVerb::DeleteTree, b"", Index(0))
    }

    fn remove(&mut self, verb: KvVerb, key: &[u8], index: Index) -> Result<Written, ClientError> {
        let write = Write::new(requests::delete(verb, key, index), &self.placement)?;
        requests::written(self.request(&write)?)
    }

    /// Reads one key.
    pub fn get(&mut self, key: &[u8], mode: ReadMode) -> Result<Read<Option<KvRow>>, ClientError> {
        requests::row(self.query(&requests::get(key, mode))?)
    }

    /// Reads all rows whose keys begin with `prefix`, in key order.
    pub fn list(&mut self, prefix: &[u8], mode: ReadMode) -> Result<Read<Vec<KvRow>>, ClientError> {
        requests::rows(self.query(&requests::list(prefix, mode))?)
    }

    /// Reads the distinct names of keys that begin with `prefix`, each truncated after the first `separator`
    /// that follows the prefix (empty for none).
    pub fn keys(
        &mut self,
        prefix: &[u8],
        separator: &[u8],
        mode: ReadMode,
    ) -> Result<Read<Vec<Bytes>>, ClientError> {
        requests::names(self.query(&requests::keys(prefix, separator, mode))?)
    }

    /// The leader and the peer set, as known to the connected server.
    pub fn status(&mut self) -> Result<ClusterStatus, ClientError> {
        requests::cluster(self.query(&requests::status())?)
    }

    /// Proposes an encoded [`wire::Command`] to `shard` and waits until it is applied.
    pub fn propose(&mut self, shard: ShardId, command: Bytes) -> Result<Written, ClientError> {
        requests::written(self.execute(shard, command)?)
    }

    /// As [`Self::propose`], but returns the whole reply, which has the rows or errors of a transaction.
    pub fn execute(&mut self, shard: ShardId, command: Bytes) -> Result<Reply, ClientError> {
        self.request(&Encoded::command(shard, command)?)
    }

    /// Runs a query. The pieces of a long answer are joined into one reply, which is never `Failed`.
    pub fn query(&mut self, query: &Query) -> Result<Reply, ClientError> {
        self.request(&Encoded::query(query, &self.placement)?)
    }

    /// Number of shards of the cluster.
    pub fn shards(&self) -> u16 {
        self.placement.shards()
    }

    fn request<R: Request>(&mut self, request: &R) -> Result<Reply, ClientError> {
        let timeout = self.options.request_timeout;
        let made = Instant::now();
        let deadline = made + timeout;
        let mut may_move = true;
        // Only a read can be repeated at another server.
        let mut check_at = made + if R::IS_WRITE { timeout } else { timeout / 2 };
        self.session.make(request, &self.token, (), made, deadline);
        loop {
            let now = Instant::now();
            if let Some(((), error)) = self.session.expire(now, timeout, &self.last).pop() {
                return Err(error);
            }
            let ended = match &mut self.connection {
                None => {
                    self.reconnect(deadline);
                    continue;
                }
                Some(connection) if connection.is_closed() => Err(Lost::Closed),
                Some(connection) => exchange(&mut self.session, connection, check_at),
            };
            if matches!(ended, Err(Lost::Silent))
                && std::mem::replace(&mut check_at, deadline) < deadline
                && self.is_greeted_again(deadline)
            {
                continue;
            }
            let outcome = match ended {
                Ok(Outcome::Failed(ClientError::Refused(failure)))
                    if failure.kind == FailureKind::NoLeader
                        && std::mem::take(&mut may_move)
                        && self.find_leader(deadline) =>
                {
                    Some(Outcome::Again)
                }
                Ok(outcome) => Some(outcome),
                Err(lost) => self.lose(&lost),
            };
            self.follow();
            if matches!(outcome, Some(Outcome::Reply(_) | Outcome::Failed(_))) {
                self.route.settled();
            }
            match outcome {
                Some(Outcome::Reply(reply)) => {
                    if let Some(answer) = &self.answer
                        && (R::IS_WRITE || reply.known_leader)
                    {
                        self.route.choice().confirm(answer);
                    }
                    return Ok(reply);
                }
                Some(Outcome::Failed(error)) => return Err(error),
                Some(Outcome::Again) => {
                    let now = Instant::now();
                    self.session.make(request, &self.token, (), now, deadline);
                }
                // The request was not sent: it waits for the next connection.
                None => {}
            }
        }
    }

    /// Whether the connected server greets a new connection, as a paused one does not.
    fn is_greeted_again(&self, deadline: Instant) -> bool {
        let address = self.connection.as_ref().map(|own| own.address);
        address.is_some_and(|address| self.greet(address, deadline).is_ok())
    }

    /// Moves to another server that knows a leader, and returns whether there is one.
    fn find_leader(&mut self, deadline: Instant) -> bool {
        let own = self.connection.as_ref().map(|own| own.address);
        let mut route = self.route.clone();
        route.settled();
        let is_usable = |route: &Route, (connection, hello): &(Connection, Hello)| {
            route.judge(connection.address, hello, Instant::now()) == Judgement::Use
        };
        let mut found = None;
        // The connected server is asked too, because it may have seen a mistaken recovery since.
        while let RouteStep::Dial(address) = route.next(Instant::now()) {
            let Ok(greeted) = self.greet(address, deadline) else {
                route.failed(address, Instant::now());
                continue;
            };
            let is_final = is_usable(&route, &greeted);
            if Some(address) != own && !greeted.1.leader.is_empty() {
                found = Some(greeted);
                if is_final {
                    break;
                }
            }
        }
        let Some((connection, hello)) = found.filter(|greeted| is_usable(&route, greeted)) else {
            return false;
        };
        self.lose(&Lost::Elsewhere);
        self.open(connection, &hello);
        true
    }

    /// Switches to another server if the connected server reported that it is not the leader.
    fn follow(&mut self) {
        let Some(leader) = self.session.drained().map(str::to_owned) else {
            return;
        };
        let lost = match self.route.follow(&leader, Instant::now()) {
            true => Lost::Elsewhere,
            false => Lost::Refused("this server does not lead and knows no leader".into()),
        };
        self.lose(&lost);
    }

    /// Closes the connection; returns the request's outcome if it had been sent.
    fn lose(&mut self, lost: &Lost) -> Option<Outcome> {
        if let Some(connection) = self.connection.take()
            && !matches!(lost, Lost::Elsewhere)
        {
            self.route.failed(connection.address, Instant::now());
            self.last = format!("{}: {lost}", connection.address);
        }
        let ended = self.session.disconnected(lost).pop();
        ended.map(|((), outcome)| outcome)
    }

    /// Makes one attempt to connect to the next server, or sleeps between rounds.
    fn reconnect(&mut self, deadline: Instant) {
        let now = Instant::now();
        let left = deadline.saturating_duration_since(now);
        let address = match self.route.next(now) {
            RouteStep::Dial(address) => address,
            RouteStep::Pause(pause) => return thread::sleep(pause.min(left)),
        };
        if let Err(lost) = self.welcome(address, deadline) {
            self.route.failed(address, Instant::now());
            self.last = format!("{address}: {lost}");
        }
    }

    /// Uses the server at `address`, unless it names another as the leader.
    fn welcome(&mut self, address: SocketAddr, deadline: Instant) -> Result<(), Lost> {
        let (connection, hello) = self.greet(address, deadline)?;
        match self.route.answered(address, &hello, Instant::now()) {
            Verdict::Stay { .. } => self.open(connection, &hello),
            Verdict::Elsewhere => {}
            Verdict::Unusable(why) => return Err(Lost::Refused(why)),
        }
        Ok(())
    }

    /// Connects and exchanges Hellos, without an effect on the client.
    fn greet(&self, address: SocketAddr, deadline: Instant) -> Result<(Connection, Hello), Lost> {
        let left = deadline.saturating_duration_since(Instant::now());
        let limit = attempt_timeout(self.options.connect_timeout);
        let patience = left.clamp(Duration::from_millis(1), limit);
        let socket = socket(address, self.options.bind)?;
        socket.connect_timeout(&address.into(), patience)?;
        let mut connection = Connection {
            address,
            stream: socket.into(),
            encryption: Encryption::start(self.tls.as_ref())?,
        };
        let mut session = Session::new(&self.options.hello(), 0);
        session.connected();
        match until_event(&mut session, &mut connection, Instant::now() + patience)? {
            Event::Hello(hello) => Ok((connection, *hello)),
            Event::Ended(..) => unreachable!("no request leaves before the greeting"),
        }
    }

    fn open(&mut self, connection: Connection, hello: &Hello) {
        self.session.open_greeted();
        self.connection = Some(connection);
        self.answer = Some(Answer::of(hello, true));
        self.placement = hello.placement();
    }
}

/// Sends the request and waits for its outcome.
fn exchange(
    session: &mut Session<()>,
    connection: &mut Connection,
    deadline: Instant,
) -> Result<Outcome, Lost> {
    match until_event(session, connection, deadline)? {
        Event::Ended((), outcome) => Ok(outcome),
        Event::Hello(_) => unreachable!("a session is greeted once"),
    }
}

fn until_event(
    session: &mut Session<()>,
    connection: &mut Connection,
    deadline: Instant,
) -> Result<Event<()>, Lost> {
    let (stream, encryption) = (&mut connection.stream, &mut connection.encryption);
    loop {
        if let Some(event) = session.next_event()? {
            return Ok(event);
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(Lost::Silent);
        }
        if !session.to_send().is_empty() {
            stream.set_write_timeout(Some(left))?;
            match encryption.write(stream, session.to_send()) {
                Ok(sent) => session.sent(sent),
                Err(error) => unless_interrupted(error)?,
            }
            continue;
        }
        stream.set_read_timeout(Some(left))?;
        match encryption.read(stream, session.space()) {
            Ok(0) => return Err(Lost::Closed),
            Ok(n) => session.received(n, Instant::now()),
            Err(error) => unless_interrupted(error)?,
        }
    }
}

/// A socket with a timeout is interrupted by any signal, and the call is then repeated. A timeout has two
/// possible error kinds.
fn unless_interrupted(error: io::Error) -> Result<(), Lost> {
    match error.kind() {
        io::ErrorKind::Interrupted => Ok(()),
        io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => Err(Lost::Silent),
        _ => Err(Lost::Io(error)),
    }
}
