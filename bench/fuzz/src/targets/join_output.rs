//! Fuzzes the output of an auto-join program.
//!
//! A word becomes at most one address with a port. An IP address is kept, and so is any port but Consul's gossip port.

use std::net::{IpAddr, SocketAddr};

use curia_config::{
    GOSSIP_PORT,
    join_program::{address_of, words_in},
};

const PORT: u16 = 8300;

/// Reads the output.
pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    for word in words_in(&text) {
        let address = address_of(word, PORT);
        if let Some(address) = &address {
            assert!(address.contains(':'), "{address}");
            assert_eq!(address_of(address, PORT).as_ref(), Some(address));
        }
        let bare = word.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, PORT));
        if let Ok(mut expected) = bare.or(word.parse()) {
            if word.ends_with(&format!(":{GOSSIP_PORT}")) && expected.port() == GOSSIP_PORT {
                expected.set_port(PORT);
            }
            assert_eq!(address.map(|it| it.parse()), Some(Ok(expected)), "{word}");
        }
    }
}
