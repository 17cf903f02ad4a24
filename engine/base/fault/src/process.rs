//! Faults that are planted in a whole process, to show that the checkers of nemesis can fail.
//!
//! They lie outside what the simulator runs, or must hold on every thread, so they are not [mutants](mod@crate::mutant).
//! The environment selects one. Without the feature `simulation`, `planted!` is the constant `false`.

use std::sync::LazyLock;

/// The environment variable that names the active fault.
pub const VARIABLE: &str = "CURIA_PLANTED_FAULT";

/// The environment variable for [`is_unpaced`].
pub const UNPACED_VARIABLE: &str = "CURIA_TEST_UNPACED";

/// Whether a test has turned pacing off. Pacing goes by the clock, so it changes what a slow host counts.
pub fn is_unpaced() -> bool {
    crate::COMPILED_IN && std::env::var_os(UNPACED_VARIABLE).is_some()
}

/// A fault of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// While tokens cannot be looked up, an agent uses a cached one that it has seen deleted.
    RevokedTokenExtended,
    /// A key can be locked again at once after its holder was lost.
    LockDelaySkipped,
    /// A full sync leaves services in the catalog that the agent does not have.
    StaleServiceKept,
    /// A follower takes any message of its leader as proof that its state is current.
    AgeFromHeartbeat,
    /// A leader whose disk hangs never gives way.
    HungLeaderStays,
    /// A client agent stays with a server that has fallen silent.
    SilentServerKept,
    /// The status leaves out slow commits and lost probes.
    SymptomsIgnored,
    /// `may-stop` does not ask whether the remaining voters reach each other.
    StopIgnoresLinks,
}

impl Planted {
    /// All of them.
    pub const ALL: [Self; 8] = [
        Self::RevokedTokenExtended,
        Self::LockDelaySkipped,
        Self::StaleServiceKept,
        Self::AgeFromHeartbeat,
        Self::HungLeaderStays,
        Self::SilentServerKept,
        Self::SymptomsIgnored,
        Self::StopIgnoresLinks,
    ];

    /// The one with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| format!("{it:?}") == name)
    }

    /// Whether [`VARIABLE`] names it.
    pub fn is_selected(self) -> bool {
        static SELECTED: LazyLock<Option<Planted>> =
            LazyLock::new(|| Planted::named(&std::env::var(VARIABLE).ok()?));
        *SELECTED == Some(self)
    }
}

/// Whether a fault is active in this process.
#[macro_export]
macro_rules! planted {
    ($name:ident) => {
        ($crate::COMPILED_IN && $crate::process::Planted::$name.is_selected())
    };
}
