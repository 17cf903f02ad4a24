//! Changes the policy of the holders' and watchers' token while they run.

use std::{
    thread::sleep,
    time::{Duration, Instant},
};

use curia_harness::acl::ROOT;
use serde_json::{Value, json};

use super::Stop;
use crate::{
    Error, Result,
    verify::nemesis::{
        endpoints::Endpoints,
        final_checks::EQUAL_MAX,
        production::fleet::{RUST_CLIENT_POLICY, RUST_CLIENT_RULES},
        random::Dice,
    },
};

/// Neither a lock nor a renewal is allowed, for about as long as a session lasts.
const READ_ONLY: &str = r#"key_prefix "" { policy = "read" }"#;
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Runs until the round ends, and leaves the full rules. `hidden` is a watched key that does not exist: hiding it makes
/// watches start again. Returns the number of changes that were acknowledged.
pub(super) fn change(
    endpoints: &Endpoints,
    hidden: &str,
    mut dice: Dice,
    stop: &Stop,
) -> Result<u64> {
    let narrowed = format!(r#"{RUST_CLIENT_RULES} key "{hidden}" {{ policy = "deny" }}"#);
    let mut changes = 0;
    loop {
        let deadline = Instant::now() + EQUAL_MAX;
        while set(endpoints, &mut dice, RUST_CLIENT_RULES).is_none() {
            if Instant::now() > deadline && *stop.borrow() {
                return Err(Error::Violation(
                    "a policy cannot be changed after the faults".into(),
                ));
            }
            sleep(RETRY_PAUSE);
        }
        if *stop.borrow() {
            return Ok(changes);
        }
        sleep(dice.millis(1000, 3000));
        let rules = if dice.once_in(2) {
            READ_ONLY
        } else {
            &narrowed
        };
        changes += u64::from(set(endpoints, &mut dice, rules).is_some());
        sleep(dice.millis(100, 1500));
    }
}

fn set(endpoints: &Endpoints, dice: &mut Dice, rules: &str) -> Option<Value> {
    let mut servers = endpoints.get();
    servers.retain(|it| !it.is_client && !it.is_secondary);
    let mut http = servers[dice.below(servers.len())].local();
    http.token = ROOT.into();
    let path = format!("/v1/acl/policy/name/{RUST_CLIENT_POLICY}");
    let policy = http.document("GET", &path, &Value::Null)?;
    let path = format!("/v1/acl/policy/{}", policy["ID"].as_str()?);
    http.document(
        "PUT",
        &path,
        &json!({"Name": RUST_CLIENT_POLICY, "Rules": rules}),
    )
}
