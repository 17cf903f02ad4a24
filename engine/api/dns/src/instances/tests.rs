//! Tests that the answer for a long list follows its changes, at their cost.

use curia_config::dns::DnsOptions;
use curia_query::shared::{ARRAY, Row, RowsBuilder};
use hickory_proto::rr::Name;

use super::*;

const ROW_BYTES: usize = 100;
const RUN_ROWS: usize = 20;

/// All rows have one length, so that a change moves no other row into another run.
fn row(address: &str, tag: &str, status: &str) -> String {
    let row = format!(r#"[["n","10.9.9.9"],["{address}",null,80,[1,1],["{tag}"]],[["{status}"]]]"#);
    format!("{row:ROW_BYTES$}")
}

fn listing(rows: &[String]) -> Listing {
    let mut builder = RowsBuilder::new(ARRAY).in_chunks_of(RUN_ROWS * (ROW_BYTES + 1) + 1);
    for text in rows.iter().map(String::as_bytes) {
        builder.push(Row {
            node: "",
            service: "",
            text,
        });
    }
    builder.finish().into()
}

fn content(answer: &Answer) -> impl PartialEq + std::fmt::Debug + use<> {
    let mut data = Vec::from_iter(answer.groups.iter().map(|it| data_of(it)));
    data.sort_unstable();
    (
        answer.code,
        answer.has_alias,
        answer.groups_max,
        answer.tiers.clone(),
        data,
    )
}

#[test]
fn an_updated_answer_equals_a_new_one_and_costs_the_changed_runs() {
    let test = || async {
        let name = Name::from_ascii("web.service.consul.").unwrap();
        let options = DnsOptions::default();
        let mut random = fastrand::Rng::with_seed(1);
        let mut any_row = || {
            let address = match random.u8(..10) {
                0 => format!("host{}.example", random.u8(..9)),
                _ => format!("10.0.{}.{}", random.u8(..3), random.u8(..)),
            };
            let status = ["passing", "passing", "warning", "critical"][random.usize(..4)];
            row(&address, ["blue", "green"][random.usize(..2)], status)
        };
        for (kind, tag) in [
            (RecordType::A, None),
            (RecordType::AAAA, None),
            (RecordType::SRV, Some("blue")),
        ] {
            let records = Records {
                name: &name,
                kind,
                domain: &name,
                datacenter: "dc1",
                options: &options,
            };
            let mut rows = Vec::from_iter((0..POOLED_ROWS_MIN).map(|_| any_row()));
            let mut known = Members::default();
            for round in 0..12 {
                match round {
                    ..8 => rows[round * 97] = any_row(),
                    8 => rows[..700].fill_with(&mut any_row),
                    9 => rows.fill(row("10.0.0.1", "blue", "critical")),
                    _ => rows.fill_with(&mut any_row),
                }
                let mut list = listing(&rows);
                if round == 11 {
                    list = listing(&[&rows[..], &rows[..]].concat());
                    list.retain(|it| it.text != rows[0].as_bytes());
                }
                let text = list.clone().into_text().into();
                let (new, _) = of_service(records, "web", tag, text, &Members::default())
                    .await
                    .unwrap();
                let (updated, members) = of_service(records, "web", tag, list.into(), &known)
                    .await
                    .unwrap();
                assert_eq!(content(&updated), content(&new), "{kind}, round {round}");
                known = members;
                let visited = std::mem::take(&mut known.pool.get_mut().as_mut().unwrap().visited);
                assert!(!(1..8).contains(&round) || visited == RUN_ROWS, "{visited}");
            }
        }
    };
    curia_runtime::executor::spawn_thread(test).join().unwrap();
}

#[test]
fn a_long_list_is_shuffled_within_its_tiers() {
    let items = Vec::from_iter(0..5000);
    let mut drawn = Vec::from_iter(crate::answer::permutation(&items, &[10, 5000]).copied());
    assert_ne!(drawn, items);
    drawn[..10].sort_unstable();
    drawn[10..].sort_unstable();
    assert_eq!(drawn, items);
}
