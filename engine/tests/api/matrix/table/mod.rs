//! The route table: the expected behaviour of each route, by family.

pub mod acl;
pub mod agent;
pub mod catalog;
pub mod cluster;
pub mod kv;
pub mod login;
pub mod queries;
