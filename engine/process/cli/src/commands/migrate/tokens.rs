//! Reads the global tokens of both clusters, for the rule in [`curia_migration::tokens`].

use std::time::{Duration, SystemTime};

use curia_acl::ANONYMOUS_ACCESSOR;
use curia_migration::tokens::{self, Accessors, Source};
use serde_json::Value;

use super::{clusters::Both, consul::Consul};
use crate::client::pair;

const TOKENS: &str = "/v1/acl/tokens";
/// An expiry time has the server's zone, which is not parsed. No zone is further behind UTC than this.
const ZONE_OFFSET_MAX: Duration = Duration::from_secs(12 * 3600);

/// The names of an agent's datacenter and of its primary, from `/v1/agent/self`.
fn datacenters(own: &Value) -> (&str, &str) {
    let name = own["Config"]["Datacenter"].as_str().unwrap_or_default();
    let primary = own["DebugConfig"]["PrimaryDatacenter"].as_str();
    (name, primary.filter(|it| !it.is_empty()).unwrap_or(name))
}

/// The global tokens of a listing, without the anonymous one and those that have expired at `now`.
fn global(listing: &Value, now: SystemTime) -> Accessors {
    let has_expired = |time: &str| {
        let local = time.get(..19).map(humantime::parse_rfc3339_weak);
        let margin = ZONE_OFFSET_MAX * u32::from(!time.ends_with('Z'));
        matches!(local, Some(Ok(local)) if local + margin < now)
    };
    let all = listing.as_array().into_iter().flatten();
    all.filter(|it| it["Local"] != true && !it["ExpirationTime"].as_str().is_some_and(has_expired))
        .filter_map(|it| it["AccessorID"].as_str())
        .filter(|id| !matches!(*id, "" | ANONYMOUS_ACCESSOR))
        .map(str::to_owned)
        .collect()
}

fn replicates_tokens(consul: &Consul, datacenter: &str) -> Result<bool, String> {
    let status = consul.get_with("/v1/acl/replication", &pair("dc", datacenter))?;
    Ok(status["ReplicationType"] == "tokens")
}

/// Why the switch would lock this datacenter's applications out. Both clusters have ACLs.
pub(super) fn obstacle(both: &Both, dropped: &[String]) -> Result<Option<String>, String> {
    let (consul, now) = (&both.consul, SystemTime::now());
    let (theirs, ours) = (consul.get("/v1/agent/self")?, both.ask("/v1/agent/self")?);
    let ((name, primary), (own_name, own_primary)) = (datacenters(&theirs), datacenters(&ours));
    if name == primary && own_name == own_primary {
        return Ok(None);
    }
    // Without replication, Consul answers with the primary's tokens.
    let listed = global(&consul.get(TOKENS)?, now);
    // Consul's primary is gone if it has moved. The copies are then all that resolves.
    let of_primary = consul.get_with(TOKENS, &pair("dc", primary));
    let valid = &listed | &global(&of_primary.unwrap_or_default(), now);
    let source = if own_name == own_primary {
        Source::Archive(replicates_tokens(consul, name)?.then_some(listed))
    } else {
        // This fails in a secondary that has not reached its primary.
        let replication = both.ask::<Value>("/v1/operator/replication");
        let copies = match replication.is_ok_and(|it| it["State"] == "replicating") {
            true => Some(global(&both.ask(TOKENS)?, now)),
            false => None,
        };
        let name = own_primary.to_owned();
        Source::Primary { name, copies }
    };
    Ok(tokens::obstacle(primary, &valid, &source, dropped))
}

/// Names the secondaries that resolve their tokens at the servers of this datacenter of Consul's, which has ACLs.
pub(super) fn dependents(consul: &Consul) -> Result<Option<String>, String> {
    let own = consul.get("/v1/agent/self")?;
    let (name, primary) = datacenters(&own);
    if name != primary {
        return Ok(None);
    }
    let mut others: Vec<String> = consul.get("/v1/catalog/datacenters")?;
    // One that does not answer is cut off already.
    others.retain(|other| other != name && replicates_tokens(consul, other) == Ok(false));
    Ok((!others.is_empty()).then(|| {
        format!(
            "the datacenters {others:?} do not replicate tokens, and are locked out once Consul's servers here stop; \
             set acl.enable_token_replication = true on their servers first"
        )
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_global_tokens_that_may_still_be_valid_count() {
        let listing = json!([
            {"AccessorID": "global", "Local": false},
            {"AccessorID": "local", "Local": true},
            {"AccessorID": ANONYMOUS_ACCESSOR},
            {"AccessorID": "expired", "ExpirationTime": "2030-01-02T11:00:00.5Z"},
            {"AccessorID": "later", "ExpirationTime": "2030-01-02T13:00:00Z"},
            {"AccessorID": "west", "ExpirationTime": "2030-01-02T05:00:00-08:00"},
        ]);
        let now = humantime::parse_rfc3339("2030-01-02T12:00:00Z").unwrap();
        assert_eq!(
            Vec::from_iter(global(&listing, now)),
            ["global", "later", "west"]
        );
    }
}
