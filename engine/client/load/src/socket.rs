//! Non-blocking TCP and Unix sockets, and a wait for them that is finer than epoll's milliseconds.

use std::{
    fmt,
    io::{self, Read, Write},
    net::{Ipv4Addr, SocketAddr},
    os::fd::AsRawFd,
    path::PathBuf,
    ptr,
    time::Duration,
};

use mio::{
    Poll,
    event::Source,
    net::{TcpStream, UnixStream},
};

/// Where connections go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// A TCP port.
    Tcp(SocketAddr),
    /// A socket in the file system.
    Unix(PathBuf),
}

impl Address {
    /// What a request may name as its host.
    pub(crate) fn host(&self) -> SocketAddr {
        match self {
            Self::Tcp(address) => *address,
            Self::Unix(_) => (Ipv4Addr::LOCALHOST, 0).into(),
        }
    }

    /// Begins to connect.
    pub(crate) fn dial(&self) -> io::Result<Box<dyn Socket>> {
        Ok(match self {
            Self::Tcp(address) => {
                let stream = TcpStream::connect(*address)?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
            Self::Unix(path) => Box::new(UnixStream::connect(path)?),
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => address.fmt(f),
            Self::Unix(path) => write!(f, "unix://{}", path.display()),
        }
    }
}

pub(crate) trait Socket: Read + Write + Source + Send {
    /// Whether connecting has ended. Fails if connecting has failed.
    fn is_connected(&self) -> io::Result<bool>;
}

impl Socket for TcpStream {
    fn is_connected(&self) -> io::Result<bool> {
        self.take_error()?.map_or(Ok(self.peer_addr().is_ok()), Err)
    }
}

impl Socket for UnixStream {
    fn is_connected(&self) -> io::Result<bool> {
        self.take_error()?.map_or(Ok(true), Err)
    }
}

/// Sleeps until `poll` has an event, a signal arrives, or `most` has passed.
pub(crate) fn await_event(poll: &Poll, most: Duration) {
    let mut epoll = libc::pollfd {
        fd: poll.as_raw_fd(),
        events: libc::POLLIN,
        revents: 0,
    };
    let timeout = libc::timespec {
        tv_sec: most.as_secs() as _,
        tv_nsec: most.subsec_nanos().into(),
    };
    // SAFETY: both pointers are to locals, the first to one element. A null mask keeps the thread's.
    unsafe { libc::ppoll(&mut epoll, 1, &timeout, ptr::null()) };
}
