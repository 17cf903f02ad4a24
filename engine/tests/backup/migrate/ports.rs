//! Tests that a standby does not start without the DNS port that it takes from Consul.

use std::net::{TcpListener, UdpSocket};

use crate::cluster::group::Group;

/// The log of a standby that fails to start.
fn refusal(group: &Group, flag: &str) -> String {
    let flags = [
        &*format!("-set=standby.consul_http_addr={}:18500", group.ip(0)),
        &format!("-set=standby.consul_dns_addr={}:18600", group.ip(0)),
        &format!(
            "-set=standby.consul_data_dir={}/consul",
            group.home().display()
        ),
        flag,
    ];
    let (status, log) = group.client(0, "app", "standby", &flags).run_to_its_end();
    assert!(!status.success() && !log.contains("standing by"), "{log}");
    log
}

#[test]
fn a_port_that_can_never_be_opened_is_refused_while_consul_still_runs() {
    let group = Group::empty();
    let _consul = TcpListener::bind((group.ip(0), 8500)).unwrap();
    let log = refusal(&group, "-set=addresses.dns=203.0.113.77");
    assert!(
        log.contains(":8600 is not an address of this machine"),
        "{log}"
    );
}

#[test]
fn a_dns_port_that_stays_in_use_is_refused() {
    let group = Group::empty();
    let _other = UdpSocket::bind((group.ip(0), 8653)).unwrap();
    let log = refusal(&group, "-dns-port=8653");
    assert!(log.contains(":8653 cannot be opened"), "{log}");
}
