//! The ACL permission that a route requires, and what that means for one request.
//!
//! Every row of the [route table](crate::endpoints::routes) states a [`Need`], so no endpoint is open by omission.

use curia_acl::{Access, Resource};
use curia_gateway::{auth, auth::AclFilter};
use http::Method;

/// The permission that a request needs.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Permission<'p> {
    /// No permission, or the handler checks it.
    Nothing,
    /// No permission, but the token must be valid.
    Anyone,
    /// This access to this resource.
    Of(Resource, &'p str, Access),
    /// No permission; the ACL filter is applied to the result.
    Filter(AclFilter),
    /// What the resulting command requires: the command is authorized before it is proposed.
    Command,
    /// Write access to what is registered with the agent. The handler checks it after parsing the body.
    Registration,
    /// This access to the agent's service with this id.
    OwnService(&'p str, Access),
    /// Write access to the service or node of the agent's check with this id.
    OwnCheck(&'p str),
}

/// A [`Permission`] as a route states it, without the names that only a request has.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Need {
    Nothing,
    Anyone,
    Filter(AclFilter),
    Command,
    Registration,
    OwnService(Access),
    OwnCheck,
    /// This access to a resource that has no name.
    Global(Resource, Access),
    /// The same, with read access for a `GET` and write access otherwise.
    ReadOrWrite(Resource),
    /// This access to the resource with the name of this agent's node.
    OwnNode(Resource, Access),
    /// This access to the resource that the path names.
    Named(Resource, Access),
    /// A function of the method and the path's argument.
    Rule(for<'p> fn(&Method, &'p str) -> Permission<'p>),
}

impl Need {
    /// The permission of a request with this `argument` in its path, at the agent of `node`.
    pub(crate) fn of<'p>(
        self,
        method: &Method,
        argument: &'p str,
        node: &'p str,
    ) -> Permission<'p> {
        match self {
            Self::Nothing => Permission::Nothing,
            Self::Anyone => Permission::Anyone,
            Self::Filter(filter) => Permission::Filter(filter),
            Self::Command => Permission::Command,
            Self::Registration => Permission::Registration,
            Self::OwnService(access) => Permission::OwnService(argument, access),
            Self::OwnCheck => Permission::OwnCheck(argument),
            Self::Global(resource, access) => Permission::Of(resource, "", access),
            Self::ReadOrWrite(resource) => Permission::Of(resource, "", by_method(method)),
            Self::OwnNode(resource, access) => Permission::Of(resource, node, access),
            Self::Named(resource, access) => Permission::Of(resource, argument, access),
            Self::Rule(rule) => rule(method, argument),
        }
    }
}

fn by_method(method: &Method) -> Access {
    match *method {
        Method::GET => Access::Read,
        _ => Access::Write,
    }
}

/// The handler of a write requires `acl:write`, or the file of the bootstrap reset.
pub(crate) fn acl_mode<'p>(method: &Method, _: &'p str) -> Permission<'p> {
    match *method {
        Method::GET => Permission::Of(Resource::Acl, "", Access::Read),
        _ => Permission::Nothing,
    }
}

/// `path` is a kind, or a kind and a name.
pub(crate) fn config_entry<'p>(method: &Method, path: &'p str) -> Permission<'p> {
    let (kind, name) = path.split_once('/').unwrap_or((path, ""));
    if method == Method::GET && name.is_empty() {
        return Permission::Filter(AclFilter::ConfigEntries);
    }
    let access = by_method(method);
    match auth::config_entry(kind, name, access) {
        Some((resource, name)) => Permission::Of(resource, name, access),
        None => Permission::Anyone,
    }
}

/// The switch replaces all tokens, and a standby must learn of it whatever its own are.
pub(crate) fn migration_attempt<'p>(method: &Method, _: &'p str) -> Permission<'p> {
    match *method {
        Method::GET => Permission::Nothing,
        _ => Permission::Of(Resource::Acl, "", Access::Write),
    }
}

/// A standby reports on its own node, and an operator removes it.
pub(crate) fn standby<'p>(method: &Method, node: &'p str) -> Permission<'p> {
    match *method {
        Method::PUT => Permission::Of(Resource::Node, node, Access::Write),
        _ => Permission::Of(Resource::Acl, "", Access::Write),
    }
}

pub(crate) fn query<'p>(method: &Method, _: &'p str) -> Permission<'p> {
    match *method {
        Method::GET => Permission::Nothing,
        _ => Permission::Command,
    }
}
