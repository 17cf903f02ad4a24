//! Names the auth methods and binding rules that allow fewer logins here than in Consul.

use std::collections::BTreeMap;

use curia_state::records::{AclAuthMethod, AclBindingRule};

use crate::{config::Config, rules};

/// Most warnings about the methods and rules of one archive.
pub const WARNINGS_MAX: usize = 100;

/// The warnings about a valid method.
pub fn of_method(name: &str, config: &Config) -> Vec<String> {
    let issuer = config.discovered_issuer();
    let differences = [
        (
            issuer.is_some() && config.audiences.is_empty(),
            "every JWT that has an audience; set BoundAudiences",
        ),
        (
            issuer.is_some_and(|url| !config.issuer.is_empty() && config.issuer != url),
            "JWTs from its OIDCDiscoveryURL, because BoundIssuer differs; remove BoundIssuer",
        ),
        (
            config.algorithms.iter().any(|it| it == "ES512"),
            "JWTs signed with ES512; have the issuer use another algorithm",
        ),
    ];
    let found = differences.into_iter().filter(|(applies, _)| *applies);
    found
        .map(|(_, what)| format!("unlike in Consul, auth method {name:?} refuses {what}"))
        .collect()
}

/// The warning about a valid rule.
pub fn of_rule(rule: &AclBindingRule) -> Option<String> {
    let words = Vec::from_iter(rule.selector.split_whitespace());
    let has_regex = words
        .windows(2)
        .any(|pair| pair[0] != "not" && pair[1] == "matches");
    let is_guarded = words.windows(2).any(|pair| pair == ["in", "value"]);
    (has_regex && !is_guarded).then(|| format!(
        "{}: unlike in Consul, `matches` selects no JWT that lacks the claim; begin the Selector with \
         `\"NAME\" in value and` to get that in both",
        named(rule)
    ))
}

/// The warnings about the methods and rules of an archive, which no server of curia may have validated.
pub fn of_restore(methods: &[AclAuthMethod], rules: &[AclBindingRule]) -> Vec<String> {
    let (mut warnings, mut configs) = (Vec::new(), BTreeMap::new());
    for AclAuthMethod {
        name,
        method_type,
        config,
        ..
    } in methods
    {
        match Config::of_type(method_type, config.as_str()) {
            Err(why) => warnings.push(format!("auth method {name:?} allows no login: {why}")),
            Ok(config) => {
                warnings.extend(of_method(name, &config));
                configs.insert(name.to_lowercase(), config);
            }
        }
    }
    warnings.extend(rules.iter().filter_map(|rule| {
        let why = rules::check(rule, configs.get(&rule.auth_method.to_lowercase())?).err()?;
        Some(format!(
            "{} does not work until it is updated: {why}",
            named(rule)
        ))
    }));
    warnings.extend(rules.iter().filter_map(of_rule));
    if let more @ 1.. = warnings.len().saturating_sub(WARNINGS_MAX) {
        warnings.truncate(WARNINGS_MAX);
        warnings.push(format!(
            "more warnings about auth methods and binding rules ({more})"
        ));
    }
    warnings
}

fn named(rule: &AclBindingRule) -> String {
    format!(
        "binding rule {} of auth method {:?}",
        rule.id, rule.auth_method
    )
}
