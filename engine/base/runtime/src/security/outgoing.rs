//! Dials a server port: TCP, TLS, the cluster key and the exchange of Hello frames.
//!
//! Every connection from an agent to a server port is made here.

use std::{
    cell::Cell,
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use curia_tls::{
    Policy, TlsError,
    cluster_key::{ClusterKey, Transcript, nonce},
};
use futures_lite::AsyncWriteExt;
use wire::{Frame, FrameDecoder, FrameKind, Hello, limits};

use super::{
    Security,
    challenge::{challenge, encoded, nonce_in, proof_in, unless_refused},
    handshake::handshake,
};
use crate::{
    LocalFuture,
    dial::{DIAL_TIMEOUT, DialError, dial, read_frame, within},
    stream::Stream,
};

const CLIENT_CA_UNKNOWN: &str = "the server does not know the CA of this agent's auto_encrypt certificate: it has had no \
    leader since its start, lacks auto_encrypt.allow_tls, or belongs to a new cluster; run `curia status` on a server, \
    and change no TLS file";

const ONLY_LOOPBACK: &str = "this agent has neither a cluster key nor certificates, so it connects only to loopback \
    addresses; restart it with the cluster's key in CURIA_CLUSTER_KEY";

/// A connection to a server that has shown its credentials.
pub struct Answered {
    /// The server's Hello frame.
    pub hello: Frame,
    /// The connection.
    pub stream: Stream,
    /// Holds what has arrived after the Hello.
    pub decoder: FrameDecoder,
}

impl Security {
    /// Connects from `bind` to a server of `datacenter`, or of any if that is `None`, and sends `hello`. `patience` is
    /// the wait for each answer once the server's host has accepted the connection.
    ///
    /// # Errors
    /// When no server answers, or one side refuses the other. A refusal is logged.
    pub async fn dial(
        &self,
        address: SocketAddr,
        bind: Option<IpAddr>,
        datacenter: Option<&str>,
        hello: &Frame,
        patience: Duration,
    ) -> Result<Answered, DialError> {
        // Only the servers of this datacenter are dialled by its name, and they will dial back.
        if datacenter.is_some() {
            self.note_server(address.ip());
        }
        let policy = self.policy();
        let answered = self
            .dial_with(&policy, address, bind, datacenter, hello, patience)
            .await;
        if let Err(DialError::Refused(_)) = answered {
            self.was_refused.set(true);
        }
        let mut answered = answered?;
        self.admit(&policy, &mut answered.stream, None, key_to_prove(&policy))?;
        Ok(answered)
    }

    /// Sends `hello` to a server without the certificate of `auto_encrypt`, which may have expired, and returns the
    /// server's Hello.
    ///
    /// # Errors
    /// As [`Self::dial`].
    pub async fn request_certificate(
        &self,
        address: SocketAddr,
        bind: IpAddr,
        datacenter: &str,
        hello: &Frame,
    ) -> Result<Frame, DialError> {
        let policy = Policy::new(self.settings.borrow().clone());
        let answered = self.dial_with(
            &policy,
            address,
            Some(bind),
            Some(datacenter),
            hello,
            DIAL_TIMEOUT,
        );
        Ok(answered.await?.hello)
    }

    /// The number of outgoing TLS handshakes that this side has completed.
    pub fn handshakes_dialled(&self) -> u64 {
        self.handshakes_dialled.get()
    }

    fn dial_with<'a>(
        &'a self,
        policy: &'a Policy,
        address: SocketAddr,
        bind: Option<IpAddr>,
        datacenter: Option<&'a str>,
        hello: &'a Frame,
        patience: Duration,
    ) -> LocalFuture<'a, Result<Answered, DialError>> {
        Box::pin(async move {
            let is_forbidden =
                policy.settings().dials_only_loopback && !address.ip().to_canonical().is_loopback();
            let answered = if is_forbidden {
                Err(DialError::Refused(ONLY_LOOPBACK.to_owned()))
            } else {
                let (_, stream) = dial(address, bind).await?;
                let handshakes = &self.handshakes_dialled;
                introduce(policy, stream, datacenter, hello, patience, handshakes).await
            };
            let answered = answered.map_err(|error| match &error {
                DialError::Io(io) if lacks_client_ca(policy, io) => {
                    DialError::Refused(CLIENT_CA_UNKNOWN.to_owned())
                }
                DialError::Io(io) => match TlsError::of(io) {
                    Some(failure) => DialError::Refused(policy.explain(&failure)),
                    None => error,
                },
                _ => error,
            });
            if let Err(DialError::Refused(why)) = &answered
                && let Some(why) =
                    (super::failures::OUTGOING).line(Some(address.ip()), why, Instant::now())
            {
                log::error!(target: "agent.tls", "cannot connect: to={address} error={why}");
            }
            answered
        })
    }
}

/// Whether a server has rejected this agent's certificate of `auto_encrypt` because of its CA.
fn lacks_client_ca(policy: &Policy, error: &std::io::Error) -> bool {
    let own = policy.settings().rpc.identity.as_ref();
    TlsError::of(error).is_some_and(|it| it.is_local_authority_unknown())
        && own
            .and_then(|it| it.chain().first())
            .is_some_and(curia_tls::auto_encrypt::is_issued)
}

fn key_to_prove(policy: &Policy) -> Option<&ClusterKey> {
    let keys = policy.settings().key.as_ref()?;
    keys.verify_outgoing.then_some(&keys.primary)
}

async fn introduce(
    policy: &Policy,
    mut stream: Stream,
    datacenter: Option<&str>,
    hello: &Frame,
    patience: Duration,
    handshakes: &Cell<u64>,
) -> Result<Answered, DialError> {
    if let Some(session) = policy.connect(datacenter).map_err(DialError::Refused)? {
        within(patience, handshake(&mut stream, session, None)).await?;
        handshakes.update(|count| count + 1);
        // Before anything is sent: the CA of `auto_encrypt` may have been put into `ca_file`.
        if let Some(certificate) = stream
            .remote_certificate()
            .filter(curia_tls::auto_encrypt::is_issued)
        {
            (policy.check_server_name(&certificate, "")).map_err(DialError::Refused)?;
        }
    }
    let mut decoder = FrameDecoder::new(limits::FRAME_BYTES_MAX);
    let hello = encoded(hello);
    let answer = match key_to_prove(policy) {
        Some(key) => exchange_with_proofs(&mut stream, &mut decoder, key, &hello, patience).await?,
        None => exchange(&mut stream, &mut decoder, &hello, patience).await?,
    };
    if answer.kind != FrameKind::Hello {
        return Err(DialError::Unexpected(answer.kind));
    }
    if let (None, Some(certificate)) = (datacenter, stream.remote_certificate()) {
        let claimed = Hello::decode(&answer.payload)?.datacenter;
        let checked = policy.check_server_name(&certificate, &claimed);
        checked.map_err(DialError::Refused)?;
    }
    Ok(Answered {
        hello: answer,
        stream,
        decoder,
    })
}

async fn exchange(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
    frames: &[u8],
    patience: Duration,
) -> Result<Frame, DialError> {
    stream.write_all(frames).await?;
    unless_refused(within(patience, read_frame(stream, decoder)).await?)
}

async fn exchange_with_proofs(
    stream: &mut Stream,
    decoder: &mut FrameDecoder,
    key: &ClusterKey,
    hello: &[u8],
    patience: Duration,
) -> Result<Frame, DialError> {
    let own = nonce();
    let theirs = nonce_in(exchange(stream, decoder, &challenge(&own), patience).await?)?;
    let mut transcript = Transcript {
        nonces: &[own, theirs],
        hello,
        answer: None,
    };
    let mut frames = challenge(&key.prove(&transcript));
    frames.extend_from_slice(hello);
    let proof = proof_in(exchange(stream, decoder, &frames, patience).await?)?;
    let answer = within(patience, read_frame(stream, decoder)).await?;
    let answer_bytes = encoded(&answer);
    transcript.answer = Some(&answer_bytes);
    if !key.verifies(&transcript, &proof) {
        let why = "the server's cluster key does not match; give all agents the same encrypt";
        return Err(DialError::Refused(why.into()));
    }
    Ok(answer)
}
