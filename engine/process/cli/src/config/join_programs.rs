//! Validates the entries of `retry_join` and `retry_join_wan` that name a program.
//!
//! An entry may hold secrets, so no message quotes more than its first word.

use std::{os::unix::fs::PermissionsExt, path::Path};

use curia_config::join_program::JoinProgram;

use super::{
    definitions::Findings,
    layer::{Layer, Sourced},
};

/// The command of HashiCorp's go-discover.
const DISCOVER: &str = "discover";
/// Its providers. Consul adds `k8s` and `hcp` to them.
const PROVIDERS: &str = "aliyun aws azure digitalocean gce linode mdns os packet scaleway softlayer srv \
                         tencentcloud triton vsphere";

/// Whether an entry names a program, and no addresses.
pub(super) fn is_program(entry: &str) -> bool {
    entry.trim_start().starts_with("exec=") || provider(entry).is_some()
}

fn provider(entry: &str) -> Option<&str> {
    let (_, rest) = entry.split_once("provider=")?;
    Some(rest.split_whitespace().next().unwrap_or_default())
}

/// The programs in `key`. One that cannot be run is an error only if the agent `needs_one` entry and has no other.
pub(super) fn join_programs(
    layer: &Layer,
    key: &'static str,
    default_port: u16,
    needs_one: bool,
    out: &mut Findings,
) -> Vec<JoinProgram> {
    let entries = layer.texts(key).iter();
    let entries: Vec<_> = entries.filter(|it| !it.value.trim().is_empty()).collect();
    let (mut programs, mut problems) = (Vec::new(), Vec::new());
    for Sourced { value, origin } in entries.iter().filter(|it| is_program(&it.value)) {
        let (name, args, remedy): (_, Vec<&str>, _) = match value.trim().strip_prefix("exec=") {
            Some(line) => (
                format!(
                    "exec={}",
                    line.split_whitespace().next().unwrap_or_default()
                ),
                line.split_whitespace().collect(),
                "give the path of a program that prints addresses",
            ),
            None => (
                format!("provider={}", provider(value).unwrap_or_default()),
                vec![DISCOVER, "addrs", value.trim()],
                "install it with `go install github.com/hashicorp/go-discover/cmd/discover@latest`, or use \
                 exec=PROGRAM",
            ),
        };
        // Only a warning, because the installed program may be another build.
        if let Some(provider) = name
            .strip_prefix("provider=")
            .map(|it| it.trim_matches('"'))
            && !PROVIDERS.split(' ').any(|it| it == provider)
        {
            out.warnings.push(format!(
                "{origin}: go-discover's program has no provider {provider:?}, only {PROVIDERS}; use a DNS name or \
                 exec=PROGRAM"
            ));
        }
        let program = args.first().copied().unwrap_or_default();
        if !is_runnable(program) {
            let place = if program.contains('/') {
                ""
            } else {
                " on PATH"
            };
            problems.push(format!(
                "{origin}: {name}: there is no executable {program:?}{place}: {remedy}"
            ));
        }
        programs.extend((!args.is_empty()).then(|| JoinProgram {
            name,
            args: args.into_iter().map(str::to_owned).collect(),
            default_port,
            last_run: Default::default(),
        }));
    }
    match needs_one && problems.len() == entries.len() {
        true => problems.into_iter().for_each(|why| out.error(why)),
        false => problems
            .into_iter()
            .for_each(|why| out.warnings.ignore(key, why)),
    }
    programs
}

fn is_runnable(program: &str) -> bool {
    let is_executable = |path: &Path| {
        (path.metadata()).is_ok_and(|it| it.is_file() && it.permissions().mode() & 0o111 != 0)
    };
    match program.contains('/') {
        true => is_executable(Path::new(program)),
        false => std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
            .any(|folder| is_executable(&folder.join(program))),
    }
}
