//! Tests that `?node-meta` reads only the rows of the nodes that it selects.

use super::*;
use crate::work;

const NODES: usize = 200;

/// Nodes in racks of two. Some names are prefixes of others, and some nodes have no instance.
fn racks() -> Fsm {
    let mut fsm = Fsm::new();
    for number in 0..NODES {
        let mut request = node(&format!("N{number}"));
        let rack = (number % (NODES / 2)).to_string();
        request.node_meta = [("rack".into(), rack), ("os".into(), "linux".into())].into();
        if number != 2 {
            request = with_service(request, "web", "web", &[&number.to_string()]);
            request = with_check(request, "c", "web", "passing");
        }
        apply(&mut fsm, RecordOp::Register(request));
    }
    fsm
}

#[test]
fn few_nodes_are_found_by_their_index() {
    let fsm = racks();
    let tables = fsm.store().tables();
    let in_state = |status: &str| About::ChecksInState {
        status: status.into(),
    };
    let service_name = "web".into();
    for about in [
        About::Nodes,
        About::Services,
        About::Service(service("web")),
        About::Health(service("web")),
        About::ChecksOfService {
            service: service_name,
        },
        in_state("any"),
        in_state("passing"),
    ] {
        for rack in ["1", "2", "none"] {
            let answer = |pairs: &[(&str, &str)]| {
                let mut query = ask(about.clone());
                let owned = pairs
                    .iter()
                    .map(|(key, value)| (key.to_string(), value.to_string()));
                query.narrow.node_meta = owned.collect();
                let before = work::spent();
                let text = String::from_utf8(query.answer(tables)).unwrap();
                (text, work::spent() - before)
            };
            let os = ("os", "linux");
            let (indexed, little) = answer(&[os, ("rack", rack)]);
            // The last pair is beyond `INDEXED_PAIRS_MAX`.
            let (scanned, much) = answer(&[os, os, os, os, ("rack", rack)]);
            assert_eq!(indexed, scanned, "{about:?} {rack}");
            assert_eq!(indexed.len() > 2, rack != "none", "{about:?} {rack}");
            assert!(
                little < 30 && much >= NODES as u64 - 1,
                "{about:?}: {little}, {much}"
            );
        }
    }
}
