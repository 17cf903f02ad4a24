//! Tests with certificates and keys from `openssl`: each one works, or its true cause is named.

use std::{fs, process::Command, sync::Arc};

use curia_testkit::skip::{Tool, lacks};
use rcgen::{CertificateParams, Issuer, KeyPair, date_time_ymd};
use rustls::sign::CertifiedKey;
use tempfile::TempDir;

use super::{deliver, handshake};
use crate::{
    Connector, Endpoint, Policy, Port, Settings,
    pem::{self, Identity},
};

const NAME: &str = "server.dc1.consul";
const P256: &str = "EC -pkeyopt ec_paramgen_curve:P-256";
const P521: &str = "EC -pkeyopt ec_paramgen_curve:P-521";
const RSA1024: &str = "RSA -pkeyopt rsa_keygen_bits:1024";
const CA: &str = "basicConstraints=critical,CA:TRUE";

/// A directory with `NAME.pem` and `NAME.key` for each certificate, beginning with the CA `root`.
struct Files(TempDir);

impl Files {
    /// Without `openssl`, the test is reported as skipped.
    fn new() -> Option<Self> {
        if lacks(Tool::Openssl) {
            return None;
        }
        let files = Self(TempDir::new().unwrap());
        files.self_signed("root", P256, "");
        Some(files)
    }

    fn openssl(&self, args: &str) {
        let mut command = Command::new("openssl");
        command.args(args.split_whitespace()).current_dir(&self.0);
        // Fedora and RHEL otherwise refuse to sign with SHA-1.
        command.env("OPENSSL_ENABLE_SHA1_SIGNATURES", "1");
        let output = command.output().expect("openssl is installed");
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{args}: {errors}");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.0.path().join(name), text).unwrap();
    }

    fn self_signed(&self, name: &str, key: &str, flags: &str) {
        self.openssl(&format!("genpkey -algorithm {key} -out {name}.key"));
        self.openssl(&format!(
            "req -x509 -key {name}.key -subj /CN={name} -out {name}.pem {flags}"
        ));
    }

    fn issue(&self, name: &str, ca: &str, extensions: &str, flags: &str) {
        self.write(
            "extensions",
            &format!("subjectAltName=DNS:{NAME}\n{extensions}\n"),
        );
        self.openssl(&format!("genpkey -algorithm {P256} -out {name}.key"));
        self.openssl(&format!(
            "req -new -key {name}.key -subj /CN={name} -out request"
        ));
        self.openssl(&format!(
            "x509 -req -in request -CA {ca}.pem -CAkey {ca}.key -extfile extensions -out {name}.pem {flags}"
        ));
    }

    /// Uses rcgen, because current versions of `openssl` refuse such dates.
    fn issue_leaf_that_ends_before_it_begins(&self) {
        let root_key = KeyPair::from_pem(&self.read("root.key")).unwrap();
        let root = Issuer::from_ca_cert_pem(&self.read("root.pem"), root_key).unwrap();
        let mut params = CertificateParams::new([NAME.to_owned()]).unwrap();
        params.not_before = date_time_ymd(2001, 1, 2);
        params.not_after = date_time_ymd(2001, 1, 1);
        let key = KeyPair::generate().unwrap();
        self.write("leaf.pem", &params.signed_by(&key, &root).unwrap().pem());
        self.write("leaf.key", &key.serialize_pem());
    }

    /// Replaces `leaf.pem` with these certificates.
    fn bundle(&self, names: &[&str]) {
        let texts = names.iter().map(|name| self.read(&format!("{name}.pem")));
        self.write("leaf.pem", &texts.collect::<String>());
    }

    fn load(&self, certificate: &str, key: &str) -> Result<Identity, String> {
        let path = |name| self.0.path().join(name);
        Identity::load(&path(certificate), &path(key)).map_err(|error| error.to_string())
    }

    /// Settings that verify everything.
    fn settings(&self, ca: &str, own: &str) -> Settings {
        let identity = self.load(&format!("{own}.pem"), &format!("{own}.key"));
        Settings {
            rpc: Endpoint {
                authorities: pem::authorities(&self.0.path().join(format!("{ca}.pem"))).unwrap(),
                identity: Some(identity.unwrap()),
                verify_incoming: true,
                ..Endpoint::default()
            },
            verify_outgoing: true,
            verify_server_hostname: true,
            ..Settings::default()
        }
    }

    #[track_caller]
    fn works(&self, ca: &str, own: &str) {
        let settings = self.settings(ca, own);
        assert_eq!(settings.verify_own(true), []);
        let agent = Policy::new(settings);
        assert_eq!(handshake(&agent, &agent, Some("dc1")).1, ["", ""]);
    }

    /// Both the agent's own check and a handshake give the cause.
    #[track_caller]
    fn fails(&self, ca: &str, own: &str, cause: &str, is_fatal: bool) {
        let settings = self.settings(ca, own);
        let [finding] = &settings.verify_own(true)[..] else {
            panic!("not one finding for {cause}");
        };
        let names_file = finding.text.contains(&format!("{own}.pem: "));
        assert!(names_file && finding.text.contains(cause), "{finding:?}");
        assert_eq!(finding.is_fatal, is_fatal, "{finding:?}");
        let agent = Policy::new(settings);
        let errors = handshake(&agent, &agent, Some("dc1")).1.concat();
        assert!(errors.contains(cause), "{errors}");
        assert!(
            !errors.contains("unknown authority") && !errors.contains(['[', '{']),
            "{errors}"
        );
    }
}

#[test]
fn a_leaf_works_or_has_its_cause_named() {
    let Some(files) = Files::new() else { return };
    for extensions in [
        "",
        "extendedKeyUsage=anyExtendedKeyUsage",
        "certificatePolicies=1.2.3",
    ] {
        files.issue("leaf", "root", extensions, "-sha384");
        files.works("root", "leaf");
    }
    for (extensions, flags, cause) in [
        ("", "-sha512", "signed with ECDSA and SHA-512"),
        ("", "-sha1", "signed with ECDSA and SHA-1"),
        (CA, "", "CA:TRUE"),
        (
            "certificatePolicies=critical,1.2.3",
            "",
            "critical extension certificatePolicies",
        ),
        (
            "1.2.3.4=critical,ASN1:NULL",
            "",
            "critical extension 1.2.3.4",
        ),
        (
            "extendedKeyUsage=serverAuth",
            "",
            "lacks the extended key usage clientAuth",
        ),
        (
            "extendedKeyUsage=clientAuth",
            "",
            "lacks the extended key usage serverAuth",
        ),
    ] {
        files.issue("leaf", "root", extensions, flags);
        files.fails("root", "leaf", cause, true);
    }
    files.issue_leaf_that_ends_before_it_begins();
    files.fails("root", "leaf", "ends before it begins", false);
}

#[test]
fn an_unsupported_ca_is_named() {
    let Some(files) = Files::new() else { return };
    for (key, kind) in [(P521, "ECDSA P-521"), (RSA1024, "RSA with 1024 bits")] {
        files.self_signed("ca", key, "");
        files.issue("leaf", "ca", "", "");
        files.fails("ca", "leaf", &format!("a CA whose key is {kind}"), true);
        let mut authorities = files.settings("ca", "leaf").rpc.authorities;
        assert!(
            pem::unsupported_authorities(&authorities)
                .unwrap()
                .contains(kind)
        );
        authorities.extend(files.settings("root", "leaf").rpc.authorities);
        assert_eq!(pem::unsupported_authorities(&authorities), None);
    }
    files.self_signed("ca", P256, "-addext nameConstraints=permitted;DNS:example");
    files.issue("leaf", "ca", "", "");
    files.fails("ca", "leaf", "name constraints", false);
}

#[test]
fn a_chain_works_in_any_order_and_its_intermediates_are_checked() {
    let Some(files) = Files::new() else { return };
    files.issue("middle", "root", CA, "");
    files.issue("own", "middle", "", "");
    files.write("leaf.key", &files.read("own.key"));
    let mut chains = Vec::new();
    for order in [
        ["own", "middle", "root"],
        ["root", "middle", "own"],
        ["root", "own", "middle"],
    ] {
        files.bundle(&order);
        files.works("root", "leaf");
        chains.push(files.load("leaf.pem", "leaf.key").unwrap());
    }
    assert!(chains.iter().all(|it| *it == chains[0]));
    let incomplete = files.settings("root", "own").verify_own(true).remove(0);
    assert!(!incomplete.is_fatal && incomplete.text.contains("append the intermediate"));

    let restricted = format!("{CA}\nextendedKeyUsage=codeSigning");
    for (extensions, flags, cause) in [
        (CA, "-sha512", "is signed with ECDSA and SHA-512"),
        ("", "", "is not that of a CA"),
        (&restricted, "", "restricts the extended key usage"),
    ] {
        files.issue("middle", "root", extensions, flags);
        files.issue("leaf", "middle", "", "");
        files.bundle(&["leaf", "middle"]);
        files.fails(
            "root",
            "leaf",
            &format!("intermediate certificate that {cause}"),
            false,
        );
    }
}

#[test]
fn a_trusted_certificate_needs_no_issuer_but_its_name_usage_and_validity() {
    let Some(files) = Files::new() else { return };
    let named = format!("-sha512 -addext subjectAltName=DNS:{NAME}");
    files.self_signed("own", P256, &named);
    files.works("own", "own");
    let trusting = Policy::new(files.settings("own", "own"));
    assert!(handshake(&trusting, &trusting, Some("dc2")).1[0].contains("not valid for the name"));
    let stranger = Policy::new(files.settings("root", "root"));
    assert!(handshake(&stranger, &trusting, Some("dc1")).1[0].contains("unknown authority"));

    // The same names, with another key.
    files.self_signed("own", P256, &named);
    let impostor = Policy::new(files.settings("own", "own"));
    assert!(
        handshake(&trusting, &impostor, Some("dc1")).1[0].contains("not itself among the trusted")
    );

    files.self_signed(
        "own",
        P256,
        &format!("{named} -addext extendedKeyUsage=serverAuth"),
    );
    files.fails("own", "own", "usage clientAuth", true);
    files.issue_leaf_that_ends_before_it_begins();
    files.fails("leaf", "leaf", "expired at", false);
}

#[test]
fn only_the_uses_that_the_settings_need_are_verified() {
    let Some(files) = Files::new() else { return };
    files.issue("good", "root", "", "");
    files.issue("leaf", "root", "extendedKeyUsage=serverAuth", "");
    let (good, mut settings) = (
        files.settings("root", "good"),
        files.settings("root", "leaf"),
    );
    assert!(
        good.objection_to(&settings, true)
            .unwrap()
            .contains("clientAuth")
    );
    assert_eq!(settings.objection_to(&settings, true), None);
    (
        settings.rpc.verify_incoming,
        settings.verify_server_hostname,
    ) = (false, false);
    assert_eq!(settings.verify_own(true), []);
    assert!(!settings.verify_own(false)[0].is_fatal);

    files.issue("leaf", "root", "extendedKeyUsage=clientAuth", "");
    assert_eq!(files.settings("root", "leaf").verify_own(false), []);

    // The clients of HTTPS have CAs of their own.
    files.issue("leaf", "root", "", "-sha1");
    for (own, warnings) in [("good", 0), ("root", 0), ("leaf", 1)] {
        let mut settings = Settings::default();
        settings.https.identity = files.settings("root", own).rpc.identity;
        let findings = settings.verify_own(true);
        assert!(
            findings.len() == warnings && findings.iter().all(|it| !it.is_fatal),
            "{own}"
        );
    }
}

#[test]
fn a_key_loads_or_has_its_cause_named() {
    let Some(files) = Files::new() else { return };
    files.issue("leaf", "root", "", "");
    files.write("own.key", &files.read("leaf.key"));
    files.openssl("ec -in own.key -no_public -out bare.key");
    for command in [
        "ec -in own.key -no_public",
        "pkcs8 -topk8 -nocrypt -in bare.key",
        "ec -in own.key -conv_form compressed",
        "ec -in own.key -param_enc explicit",
    ] {
        files.openssl(&format!("{command} -out leaf.key"));
        files.works("root", "leaf");
    }
    files.write(
        "leaf.key",
        &format!(
            "\u{feff}{}",
            files.read("own.key").replace("PRIVATE", "EC PRIVATE")
        ),
    );
    files.works("root", "leaf");
    assert!(
        files
            .load("root.pem", "bare.key")
            .unwrap_err()
            .contains("does not match")
    );

    for (command, cause) in [
        (&*format!("genpkey -algorithm {P521}"), "is ECDSA P-521"),
        ("ecparam -genkey -name secp521r1", "is ECDSA P-521"),
        (
            &format!("genpkey -algorithm {RSA1024}"),
            "is RSA with 1024 bits",
        ),
        ("genpkey -algorithm ED448", "is Ed448"),
        (
            "pkey -in own.key -aes128 -passout pass:secret",
            "it is encrypted",
        ),
        (
            "ec -in own.key -aes128 -passout pass:secret",
            "it is encrypted",
        ),
        ("pkey -in own.key -pubout", "the file contains none"),
    ] {
        files.openssl(&format!("{command} -out other.key"));
        let error = files.load("leaf.pem", "other.key").unwrap_err();
        assert!(
            error.contains("other.key: ") && error.contains(cause),
            "{error}"
        );
    }
    files.write("cut.pem", &files.read("leaf.pem")[..200]);
    let error = files.load("cut.pem", "leaf.key").unwrap_err();
    assert!(
        error.contains("cut.pem: a PEM block has no -----END line"),
        "{error}"
    );
}

#[test]
fn without_verification_any_certificate_passes_if_the_server_has_its_key() {
    let Some(files) = Files::new() else { return };
    files.issue("leaf", "root", "1.2.3.4=critical,ASN1:NULL", "");
    let critical = files.load("leaf.pem", "leaf.key").unwrap();
    let version_1 = version_1(&critical);
    let error = version_1.clone().for_agents().unwrap_err();
    assert!(error.why.contains("is X.509 v1"), "{error}");
    let other_key = &files.load("root.pem", "root.key").unwrap().certified.key;
    let stolen = Identity {
        certified: Arc::new(CertifiedKey::new(
            critical.chain().to_vec(),
            Arc::clone(other_key),
        )),
        ..critical.clone()
    };
    for (identity, passes) in [(critical, true), (version_1, true), (stolen, false)] {
        let mut settings = Settings::default();
        settings.https.identity = Some(identity);
        let mut server = Policy::new(settings).accept(Port::Https).unwrap();
        let mut client = Connector::unverified(None).connect("any").unwrap();
        deliver(&mut client, &mut server).unwrap();
        assert_eq!(deliver(&mut server, &mut client).is_ok(), passes);
        assert_eq!(client.is_handshaking(), !passes);
    }
}

/// The certificate without its version and extensions. Newer versions of `openssl` write only v3.
fn version_1(identity: &Identity) -> Identity {
    use crate::der::{SEQUENCE, encode, fields};
    let outer = Vec::from_iter(fields(&identity.chain()[0]).map(|it| it.encoded));
    let signed = Vec::from_iter(fields(outer[0]).skip(1).take(6).map(|it| it.encoded));
    let der = encode(SEQUENCE, &[&encode(SEQUENCE, &signed), outer[1], outer[2]]);
    let key = Arc::clone(&identity.certified.key);
    Identity {
        certified: Arc::new(CertifiedKey::new(vec![der.into()], key)),
        ..identity.clone()
    }
}
