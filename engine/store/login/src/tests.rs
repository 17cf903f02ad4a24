//! Tests of configurations, keys, JWTs and binding rules. `golden/openssl.json` has keys and JWTs made by OpenSSL.

use curia_state::records::{AclAuthMethod, AclBindingRule, JsonText, TemplateVariables};
use serde_json::{Value, json};

use crate::{
    config::{Config, ConfigError, KeySource, check_type},
    jwt::{JWT_BYTES_MAX, Refusal, verify},
    keys::{ALGORITHMS, KEYS_MAX, Key},
    rules::{BIND_NAME_BYTES_MAX, bind, check},
    signer::TestSigner,
    warnings::{WARNINGS_MAX, of_restore},
};

const NOW_S: f64 = 1000.0;

fn parse(more: Value) -> Result<Config, ConfigError> {
    let pem = TestSigner::new(1).pem();
    let mut config = json!({"JWTValidationPubKeys": [pem], "JWTSupportedAlgs": ["EdDSA"]});
    for (name, value) in more.as_object().unwrap() {
        config[name] = value.clone();
    }
    Config::parse(&config.to_string())
}

fn refusal(more: Value, jwt: &str) -> String {
    let config = parse(more).unwrap();
    let KeySource::Given(keys) = &config.keys else {
        panic!("the keys are given");
    };
    let refusal = verify(jwt, &config, keys, NOW_S).err();
    refusal.map_or_else(String::new, |why| why.to_string())
}

#[test]
fn signatures_by_openssl_verify_with_their_own_key_only() {
    let made: Vec<Value> = serde_json::from_str(include_str!("../golden/openssl.json")).unwrap();
    let (config, mut verified) = (parse(json!({"JWTSupportedAlgs": null})).unwrap(), 0);
    for holder in &made {
        let keys = Key::from_set(json!({"keys": [holder["jwk"]]}).to_string().as_bytes()).unwrap();
        for form in ["pem", "certificate"] {
            assert_eq!(
                Key::from_pem(holder[form].as_str().unwrap()).unwrap(),
                keys[0]
            );
        }
        for signer in &made {
            for (algorithm, jwt) in signer["jwts"].as_object().unwrap() {
                let result = verify(jwt.as_str().unwrap(), &config, &keys, NOW_S);
                assert_eq!(result.is_ok(), signer == holder, "{algorithm}: {result:?}");
                verified += usize::from(result.is_ok());
                // The payload with "iat":1001.
                let changed = jwt.as_str().unwrap().replace("OjEwMDB9.", "OjEwMDF9.");
                assert_eq!(
                    verify(&changed, &config, &keys, NOW_S),
                    Err(Refusal::Signature)
                );
            }
        }
    }
    assert_eq!(verified, ALGORITHMS.len() - 1);
}

#[test]
fn claims_decide_when_and_for_whom_a_jwt_is_valid() {
    let (none, bound) = (
        json!({}),
        json!({"BoundAudiences": "a", "BoundIssuer": "i"}),
    );
    let exact = json!({"clockskewleeway": "-1s"});
    for (config, claims, why) in [
        (&none, json!({"exp": 940}), ""),
        (&none, json!({"exp": 939}), "expired"),
        (&exact, json!({"exp": 999.5}), "expired"),
        (&exact, json!({"iat": 850}), ""),
        (&exact, json!({"iat": 849}), "expired: without exp"),
        (&exact, json!({"exp": 1151}), "not valid yet: without iat"),
        (&none, json!({"nbf": 1061, "exp": 9999}), "not valid yet"),
        (&none, json!({"iat": 1061, "exp": 9999}), "not valid yet"),
        (&none, json!({}), "none of iat"),
        (&none, json!({"iat": 1000, "exp": 0}), ""),
        (&none, json!({"iat": 0, "exp": 9999}), "not valid yet"),
        (&none, json!({"iat": 1000, "sub": 7}), "not a string"),
        (&none, json!({"iat": 1000, "exp": "never"}), "not a number"),
        (&none, json!({"iat": 1000, "aud": "a"}), "audience"),
        (
            &bound,
            json!({"iat": 1000, "iss": "i", "aud": ["b", "a"]}),
            "",
        ),
        (
            &bound,
            json!({"iat": 1000, "iss": "i", "aud": "b"}),
            "audience",
        ),
        (&bound, json!({"iat": 1000, "iss": "i"}), "audience"),
        (&bound, json!({"iat": 1000, "aud": "a"}), "issuer"),
        (&none, json!({"x": "x".repeat(JWT_BYTES_MAX)}), "longer"),
    ] {
        let found = refusal(config.clone(), &TestSigner::new(1).sign(&claims));
        assert!(
            found.contains(why) && found.is_empty() == why.is_empty(),
            "{claims}: {found}"
        );
    }
}

#[test]
fn a_header_cannot_choose_how_it_is_verified() {
    let both = || json!({"JWTSupportedAlgs": ["EdDSA", "RS256"]});
    for (header, why) in [
        (json!({"alg": "none"}), "algorithm"),
        (json!({"alg": "HS256"}), "algorithm"),
        (json!({}), "algorithm"),
        (json!({"alg": "RS256"}), "signature"),
        (json!({"alg": "EdDSA", "crit": ["b64"]}), "critical"),
    ] {
        let jwt = TestSigner::new(1).sign_with(&header, &json!({"iat": 1000}));
        assert!(refusal(both(), &jwt).contains(why), "{header}");
        let unsigned = &jwt[..=jwt.rfind('.').unwrap()];
        assert!(refusal(both(), unsigned).contains(why), "{header}");
    }
}

#[test]
fn an_invalid_configuration_is_refused_by_name() {
    let many = vec![TestSigner::new(1).pem(); KEYS_MAX + 1];
    for (more, why) in [
        (json!({"JWKSURL": "http://127.0.0.1"}), "exactly one"),
        (json!({"JWTValidationPubKeys": null}), "exactly one"),
        (json!({"JWTValidationPubKeys": ["x"]}), "PEM"),
        (json!({"JWTValidationPubKeys": many}), "over 128 keys"),
        (json!({"JWKSCACert": "x"}), "needs 'JWKSURL'"),
        (json!({"JWTSupportedAlgs": ["HS256"]}), "HS256"),
        (json!({"JWTSupportedAlgs": ["ES512"]}), "ES512"),
        (json!({"BoundAudience": ["a"]}), "BoundAudience"),
        (json!({"ClaimMappings": {"a": "x", "b": "x"}}), "several"),
        (json!({"ClockSkewLeeway": "soon"}), "duration"),
    ] {
        assert!(parse(more).unwrap_err().to_string().contains(why), "{why}");
    }
    for name in ["kubernetes", "aws-iam", "oidc"] {
        assert!(check_type(name).unwrap_err().to_string().contains(name));
    }
}

fn rule(selector: &str, bind_type: &str, name: &str, variable: &str) -> AclBindingRule {
    AclBindingRule {
        selector: selector.into(),
        bind_type: bind_type.into(),
        bind_name: name.into(),
        bind_vars: TemplateVariables {
            name: variable.into(),
        },
        ..AclBindingRule::default()
    }
}

#[test]
fn matching_rules_add_up() {
    let mappings = json!({
        "ClaimMappings": {"svc": "s", "/deep/n": "n", "absent": "gone"},
        "ListClaimMappings": {"groups": "g"},
    });
    let config = parse(mappings).unwrap();
    let rules = [
        rule("\"s\" in value", "service", "${value.s}", ""),
        rule("\"gone\" in value", "service", "never", ""),
        rule(
            "\"gone\" not in value",
            "role",
            "r-${value.gone}${value.n}",
            "",
        ),
        rule("\"true\" in list.g", "node", "n${value.n}", ""),
        rule("value.n == 7", "policy", "p", ""),
        rule("", "templated-policy", "builtin/service", "t-${value.s}"),
    ];
    rules.iter().for_each(|rule| check(rule, &config).unwrap());
    let claims = json!({"svc": "Web", "deep": {"n": 7}, "groups": ["a", true]});
    let token = bind(&rules, &config, &claims, "dc").unwrap();
    assert_eq!(token.service_identities.len(), 1);
    let names = [
        &token.service_identities[0].service_name,
        &token.roles[0].name,
        &token.node_identities[0].node_name,
        &token.policies[0].name,
        &token.templated_policies[0].template_variables.name,
    ];
    assert_eq!(names, ["web", "r-7", "n7", "p", "t-web"]);

    let long = "a".repeat(BIND_NAME_BYTES_MAX + 1);
    for name in [
        json!("a\" { }"),
        json!(""),
        json!("\u{212a}"),
        json!([]),
        json!(long),
    ] {
        assert!(
            bind(&rules[..1], &config, &json!({"svc": name}), "dc").is_err(),
            "{name}"
        );
    }
    for wrong in [
        rule("other.x == 1", "service", "a", ""),
        rule("", "group", "a", ""),
        rule("", "service", "", ""),
        rule("", "service", "${value.unmapped}", ""),
        rule("", "service", "${value.s", ""),
        rule("", "service", "a", "b"),
        rule("", "templated-policy", "builtin/service", ""),
    ] {
        assert!(check(&wrong, &config).is_err(), "{wrong:?}");
    }
}

#[test]
fn empty_strings_are_no_members_of_a_list_claim() {
    let config = parse(json!({"ListClaimMappings": {"groups": "groups"}})).unwrap();
    let rules = [AclBindingRule {
        selector: "list.groups is not empty".into(),
        bind_type: "role".into(),
        bind_name: "member".into(),
        ..AclBindingRule::default()
    }];
    for (groups, roles) in [(json!(""), 0), (json!([""]), 0), (json!(["", "a"]), 1)] {
        let token = bind(&rules, &config, &json!({"groups": groups}), "dc").unwrap();
        assert_eq!(token.roles.len(), roles, "{groups}");
    }
}

#[test]
fn a_key_set_may_be_empty() {
    assert_eq!(Key::from_set(br#"{"keys":[]}"#), Ok(vec![]));
    assert_eq!(Key::from_set(br#"{"keys":[{"kty":"oct"}]}"#), Ok(vec![]));
    assert_eq!(Key::from_set(br#"{"keys":null}"#), Ok(vec![]));
    assert!(Key::from_set(b"<html>").is_err());
}

/// Consul's results are those of go-bexpr 0.1.2 for a key that is missing from a map.
#[test]
fn no_selector_on_a_missing_claim_grants_more_than_in_consul() {
    let config =
        parse(json!({"ClaimMappings": {"v": "v"}, "ListClaimMappings": {"l": "l"}})).unwrap();
    let selects = |selector: &str, claims| {
        let rule = rule(selector, "role", "r", "");
        check(&rule, &config).unwrap();
        !bind(&[rule], &config, &claims, "dc")
            .unwrap()
            .roles
            .is_empty()
    };
    for (selector, in_consul) in [
        ("value.v == ``", false),
        ("value.v != ``", true),
        ("x in value.v", false),
        ("x not in value.v", true),
        ("v in value", false),
        ("value.v not matches x", true),
        ("x in list.l", false),
        ("x not in list.l", true),
        ("list.l is empty", true),
        ("list.l is not empty", false),
    ] {
        assert_eq!(selects(selector, json!({})), in_consul, "{selector}");
        assert_eq!(
            selects(&format!("not ({selector})"), json!({})),
            !in_consul,
            "not {selector}"
        );
    }
    for (selector, selected) in [("value.v matches x", "x"), ("not (value.v matches x)", "y")] {
        for claim in [json!(null), json!("x"), json!("y")] {
            assert_eq!(
                selects(selector, json!({"v": claim})),
                claim == selected,
                "{selector}: {claim}"
            );
        }
    }
    assert!(!selects("value.v != 1", json!({"v": 1.0})));
}

#[test]
fn a_claim_names_no_built_in_policy_and_an_invalid_selector_spoils_no_other_rule() {
    let config = parse(json!({"ClaimMappings": {"v": "v"}})).unwrap();
    let rules = [
        rule("((", "policy", "never", ""),
        rule("", "policy", "${value.v}", ""),
    ];
    let policies =
        |name| bind(&rules, &config, &json!({"v": name}), "dc").map(|it| it.policies.len());
    assert_eq!(policies("team"), Ok(1));
    assert!(policies("builtin/global-read-only").is_err());
}

#[test]
fn fields_are_converted_as_in_consul() {
    for (name, weak, plain) in [
        ("ClockSkewLeeway", json!("-1"), json!(-1)),
        ("ExpirationLeeway", json!("30000000000"), json!("30s")),
        ("NotBeforeLeeway", json!(""), json!(null)),
        ("NotBeforeLeeway", json!("0x1_0"), json!(16.5)),
        ("BoundIssuer", json!(7.0), json!("7")),
        ("BoundAudiences", json!(7), json!(["7"])),
        ("BoundAudiences", json!([true, 2]), json!(["1", "2"])),
        ("JWTSupportedAlgs", json!({}), json!([])),
        (
            "ClaimMappings",
            json!([{"a": 1}, {"b": "c"}]),
            json!({"a": "1", "b": "c"}),
        ),
        ("ListClaimMappings", json!([]), json!({})),
    ] {
        let [weak, plain] =
            [weak, plain].map(|it| format!("{:?}", parse(json!({name: it})).unwrap()));
        assert_eq!(weak, plain);
    }
}

#[test]
fn discovery_limits_the_algorithms_and_needs_an_expiry() {
    let accepts = |listed: &[&str], advertised: &[&'static str], mut claims: Value| {
        let config = json!({"OIDCDiscoveryURL": "i", "JWTSupportedAlgs": listed});
        let (config, signer) = (
            Config::parse(&config.to_string()).unwrap(),
            TestSigner::new(1),
        );
        let mut keys = Key::from_set(signer.key_set().as_bytes()).unwrap();
        (keys[0].advertised, claims["iss"]) = (advertised.to_vec(), json!("i"));
        verify(&signer.sign(&claims), &config, &keys, NOW_S).is_ok()
    };
    let (own, valid) = (&["EdDSA"], || json!({"exp": 9999}));
    assert!(accepts(own, &[], valid()) && accepts(&[], own, valid()));
    assert!(!accepts(&[], &[], valid()) && !accepts(&["RS256"], own, valid()));
    for claims in [
        json!({"iat": 1000}),
        json!({"exp": 999}),
        json!({"nbf": 1061, "exp": 9999}),
        json!({"aud": "a", "exp": 9999}),
    ] {
        assert!(!accepts(own, own, claims.clone()), "{claims}");
    }
}

#[test]
fn a_restore_names_what_allows_fewer_logins_than_in_consul() {
    let methods = [
        ("fine", json!({"JWKSURL": "u", "ClaimMappings": {"v": "v"}})),
        ("open", json!({"OIDCDiscoveryURL": "u"})),
        ("p521", json!({"JWKSURL": "u", "JWTSupportedAlgs": "ES512"})),
    ];
    let methods = methods.map(|(name, config)| AclAuthMethod {
        name: name.into(),
        method_type: "jwt".into(),
        config: JsonText::parse(&config.to_string()).unwrap(),
        ..AclAuthMethod::default()
    });
    let rules = [
        ("conditional", "", r#"${value.v == "a" ? "b" : "c"}"#),
        ("regex", "value.v matches a", "r"),
        ("guarded", "v in value and value.v matches a", "r"),
    ];
    let rules = rules.map(|(id, selector, name)| AclBindingRule {
        id: id.into(),
        auth_method: "Fine".into(),
        ..rule(selector, "role", name, "")
    });
    let warnings = of_restore(&methods, &rules);
    let expected = [
        "\"open\" refuses",
        "\"p521\" allows no",
        "rule conditional",
        "rule regex",
    ];
    assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
    assert!(
        warnings
            .iter()
            .zip(expected)
            .all(|(it, part)| it.contains(part)),
        "{warnings:?}"
    );
    let many = of_restore(&methods, &vec![rules[0].clone(); WARNINGS_MAX]);
    assert!(many[WARNINGS_MAX].ends_with("(2)"));
}
