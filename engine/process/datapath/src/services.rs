//! Creates the services that are generic over the gateway: HTTP, the catalog of DNS, and the reads of alias checks.
//!
//! The crate that names their gateway compiles them. These functions are not generic, so that is this crate.

use std::{rc::Rc, sync::Arc};

use curia_agent::{remote_aliases, service::Agent};
use curia_config::http_limits::HttpLimits;
use curia_dns::{Catalog, ClientCatalog, ServerCatalog};
use curia_gateway::{ClusterView, audit::AuditLog};
use curia_http::{
    HttpService,
    support::{CallHandler, Context},
};

use crate::routing::any_router::AnyRouter;

/// The HTTP service of `executor`. `admin` answers the routes of `curia-admin`.
pub fn http_service(
    gateway: &AnyRouter,
    limits: HttpLimits,
    admin: CallHandler,
    audit: Arc<AuditLog>,
    executor: u16,
) -> HttpService<AnyRouter> {
    let service = HttpService::new(gateway.clone(), limits, admin);
    service.audit_to(audit, executor);
    match gateway {
        AnyRouter::Server(router) => service.set_wan(Rc::clone(router.wan())),
        AnyRouter::Client(router) => service.forward_to(router.upstream().clone()),
    }
    service
}

/// As [`HttpService::context`].
pub fn http_context(service: &HttpService<AnyRouter>) -> &Context {
    service.context()
}

/// The catalog that DNS reads. It shares the tokens and the lists of `service`.
pub fn dns_catalog(gateway: &AnyRouter, service: &HttpService<AnyRouter>) -> Box<dyn Catalog> {
    let acl_resolver = service.acl_resolver();
    match gateway {
        AnyRouter::Client(_) => {
            let info = gateway.info();
            Box::new(ClientCatalog {
                gateway: gateway.clone(),
                acl_resolver,
                servers: service.upstream().expect("a client agent forwards"),
                hold: info.hold,
                lists: service.lists(),
                node: info.node_name,
            })
        }
        AnyRouter::Server(router) => {
            let wan = Rc::clone(router.wan());
            Box::new(ServerCatalog::new(router.clone(), acl_resolver, wan))
        }
    }
}

/// Starts the task that reads what `agent`'s alias checks follow.
pub fn follow_aliases(agent: &Rc<Agent>, service: &HttpService<AnyRouter>) {
    let service = service.clone();
    let read = Box::new(move |request| service.read_for_agent(request));
    remote_aliases::start(Rc::clone(agent), read);
}
