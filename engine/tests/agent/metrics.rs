//! Tests that metrics describe the whole process, whichever executor is asked.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use serde_json::json;

use crate::cluster::{
    PATIENCE,
    acl::{ROOT, get, guarded_with, put},
    check,
    server::Server,
    wait_for,
};

const CROWD: usize = 12;

fn send(server: &Server, target: &str) -> TcpStream {
    let mut socket = TcpStream::connect(server.http_address()).unwrap();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let head = format!("GET {target} HTTP/1.1\r\nHost: h\r\nX-Consul-Token: {ROOT}\r\n\r\n");
    socket.write_all(head.as_bytes()).unwrap();
    socket
}

/// One scrape, on a connection of its own.
struct Scrape {
    values: BTreeMap<String, f64>,
    counters: Vec<String>,
}

impl Scrape {
    fn of(server: &Server) -> Self {
        let text = get(server, "/v1/agent/metrics?format=prometheus", ROOT).text();
        let samples = text.lines().filter(|line| !line.starts_with('#'));
        let samples = samples.map(|line| line.rsplit_once(' ').unwrap());
        let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE "));
        let counters = types.filter_map(|line| line.strip_suffix(" counter"));
        Self {
            values: samples
                .map(|(name, value)| (name.to_owned(), value.parse().unwrap()))
                .collect(),
            counters: counters.map(String::from).collect(),
        }
    }

    /// Counters, the sums and counts of timers, and the gauges that the manual marks as totals.
    fn totals(&self) -> Vec<String> {
        let manual = include_str!("../../../docs/reference/metrics.md");
        let rows = manual
            .lines()
            .filter(|row| row.starts_with("| `") && row.contains(", total"));
        let names = rows.flat_map(|row| row.split('|').nth(1).unwrap().split(','));
        let gauges =
            names.map(|name| format!("curia_{}", name.trim_matches([' ', '`']).replace('.', "_")));
        let is_of_timer = |name: &&String| {
            let name = name.split('{').next().unwrap();
            name.ends_with("_sum") || name.ends_with("_count")
        };
        let timers = self.values.keys().filter(is_of_timer);
        gauges
            .chain(timers.chain(&self.counters).cloned())
            .collect()
    }
}

#[test]
fn every_metric_covers_all_executors_and_no_total_falls() {
    let flags = [
        "-executors=4",
        "-shards=2",
        "-set=audit.enabled=true",
        "-set=telemetry.prometheus_retention_time=1h",
        "-set=telemetry.disable_hostname=true",
    ];
    let group = guarded_with(1, json!({}), &flags);
    let server = &group[0];
    let mut crowd = Vec::new();
    for key in 0..CROWD {
        let path = format!("/v1/kv/{key}/a");
        assert!(put(server, &path, ROOT, "").is_true());
        let read = get(server, &path, ROOT);
        let index = read.header("x-consul-index");
        crowd.push(send(server, &format!("{path}?index={index}")));
    }
    let is_whole = |scrape: &Scrape| {
        let names = [
            "curia_http_requests_waiting",
            "curia_state_kv_entries",
            "consul_state_kv_entries",
        ];
        let values = names.map(|name| scrape.values[name]);
        check(values == [CROWD as f64; 3], || format!("{values:?}"))
    };
    let mut before = wait_for("the crowd", || {
        let scrape = Scrape::of(server);
        is_whole(&scrape).map(|()| scrape)
    });
    assert!(before.totals().contains(&"curia_http_requests".to_owned()));
    for _ in 0..CROWD {
        // One more open connection sends the next one to another executor.
        crowd.push(send(server, "/v1/kv/missing"));
        crowd.last().unwrap().peek(&mut [0]).unwrap();
        let now = Scrape::of(server);
        is_whole(&now).unwrap();
        assert!(now.values["curia_http_connections"] > crowd.len() as f64);
        let growth = |name: &str| now.values[name] - before.values[name];
        assert_eq!(growth("curia_http_requests"), 2.0);
        for name in before.totals() {
            assert!(growth(&name) >= 0.0, "{name} has fallen");
        }
        assert!(
            before
                .values
                .keys()
                .all(|name| now.values.contains_key(name))
        );
        before = now;
    }

    let mut stream = BufReader::new(send(server, "/v1/agent/metrics/stream")).lines();
    let streamed = stream.find_map(|line| Some(line.unwrap()).filter(|it| it.contains("Gauges")));
    let waiting = format!(r#""Name":"curia.http.requests_waiting","Value":{CROWD}.0"#);
    for text in [
        streamed.unwrap(),
        get(server, "/v1/agent/metrics", ROOT).text(),
    ] {
        assert!(
            text.contains(&waiting) && text.contains("curia.audit.dropped"),
            "{text}"
        );
    }
}
