//! Authenticates the connections that the HTTPS port and the server port accept.
//!
//! The server port tells TLS from plain text by the first byte, and takes both until `verify_incoming` is
//! set. A refused connection is told why, and both sides log it.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::BytesMut;
use curia_tls::{
    Claim, Credentials, HANDSHAKE_RECORD, Policy, Port, Step, TlsError, TlsErrorKind,
    auto_encrypt::AutoEncrypt,
    cluster_key::{ClusterKey, Nonce, Transcript, nonce},
};
use futures_lite::{AsyncReadExt, AsyncWriteExt, io};
use socket2::Socket;
use wire::{Frame, FrameDecoder};

use super::{
    Place, Security,
    challenge::{challenge, encoded, is_challenge, nonce_in, proof_in, refusal},
    handshake::handshake,
};
use crate::{
    LocalFuture,
    dial::{DialError, read_frame},
    pacing::{Paced, Work},
    stream::{Detached, Stream},
    timer,
};

/// How long a refused connection stays open, and how many bytes it may still send. Closing a socket with
/// unread input resets it, and the reason could be lost.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES_MAX: u64 = 64 << 10;

/// The response of Go's HTTP server, and so of Consul.
const NOT_HTTPS: &[u8] = b"HTTP/1.0 400 Bad Request\r\nContent-Length: 48\r\n\r\n\
    Client sent an HTTP request to an HTTPS server.\n";

const CLIENT_CA_NOT_LOADED: &str = "the remote certificate is signed by an unknown authority, and this server has not \
    loaded the CA of auto_encrypt yet; a client agent is admitted once the cluster has a leader, and a server needs a \
    certificate of a CA in ca_file";

/// A connection to the server port whose credentials are known, and whose claim is not yet authorized.
pub struct Caller {
    /// The first frame after the challenge, which should be a Hello.
    pub first: Frame,
    credentials: Credentials,
    /// The key that the caller has proved, and the nonces of the challenge.
    proved: Option<(ClusterKey, [Nonce; 2])>,
}

impl Caller {
    /// Encodes the Hello that answers this caller, after the proof that it expects.
    pub fn answer(&self, hello: &Frame, out: &mut BytesMut) {
        let answer = encoded(hello);
        if let Some((key, nonces)) = &self.proved {
            let proof = key.prove(&Transcript {
                nonces,
                hello: &encoded(&self.first),
                answer: Some(&answer),
            });
            out.extend_from_slice(&challenge(&proof));
        }
        out.extend_from_slice(&answer);
    }
}

impl Security {
    /// Completes the handshake of a connection to the HTTPS port, in a task that is not paced. A failure is logged.
    pub fn accept_https(&self, socket: Socket) -> LocalFuture<'_, Option<Detached>> {
        Box::pin(async move {
            socket.set_tcp_nodelay(true).ok()?;
            let (from, mut stream) = (remote_address(&socket), Stream::new(socket).ok()?);
            let timeout = self.policy().settings().https.handshake_timeout;
            let accept = async {
                let place = self.https_callers.wait(&mut stream, None, timeout).await?;
                let handshake = timer::timeout(timeout, self.https_handshake(&mut stream));
                place
                    .pace(handshake)
                    .await
                    .ok_or(DialError::Timeout(timeout))?
            };
            let error = match accept.await {
                Ok(()) => return stream.detach().ok(),
                Err(DialError::Timeout(_)) => late_handshake(timeout, "https"),
                Err(error) => error,
            };
            Paced::new(
                Work::Handshake,
                self.end(Port::Https, from, &mut stream, error),
            )
            .await;
            None
        })
    }

    async fn https_handshake(&self, stream: &mut Stream) -> Result<(), DialError> {
        if stream.peek().await?.ok_or(DialError::Closed)? != HANDSHAKE_RECORD {
            stream.write_all(NOT_HTTPS).await?;
            let why = "plain text on the HTTPS port; connect with https://";
            return Err(DialError::Refused(why.into()));
        }
        let policy = self.policy();
        let session = policy.accept(Port::Https).map_err(DialError::Refused)?;
        handshake(stream, session, Some(&self.https_callers)).await?;
        self.admit(&policy, stream, Some(Port::Https), None)
    }

    /// Waits until a connection to the server port may begin its handshake, in a task that is not paced.
    ///
    /// # Errors
    /// [`DialError::Timeout`] if the caller stays silent, and [`DialError::Closed`] if it has gone or is not served.
    pub async fn wait_for_turn(
        &self,
        stream: &mut Stream,
        from: Option<IpAddr>,
    ) -> Result<Place, DialError> {
        let timeout = self.policy().settings().rpc.handshake_timeout;
        self.rpc_callers.wait(stream, from, timeout).await
    }

    /// Lets the callers from a server's address begin their handshakes before others.
    pub fn note_server(&self, address: IpAddr) {
        (self.rpc_callers.order.borrow_mut()).note_server(address.to_canonical());
    }

    /// Whether a caller of the server port has waited long, or one was closed unserved since the last call.
    pub fn take_backlog(&self) -> bool {
        self.rpc_callers.take_backlog()
    }

    /// Completes the TLS handshake and the challenge of a connection to the server port, as far as the caller
    /// asks for them.
    ///
    /// # Errors
    /// [`DialError::Timeout`] after `limits.rpc_handshake_timeout`. [`DialError::Refused`] has been logged.
    pub async fn accept_rpc(
        &self,
        stream: &mut Stream,
        decoder: &mut FrameDecoder,
    ) -> Result<Caller, DialError> {
        let (from, policy) = (remote_address(stream.socket()), self.policy());
        let is_handshaking = std::cell::Cell::new(false);
        let accept = async {
            if stream.peek().await?.ok_or(DialError::Closed)? == HANDSHAKE_RECORD {
                let session = match policy.accept(Port::Rpc) {
                    Ok(session) => session,
                    Err(why) => return Err(refuse(stream, why).await),
                };
                is_handshaking.set(true);
                handshake(stream, session, Some(&self.rpc_callers)).await?;
                is_handshaking.set(false);
            } else if let Err(why) = policy.authorize(Claim::NativeClient, &Credentials::default())
            {
                return Err(refuse(stream, why).await);
            }
            let caller = identify(&policy, stream, decoder).await?;
            let key = caller.proved.as_ref().map(|(key, _)| key);
            self.admit(&policy, stream, Some(Port::Rpc), key)?;
            Ok(caller)
        };
        let timeout = policy.settings().rpc.handshake_timeout;
        let late = || match is_handshaking.get() {
            true => Err(late_handshake(timeout, "rpc")),
            false => Err(DialError::Timeout(timeout)),
        };
        match timer::timeout(timeout, accept).await.unwrap_or_else(late) {
            Ok(caller) => Ok(caller),
            Err(error) => Err(self.end(Port::Rpc, from, stream, error).await),
        }
    }

    /// Checks the caller's credentials against what its Hello claims.
    ///
    /// # Errors
    /// [`DialError::Refused`], which has been logged and sent to the caller.
    pub async fn authorize(
        &self,
        stream: &mut Stream,
        caller: &Caller,
        claim: Claim<'_>,
    ) -> Result<(), DialError> {
        let Err(why) = self.policy().authorize(claim, &caller.credentials) else {
            return Ok(());
        };
        let from = remote_address(stream.socket());
        let error = refuse(stream, why).await;
        Err(self.end(Port::Rpc, from, stream, error).await)
    }

    /// Whether the caller has proved to be an agent of `datacenter`, and not just any client.
    pub fn is_agent(&self, caller: &Caller, datacenter: &str) -> bool {
        self.policy().is_agent(datacenter, &caller.credentials)
    }

    /// Lists an admitted caller among the [`Self::provisional_callers`] if it is one, until the result is dropped.
    pub fn note_provisional(
        &self,
        caller: &Caller,
        claim: Claim<'_>,
        name: impl FnOnce() -> String,
    ) -> Option<Arc<String>> {
        let policy = self.policy();
        if policy.settings().tls_step() == Step::Off
            || !policy.is_provisional(claim, &caller.credentials)
        {
            return None;
        }
        let name = Arc::new(name());
        self.provisional.add(&name);
        Some(name)
    }

    /// The names of the connected callers that lack a certificate or the key.
    pub fn provisional_callers(&self) -> BTreeSet<String> {
        self.provisional
            .values()
            .map(Arc::unwrap_or_clone)
            .collect()
    }

    /// Whether a handshake may have failed only because the CA of `auto_encrypt` is not loaded yet.
    fn may_lack_client_ca(&self, error: &io::Error) -> bool {
        TlsError::of(error).is_some_and(|it| it.kind() == TlsErrorKind::UnknownAuthority)
            && matches!(self.settings.borrow().auto_encrypt, AutoEncrypt::Issues(_))
            && self.issued.borrow().is_none()
    }

    /// Logs a refusal or a failure of TLS, and lets the remote side read the reason.
    async fn end(
        &self,
        port: Port,
        from: Option<SocketAddr>,
        stream: &mut Stream,
        error: DialError,
    ) -> DialError {
        let why = match error {
            DialError::Refused(why) => why,
            DialError::Io(error)
                if matches!(port, Port::Rpc) && self.may_lack_client_ca(&error) =>
            {
                CLIENT_CA_NOT_LOADED.to_owned()
            }
            DialError::Io(error) => match (TlsError::of(&error), port) {
                (Some(failure), Port::Rpc) => self.policy().explain(&failure),
                (Some(failure), Port::Https) => failure.to_string(),
                (None, _) => return DialError::Io(error),
            },
            other => return other,
        };
        let host = from.map(|from| from.ip());
        if let Some(why) = super::failures::INCOMING.line(host, &why, Instant::now()) {
            let from = from.map_or_else(|| "?".to_owned(), |from| from.to_string());
            let port = match port {
                Port::Https => "https",
                Port::Rpc => "server",
            };
            log::warn!(target: "agent.tls", "connection refused: port={port} from={from} error={why}");
        }
        if stream.shutdown_write().is_ok() {
            let discard = async {
                let _ = io::copy(stream.take(LINGER_BYTES_MAX), io::sink()).await;
            };
            timer::timeout(LINGER, discard).await;
        }
        DialError::Refused(why)
    }
}

fn remote_address(socket: &Socket) -> Option<SocketAddr> {
    let address = socket.peer_addr().ok()?.as_socket()?;
    Some(SocketAddr::new(address.ip().to_canonical(), address.port()))
}

fn late_handshake(timeout: Duration, port: &str) -> DialError {
    DialError::Refused(format!(
        "the TLS handshake was not completed within {timeout:?} (limits.{port}_handshake_timeout)"
    ))
}

/// Tells a caller of the server port why it is refused.
async fn refuse(stream: &mut Stream, why: String) -> DialError {
    // The reason is logged here even if the caller is gone.
    let _ = stream.write_all(&refusal(&why)).await;
    DialError::Refused(why)
}

/// Reads the first frame, and before it the challenge if the caller begins with one.
async fn identify(
    policy: &Policy,
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
) -> Result<Caller, DialError> {
    let mut first = read_frame(stream, decoder).await?;
    let mut proved = None;
    if is_challenge(&first) {
        let Some(keys) = &policy.settings().key else {
            let why = "a cluster key was offered, but the server has none; set encrypt on it, or \
                       encrypt_verify_outgoing = false on the agent that connects";
            return Err(refuse(stream, why.into()).await);
        };
        let nonces = [nonce_in(first)?, nonce()];
        stream.write_all(&challenge(&nonces[1])).await?;
        let proof = proof_in(read_frame(stream, decoder).await?)?;
        first = read_frame(stream, decoder).await?;
        let transcript = Transcript {
            nonces: &nonces,
            hello: &encoded(&first),
            answer: None,
        };
        let mut known = std::iter::once(&keys.primary).chain(&keys.accepted);
        let Some(key) = known.find(|key| key.verifies(&transcript, &proof)) else {
            let why = "the cluster key does not match; give all agents the same encrypt, or list \
                       the other key in encrypt_accept";
            return Err(refuse(stream, why.into()).await);
        };
        proved = Some((key.clone(), nonces));
    }
    let credentials = Credentials {
        certificate: stream.remote_certificate(),
        has_key: proved.is_some(),
        is_encrypted: stream.session().is_some(),
    };
    Ok(Caller {
        first,
        credentials,
        proved,
    })
}
