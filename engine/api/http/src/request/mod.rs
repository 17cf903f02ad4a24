//! Request parsing: path, parameters, body and read options.

pub(crate) mod body;
pub(crate) mod browser;
pub(crate) mod class;
pub(crate) mod command;
pub(crate) mod complexity;
pub(crate) mod discovery;
mod filter;
pub(crate) mod head;
pub(crate) mod ids;
pub(crate) mod json_text;
pub(crate) mod lenient_json;
pub(crate) mod params;
pub(crate) mod path;
pub(crate) mod plain;
pub mod reads;
pub(crate) mod tenant;
pub(crate) mod ttl;
pub(crate) mod unsupported;
