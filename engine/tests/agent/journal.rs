//! Tests of the priorities that output has for systemd's journal. The agent's output file stands in for the journal.

use crate::cluster::group::Group;

const WARNING: &str = r#"-hcl=telemetry { prefix_filter = ["[ERROR]"] }"#;
const AUDIT: &str =
    r#"-hcl=audit { enabled = true sink "out" { type = "file" path = "/dev/stdout" } }"#;

/// Starts a server whose `JOURNAL_STREAM` names one of its descriptors.
fn start(descriptor: u8, flags: &[&str]) -> Group {
    let script = format!(
        r#"export JOURNAL_STREAM="$(stat -L -c %d:%i /proc/$$/fd/{descriptor})"; exec "$0" "$@""#
    );
    let mut group = Group::new(1, flags);
    let launcher = ["sh", "-c", script.as_str()].map(Into::into);
    group[0].program.splice(..0, launcher);
    group[0].start();
    group
}

#[track_caller]
fn assert_prefix(group: &Group, text: &str, prefix: &str) {
    group[0].wait_for_log(text);
    let log = group[0].log_text();
    let line = log.lines().find(|line| line.contains(text)).unwrap();
    assert!(line.starts_with(prefix), "{log}");
}

#[test]
fn a_line_has_the_priority_of_its_level_as_text_and_as_json() {
    for form in ["-log-json=false", "-log-json=true"] {
        let group = start(1, &[WARNING, form]);
        assert_prefix(&group, "Filter rule", "<4>");
        assert_prefix(&group, "Consul agent running!", "<6>");
    }
}

#[test]
fn redirected_output_has_no_priorities() {
    let group = start(0, &[WARNING, "-log-json"]);
    assert_prefix(&group, "Filter rule", "{");
}

#[test]
fn the_cause_of_a_failed_start_is_an_error() {
    let mut group = start(1, &["-config-file=/nonexistent/curia.hcl"]);
    assert!(!group[0].wait_for_exit().success());
    let log = group[0].log_text();
    assert!(log.contains("/nonexistent/curia.hcl"), "{log}");
    assert!(log.lines().all(|line| line.starts_with("<3>")), "{log}");
}

#[test]
fn audit_events_on_standard_output_have_a_priority() {
    let group = start(1, &[AUDIT]);
    group.wait_for_leader();
    group[0].http().get("/v1/kv/audited").unwrap();
    assert_prefix(&group, "\"/v1/kv/audited\"", "<6>{");
}
