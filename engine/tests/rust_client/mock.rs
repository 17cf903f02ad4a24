//! A mock agent or server, in the conditions that `wire/schema/README.md` defines for the choice of an agent.

use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use curia_harness::network::reserve_port;
use serde::Deserialize;
use tokio::{
    io::Interest,
    net::{TcpListener, TcpStream},
    select,
    sync::{Notify, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use wire::{
    ChangeOp, ClusterStatus, Cursor, Failure, FailureKind, Frame, FrameDecoder, FrameKind, Hello,
    Index, KvChange, KvChanges, KvRow, Query, QueryBody, ReadMode, Reply, ReplyBody, Uuid,
    WatchFrom, limits,
};

/// The client's timeout.
pub const TIMEOUT: Duration = Duration::from_secs(6);

/// So many percent of the client's timeout.
pub fn percent(share: u32) -> Duration {
    TIMEOUT * share / 100
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Condition {
    Healthy,
    Slow,
    Distant,
    Down,
    Refusing,
    Frozen,
    #[serde(rename = "cut off")]
    CutOff,
    Electing,
    #[serde(rename = "handing over")]
    HandingOver,
    Stopping,
    Removed,
    /// Healthy, in another cluster.
    Foreign,
}

/// The port that a mock plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Http,
    Server,
}

/// It answers with its number, as the index of a write and as the flags of a row.
pub struct Mock {
    pub address: SocketAddr,
    port: Port,
    number: u64,
    condition: watch::Sender<Condition>,
    /// How many writes it has applied.
    pub writes: AtomicUsize,
    /// How many connections it has found reset before it read from them.
    pub resets: AtomicUsize,
    /// Notified when a reset arrives while it is frozen.
    pub reset_arrived: Notify,
}

impl Mock {
    /// One mock for each condition. They end with the runtime.
    pub async fn start(port: Port, conditions: &[Condition]) -> Vec<Arc<Self>> {
        let mut mocks = Vec::new();
        for (&condition, number) in conditions.iter().zip(0..) {
            let mock = Arc::new(Self {
                address: reserve_port(),
                port,
                number,
                condition: watch::Sender::new(condition),
                writes: AtomicUsize::new(0),
                resets: AtomicUsize::new(0),
                reset_arrived: Notify::new(),
            });
            mock.set(condition);
            if condition != Condition::Down {
                let listener = TcpListener::bind(mock.address).await.unwrap();
                tokio::spawn(Arc::clone(&mock).listen(listener));
            }
            mocks.push(mock);
        }
        mocks
    }

    pub fn set(&self, condition: Condition) {
        self.condition.send_replace(condition);
        if condition == Condition::Electing {
            let shared = self.condition.clone();
            tokio::spawn(async move {
                sleep(percent(30)).await;
                shared.send_replace(Condition::Healthy);
            });
        }
    }

    fn condition(&self) -> Condition {
        *self.condition.borrow()
    }

    fn has_leader(&self) -> bool {
        !matches!(self.condition(), Condition::CutOff | Condition::Electing)
    }

    /// At the server port, each mock that has a leader names itself, so that no client is redirected.
    fn leader(&self) -> String {
        String::from_iter(self.has_leader().then(|| self.address.to_string()))
    }

    async fn until(&self, is_reached: impl FnMut(&Condition) -> bool) {
        let _ = self.condition.subscribe().wait_for(is_reached).await;
    }

    async fn listen(self: Arc<Self>, listener: TcpListener) {
        let mut connections = JoinSet::new();
        loop {
            select! {
                biased;
                () = self.until(|condition| *condition == Condition::Down) => return,
                Ok((stream, _)) = listener.accept() => {
                    connections.spawn(Arc::clone(&self).serve(Arc::new(stream)));
                }
            }
        }
    }

    async fn read(&self, stream: &TcpStream, space: &mut [u8]) -> io::Result<usize> {
        loop {
            stream.readable().await?;
            let thawed = || self.until(|now| *now != Condition::Frozen);
            select! {
                biased;
                () = thawed() => {}
                _ = stream.ready(Interest::ERROR) => self.reset_arrived.notify_one(),
            }
            thawed().await;
            if let Some(reset) = stream.take_error()? {
                self.resets.fetch_add(1, Ordering::SeqCst);
                return Err(reset);
            }
            match stream.try_read(space) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return read,
            }
        }
    }

    async fn upgrade(&self, stream: &TcpStream) -> io::Result<bool> {
        let mut request = Vec::new();
        let mut space = [0; 512];
        while !request.ends_with(b"\r\n\r\n") {
            let length = self.read(stream, &mut space).await?;
            request.extend(&space[..length]);
        }
        let status = match self.condition() {
            Condition::Refusing => 403,
            Condition::Stopping | Condition::Removed | Condition::Down => 503,
            _ => 101,
        };
        let response = format!("HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
        write(stream, response.as_bytes()).await?;
        Ok(status == 101)
    }

    async fn serve(self: Arc<Self>, stream: Arc<TcpStream>) -> io::Result<()> {
        stream.set_nodelay(true)?;
        if self.condition() == Condition::Distant {
            sleep(percent(15)).await;
        }
        if self.port == Port::Http && !self.upgrade(&stream).await? {
            return Ok(());
        }
        let mut decoder = FrameDecoder::default();
        let mut answers = JoinSet::new();
        loop {
            let length = self.read(&stream, decoder.space()).await?;
            decoder.received(length);
            if matches!(self.condition(), Condition::Down | Condition::Refusing) {
                return Ok(());
            }
            while let Some(frame) = decoder.next_frame().unwrap() {
                answers.spawn(Arc::clone(&self).answer(Arc::clone(&stream), frame));
            }
        }
    }

    async fn answer(self: Arc<Self>, stream: Arc<TcpStream>, asked: Frame) -> io::Result<()> {
        let (kind, payload) = match asked.kind {
            FrameKind::Hello => (FrameKind::Hello, self.hello().encode()),
            FrameKind::Propose => (FrameKind::Reply, self.reply(None).await.encode()),
            FrameKind::Query => {
                let query = Query::decode(&asked.payload).unwrap();
                (FrameKind::Reply, self.reply(Some(query)).await.encode())
            }
            _ => return Ok(()),
        };
        let mut bytes = BytesMut::new();
        let frame = Frame {
            kind,
            payload,
            ..asked
        };
        frame.encode(&mut bytes);
        write(&stream, &bytes).await
    }

    fn hello(&self) -> Hello {
        let is_foreign = self.condition() == Condition::Foreign;
        let mut hello = Hello {
            protocol: limits::PROTOCOL_VERSION,
            name: format!("mock-{}", self.number),
            cluster_id: Uuid([1 + u8::from(is_foreign); 16]),
            shards: 1,
            ..Hello::default()
        };
        if self.port == Port::Server {
            hello.address = self.address.to_string();
            hello.leader = self.leader();
        }
        hello
    }

    /// The reply to a query, or else to a write.
    async fn reply(&self, query: Option<Query>) -> Reply {
        let body = match self.hold(query.as_ref()).await {
            Some(kind) => ReplyBody::Failed(Failure::new(kind, format!("{kind:?}"))),
            None => self.body(query).await,
        };
        Reply {
            index: Index(100),
            known_leader: self.has_leader(),
            last_contact_ms: 0,
            more: false,
            filtered: false,
            nothing_readable: false,
            body,
        }
    }

    /// Holds a request for as long as the condition says, and returns its failure.
    async fn hold(&self, query: Option<&Query>) -> Option<FailureKind> {
        let is_status = query.is_some_and(|query| query.body == QueryBody::Status);
        let is_stale = query.is_some_and(|query| query.mode == ReadMode::Stale);
        match self.condition() {
            Condition::Stopping => Some(FailureKind::NotLeader),
            Condition::Removed => Some(FailureKind::NotMember),
            _ if is_status => None,
            Condition::HandingOver => {
                self.set(Condition::Healthy);
                Some(FailureKind::NotLeader)
            }
            Condition::Slow => {
                sleep(percent(70)).await;
                None
            }
            Condition::CutOff | Condition::Electing if !is_stale => {
                let elected = self.until(|condition| *condition == Condition::Healthy);
                let held = timeout(percent(70), elected).await;
                held.err().map(|_| FailureKind::NoLeader)
            }
            _ => None,
        }
    }

    async fn body(&self, query: Option<Query>) -> ReplyBody {
        let Some(query) = query else {
            self.writes.fetch_add(1, Ordering::SeqCst);
            return ReplyBody::Written {
                ok: true,
                index: Index(self.number),
                kept_index: Index(0),
            };
        };
        let row = KvRow {
            key: "k".into(),
            value: Bytes::new(),
            flags: self.number,
            create_index: Index(1),
            modify_index: Index(1),
            lock_index: 0,
            session: Bytes::new(),
            ttl_ms: 0,
        };
        let mut changes = KvChanges {
            origin: 1,
            next: Cursor::behind(Index(100)),
            caught_up: true,
            ..KvChanges::default()
        };
        match query.body {
            QueryBody::Status => ReplyBody::Status(Box::new(ClusterStatus {
                leader: self.leader(),
                ..ClusterStatus::default()
            })),
            QueryBody::KvWatch { from, .. } if from != WatchFrom::Rows => {
                if from != WatchFrom::Now {
                    self.until(|_| self.number > 0).await;
                    changes.changes.push(KvChange {
                        op: ChangeOp::Set,
                        at: changes.next,
                        row,
                        expired: false,
                    });
                }
                ReplyBody::Changes(changes)
            }
            _ => ReplyBody::Rows(vec![row]),
        }
    }
}

/// The answers are so short that the socket takes each at once.
async fn write(stream: &TcpStream, bytes: &[u8]) -> io::Result<()> {
    stream.writable().await?;
    assert_eq!(stream.try_write(bytes)?, bytes.len());
    Ok(())
}
