//! Tests of disks and Raft snapshots.

mod disk;
mod snapshots;
mod space;
