//! Fuzzes the parsers of a login: JWTs, keys, configurations, claims and binding rules.
//!
//! No input verifies as a JWT, because the fuzzer cannot sign. Signed as claims, or used in a rule, it binds only
//! valid names.

use curia_acl::valid_identity_name;
use curia_login::{config::Config, jwt, keys::Key, rules, signer::TestSigner};
use curia_state::records::AclBindingRule;
use serde_json::json;

/// Tries the input in each role.
pub fn run(data: &[u8]) {
    let _ = Key::from_set(data);
    let Ok(text) = std::str::from_utf8(data) else {
        return;
    };
    let _ = (Key::from_pem(text), Config::parse(text));

    let signer = TestSigner::new(1);
    let config = json!({
        "JWTValidationPubKeys": [signer.pem()], "JWTSupportedAlgs": ["EdDSA", "RS256"],
        "ClaimMappings": {"a": "a"}, "ListClaimMappings": {"l": "l"},
    });
    let config = Config::parse(&config.to_string()).expect("a valid configuration");
    let keys = [Key::from_pem(&signer.pem()).expect("a valid key")];
    assert!(jwt::verify(text, &config, &keys, 1000.0).is_err());

    let claims = serde_json::from_str(text).unwrap_or_else(|_| json!({"iat": 1000, "a": text}));
    let Ok(claims) = jwt::verify(&signer.sign(&claims), &config, &keys, 1000.0) else {
        return;
    };
    for (selector, name) in [("", "${value.a}"), ("", text), (text, "a")] {
        let rule = AclBindingRule {
            selector: selector.into(),
            bind_type: "service".into(),
            bind_name: name.into(),
            ..AclBindingRule::default()
        };
        let token = rules::bind(&[rule], &config, &claims, "dc1").unwrap_or_default();
        let mut identities = token.service_identities.iter();
        assert!(identities.all(|it| valid_identity_name(&it.service_name)));
    }
}
