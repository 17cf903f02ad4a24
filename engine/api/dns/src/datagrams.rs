//! A UDP socket that receives and sends datagrams in batches (`recvmmsg`, `sendmmsg`).
//!
//! On a wildcard address, a response must leave from the address that its request was sent to, or the client
//! discards it. The kernel reports that address in a `PKTINFO` control message, which is passed back to it.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::fd::{AsRawFd, RawFd},
};

use socket2::{Domain, Socket, Type};

/// Datagrams that one call receives.
pub(crate) const BATCH_MAX: usize = 64;
/// Longest request over UDP, bytes. A longer one is cut, and so malformed.
pub(crate) const DATAGRAM_BYTES_MAX: usize = 2048;
/// The receive buffer that is asked for, bytes; `net.core.rmem_max` caps it.
const RECEIVE_BUFFER_BYTES: usize = 1 << 20;

const ADDRESS_BYTES: usize = size_of::<libc::sockaddr_in6>();
const CONTROL_HEADER_BYTES: usize = size_of::<libc::cmsghdr>();
const CONTROL_BYTES: usize =
    (CONTROL_HEADER_BYTES + size_of::<libc::in6_pktinfo>()).next_multiple_of(8);

/// The sender of a datagram and the address that it was sent to, as the kernel wrote them.
#[derive(Clone, Copy)]
#[repr(C, align(8))]
pub(crate) struct Peer {
    control: [u8; CONTROL_BYTES],
    address: [u8; ADDRESS_BYTES],
    control_bytes: usize,
    address_bytes: usize,
}

impl Peer {
    const EMPTY: Self = Self {
        control: [0; CONTROL_BYTES],
        address: [0; ADDRESS_BYTES],
        control_bytes: CONTROL_BYTES,
        address_bytes: ADDRESS_BYTES,
    };

    fn is_ipv6(&self) -> bool {
        self.address_bytes == ADDRESS_BYTES
    }

    /// The sender's address.
    pub(crate) fn ip(&self) -> IpAddr {
        let ip = match self.is_ipv6() {
            true => <[u8; 16]>::try_from(&self.address[8..24]).map(IpAddr::from),
            false => <[u8; 4]>::try_from(&self.address[4..8]).map(IpAddr::from),
        };
        ip.map_or(Ipv4Addr::UNSPECIFIED.into(), |ip| ip.to_canonical())
    }

    /// Clears the interface index of the control message, so that the routing table chooses the way back.
    fn clear_interface(&mut self) {
        let at = CONTROL_HEADER_BYTES + if self.is_ipv6() { 16 } else { 0 };
        self.control[at..at + 4].fill(0);
    }

    /// The header of a datagram from or to this peer. It points into `self` and to `payload`.
    fn header(&mut self, payload: &mut libc::iovec) -> libc::mmsghdr {
        // SAFETY: a header consists of integers and raw pointers, for which zero is valid.
        let mut header: libc::mmsghdr = unsafe { std::mem::zeroed() };
        header.msg_hdr.msg_name = self.address.as_mut_ptr().cast();
        header.msg_hdr.msg_namelen = self.address_bytes as _;
        header.msg_hdr.msg_control = self.control.as_mut_ptr().cast();
        header.msg_hdr.msg_controllen = self.control_bytes as _;
        header.msg_hdr.msg_iov = payload;
        header.msg_hdr.msg_iovlen = 1;
        header
    }
}

/// The buffers of [`DatagramSocket::receive`].
pub(crate) struct Inbox {
    payloads: Vec<u8>,
    peers: Vec<Peer>,
    vectors: Vec<libc::iovec>,
    headers: Vec<libc::mmsghdr>,
}

impl Inbox {
    pub(crate) fn new() -> Self {
        Self {
            payloads: vec![0; BATCH_MAX * DATAGRAM_BYTES_MAX],
            peers: vec![Peer::EMPTY; BATCH_MAX],
            vectors: Vec::new(),
            headers: Vec::new(),
        }
    }
}

/// A bound UDP socket. None of its calls blocks.
pub(crate) struct DatagramSocket(Socket);

impl DatagramSocket {
    /// Binds `address` exclusively. The IPv6 wildcard takes IPv4 too.
    pub(crate) fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
        socket.set_nonblocking(true)?;
        socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        if address.ip().is_unspecified() {
            let (level, option) = match address {
                SocketAddr::V4(_) => (libc::IPPROTO_IP, libc::IP_PKTINFO),
                SocketAddr::V6(_) => {
                    socket.set_only_v6(false)?;
                    (libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO)
                }
            };
            let (fd, on) = (socket.as_raw_fd(), libc::c_int::from(true));
            let bytes = size_of_val(&on) as libc::socklen_t;
            // SAFETY: the pointer and the length describe the local integer.
            if unsafe { libc::setsockopt(fd, level, option, (&raw const on).cast(), bytes) } < 0 {
                return Err(io::Error::last_os_error());
            }
        }
        socket.bind(&address.into())?;
        Ok(Self(socket))
    }

    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        self.0.try_clone().map(Self)
    }

    pub(crate) fn fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }

    /// The datagrams that have arrived, up to [`BATCH_MAX`]. An error of the socket counts as none.
    pub(crate) fn receive<'i>(&self, inbox: &'i mut Inbox) -> Vec<(&'i [u8], Peer)> {
        let Inbox {
            payloads,
            peers,
            vectors,
            headers,
        } = inbox;
        vectors.clear();
        vectors.extend(
            payloads
                .chunks_mut(DATAGRAM_BYTES_MAX)
                .map(|payload| libc::iovec {
                    iov_base: payload.as_mut_ptr().cast(),
                    iov_len: payload.len(),
                }),
        );
        headers.clear();
        headers
            .extend((peers.iter_mut().zip(vectors.iter_mut())).map(|(peer, it)| peer.header(it)));
        let (first, count) = (headers.as_mut_ptr(), headers.len() as libc::c_uint);
        // SAFETY: each header points to a peer and a payload of `inbox`, with their lengths.
        let received = unsafe { libc::recvmmsg(self.fd(), first, count, 0, std::ptr::null_mut()) };
        let filled = headers.iter().take(usize::try_from(received).unwrap_or(0));
        let datagrams = filled.zip(payloads.chunks(DATAGRAM_BYTES_MAX).zip(peers.iter()));
        let datagrams = datagrams.map(|(header, (payload, peer))| {
            let mut peer = Peer {
                address_bytes: header.msg_hdr.msg_namelen as usize,
                control_bytes: header.msg_hdr.msg_controllen as _,
                ..*peer
            };
            peer.clear_interface();
            (&payload[..header.msg_len as usize], peer)
        });
        datagrams.collect()
    }

    /// Sends each payload to its peer. One that the kernel refuses is dropped, as a network may drop it.
    pub(crate) fn send(&self, payloads: &[Vec<u8>], peers: &mut [Peer]) {
        let vector = |payload: &Vec<u8>| libc::iovec {
            iov_base: payload.as_ptr().cast_mut().cast(),
            iov_len: payload.len(),
        };
        let mut vectors: Vec<libc::iovec> = payloads.iter().map(vector).collect();
        let pairs = peers.iter_mut().zip(&mut vectors);
        let mut headers: Vec<libc::mmsghdr> = pairs.map(|(peer, it)| peer.header(it)).collect();
        let mut left = &mut headers[..];
        while !left.is_empty() {
            let (first, count) = (left.as_mut_ptr(), left.len() as libc::c_uint);
            // SAFETY: each header points to a peer and a payload that outlive the call, which only reads them.
            let sent = unsafe { libc::sendmmsg(self.fd(), first, count, 0) };
            left = &mut left[sent.max(1) as usize..];
        }
    }
}
