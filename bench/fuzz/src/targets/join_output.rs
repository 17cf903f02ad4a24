//! Fuzzes the output of an auto-join program.
//!
//! Each word becomes one address with a port. An IP address is kept, and so is any port but Consul's gossip port.

use std::net::{IpAddr, SocketAddr};

use curia_config::{GOSSIP_PORT, join_program::addresses_in};

const PORT: u16 = 8300;

/// Reads the output.
pub fn run(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let addresses = addresses_in(&text, PORT);
    assert_eq!(addresses.len(), text.split_whitespace().count());
    for (word, address) in text.split_whitespace().zip(&addresses) {
        assert!(address.contains(':'), "{address}");
        let bare = word.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, PORT));
        if let Ok(mut expected) = bare.or(word.parse()) {
            if word.ends_with(&format!(":{GOSSIP_PORT}")) && expected.port() == GOSSIP_PORT {
                expected.set_port(PORT);
            }
            assert_eq!(address.parse(), Ok(expected), "{word}");
        }
    }
    assert_eq!(addresses_in(&addresses.join("\n"), PORT), addresses);
}
