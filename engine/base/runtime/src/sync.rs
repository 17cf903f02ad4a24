//! A semaphore for the tasks of one executor.
//!
//! It is glommio's, which uses nothing but wakers and so works on both kinds of [executor](crate::executor).

pub use glommio::sync::{Permit, Semaphore};
