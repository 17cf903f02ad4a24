//! What do Consul's ACL endpoints answer, and what does each endpoint need?
//!
//! Who may do what is decided in [`server::acl`](curia_gateway::auth), for both doors. Here is what is
//! HTTP's own:
//!
//! ```text
//! brought             which token a request shows
//! needs               what an endpoint needs, by its route
//! own                 may what this server's agent has be seen or changed?
//! endpoints, wanted   /v1/acl/…: the requests and their bodies
//! expanded            a token with all that it links to
//! keeper              what a leader does beside: built-in policies, ended tokens
//! ```
//!
//! One table ([`permissions`]) says what every endpoint needs; an endpoint that is not there is the
//! operator's alone. So a new endpoint is never open by having been forgotten.

mod agent;
mod permissions;
mod token;

pub(crate) use agent::{check_check, check_path, check_places, check_service};
pub(crate) use curia_gateway::auth::{
    AclFilter, AclResolver, Filtered, Folders, Principal, Rights, Sees, SyncAuthorizer,
    check_command, check_key, executed, found, hides_secrets, list_all, may_hear, must_change,
    must_explain, must_read, must_see, see_rows, selects_among_hidden, wrong_ops,
};
pub(crate) use permissions::{Permission, of as need_of, of_fixed as need_of_fixed};
pub(crate) use token::brought;
