//! Fuzzes the signing requests of `auto_encrypt`: no request yields a certificate that passes for a server's.
//!
//! `{mode, …}`: names separated by spaces, for which a valid request is made, or DER that is taken as a request and as
//! the server's answer.

use std::{sync::LazyLock, time::Duration};

use curia_tls::{
    Claim, Credentials, Policy, Settings,
    auto_encrypt::{self, Authority, LIFETIME_DEFAULT, SigningRequest},
    verify::{has_name, server_name},
};

use super::certificates::block;
use crate::feed::Feed;

const NOW: Duration = Duration::from_secs(1_800_000_000);

static AUTHORITY: LazyLock<Authority> =
    LazyLock::new(|| Authority::generate("cluster", NOW).expect("a key"));

/// Requests a certificate.
pub fn run(data: &[u8]) {
    let mut feed = Feed::new(data);
    let (is_der, bytes) = (feed.flag(), feed.rest());
    let text = String::from_utf8_lossy(bytes);
    if is_der {
        issue(&block("CERTIFICATE REQUEST", bytes), &text);
        let request = SigningRequest::new(&[], &[]).expect("a key");
        let answer = request.identity(&block("CERTIFICATE", bytes));
        assert!(answer.is_err(), "a certificate for another key");
        return;
    }
    let names = Vec::from_iter(text.split_terminator(' ').map(str::to_owned));
    if let Ok(request) = SigningRequest::new(&names, &[])
        && let Some(issued) = issue(&request.pem, &text)
    {
        let (_, lifetime) = request.identity(&issued).expect("the answer fits");
        assert_eq!(lifetime, LIFETIME_DEFAULT);
    }
}

/// Any word of `text` counts as a datacenter.
fn issue(request: &str, text: &str) -> Option<String> {
    let issued = AUTHORITY
        .issue(request, "dc1", "consul", NOW, LIFETIME_DEFAULT)
        .ok()?;
    let certificate = auto_encrypt::parse(&issued).expect("PEM");
    assert!(has_name(&certificate, "client.dc1.consul"));
    for datacenter in text.split(['.', ' ']).chain(["dc1"]) {
        let name = server_name(datacenter, "consul");
        assert!(!has_name(&certificate, &name), "{name}");
    }
    let credentials = Credentials {
        certificate: Some(certificate),
        has_key: true,
        is_encrypted: true,
    };
    let policy = Policy::new(Settings::default());
    assert!(
        policy
            .authorize(Claim::Server("dc1"), &credentials)
            .is_err()
    );
    assert_eq!(policy.authorize(Claim::ClientAgent, &credentials), Ok(()));
    Some(issued)
}
