//! Tests of a server's and its agents' sides of deltas together.

use curia_budget::{Budget, Kind, RECENT_ENTRIES_MAX};
use curia_query::shared::{ARRAY, Listing, Row, RowsBuilder};
use proptest::prelude::*;

use super::{Encoding, HeaderMap, SentLists, X_CURIA_DELTA};
use crate::handler::last_results::LastResults;

/// A list of 64 rows, of which the first has `version`.
fn list(service: &str, version: usize) -> Listing {
    let mut rows = RowsBuilder::new(ARRAY);
    for number in [1000 + version].into_iter().chain(1..64) {
        let text = format!(r#"["{service}",{number:100}]"#);
        rows.push(Row {
            node: "",
            service,
            text: text.as_bytes(),
        });
    }
    rows.finish().into()
}

/// Sends a list to an agent, which must end up with its text. Returns whether it came as a delta.
fn send(server: &SentLists, agent: &LastResults, key: &str, list: Listing) -> bool {
    let base = agent.last(key.as_bytes()).map_or(0, |(name, _)| name);
    let mut headers = HeaderMap::new();
    headers.insert(X_CURIA_DELTA, format!("{base:x}").parse().unwrap());
    let (offer, text) = (server.offer(&headers, &list).unwrap(), list.into_text());
    let encoding = Encoding::parse(&offer.header).unwrap();
    let body = offer.delta.as_ref().unwrap_or(&text);
    let taken = agent.take(key.as_bytes(), encoding, body);
    assert_eq!(taken, Some(text));
    offer.delta.is_some()
}

#[test]
fn the_header_of_a_response_has_one_field_or_three() {
    let parse = |text: &str| Encoding::parse(&text.parse().unwrap());
    let delta = Encoding::Delta {
        name: 10,
        base: 11,
        digest: 255,
    };
    for (text, encoding) in [("a", Encoding::Whole { name: 10 }), ("a,b,ff", delta)] {
        assert_eq!(parse(text), Some(encoding));
        assert_eq!(encoding.header(), text);
    }
    for malformed in ["", "0", "0,b,ff", "a,", "a,b", "a,x,ff", "a,b,ff,1"] {
        assert_eq!(parse(malformed), None, "{malformed}");
    }
}

#[test]
fn a_list_that_changes_often_ends_no_deltas_of_a_quiet_one_and_takes_no_room_from_cached_results() {
    for budget in [Budget::default(), Budget::new(4 << 20)] {
        let (server, agents) = (
            SentLists::new(&budget),
            [(); 2].map(|()| LastResults::default()),
        );
        assert!(!send(&server, &agents[0], "quiet", list("quiet", 0)));
        for version in 0..RECENT_ENTRIES_MAX + 100 {
            for agent in &agents {
                assert_eq!(
                    send(&server, agent, "busy", list("busy", version)),
                    version > 0
                );
            }
        }
        assert!(send(&server, &agents[0], "quiet", list("quiet", 1)));
        assert!(budget.room_bytes(Kind::Deltas) > 0);
        assert_eq!(budget.used_bytes(Kind::Views), 0);
    }
}

proptest! {
    /// Versions come in any order, as after restores, and the agents change their servers.
    #[test]
    fn agents_get_the_whole_text_whatever_either_side_evicts(
        budget_bytes in 0..1_usize << 20,
        steps in prop::collection::vec((0..2_usize, 0..3_usize, "[ab]", 0..8_usize, any::<u8>()), 1..60),
    ) {
        let servers = [(); 2].map(|()| SentLists::new(&Budget::new(budget_bytes)));
        let agents = [(); 3].map(|()| LastResults::default());
        for (server, agent, service, version, evicts) in steps {
            if evicts < 32 {
                agents[agent].forget_name(service.as_bytes());
            }
            send(&servers[server], &agents[agent], &service, list(&service, version));
        }
    }
}
