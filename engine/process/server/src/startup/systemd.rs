//! Reports to systemd that the server is ready or stopping (`Type=notify`).
//!
//! A server is ready when it knows a leader, or has waited [`LEADER_WAIT_MAX`] for one. Without that
//! limit systemd would kill a server that waits for its peers, and servers that are started one after
//! the other would never form a quorum.

use std::{
    env, io,
    os::{
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            net::{SocketAddr, UnixDatagram},
        },
    },
    time::Duration,
};

use curia_runtime::{inherited::NOTIFY_SOCKET, timer::sleep};
use sd_notify::NotifyState;

/// How long a server without a leader delays `READY=1`.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(10);
/// Between two checks for a leader.
const LEADER_POLL: Duration = Duration::from_millis(20);

/// Sends `READY=1` when the server is ready, unless it stops first.
pub(crate) async fn report_ready(has_leader: impl Fn() -> bool, is_stopping: impl Fn() -> bool) {
    if env::var_os(NOTIFY_SOCKET).is_none() {
        return;
    }
    // Pauses are summed, so that the time in which recovery blocks the executor does not count.
    let mut waited = Duration::ZERO;
    while !has_leader() && waited < LEADER_WAIT_MAX {
        sleep(LEADER_POLL).await;
        waited += LEADER_POLL;
    }
    if is_stopping() {
        return;
    }
    if !has_leader() {
        log::info!(
            target: "agent",
            "no leader after {LEADER_WAIT_MAX:?}: reporting to systemd as started, and waiting for the other servers"
        );
    }
    report(NotifyState::Ready);
}

/// Sends `READY=1` at once.
pub(crate) fn report_started() {
    report(NotifyState::Ready);
}

/// Sends `STOPPING=1`.
pub(crate) fn report_stopping() {
    report(NotifyState::Stopping);
}

fn report(state: NotifyState<'_>) {
    if let Err(error) = send(&state) {
        log::warn!(
            target: "agent",
            "cannot send {state} to the service manager: {error}; check or unset {NOTIFY_SOCKET}"
        );
    }
}

fn send(state: &NotifyState<'_>) -> io::Result<()> {
    let socket = env::var_os(NOTIFY_SOCKET).unwrap_or_default();
    match socket.as_bytes() {
        [] => Ok(()),
        // sd-notify takes the name of an abstract socket for a path.
        [b'@', name @ ..] => {
            let address = SocketAddr::from_abstract_name(name)?;
            let line = format!("{state}\n");
            let sent = UnixDatagram::unbound()?.send_to_addr(line.as_bytes(), &address);
            sent.map(drop)
        }
        _ => sd_notify::notify(false, std::slice::from_ref(state)),
    }
}
