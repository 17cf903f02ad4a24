//! Check statuses, and the thresholds at which results change them.

use std::fmt;

/// Status of a check. The order is from good to bad.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// All is well.
    Passing,
    /// Something is not.
    Warning,
    /// It does not work, or nothing is known of it.
    #[default]
    Critical,
}

impl Status {
    /// The status with this name.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "passing" => Some(Self::Passing),
            "warning" => Some(Self::Warning),
            "critical" => Some(Self::Critical),
            _ => None,
        }
    }

    /// Its name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// How many results in a row a check needs for a change of its status. Consul: `StatusHandler`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Thresholds {
    /// `SuccessBeforePassing`.
    pub success_before_passing: u32,
    /// `FailuresBeforeWarning`; as the next one where it was not given.
    pub failures_before_warning: u32,
    /// `FailuresBeforeCritical`.
    pub failures_before_critical: u32,
}
