//! Looks up addresses at an agent's DNS interface, for the tests that need no `dig`.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream, UdpSocket},
};

pub use hickory_proto::op::ResponseCode;
use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RecordType},
};

use super::{PATIENCE, server::Server};

const DNS_PORT: u16 = 8600;

#[derive(Clone, Copy)]
pub enum Transport {
    Udp,
    Tcp,
}

/// Asks once for the A records of `name`. Returns the response code and the sorted addresses.
pub fn lookup(
    agent: &Server,
    name: &str,
    transport: Transport,
) -> io::Result<(ResponseCode, Vec<String>)> {
    let mut query = Message::query();
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    let exchange = match transport {
        Transport::Udp => over_udp,
        Transport::Tcp => over_tcp,
    };
    let response = exchange(agent.at(DNS_PORT), &query.to_vec().unwrap())?;
    let response = Message::from_vec(&response).expect("a DNS message");
    assert_eq!(response.id, query.id);
    let mut addresses = Vec::from_iter(response.answers.iter().map(|it| it.data.to_string()));
    addresses.sort();
    Ok((response.response_code, addresses))
}

fn over_udp(address: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0")?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.connect(address)?;
    socket.send(query)?;
    let mut response = [0; 512];
    let length = socket.recv(&mut response)?;
    Ok(response[..length].to_vec())
}

fn over_tcp(address: SocketAddr, query: &[u8]) -> io::Result<Vec<u8>> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.write_all(&[&(query.len() as u16).to_be_bytes(), query].concat())?;
    let mut length = [0; 2];
    socket.read_exact(&mut length)?;
    let mut response = vec![0; u16::from_be_bytes(length).into()];
    socket.read_exact(&mut response)?;
    Ok(response)
}
