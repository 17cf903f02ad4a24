//! The subcommands, each with its flags and help.

pub(crate) mod acl;
pub(crate) mod autopilot;
mod autopilot_state;
pub(crate) mod catalog;
pub(crate) mod config_entries;
mod document_file;
pub(crate) mod event;
pub(crate) mod generate;
pub(crate) mod import_agent;
pub(crate) mod kv;
pub(crate) mod lock;
pub(crate) mod log_tools;
pub(crate) mod maint;
pub(crate) mod members;
pub(crate) mod membership;
pub(crate) mod monitor;
pub(crate) mod operator;
mod owned_dir;
mod recover;
pub(crate) mod reload;
pub(crate) mod replication;
pub(crate) mod services;
pub(crate) mod session;
pub(crate) mod snapshot;
pub(crate) mod tls;
pub(crate) mod validate;
pub(crate) mod watch;
