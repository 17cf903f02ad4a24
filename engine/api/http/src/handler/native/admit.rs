//! The admission of a native client's request, on a server and on a client agent.
//!
//! The rules are those of [`admit`](crate::handler::admit). At an HTTP address a request passes them as its
//! [`Equivalent`], so a configuration needs no rule about the native protocol.
//!
//! Invariant: each request that reaches [`admit`] is audited exactly once, also if it is refused or dropped.

use curia_config::http_limits::TXN_BODY_BYTES_MAX;
use curia_gateway::{
    Gateway,
    audit::{Audited, Effect},
};
use curia_runtime::{
    pacing::{self, Uncounted, Work},
    shares::Owner,
};
use http::StatusCode;
use wire::{Failure, FailureKind, FrameKind};

use super::{NativeCaller, audit, equivalent::Equivalent, request::NativeRequest};
use crate::{
    connection::admission::{Demand, Permit},
    error::{HttpError, status_of},
    handler::context::Context,
    request::{body::BodyLimit, class::Class},
};

/// What `curia operator top` shows as the route of a native request.
static ROUTE: &str = "native protocol";

/// A native request that is being answered. Dropping it records that its client has gone.
pub struct NativeAdmitted<P> {
    class: Class,
    is_status: bool,
    /// Its share of the requests in flight. A server counts it with those of its server port, and a client agent with
    /// those of HTTP.
    pub permit: Option<P>,
    /// Its entry in the audit log, until its answer begins.
    pub audited: Option<Audited>,
    /// Present if it is counted for its client only after its token is resolved.
    pub uncounted: Option<Box<Uncounted>>,
}

/// A request's share of the limits of the HTTP API, until it is dropped.
#[derive(Debug)]
pub struct NativePermit {
    _permit: Permit,
}

/// Begins the record of a request from `address`, and decides whether it is served. `caller` is `None` at the server
/// port. A refused request is finished already.
pub(crate) fn admit<G: Gateway, P>(
    context: &Context<G>,
    request: &mut NativeRequest<'_>,
    address: &str,
    caller: Option<&NativeCaller<G>>,
) -> Result<NativeAdmitted<P>, Failure> {
    let is_write = request.frame.kind == FrameKind::Propose;
    let mut admitted = NativeAdmitted::unaudited();
    admitted.audited = context.audit(
        is_write,
        || audit::reveals_secrets(request),
        |begin| audit::describe(request, address, begin),
    );
    if let Some(caller) = caller
        && let Err(why) = admitted.check(caller, request)
    {
        return Err(admitted.refuse(why));
    }
    if let Some(audited) = &admitted.audited {
        audited.admit();
    }
    let uncounted = Uncounted {
        route: ROUTE,
        is_write,
        bytes: request.frame.payload.len(),
    };
    admitted.uncounted = uncounted.defer_if(caller.is_some() && context.awaits_token());
    Ok(admitted)
}

impl<P> NativeAdmitted<P> {
    /// A request without an audit entry, such as one that another server has admitted and forwarded.
    pub fn unaudited() -> Self {
        Self {
            class: Class::NATIVE,
            is_status: false,
            permit: None,
            audited: None,
            uncounted: None,
        }
    }

    /// Applies the rules of an HTTP address, and lets the running task work for the request's client.
    fn check<G: Gateway>(
        &mut self,
        caller: &NativeCaller<G>,
        request: &mut NativeRequest<'_>,
    ) -> Result<(), Failure> {
        let NativeCaller {
            context,
            connection,
        } = caller;
        let token = request
            .token()?
            .filter(|_| context.acl_resolver.is_enabled());
        pacing::set_account(Some(context.account_of(connection, token)));
        let equivalent = Equivalent::of(request)?;
        self.class = equivalent.class;
        self.is_status = equivalent.is_status();
        // Only blocked endpoints need the path.
        let mut path = String::new();
        if !context.rules.borrow().block_endpoints.is_empty() {
            path = equivalent.path();
            for path in equivalent.further_paths() {
                let checked = context.check_rules(connection, &equivalent.method, &path);
                checked.map_err(failure)?;
            }
        }
        (context.check_request(connection, &equivalent.method, &path, equivalent.rated))
            .map_err(failure)?;
        // A native transaction may be as long as a command, which is above this limit's default.
        if equivalent.is_txn() && context.limits().txn_bytes_max < TXN_BODY_BYTES_MAX {
            let limit = BodyLimit::of_txn(&context.limits());
            (limit.check(request.frame.payload.len() as u64)).map_err(failure)?;
        }
        if self.class.work == Work::BlockingQuery {
            request.limit_wait(context.limits().wait_ms_max);
        }
        Ok(())
    }

    /// Whether it counts as `GET /v1/status/leader`, which needs no token. No request at the server port does.
    pub fn is_status(&self) -> bool {
        self.is_status
    }

    /// Records the end of the request, with the HTTP status of its answer.
    pub fn finish(self, status: u16) {
        if let Some(audited) = self.audited {
            audited.complete(status);
        }
    }

    /// Records that the request is refused, and returns `why` for its answer.
    #[must_use]
    pub fn refuse(self, why: Failure) -> Failure {
        if let Some(audited) = self.audited {
            audited.note(Effect::Rejected(0));
            audited.complete(status_of(&why));
        }
        why
    }
}

/// On a client agent.
impl NativeAdmitted<NativePermit> {
    /// Whether it is a blocking query.
    pub fn waits(&self) -> bool {
        self.class.work == Work::BlockingQuery
    }

    /// Acquires the permit of a request of `bytes`, or fails with `Busy`. `owner` ends it if it has to give way.
    pub fn acquire<G: Gateway>(
        &mut self,
        caller: &NativeCaller<G>,
        bytes: usize,
        owner: impl FnOnce() -> Owner,
    ) -> Result<(), Failure> {
        let demand = match self.waits() {
            true => Demand::BlockingQuery,
            false => Demand::Request(bytes),
        };
        let mut permit = caller
            .context
            .permit(self.class, demand, 0)
            .map_err(failure)?;
        if permit.needs_counting(caller.limits().requests_max) {
            permit.count_for_client(self.class.rank(), owner());
        }
        self.permit = Some(NativePermit { _permit: permit });
        Ok(())
    }
}

/// The failure for a refusal by a rule or by a limit.
fn failure(error: HttpError) -> Failure {
    let kind = match error.status {
        StatusCode::FORBIDDEN => FailureKind::Forbidden,
        StatusCode::PAYLOAD_TOO_LARGE => FailureKind::TooLarge,
        _ => FailureKind::Busy,
    };
    Failure {
        retry_after_ms: error.retry_after_s.unwrap_or(0) * 1000,
        refusal: error.refusal(),
        ..Failure::new(kind, error.text)
    }
}
