//! Serves a link on the server port, and its internal routes.
//!
//! The caller is never trusted as a peer: each route authorizes it by its token.

use std::{io, net::SocketAddr, rc::Rc};

use curia_gateway::{AnswerBody, Gateway};
use curia_http::link::{LinkBody, LinkCall, LinkPeer, LinkRoutes, LocalFuture};
use curia_query::{AclQuery, RecordQuery};
use curia_runtime::{dial::DIAL_TIMEOUT, stream::Stream};
use futures_lite::{AsyncReadExt, FutureExt};
use glommio::timer::sleep;
use http::Method;
use wire::{Failure, FailureKind, Query, QueryBody, Wait, limits};

use super::dispatch::Serving;
use crate::transport::link::START;

/// Serves a link whose Hello was accepted, until it closes.
pub(super) async fn serve(
    serving: Serving,
    mut stream: Stream,
    address: Option<SocketAddr>,
    is_authenticated: bool,
) -> io::Result<()> {
    let mut start = [0];
    let late = async {
        sleep(DIAL_TIMEOUT).await;
        Err(io::ErrorKind::TimedOut.into())
    };
    stream.read_exact(&mut start).or(late).await?;
    if start != [START] {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let peer = LinkPeer {
        address,
        is_authenticated,
        ..LinkPeer::default()
    };
    let service = serving.service.clone();
    service.serve_link(stream, peer, Rc::new(serving)).await;
    Ok(())
}

impl LinkRoutes for Serving {
    fn answer(self: Rc<Self>, call: LinkCall) -> LocalFuture<'static, Result<LinkBody, Failure>> {
        Box::pin(async move {
            // The table of internal routes. Each is boxed, so that none keeps room for another.
            match call.name.as_str() {
                "query" => Box::pin(query(&self, call)).await,
                name => Err(invalid(format!(
                    "this server has no internal route {name:?}; upgrade it"
                ))),
            }
        })
    }
}

/// Answers one of the queries that an agent needs for itself. The body is an encoded [`Query`].
async fn query(serving: &Serving, mut call: LinkCall) -> Result<LinkBody, Failure> {
    let payload = call.payload(limits::QUESTION_BYTES_MAX).await?;
    let mut query = Query::decode(&payload).map_err(invalid)?;
    query.wait = Wait::default();
    let QueryBody::Record(question) = &query.body else {
        return Err(invalid("a link takes no native query on keys"));
    };
    match RecordQuery::decode(question).map_err(invalid)? {
        // The secret in the query entitles to the token's rules.
        RecordQuery::Acl(AclQuery::Resolve { .. }) => {
            call.admit_as(&Method::GET, "/v1/acl/token/self")?;
        }
        _ => return Err(invalid("a link does not take this query")),
    }
    match serving.router.read(query).await?.body {
        AnswerBody::Document(text) => Ok(text.whole().await?.into()),
        _ => Err(invalid("the query has no JSON result")),
    }
}

pub(crate) fn invalid(why: impl ToString) -> Failure {
    Failure::new(FailureKind::Invalid, why.to_string())
}
