//! The soak: a long run of real agents under a steady load, in which their use of resources must not grow.

pub mod growth;
pub mod usage;
pub mod workload;
