//! Forwards a request to the configured recursors.
//!
//! The request leaves unchanged except for its id, by the transport on which it arrived. Each attempt has a new
//! socket and a random id, and a response must repeat both the id and the question (RFC 5452).

use std::{
    io::{self, ErrorKind},
    net::SocketAddr,
    rc::Rc,
};

use curia_config::dns::DnsOptions;
use curia_io::random::random_u64;
use curia_runtime::{
    dial::connect,
    fd_limit,
    shares::{self, Holding, Limit, Use},
    stream::Stream,
    timer,
};
use futures_lite::{AsyncReadExt, AsyncWriteExt};
use hickory_proto::{
    op::{Header, MessageType, ResponseCode},
    serialize::binary::BinDecodable,
};
use socket2::{Domain, Socket, Type};

use crate::{
    answer::permutation,
    request::{Request, Transport},
};

/// Requests that wait for a recursor at once. Further ones of the heaviest client fail, so silent
/// recursors cannot delay local names.
pub(crate) const RECURSIONS_MAX: usize = 512;

/// Counts the requests that wait for a recursor.
#[derive(Default)]
pub(crate) struct Recursors(Rc<()>);

impl Recursors {
    /// The first response with NOERROR or NXDOMAIN, or else the last failure.
    pub(crate) async fn forward(
        &self,
        request: &Request,
        options: &DnsOptions,
    ) -> Result<Vec<u8>, String> {
        if Rc::strong_count(&self.0) > RECURSIONS_MAX
            && !shares::make_room_for_task(Limit::Recursions)
        {
            return Err(format!(
                "{RECURSIONS_MAX} requests already wait for recursors"
            ));
        }
        let _counted = Rc::clone(&self.0);
        let _holding = Holding::of_task(Use::Recursion);
        let mut failure = "there are no recursors".to_owned();
        let shuffled = options.shuffle_recursors.then_some(options.recursors.len());
        for recursor in permutation(&options.recursors, shuffled.as_slice()) {
            let response =
                timer::timeout(options.recursor_timeout, exchange(*recursor, request)).await;
            match response.unwrap_or(Err(ErrorKind::TimedOut.into())) {
                Ok(response) => return Ok(response),
                Err(why) => failure = format!("recursor {recursor}: {why}"),
            }
        }
        Err(failure)
    }
}

async fn exchange(recursor: SocketAddr, request: &Request) -> io::Result<Vec<u8>> {
    let id = random_u64() as u16;
    let mut message = request.message.to_vec();
    message[..2].copy_from_slice(&id.to_be_bytes());
    let mut stream = open(recursor, request.transport).await?;
    match request.transport {
        Transport::Udp => stream.write_all(&message).await?,
        Transport::Tcp => write_message(&mut stream, &message).await?,
    }
    loop {
        let mut response = match request.transport {
            Transport::Udp => read_datagram(&mut stream, request.response_bytes_max()).await?,
            Transport::Tcp => read_message(&mut stream).await?,
        };
        let header = Header::from_bytes(&response).ok();
        let header = header.filter(|it| it.id == id && it.message_type == MessageType::Response);
        match header.map(|header| header.response_code) {
            Some(ResponseCode::NoError | ResponseCode::NXDomain)
                if request.has_question_of(&response) =>
            {
                response[..2].copy_from_slice(&request.message[..2]);
                return Ok(response);
            }
            Some(ResponseCode::NoError | ResponseCode::NXDomain) | None => {}
            Some(code) => return Err(io::Error::other(code.to_string())),
        }
    }
}

pub(crate) async fn open(recursor: SocketAddr, transport: Transport) -> io::Result<Stream> {
    let stream = match transport {
        Transport::Udp => {
            let socket = Socket::new(Domain::for_address(recursor), Type::DGRAM, None)?;
            socket.connect(&recursor.into())?;
            Stream::new(socket)?
        }
        Transport::Tcp => connect(recursor, None).await.map_err(io::Error::other)?.1,
    };
    match fd_limit::suffice_for_client(stream.socket()) {
        true => Ok(stream),
        false => Err(io::Error::other("too many open files; raise ulimit -n")),
    }
}

pub(crate) async fn read_datagram(stream: &mut Stream, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut datagram = vec![0; bytes_max + 1];
    let length = stream.read(&mut datagram).await?;
    datagram.truncate(length);
    match length > bytes_max {
        true => Err(io::Error::other(
            "the response is longer than the client accepts",
        )),
        false => Ok(datagram),
    }
}

/// Reads one message of a TCP connection, where two bytes of length precede each.
pub(crate) async fn read_message(stream: &mut Stream) -> io::Result<Vec<u8>> {
    let mut length = [0; 2];
    stream.read_exact(&mut length).await?;
    let mut message = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

/// Writes one message of at most 65,535 bytes to a TCP connection.
pub(crate) async fn write_message(stream: &mut Stream, message: &[u8]) -> io::Result<()> {
    let length = (message.len() as u16).to_be_bytes();
    stream.write_all(&[&length[..], message].concat()).await
}
