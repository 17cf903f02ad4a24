//! Decides whether a later archive continues the history of an earlier one, and so may replace it.
//!
//! An archive has no cluster ID. A cluster that was rebuilt has other server IDs, or a lower index if those are
//! configured.

use std::{fmt, time::SystemTime};

use curia_archive::container::Meta;

/// Why a later archive does not continue an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Break {
    OtherServers,
    LowerIndex,
}

impl Break {
    pub(super) fn between(earlier: &Meta, later: &Meta) -> Option<Self> {
        let is_in_later = |id: &str| later.configuration.servers.iter().any(|it| it.id == id);
        let mut servers = earlier.configuration.servers.iter();
        match servers.any(|it| is_in_later(&it.id)) {
            true => (later.index < earlier.index).then_some(Self::LowerIndex),
            false => Some(Self::OtherServers),
        }
    }
}

impl fmt::Display for Break {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = match self {
            Self::OtherServers => "none of its servers",
            Self::LowerIndex => "a lower index",
        };
        write!(
            f,
            "the next archive has {sign}, so it may be the last backup of a lost cluster; \
             restore it, or delete it once it is not needed"
        )
    }
}

/// What is appended to the name of an archive that is set aside instead of being overwritten.
pub(super) fn kept_suffix() -> String {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    format!(".kept-{}", since_1970.as_nanos())
}

/// An archive of one server at an index, and its metadata.
#[cfg(test)]
pub(super) fn sample(server: &str, index: u64) -> (Vec<u8>, Meta) {
    let meta = serde_json::json!({"Index": index, "Configuration": {"Servers": [{"ID": server}]}});
    let meta = serde_json::from_value(meta).unwrap();
    let archive = curia_archive::container::pack(&meta, 0, std::io::empty(), Vec::new());
    (archive.unwrap(), meta)
}
