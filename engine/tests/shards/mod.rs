//! Tests of clusters with several shards.

mod native_lanes;
mod sessions;
mod spanning;
