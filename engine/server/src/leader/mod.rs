//! Tasks that only the leader runs.

pub(crate) mod acl;
pub(crate) mod config_entries;
