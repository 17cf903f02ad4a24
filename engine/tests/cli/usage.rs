//! Tests of `curia operator usage instances`.

use serde_json::json;

use crate::cli_support::Dev;

#[test]
fn instances_are_counted_in_consuls_layout() {
    let mut dev = Dev::start();
    for node in ["a", "b", "c"] {
        let service = json!({"Service": "web", "Port": 80, "Connect": {"Native": node == "a"}});
        let node = json!({"Node": node, "Address": "192.0.2.1", "Service": service});
        dev.server()
            .put_true("/v1/catalog/register", node.to_string());
    }
    let usage = |flags: &[&str]| dev.run(&[&["operator", "usage", "instances"], flags].concat());
    let billable = "Billable Service Instances Total: 3\n\
                    dc1 Billable Service Instances: 3\n\n\
                    Billable Services\n\
                    Services      Service instances\n\
                    2             3\n\n";
    usage(&["-billable"]).says(billable);
    let connect = usage(&["-connect"]).out;
    assert!(
        connect.contains("\nconnect-native           1\n"),
        "{connect}"
    );
    usage(&[]).says(&format!("{billable}{connect}"));
    let all = usage(&["-all-datacenters"]).out;
    let rows = "\ndc1             2             3\n\nTotal           2             3\n";
    assert!(all.contains(rows), "{all}");
    usage(&["-billable", "-connect"]).fails("Cannot specify both -billable and -connect flags");
}
