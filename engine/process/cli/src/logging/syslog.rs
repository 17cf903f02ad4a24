//! Sends log lines to the local syslog socket (`enable_syslog`).

use std::{
    io::{self, Write},
    os::unix::net::{UnixDatagram, UnixStream},
};

use curia_config::options::SyslogOptions;
use log::Level;

/// Longest message, bytes; the rest of a line is cut off.
const MESSAGE_BYTES_MAX: usize = 8192;

/// A function that sends each line to a datagram or stream socket. The daemon may restart.
pub(super) fn sender(
    options: SyslogOptions,
) -> io::Result<impl FnMut(&str) -> io::Result<()> + Send> {
    let (socket, mut stream) = (UnixDatagram::unbound()?, None::<UnixStream>);
    Ok(move |line: &str| {
        let message = message(options.facility, line);
        // A line feed ends a message on a stream.
        let write =
            |to: &mut UnixStream| to.write_all((message.replace('\n', " ") + "\n").as_bytes());
        stream.take_if(|open| write(open).is_err());
        if stream.is_some() {
            return Ok(());
        }
        match socket.send_to(message.as_bytes(), &options.socket) {
            Err(error) if error.raw_os_error() == Some(libc::EPROTOTYPE) => {
                write(stream.insert(UnixStream::connect(&options.socket)?))
            }
            sent => sent.map(drop),
        }
    })
}

/// A message of RFC 3164, with Consul's tag and severities.
fn message(facility: u8, line: &str) -> String {
    let severity = match super::level_of(line) {
        Level::Error => 3,
        Level::Warn => 4,
        Level::Info => 5,
        Level::Debug => 6,
        Level::Trace => 7,
    };
    let (priority, pid) = (facility * 8 + severity, std::process::id());
    let mut message = format!("<{priority}>consul[{pid}]: {}", line.trim_end());
    message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_of_a_line_is_its_severity_and_a_long_line_is_cut() {
        for (line, priority) in [
            ("2026-01-01T00:00:00.000Z [ERROR] agent: [WARN]\n", "<131>"),
            ("2026-01-01T00:00:00.000Z [INFO]  agent: a\n", "<133>"),
            ("{\"@level\":\"warn\",\"@message\":\"[ERROR]\"}\n", "<132>"),
        ] {
            let message = message(16, line);
            assert!(
                message.starts_with(priority) && message.ends_with(line.trim_end()),
                "{message}"
            );
        }
        assert_eq!(
            message(0, &"x".repeat(MESSAGE_BYTES_MAX)).len(),
            MESSAGE_BYTES_MAX
        );
    }

    #[test]
    fn a_stream_socket_gets_lines_also_after_it_has_closed() {
        let home = tempfile::tempdir().unwrap();
        let socket = home.path().join("log");
        let mut send = sender(SyslogOptions {
            facility: 0,
            socket: socket.clone(),
        })
        .unwrap();
        assert!(send("lost\n").is_err());
        let daemon = std::os::unix::net::UnixListener::bind(socket).unwrap();
        for line in ["first\n", "second\n"] {
            send(line).unwrap();
            let (stream, _) = daemon.accept().unwrap();
            stream.shutdown(std::net::Shutdown::Both).unwrap();
            assert_eq!(io::read_to_string(stream).unwrap(), message(0, line) + "\n");
        }
    }
}
