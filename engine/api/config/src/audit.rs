//! The settings of the audit log.

use std::{path::PathBuf, time::Duration};

use crate::{keys::Kind, log_file::Mode, options::LogFileOptions};

/// The keys of [`AuditOptions`].
pub(crate) const KEYS: &[(&str, Kind)] = &[
    ("audit.enabled", Kind::Flag),
    ("audit.writes_only", Kind::Flag),
    ("audit.omit_renewals", Kind::Flag),
    ("audit.omit_starts", Kind::Flag),
    ("audit.sink", Kind::AuditSinks),
];

/// `audit`, if it is enabled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditOptions {
    /// `writes_only`: reads are not recorded.
    pub writes_only: bool,
    /// `omit_renewals`: successful renewals of sessions are not recorded.
    pub omit_renewals: bool,
    /// `omit_starts`: the start of a request that ends at once is not recorded.
    pub omit_starts: bool,
    /// The sink's `path` and `rotate_*`.
    pub file: LogFileOptions,
    /// Whether the path is relative to the data directory, and not to the working directory.
    pub is_in_data_dir: bool,
    /// The sink's `mode`.
    pub mode: Mode,
}

impl Default for AuditOptions {
    /// Without a sink. The files are bounded, because they share the disk with the WAL.
    fn default() -> Self {
        Self {
            writes_only: false,
            omit_renewals: false,
            omit_starts: false,
            file: LogFileOptions {
                path: PathBuf::from("audit/audit.json"),
                bytes_max: Some(64 << 20),
                age_max: Duration::MAX,
                older_max: Some(3),
            },
            is_in_data_dir: true,
            mode: Mode::Default(0o600),
        }
    }
}
