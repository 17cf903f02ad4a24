//! The tokio client of curia.
