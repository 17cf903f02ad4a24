//! Passes DNS messages to another server unchanged, for an agent that stands by in front of Consul's.

use std::{io, net::SocketAddr, rc::Rc};

use curia_io::{Interest, Readiness};
use curia_runtime::{
    accept::{Acceptor, accept_clients},
    latch::Latch,
    reactor,
    stream::Stream,
};
use futures_lite::{AsyncWriteExt, FutureExt};
use socket2::Socket;

use crate::{
    datagrams::{BATCH_MAX, DatagramSocket, Inbox},
    recursor::{open, read_datagram, read_message, write_message},
    request::Transport,
    service::{CONNECTIONS_MAX, Listener, REQUESTS_MAX, in_time},
};

/// Relays the requests of `listener` to `server` until `ended` is set. Requests under way are still answered.
///
/// # Errors
/// When the kernel gives no ring.
pub fn relay(listener: Listener, server: SocketAddr, ended: &Latch) -> io::Result<()> {
    let readable = Readiness::new(reactor::ring()?, Interest::Read);
    let udp = relay_udp(Rc::new(listener.udp), readable, server);
    let (connections, closing) = (Rc::new(()), ended.clone());
    let serve = move |socket| {
        if Rc::strong_count(&connections) <= CONNECTIONS_MAX {
            let (counted, closing) = (Rc::clone(&connections), closing.clone());
            let serving = async move { drop((relay_tcp(socket, server, closing).await, counted)) };
            curia_runtime::spawn_local(serving).detach();
        }
    };
    let tcp = accept_clients(Acceptor::new(listener.tcp)?, serve, |_| false, |_| {});
    curia_runtime::spawn_local(ended.wait().or(udp).or(tcp)).detach();
    Ok(())
}

/// Each request has a socket of its own, so ids need no translation. A failure is a lost datagram.
async fn relay_udp(socket: Rc<DatagramSocket>, mut readable: Readiness, server: SocketAddr) {
    let mut inbox = Inbox::new();
    loop {
        let datagrams = socket.receive(&mut inbox);
        let is_drained = datagrams.len() < BATCH_MAX;
        for (message, peer) in datagrams {
            if Rc::strong_count(&socket) > REQUESTS_MAX {
                break;
            }
            let (socket, message) = (Rc::clone(&socket), message.to_vec());
            let exchange = async move {
                let mut stream = open(server, Transport::Udp).await?;
                stream.write_all(&message).await?;
                let response = read_datagram(&mut stream, u16::MAX.into()).await?;
                socket.send(&[response], &mut [peer]);
                Ok(())
            };
            curia_runtime::spawn_local(in_time(exchange)).detach();
        }
        match is_drained {
            true => readable.ready(socket.fd()).await,
            false => reactor::let_others_run().await,
        }
    }
}

async fn relay_tcp(socket: Socket, server: SocketAddr, ended: Latch) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    let mut client = Stream::new(socket)?;
    let mut request = in_time(read_message(&mut client)).await?;
    let mut upstream = in_time(open(server, Transport::Tcp)).await?;
    loop {
        let exchange = async {
            write_message(&mut upstream, &request).await?;
            write_message(&mut client, &read_message(&mut upstream).await?).await
        };
        in_time(exchange).await?;
        let closed = async {
            ended.wait().await;
            Err(io::ErrorKind::ConnectionAborted.into())
        };
        request = in_time(closed.or(read_message(&mut client))).await?;
    }
}
