//! The HTTP-specific part of authorization.
//!
//! [`curia_gateway::auth`] decides who may do what, for both protocols. This module adds:
//!
//! ```text
//! token         extracts the token from a request
//! permissions   the permission that a route requires
//! agent         access to the services and checks of this server's agent
//! ```

mod agent;
pub(crate) mod permissions;
mod token;

pub(crate) use agent::{check_check, check_path, check_places, check_service};
pub(crate) use curia_gateway::auth::{
    AclFilter, AclResolver, Executed, Filtered, Folders, ListingMarks, Narrowed, Principal,
    Purpose, Rights, check_command, check_key, count_visible, executed, filter_results, found,
    hides_secrets, list_all, may_read_change, must_change, must_explain, must_read, must_see,
    sees_none, selects_among_hidden, unreadable_index, unreadable_wait, wrong_ops,
};
pub(crate) use permissions::{Need, Permission};
pub(crate) use token::{presented_token, token_on_link};
