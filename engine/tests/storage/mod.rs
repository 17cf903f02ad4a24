//! Tests of disks and Raft snapshots.

mod disk;
mod memory;
mod snapshots;
mod space;
