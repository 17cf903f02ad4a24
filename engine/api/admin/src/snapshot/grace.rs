//! The grace period of a restore (`?grace=`), in which a fleet moves from another cluster.

use std::time::Duration;

use curia_fsm::cluster_facts::ClusterFact;
use curia_gateway::{Gateway, ServerRequests, dynamic::DynGateway};
use curia_http::support::HttpError;
use curia_runtime::clock::unix_time;
use curia_syntax::durations::parse_duration;
use wire::ShardId;

/// Longest grace period.
const GRACE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

/// The value of the parameter.
pub(super) fn parse(text: &str) -> Result<Duration, HttpError> {
    let ns = parse_duration(text).and_then(|ns| u64::try_from(ns).ok());
    (ns.map(Duration::from_nanos)
        .filter(|grace| *grace <= GRACE_MAX))
    .ok_or_else(|| {
        HttpError::bad(format!(
            "Invalid grace {text:?}: give a duration such as 30m, of at most 168h"
        ))
    })
}

/// Lets the grace period of a restore end `grace` from now.
pub(super) async fn set(
    gateway: &DynGateway,
    restore: &str,
    grace: Duration,
) -> Result<(), HttpError> {
    let until = unix_time() + grace;
    let (restore, until_s) = (restore.to_owned(), until.as_secs() + 1);
    let command = ClusterFact::RestoreGrace { restore, until_s }.encode();
    gateway.server()?.write(ShardId(0), command).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grace_period_is_a_duration_up_to_its_limit() {
        assert_eq!(parse("168h").ok(), Some(GRACE_MAX));
        assert!(
            ["168h1s", "-1s", "30", ""]
                .iter()
                .all(|text| parse(text).is_err())
        );
    }
}
