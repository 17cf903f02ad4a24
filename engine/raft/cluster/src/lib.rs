//! Data directory identity and cluster bootstrap rules.
//!
//! [`identity`] records which server and cluster a data directory belongs to. [`bootstrap`] decides when
//! empty servers form one cluster. [`departure`] records that a server has left its cluster, and
//! [`fork`] that its log has forked. [`entries`] tells our files from those of others.
//!
//! Internal to curia: this API may change in any release.

pub mod bootstrap;
pub mod departure;
pub mod entries;
mod error;
pub mod fork;
pub mod identity;
pub mod origin;

pub use error::FileError;
