//! Tests of the forms in which `raft/peers.json` is written.

use super::*;
use crate::peers_file::{InvalidPeers, Listed, complete, parse};

fn shown(listed: Result<Vec<Listed>, InvalidPeers>) -> String {
    let entry = |it: &Listed| format!("{} {} {}", it.id, it.address, it.non_voter);
    match listed {
        Ok(listed) => listed.iter().map(entry).collect::<Vec<_>>().join("; "),
        Err(why) => why
            .to_string()
            .split("; expected")
            .next()
            .unwrap()
            .to_owned(),
    }
}

#[test]
#[rustfmt::skip]
fn the_file_has_consuls_format_or_that_of_the_api() {
    table(&[
        (r#"[{"id": "x", "address": "y"}, {"id": "z", "address": "w", "non_voter": true}]"#, "x y false; z w true"),
        (r#"[{"ID": "x", "Node": "s1", "Address": "y", "Leader": true, "ProtocolVersion": "3", "Voter": true}]"#, "x y false"),
        (r#"{"Servers": [{"ID": "x", "Address": "y", "Voter": false, "LastIndex": 7}], "Index": 3}"#, "x y true"),
        (r#"[{"Id": " x ", "ADDRESS": "y\t", "NonVoter": "true", "comment": 1}]"#, "x y true"),
        (r#"[{"id": "x", "address": null, "non_voter": null}, "y"]"#, "x  false;  y false"),
        ("", "the input is empty"),
        ("// survivors\n[]", "expected value at line 1 column 1; JSON has no comments"),
        (r#"{"id": "x"}"#, "the file holds no list of servers"),
        (r#"["y", {"name": "s1"}]"#, "entry 2: it has neither an id nor an address"),
        (r#"[{"id": 1}]"#, "entry 1: id is 1, not a string"),
        (r#"[{"id": "x", "non_voter": "no"}]"#, r#"entry 1: non_voter is "no", not true or false"#),
        (r#"[{"id": "x", "non_voting": true}]"#, r#"entry 1: unknown key "non_voting""#),
        (r#"[{"id": "x", "adress": "y"}]"#, r#"entry 1: unknown key "adress""#),
        (r#"[{"id": "x", "non_voter": true, "Voter": true}]"#, "entry 1: non_voter and Voter contradict each other"),
    ], |json| shown(parse(json.as_bytes())));
}

#[test]
fn a_byte_order_mark_selects_the_encoding() {
    let marked = "\u{feff}[{\"id\": \"x\",\r\n\"address\": \"y\"}]\r\n";
    let wide = |order: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(order).collect();
    let little: Vec<u8> = wide(u16::to_le_bytes);
    for bytes in [marked.as_bytes(), &little, &wide(u16::to_be_bytes)] {
        assert_eq!(shown(parse(bytes)), "x y false");
    }
    let unmarked = shown(parse(&little[2..]));
    assert!(unmarked.ends_with("save the text as UTF-8"), "{unmarked}");
    let latin = shown(parse(b"[\"\xe9\"]"));
    assert!(latin.contains("is not UTF-8: save the file"), "{latin}");
}

#[test]
#[rustfmt::skip]
fn an_entry_is_completed_from_the_peer_set_and_the_resolver() {
    let mut current = peers("a; b");
    current.members[0].address = "10.0.0.1:9300".to_owned();
    current.members[1].address = "10.0.0.2:8300".to_owned();
    let a = current.members[0].node_id.to_string();
    let resolve = |host: &str| {
        let ips: &[&str] = match host {
            "old" => &["10.0.0.9", "10.0.0.1"],
            "new" => &["fd00::7", "10.0.0.7"],
            _ => return Err("no such host".to_owned()),
        };
        Ok(ips.iter().map(|ip| ip.parse().unwrap()).collect())
    };
    table(&[
        ("a 10.0.0.5:1", "a 10.0.0.5:1 false"),
        ("a [fd00::5]:1", "a [fd00::5]:1 false"),
        ("a fd00::5", "a [fd00::5]:9300 false"),
        ("a ", "a 10.0.0.1:9300 false"),
        ("a old:9300", "a 10.0.0.1:9300 false"),
        ("a new:1", "a 10.0.0.7:1 false"),
        ("a new", "a 10.0.0.7:9300 false"),
        (" 10.0.0.1:9300", "a 10.0.0.1:9300 false"),
        (" old", "a 10.0.0.1:9300 false"),
        (" new", r#"no server of the peer set has the address "new"; give the id of a server that has moved"#),
        ("a gone:1", r#"host "gone" cannot be resolved: no such host; give its IP address"#),
        ("a new:http", r#"address "new:http" is not HOST:PORT"#),
    ], |row| {
        let (id, address) = row.split_once(' ').unwrap();
        let (id, address) = (id.replace('a', &a), address.to_owned());
        let mut listed = vec![Listed { id, address, non_voter: false }];
        shown(complete(&mut listed, &current, resolve).map(|()| listed)).replace(&a, "a")
    });
}
