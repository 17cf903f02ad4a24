//! The log lines about checks that change their status, and about the services that they deregister.

use std::time::{Duration, Instant};

use curia_registry::local::{Check, CheckKind, Status};
use curia_runtime::log_throttle::BurstThrottle;
use wire::texts;

/// Most of a check's output in a line, bytes.
const OUTPUT_BYTES_MAX: usize = 256;

/// Logs changes of status at a bounded rate. Recoveries do not use up the lines of failures.
#[derive(Default)]
pub(crate) struct CheckLog {
    failures: BurstThrottle,
    recoveries: BurstThrottle,
}

impl CheckLog {
    /// Logs the new status of a check. The lines begin as Consul's do.
    pub(crate) fn changed(&self, check: &Check) {
        let id = &check.definition.id;
        let throttle = match check.status {
            Status::Passing => &self.recoveries,
            _ => &self.failures,
        };
        let Some(suffix) = throttle.admit(Instant::now()) else {
            return;
        };
        let output = match check.definition.kind {
            CheckKind::Maintenance => &check.definition.notes,
            _ => &check.output,
        };
        match check.status {
            Status::Passing => {
                log::info!(target: "agent", "Check is now passing: check={id}{suffix}")
            }
            Status::Critical if check.output.starts_with(texts::TTL_EXPIRED) => {
                log::warn!(target: "agent", "Check missed TTL, is now critical: check={id}{suffix}");
            }
            status => log::warn!(
                target: "agent",
                "Check is now {}: check={id} output={:?}{suffix}",
                status.as_str(),
                summary(output)
            ),
        }
    }
}

/// The line about a service that is deregistered because of this check.
pub(crate) fn deregistration(check: &Check) -> String {
    let definition = &check.definition;
    format!(
        "deregistered service due to a check that was critical for too long: service={} check={} \
         deregister_critical_service_after={:?} output={:?}",
        definition.service_id,
        definition.id,
        Duration::from_nanos(definition.deregister_after_ns),
        summary(&check.output)
    )
}

/// The start of an output, without URLs and the body of a response, which may hold secrets.
fn summary(output: &str) -> String {
    let head = output
        .split_once(texts::BEFORE_HTTP_BODY)
        .map_or(output, |(head, _)| head);
    let words = head.split_whitespace().take(OUTPUT_BYTES_MAX);
    let words = words.map(|word| if word.contains("://") { "<url>" } else { word });
    let mut text = Vec::from_iter(words).join(" ");
    text.truncate(text.floor_char_boundary(OUTPUT_BYTES_MAX));
    text
}

#[cfg(test)]
mod tests {
    use curia_registry::local::{Local, NODE_MAINTENANCE};

    use super::*;

    #[test]
    fn a_summary_has_no_url_no_body_and_output_bytes_max() {
        let output = "HTTP GET http://a/?token=secret: 500 Oops Output: secret";
        assert_eq!(summary(output), "HTTP GET <url> 500 Oops");
        assert_eq!(summary(&"é".repeat(1000)).len(), OUTPUT_BYTES_MAX);
    }

    #[test]
    fn a_deregistration_names_its_check_and_setting() {
        let mut local = Local::new("n");
        local.maintain_node(0, true, "", "").unwrap();
        let mut check = local.checks()[NODE_MAINTENANCE].clone();
        check.definition.id = "disk".into();
        check.definition.service_id = "web".into();
        check.definition.deregister_after_ns = 90_000_000_000;
        check.output = "full".into();
        let end = "service=web check=disk deregister_critical_service_after=90s output=\"full\"";
        assert!(deregistration(&check).ends_with(end));
    }
}
