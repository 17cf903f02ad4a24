//! Appends the shared sections, environment variables and exit codes, to each command's help.

use clap::Command;

const ENVIRONMENT: &str = "\
Environment:
  CONSUL_HTTP_ADDR, CONSUL_HTTP_TOKEN, CONSUL_HTTP_TOKEN_FILE
                    Defaults for -http-addr, -token and -token-file. Flags override variables;
                    among the variables, the token file overrides the token.
  CONSUL_HTTP_AUTH  USER:PASSWORD for HTTP basic authentication with a proxy.
  CONSUL_HTTP_SSL   Set to true to use HTTPS.
  CONSUL_HTTP_SSL_VERIFY
                    Set to false to skip verification of the server's certificate.
  CONSUL_CACERT, CONSUL_CAPATH, CONSUL_CLIENT_CERT, CONSUL_CLIENT_KEY, CONSUL_TLS_SERVER_NAME
                    Defaults for -ca-file, -ca-path, -client-cert, -client-key and
                    -tls-server-name.
Proxy variables such as HTTP_PROXY are ignored.";

const EXIT_CODES: &str =
    "Exit code: 0 on success, 1 on failure. Errors are printed to standard error.";
/// The commands that have other exit codes, and describe them themselves.
const OWN_EXIT_CODES: [&str; 7] = [
    "join",
    "lock",
    "members",
    "monitor",
    "operator/autopilot/may-stop",
    "status",
    "watch",
];

/// Completes the help of all commands.
pub(crate) fn complete(program: Command) -> Command {
    program.mut_subcommands(|command| complete_below("", command))
}

fn complete_below(parents: &str, command: Command) -> Command {
    let path = format!("{parents}{}", command.get_name());
    if command.has_subcommands() {
        return command.mut_subcommands(|child| complete_below(&format!("{path}/"), child));
    }
    let mut parts = Vec::new();
    if command
        .get_arguments()
        .any(|arg| arg.get_id() == "http_addr")
    {
        parts.push(ENVIRONMENT);
    }
    if !OWN_EXIT_CODES.contains(&path.as_str()) {
        parts.push(EXIT_CODES);
    }
    match command.get_after_long_help() {
        Some(_) => command,
        None => command.after_long_help(parts.join("\n\n")),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::{super::flags::Curia, *};

    fn check(command: &mut Command, path: &str) {
        let help = command.render_long_help().to_string();
        for child in command.get_subcommands_mut() {
            let path = format!("{path} {}", child.get_name());
            check(child, &path);
        }
        assert!(help.contains("Usage: "), "{path}: {help}");
        if command.has_subcommands() || path == "curia agent" {
            return;
        }
        assert_eq!(help.matches("Exit code: ").count(), 1, "{path}: {help}");
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            assert!(arg.get_help().is_some(), "{path}: {}", arg.get_id());
        }
        // An example, but of those that take nothing worth one.
        let plain = [
            " list",
            " version",
            " reload",
            " list-peers",
            " inspect",
            " repair",
        ];
        let example = help.contains(&format!("  {path}")) || help.contains("| curia");
        assert!(
            example || plain.iter().any(|end| path.ends_with(end)),
            "{path}: {help}"
        );
    }

    #[test]
    fn every_command_explains_itself() {
        let mut curia = complete(Curia::command());
        curia.build();
        check(&mut curia, "curia");
    }
}
