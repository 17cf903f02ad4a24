//! Listens for HTTP on a Unix domain socket.
//!
//! This is Consul's `unix://PATH`. A socket file outlives the process that created it, so a file with no
//! listener is replaced. A socket with a listener, or a file that is not a socket, is an error. Owner and
//! permissions are set before the socket listens, and the file is removed at shutdown.

use std::{
    fs, io,
    os::unix::{
        fs::{FileTypeExt, PermissionsExt, chown},
        net::UnixStream,
    },
    path::{Path, PathBuf},
    time::Instant,
};

use curia_config::UnixSocketOptions;
use socket2::{Domain, SockAddr, Socket, Type};

use super::listen::{BACKLOG, PREDECESSOR_PAUSE, PREDECESSOR_TIMEOUT};

/// Why the socket could not be created. The text names the path and the remedy.
#[derive(Debug, thiserror::Error)]
pub enum UnixListenError {
    /// Another process listens there.
    #[error(
        "addresses.http: unix://{0} is already in use by another process: stop it, or choose another path"
    )]
    InUse(PathBuf),
    /// The path exists and is not a socket.
    #[error(
        "addresses.http: unix://{0}: the file exists and is not a socket: remove it, or \
         choose another path"
    )]
    NoSocket(PathBuf),
    /// Any other error.
    #[error("addresses.http: unix://{path}: cannot {what}: {source}")]
    Other {
        /// The socket's path.
        path: PathBuf,
        /// The operation that failed.
        what: &'static str,
        /// The kernel's error.
        source: io::Error,
    },
}

/// A socket file, removed on drop.
#[derive(Debug)]
pub struct UnixSocketFile(PathBuf);

impl Drop for UnixSocketFile {
    fn drop(&mut self) {
        // The socket file may be gone already; the next start replaces it.
        let _ = fs::remove_file(&self.0);
    }
}

/// Listens at `path`, with owner and permissions as `options` say.
///
/// # Errors
/// If another process listens there, the path is not a socket, or a system call fails.
fn listen_at(
    path: &Path,
    options: &UnixSocketOptions,
) -> Result<(Socket, UnixSocketFile), UnixListenError> {
    let other = |what| {
        move |source| UnixListenError::Other {
            path: path.to_owned(),
            what,
            source,
        }
    };
    make_room(path)?;
    let address = SockAddr::unix(path).map_err(other("use this path"))?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None).map_err(other("make a socket"))?;
    socket
        .bind(&address)
        .map_err(other("make the socket file"))?;
    let file = UnixSocketFile(path.to_owned());
    if options.user.is_some() || options.group.is_some() {
        chown(path, options.user, options.group)
            .map_err(other("set the owner to unix_sockets.user and group"))?;
    }
    if let Some(mode) = options.mode {
        fs::set_permissions(path, fs::Permissions::from_mode(mode))
            .map_err(other("set the permissions of unix_sockets.mode"))?;
    }
    socket.listen(BACKLOG).map_err(other("listen"))?;
    Ok((socket, file))
}

/// `listen_at` with retries: the kernel keeps a killed predecessor's socket for some milliseconds (see
/// [`bind_after_predecessor`](crate::bind_after_predecessor)).
pub fn listen_after_predecessor(
    path: &Path,
    options: &UnixSocketOptions,
) -> Result<(Socket, UnixSocketFile), UnixListenError> {
    let deadline = Instant::now() + PREDECESSOR_TIMEOUT;
    loop {
        match listen_at(path, options) {
            Err(UnixListenError::InUse(_)) if Instant::now() < deadline => {
                std::thread::sleep(PREDECESSOR_PAUSE);
            }
            other => return other,
        }
    }
}

/// Removes a socket that a dead process has left.
fn make_room(path: &Path) -> Result<(), UnixListenError> {
    let other = |what, source| UnixListenError::Other {
        path: path.to_owned(),
        what,
        source,
    };
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(other("inspect the path", error)),
        Ok(found) if !found.file_type().is_socket() => {
            return Err(UnixListenError::NoSocket(path.to_owned()));
        }
        Ok(_) => {}
    }
    match UnixStream::connect(path) {
        Ok(_) => Err(UnixListenError::InUse(path.to_owned())),
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            fs::remove_file(path).map_err(|error| other("remove the old socket", error))
        }
        Err(error) => Err(other("check for a listener", error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_socket_has_its_mode_and_replaces_only_a_dead_one() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("http.sock");
        let options = UnixSocketOptions {
            mode: Some(0o640),
            ..UnixSocketOptions::default()
        };
        let (socket, file) = listen_at(&path, &options).unwrap();
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o640);
        let error = listen_at(&path, &options).unwrap_err();
        assert!(matches!(error, UnixListenError::InUse(_)), "{error}");
        // As after a kill: the file remains.
        std::mem::forget(file);
        drop(socket);
        assert!(path.exists());
        let (socket, file) = listen_at(&path, &options).unwrap();
        drop((socket, file));
        assert!(!path.exists(), "the file goes with the server");
    }

    #[test]
    fn a_file_that_is_no_socket_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data");
        fs::write(&path, "precious").unwrap();
        let error = listen_at(&path, &UnixSocketOptions::default()).unwrap_err();
        assert!(matches!(error, UnixListenError::NoSocket(_)), "{error}");
        assert_eq!(fs::read_to_string(&path).unwrap(), "precious");
    }
}
