//! Refuses an empty flag where it would select the more dangerous meaning.
//!
//! In a script, `-service="$ID"` with an unset variable must not mean the whole node. Any other empty flag counts as
//! absent, as in Consul, or is refused by its command.

/// The start of a command's path, its flag, and how to mean what an empty value would mean.
const DANGEROUS: &[(&str, &str, &str)] = &[
    (
        "acl auth-method create",
        "max-token-ttl",
        "for tokens that never expire, leave it out",
    ),
    (
        "acl auth-method update",
        "max-token-ttl",
        "for tokens that never expire, give 0s",
    ),
    (
        "acl binding-rule create",
        "selector",
        "to bind every login, leave it out",
    ),
    (
        "acl binding-rule update",
        "selector",
        "to bind every login, leave it out and give -no-merge",
    ),
    (
        "acl policy create",
        "valid-datacenter",
        "for all datacenters, leave it out",
    ),
    (
        "acl policy update",
        "valid-datacenter",
        "for all datacenters, leave it out and give -no-merge",
    ),
    (
        "acl policy update",
        "rules",
        "to remove all rules, give -rules='{}'",
    ),
    (
        "acl token create",
        "expires-ttl",
        "for a token that never expires, leave it out",
    ),
    ("event", "node", "to reach all nodes, leave it out"),
    (
        "event",
        "service",
        "to reach nodes with any service, leave it out",
    ),
    (
        "event",
        "tag",
        "to reach instances with any tag, leave it out",
    ),
    (
        "kv import",
        "prefix",
        "to write the keys under their own names, leave it out",
    ),
    (
        "logout",
        "token",
        "for the token of the environment, leave it out",
    ),
    (
        "logout",
        "token-file",
        "for the token of the environment, leave it out",
    ),
    ("maint", "service", "for the whole node, leave it out"),
    (
        "migrate",
        "consul-addr",
        "give the address of a Consul server",
    ),
    (
        "migrate",
        "fence",
        "to switch without a fence, give -no-fence",
    ),
    (
        "operator raft transfer-leader",
        "id",
        "to let the leader choose, leave it out",
    ),
    (
        "services register",
        "id",
        "to use the name as the ID, leave it out",
    ),
    (
        "session create",
        "node-check",
        "for a session without node checks, give -no-node-checks",
    ),
    (
        "session create",
        "service-check",
        "for a session without service checks, leave it out",
    ),
    (
        "session create",
        "ttl",
        "for a session that never expires, leave it out",
    ),
    (
        "snapshot agent",
        "aws-s3-bucket",
        "for local files, leave it out",
    ),
    (
        "snapshot agent",
        "local-path",
        "for the current directory, give a dot",
    ),
    (
        "snapshot agent",
        "retain",
        "give the number of archives to keep",
    ),
];

/// The last words of the commands that remove data, members or ACLs, or replace many keys.
const DESTRUCTIVE: [&str; 11] = [
    "delete",
    "deregister",
    "destroy",
    "expire",
    "force-leave",
    "import",
    "leave",
    "mode",
    "remove",
    "remove-peer",
    "restore",
];

/// Checks the flag `name` of the command `path`, such as `curia kv import`.
pub(super) fn check(path: &str, name: &str, value: &str) -> Result<(), String> {
    // `-prefix="$UNSET/"` is as empty.
    if !value.trim().trim_matches('/').is_empty() {
        return Ok(());
    }
    let (_, command) = path.split_once(' ').unwrap_or_default();
    match remedy(command, name) {
        Some(remedy) => Err(format!(
            "Error: flag -{name} is empty, so `{path}` did nothing; {remedy}"
        )),
        None => Ok(()),
    }
}

fn remedy(command: &str, name: &str) -> Option<&'static str> {
    let is_destructive = command.split(' ').any(|word| DESTRUCTIVE.contains(&word));
    match name {
        "http-addr" if is_destructive => Some("for the default agent, leave it out"),
        "datacenter" if is_destructive => Some("for the agent's datacenter, leave it out"),
        _ => {
            let mut rows = DANGEROUS.iter();
            let row = rows.find(|(start, flag, _)| command.starts_with(start) && *flag == name);
            row.map(|(.., remedy)| *remedy)
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::{args::normalise, flags::Curia};

    fn error_of(command: &str, flag: &[&str]) -> Option<String> {
        let words = command.split(' ').chain(flag.iter().copied());
        normalise(
            ["curia"].into_iter().chain(words).map(Into::into),
            &Curia::command(),
        )
        .err()
    }

    #[test]
    fn each_dangerous_flag_exists_and_is_refused_when_empty() {
        let connections = [
            ("kv delete", "http-addr", "leave it out"),
            ("kv expire", "http-addr", "leave it out"),
            ("snapshot restore", "datacenter", "leave it out"),
        ];
        for (start, name, remedy) in DANGEROUS.iter().chain(&connections) {
            let command = start.replace("migrate", "migrate switch");
            let flag = format!("-{name}");
            for words in [
                &[&*format!("{flag}=")][..],
                &[&*format!("{flag}=/")],
                &[&flag, " "],
            ] {
                let error = error_of(&command, words).unwrap_or_default();
                assert!(error.ends_with(remedy), "{command} {words:?}: {error}");
            }
            assert_eq!(error_of(&command, &[&flag, "a"]), None);
        }
    }

    #[test]
    fn other_empty_flags_pass() {
        assert_eq!(error_of("kv get", &["-http-addr=", "-datacenter="]), None);
        assert_eq!(error_of("kv delete", &["-token="]), None);
    }
}
