//! Tests of handshakes, sessions and the rules of the server port, in memory.

mod certificates;
mod derived;

use std::{
    fs,
    io::{Cursor, IoSlice},
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::{
    Claim, Credentials, Endpoint, KeySettings, Policy, Port, Proof, Session, Settings, Withdrawal,
    cipher_suite, cluster_key::ClusterKey, pem::Identity,
};

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    fn issue(&self, name: &str, last_year: i32) -> Identity {
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let (key, dir) = (KeyPair::generate().unwrap(), tempfile::tempdir().unwrap());
        let (cert_file, key_file) = (dir.path().join("cert"), dir.path().join("key"));
        fs::write(&cert_file, params.signed_by(&key, &self.0).unwrap().pem()).unwrap();
        fs::write(&key_file, key.serialize_pem()).unwrap();
        Identity::load(&cert_file, &key_file).unwrap()
    }

    /// Settings that verify everything.
    fn settings(&self, identity: Option<Identity>) -> Settings {
        Settings {
            rpc: Endpoint {
                authorities: vec![self.0.der().clone()],
                identity,
                verify_incoming: true,
                ..Endpoint::default()
            },
            verify_outgoing: true,
            verify_server_hostname: true,
            ..Settings::default()
        }
    }

    fn agent(&self, name: &str) -> Policy {
        Policy::new(self.settings(Some(self.issue(name, 4000))))
    }
}

fn key(verify_incoming: bool) -> Option<KeySettings> {
    Some(KeySettings {
        primary: ClusterKey::parse(&ClusterKey::generate()).unwrap(),
        accepted: Vec::new(),
        verify_incoming,
        verify_outgoing: true,
    })
}

fn deliver(from: &mut Session, to: &mut Session) -> Result<(), String> {
    let mut bytes = Vec::new();
    from.flush(&mut bytes).unwrap();
    to.receive(&bytes).map_err(|error| error.to_string())
}

/// Both sessions, and the error of each side, which is empty if it has none.
fn handshake(
    dialler: &Policy,
    acceptor: &Policy,
    datacenter: Option<&str>,
) -> ([Box<Session>; 2], [String; 2]) {
    let mut client = dialler.connect(datacenter).unwrap().unwrap();
    let mut server = acceptor.accept(Port::Rpc).unwrap();
    let mut errors = [String::new(), String::new()];
    for _ in 0..3 {
        errors[1].extend(deliver(&mut client, &mut server).err());
        errors[0].extend(deliver(&mut server, &mut client).err());
    }
    ([client, server], errors)
}

#[test]
fn only_the_removal_of_its_own_ca_or_key_ends_a_connection() {
    // Only the signature tells these CAs apart.
    let [ca, namesake] = ["ca", "ca"].map(Authority::new);
    let agent = ca.agent("server.dc1.consul");
    let ([dialled, accepted], _) = handshake(&agent, &agent, Some("dc1"));
    let mut before = Settings {
        key: key(true),
        ..agent.settings().clone()
    };
    before.rpc.authorities.push(namesake.0.der().clone());
    let proved = before.key.as_ref().map(|keys| &keys.primary);
    let proofs = [
        Proof::new(None, Some(&dialled), None),
        Proof::new(Some(Port::Rpc), Some(&accepted), None),
        Proof::new(Some(Port::Https), Some(&accepted), None),
        Proof::new(Some(Port::Rpc), None, proved),
    ]
    .map(Option::unwrap);
    let ended = |change: fn(&mut Settings)| {
        let mut now = before.clone();
        change(&mut now);
        let withdrawal = Withdrawal::between(&before, &now)?;
        Some(proofs.each_ref().map(|proof| withdrawal.ends(proof)))
    };
    assert_eq!(ended(|now| now.rpc.authorities.reverse()), None);
    assert_eq!(
        ended(|now| now.rpc.authorities.truncate(1)),
        Some([false; 4])
    );
    assert_eq!(
        ended(|now| drop(now.rpc.authorities.remove(0))),
        Some([true, true, false, false])
    );
    assert_eq!(
        ended(|now| now.key = key(true)),
        Some([false, false, false, true])
    );
}

#[test]
fn both_sides_name_the_cause_of_a_failed_handshake() {
    let (ca, name) = (Authority::new("ca"), "server.dc1.consul");
    let good = ca.agent(name);
    let with = |identity| Policy::new(ca.settings(identity));
    let expired = with(Some(ca.issue(name, 2001)));
    let foreign = with(Some(Authority::new("other").issue(name, 4000)));
    for (dialler, acceptor, cause) in [
        (&good, &expired, "expired"),
        (&expired, &good, "expired"),
        (&good, &foreign, "unknown authority"),
        (&foreign, &good, "unknown authority"),
        (&good, &ca.agent("client.dc1.consul"), " name"),
        (&good, &ca.agent("server.dc2.consul"), " name"),
        (&with(None), &good, "verify_incoming"),
    ] {
        let (_, errors) = handshake(dialler, acceptor, Some("dc1"));
        assert!(errors.iter().all(|it| it.contains(cause)), "{errors:?}");
    }
}

#[test]
fn only_a_server_passes_for_one_of_an_unknown_datacenter() {
    let ca = Authority::new("ca");
    let dialler = ca.agent("server.dc1.consul");
    for (name, passes) in [
        ("server.dc2.consul", true),
        ("client.dc2.consul", false),
        ("client.server.consul", false),
        ("server.dc2.example", false),
        ("server.a.dc2.consul", false),
    ] {
        let (_, errors) = handshake(&dialler, &ca.agent(name), None);
        assert_eq!(errors == ["", ""], passes, "{name}: {errors:?}");
    }
}

#[test]
fn a_claim_needs_the_credentials_that_the_settings_require() {
    let ca = Authority::new("ca");
    let shown = |name: Option<&str>, has_key| Credentials {
        certificate: name.map(|name| ca.issue(name, 4000).chain()[0].clone()),
        has_key,
        ..Credentials::default()
    };
    let tls = ca.settings(Some(ca.issue("server.dc1.consul", 4000)));
    let changed = |settings: &Settings, change: &dyn Fn(&mut Settings)| {
        let mut settings = settings.clone();
        change(&mut settings);
        settings
    };
    let any_name = changed(&tls, &|it| it.verify_server_hostname = false);
    let optional = changed(&tls, &|it| it.rpc.verify_incoming = false);
    let both = changed(&tls, &|it| it.key = key(true));
    let keyed = |verify| changed(&Settings::default(), &|it| it.key = key(verify));
    let (client, server) = (Some("client.dc1.consul"), Some("server.dc1.consul"));
    // Native client, client agent, server of dc1, server of dc2.
    for (settings, credentials, expected) in [
        (&Settings::default(), shown(None, false), "yyyy"),
        (&keyed(false), shown(None, false), "yyyy"),
        (&keyed(true), shown(None, false), "y---"),
        (&keyed(true), shown(None, true), "yyyy"),
        (&tls, shown(None, true), "----"),
        (&tls, shown(client, false), "yy--"),
        (&tls, shown(server, false), "yyy-"),
        (&any_name, shown(client, false), "yyyy"),
        (&optional, shown(None, false), "yyyy"),
        (&optional, shown(client, false), "yy--"),
        (&both, shown(server, false), "y---"),
        (&both, shown(client, true), "yy--"),
    ] {
        let policy = Policy::new(settings.clone());
        let (dc1, dc2) = (Claim::Server("dc1"), Claim::Server("dc2"));
        let verdicts = [Claim::NativeClient, Claim::ClientAgent, dc1, dc2]
            .map(|claim| policy.authorize(claim, &credentials).map_or('-', |()| 'y'));
        assert_eq!(String::from_iter(verdicts), expected, "{settings:?}");
    }
}

#[test]
fn the_certificate_of_a_command_line_makes_no_agent() {
    let (ca, policy) = (Authority::new("ca"), Policy::new(Settings::default()));
    let is_agent = |name| {
        let credentials = Credentials {
            certificate: Some(ca.issue(name, 4000).chain()[0].clone()),
            has_key: false,
            ..Credentials::default()
        };
        policy.is_agent("dc1", &credentials)
    };
    let names = ["server.dc1.consul", "client.dc1.consul", "cli.dc1.consul"];
    assert_eq!(names.map(is_agent), [true, true, false]);
}

#[test]
fn a_session_carries_more_than_encrypt_bytes_max_and_then_ends() {
    let agent = Authority::new("ca").agent("server.dc1.consul");
    let ([mut client, mut server], errors) = handshake(&agent, &agent, Some("dc1"));
    assert_eq!(errors, ["", ""]);
    let bytes: Vec<u8> = (0..300_000u32).map(|at| (at % 251) as u8).collect();
    let (head, tail) = bytes.split_at(10);
    let taken = client
        .encrypt(&[head, tail, tail].map(IoSlice::new))
        .unwrap();
    assert_eq!(taken, 256 << 10);
    client.encrypt(&[IoSlice::new(&bytes[taken..])]).unwrap();
    client.close();
    deliver(&mut client, &mut server).unwrap();
    assert!(server.plaintext() == bytes && server.has_ended());
}

/// The server's session, and the records of `bytes` from its client.
fn sent_to_a_server(bytes: &[u8]) -> (Box<Session>, Vec<u8>) {
    let agent = Authority::new("ca").agent("server.dc1.consul");
    let ([mut client, server], _) = handshake(&agent, &agent, Some("dc1"));
    assert_eq!(client.encrypt(&[IoSlice::new(bytes)]).unwrap(), bytes.len());
    let mut records = Vec::new();
    client.flush_vectored(&mut records).unwrap();
    (server, records)
}

#[test]
fn a_reader_gets_all_plaintext_in_order_whatever_its_room() {
    let bytes = Vec::from_iter((0..200_000u32).map(|at| (at % 251) as u8));
    for room in [1, 4096, 16_384, 20_000, 65_536, 1 << 20] {
        let (mut server, records) = sent_to_a_server(&bytes);
        let mut socket = Cursor::new(records);
        let mut buf = vec![0; room];
        let mut read = Vec::new();
        while let count @ 1.. = server.read(&mut socket, &mut buf).unwrap() {
            read.extend_from_slice(&buf[..count]);
            assert!(server.plaintext().len() <= 32 << 10, "{room}");
        }
        assert!(read == bytes, "{room}");
    }
}

#[test]
fn no_plaintext_follows_a_damaged_record() {
    let (mut server, mut records) = sent_to_a_server(&[7; 16_500]);
    *records.last_mut().unwrap() ^= 1;
    let read = server.read_once(&mut &records[..], 10, |_, _| {});
    assert!(read.is_err() && server.plaintext().is_empty());
}

#[test]
fn a_reload_replaces_files_and_keys_and_switches_nothing_off() {
    let ca = Authority::new("ca");
    let new_settings = || Settings {
        key: key(true),
        ..ca.settings(Some(ca.issue("server.dc1.consul", 4000)))
    };
    let (mut settings, renewed) = (new_settings(), new_settings());
    settings.reload(&renewed);
    assert_eq!(settings, renewed);
    settings.reload(&Settings::default());
    assert_eq!(settings, renewed);
}

#[test]
fn cipher_suites_have_gos_names() {
    assert!(cipher_suite("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384").is_some());
    assert!(cipher_suite("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305").is_some());
    assert!(cipher_suite("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA").is_none());
}

#[test]
fn the_cheapest_key_exchange_comes_first() {
    let first = crate::Endpoint::default().provider().kx_groups[0];
    assert_eq!(first.name(), rustls::NamedGroup::X25519);
}

#[test]
fn p_384_is_used_only_for_a_client_that_has_no_other_key_exchange() {
    use rustls::crypto::ring::kx_group::{SECP384R1, X25519};
    let policy = Authority::new("ca").agent("server.dc1.consul");
    for kx_groups in [vec![X25519, SECP384R1], vec![SECP384R1]] {
        let mut provider = crate::chain::ring_provider();
        provider.kx_groups = kx_groups;
        let config = rustls::ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(std::sync::Arc::new(crate::verify::AnyServer))
            .with_no_client_auth();
        let client = rustls::ClientConnection::new(config.into(), "any".try_into().unwrap());
        let (mut client, mut hello) = (Session::new(client.unwrap().into()), Vec::new());
        client.flush(&mut hello).unwrap();
        let mut server = policy.accept(Port::Rpc).unwrap();
        hello
            .chunks(50)
            .for_each(|part| server.receive(part).unwrap());
        deliver(&mut server, &mut client).unwrap();
        assert!(!client.is_handshaking(), "the first key share is taken");
    }
}
