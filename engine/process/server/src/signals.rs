//! The descriptors on which a server receives its stop and reload signals.

use std::os::fd::OwnedFd;

/// The signals that end a server, as a descriptor that becomes readable.
pub type StopSignal = OwnedFd;

/// The signals of a server, as descriptors that become readable.
pub struct Signals {
    /// Stops the server.
    pub stop: StopSignal,
    /// Reloads the configuration. A read of 8 bytes consumes all pending signals and never blocks.
    pub reload: OwnedFd,
    /// Whether the stop signal was SIGINT, and not SIGTERM.
    pub was_interrupted: Box<dyn Fn() -> bool>,
}
