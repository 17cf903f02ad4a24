//! The endpoints of a service that a token may read, for DNS at this server or at a client agent.

use bytes::Bytes;
use curia_query::{RecordQuery, catalog::EndpointsQuery, shared::Selection};
use wire::Failure;

use super::{AclFilter, Derived, Principal, sees_all, sees_none};
use crate::json_stream::JsonStream;

/// Endpoints from which those that a token may read are kept between lookups.
const SELECTED_ROWS_MIN: usize = 256;

/// Filters results of [`EndpointsQuery`] on one executor.
#[derive(Default)]
pub struct EndpointsFilter(Derived<Selection>);

impl EndpointsFilter {
    /// What `principal` may read of the result of `query`. `None` if that cannot be decided, because the result has come
    /// from another server as a text without the names that ACLs need. The caller then reads the health result.
    pub async fn apply(
        &self,
        principal: &Principal,
        query: &EndpointsQuery,
        mut text: JsonStream,
    ) -> Result<Option<JsonStream>, Failure> {
        let (question, filter) = (
            RecordQuery::Catalog(query.health()),
            AclFilter::CheckedServices,
        );
        if sees_none(principal, &question) {
            return Ok(Some(Bytes::from_static(b"[]").into()));
        }
        if filter.hides_nothing(principal, sees_all(principal, &question)) {
            return Ok(Some(text));
        }
        let Some(listing) = text.listing().await else {
            let is_empty = text.as_whole().is_some_and(|it| *it == "[]");
            return Ok(is_empty.then_some(text));
        };
        if listing.len() >= SELECTED_ROWS_MIN {
            let select = async |it: &mut Selection| filter.select(principal, it, listing).await;
            let selecting = (self.0).update(principal, query.encode(), Selection::bytes, select);
            if Box::pin(selecting).await.is_some() {
                return Ok(Some(text));
            }
        }
        filter.apply_acls_to_rows(principal, listing)?;
        Ok(Some(text))
    }
}
