//! Notices when the machine loses the address that this agent has taken from it and advertises.
//!
//! Without `bind_addr`, a client agent's link recovers from the new address, so nothing else would take the dead one out of
//! discovery. The agent fails a check of its node, and otherwise goes on: its requests and locks do not depend on the address.
//! It does not choose again, because the only address left may be that of a local bridge.

use std::{
    io::ErrorKind,
    net::{IpAddr, UdpSocket},
    rc::Rc,
    time::Duration,
};

use curia_runtime::timer::sleep_aligned;

use super::Executor;

/// The time between two tests. The address is lost after two failures, so that the renewal of a lease changes nothing.
const TEST_INTERVAL: Duration = Duration::from_secs(2);

/// Whether the machine has `ip`; `None` if that cannot be told, as for lack of descriptors. No packet is sent.
fn is_local(ip: IpAddr) -> Option<bool> {
    // With `ip_nonlocal_bind`, only the `connect` fails.
    let routed = UdpSocket::bind((ip, 0)).and_then(|socket| socket.connect(socket.local_addr()?));
    match routed.map_err(|error| error.kind()) {
        Ok(()) => Some(true),
        Err(ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable) => Some(false),
        Err(_) => None,
    }
}

impl Executor {
    /// Reports the loss and the return of the advertised address, for ever. On the first executor.
    pub(super) async fn watch_own_address(self: Rc<Self>) {
        let ip = self.config.server_advertise.ip();
        // A template may compute an address that the machine never had.
        if !self.config.is_advertise_derived || ip.is_loopback() || is_local(ip) == Some(false) {
            return;
        }
        let agent = self.calls.agent().expect("the agent starts first");
        let mut failures = 0_u64;
        loop {
            sleep_aligned(TEST_INTERVAL).await;
            let was_lost = failures >= 2;
            failures = match is_local(ip) {
                Some(true) => 0,
                Some(false) => failures + 1,
                None => continue,
            };
            let lost = (failures >= 2).then_some(ip);
            if lost.is_some() {
                // Each time, because a caller can deregister the check.
                agent.set_lost_address(lost);
            } else if was_lost {
                log::info!(target: "agent", "this machine has the advertised address {ip} again");
                agent.set_lost_address(None);
            }
            self.router.set_lost_address(lost);
        }
    }
}
