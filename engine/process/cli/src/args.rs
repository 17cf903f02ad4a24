//! Rewrites command lines from Go's flag syntax, which Consul uses, to clap's.
//!
//! Go's flags take one dash or two, and `-flag=value` or `-flag value` whatever the value looks like. The
//! first argument that is not a flag ends the flags, so `curia kv put key -5` writes "-5". Every flag is
//! rewritten to `--flag=value`, and `--` is inserted before the positional arguments. Switches take Go's
//! booleans, such as `-flag=f` and `-flag=TRUE`. An unknown flag is rejected here, by name.
//!
//! A help flag never becomes an argument or a flag's value, except after `--` and in a child's command line.

use std::ffi::{OsStr, OsString};

use clap::{ArgAction, Command};
use curia_syntax::{go_compat::parse_bool, suggest::nearest};

/// A command line in clap's syntax.
pub(crate) struct Line {
    pub(crate) args: Vec<OsString>,
    /// The error to print after the help, if the help flag may have been meant as a value.
    pub(crate) refusal: Option<String>,
}

impl Line {
    fn new(args: Vec<OsString>) -> Self {
        Self {
            args,
            refusal: None,
        }
    }

    fn help(path: &str, flag: &str) -> Self {
        Self::new(path.split(' ').chain([flag]).map(Into::into).collect())
    }

    fn refused(path: &str, flag: &str, remedy: &str) -> Self {
        let refusal = format!(
            "Error: `{path}` did nothing, because it was given a help flag; if that is a value, {remedy}"
        );
        Self {
            refusal: Some(refusal),
            ..Self::help(path, flag)
        }
    }
}

/// Rewrites a command line, the program's name first.
pub(crate) fn normalise(
    args: impl IntoIterator<Item = OsString>,
    curia: &Command,
) -> Result<Line, String> {
    let mut args = args.into_iter();
    let mut out: Vec<OsString> = args.next().into_iter().collect();
    let mut command = curia;
    let mut path = String::from("curia");
    let mut help_flag = None;
    while let Some(arg) = args.next() {
        let Some(text) = arg.to_str() else {
            return Err(not_text(&arg.to_string_lossy(), &path));
        };
        if text == "--" || !text.starts_with('-') || text == "-" {
            if let Some(next) = command.find_subcommand(text) {
                path.push(' ');
                path.push_str(text);
                out.push(arg);
                command = next;
                continue;
            }
            if command.has_subcommands() && text == "help" {
                help_flag = Some("--help");
                continue;
            }
            if command.has_subcommands() {
                return Err(unknown_command(text, &path, command));
            }
            out.push("--".into());
            if text == "--" {
                out.extend(args);
                break;
            }
            let mut rest = Vec::from_iter([arg].into_iter().chain(args));
            if let Some((at, flag)) = help_among(&rest, command).filter(|_| help_flag.is_none()) {
                // `--` among the arguments is a value, unless it precedes a help flag.
                let Some(separator) = rest[..at].iter().position(|it| it == "--") else {
                    return Ok(Line::refused(&path, flag, "put `--` before the arguments"));
                };
                rest.remove(separator);
            }
            if path.split(' ').nth(1) == Some("cluster") && help_flag.is_none() {
                refuse_late_flag(&rest, &path)?;
            }
            out.extend(rest);
            break;
        }
        let name_value = text.trim_start_matches('-');
        let (name, value) = match name_value.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (name_value, None),
        };
        if matches!(name, "h" | "help") {
            help_flag = Some(if name == "h" { "-h" } else { "--help" });
            continue;
        }
        if command.get_name() == "curia" && matches!(name, "v" | "V" | "version") {
            return Ok(Line::new(vec![out[0].clone(), "version".into()]));
        }
        let takes = takes(name, &path, command)?;
        out.push(match (value, takes) {
            (Some(value), Takes::Nothing) => match go_bool(name, value)? {
                true => format!("--{name}").into(),
                false => continue,
            },
            (Some(value), Takes::Bool) => format!("--{name}={}", go_bool(name, value)?).into(),
            (Some(value), Takes::Value) => format!("--{name}={value}").into(),
            (None, Takes::Nothing | Takes::Bool) => format!("--{name}").into(),
            (None, Takes::Value) => {
                let value = args.next().ok_or_else(|| {
                    format!("Error: flag -{name} needs a value: -{name}=VALUE; see {path} -help")
                })?;
                if let Some(flag) = as_help_flag(&value) {
                    let remedy = format!("write --{name}={}", value.display());
                    return Ok(Line::refused(&path, flag, &remedy));
                }
                let mut joined = OsString::from(format!("--{name}="));
                joined.push(value);
                joined
            }
        });
    }
    match help_flag {
        // `curia help kv get` and `curia -help kv get` are `curia kv get -help`.
        Some(flag) => Ok(Line::help(&path, flag)),
        None => Ok(Line::new(out)),
    }
}

/// For commands of which no argument begins with a dash.
fn refuse_late_flag(args: &[OsString], path: &str) -> Result<(), String> {
    match args.iter().find_map(|it| it.to_str()?.strip_prefix('-')) {
        Some(flag) => Err(format!(
            "Error: flag -{} must come before the arguments of `{path}`",
            flag_name(flag.trim_start_matches('-'))
        )),
        None => Ok(()),
    }
}

/// clap's spelling of `arg`, if that is a help flag.
fn as_help_flag(arg: &OsStr) -> Option<&'static str> {
    match arg.to_str()? {
        "-h" | "--h" => Some("-h"),
        "-help" | "--help" => Some("--help"),
        _ => None,
    }
}

/// The first help flag among a command's arguments that is not meant for its child, and its position.
fn help_among(args: &[OsString], command: &Command) -> Option<(usize, &'static str)> {
    let is_flag = |arg: &&OsString| arg.as_encoded_bytes().starts_with(b"-");
    let own = match command.get_name() {
        // The child's program is the first word after the prefix that is not a flag.
        "lock" => 1 + args[1..].iter().take_while(is_flag).count(),
        "watch" => 0,
        _ => args.len(),
    };
    (0..own).find_map(|at| Some((at, as_help_flag(&args[at])?)))
}

/// The flag's name at the start of `text`. The rest may be a secret.
fn flag_name(text: &str) -> &str {
    let is_of_name = |c: char| c.is_alphanumeric() || c == '-' || c == '_';
    text.split(|c| !is_of_name(c)).next().unwrap_or_default()
}

fn not_text(arg: &str, path: &str) -> String {
    let what = match arg.split_once('=') {
        Some((flag, _)) if flag.starts_with('-') => format!("the value of {}", flag_name(flag)),
        _ => format!("an argument of `{path}`"),
    };
    let remedy = match Vec::from_iter(path.split(' '))[..] {
        [.., "kv", "history" | "usage"] => "give such a key after `--`",
        _ => "give it as text",
    };
    format!("Error: {what} is not UTF-8: {remedy}")
}

/// What follows a flag.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Takes {
    /// Nothing: it is off unless given.
    Nothing,
    /// A boolean, behind an equals sign only.
    Bool,
    /// A value, behind an equals sign or as the next argument.
    Value,
}

fn takes(name: &str, path: &str, command: &Command) -> Result<Takes, String> {
    let flags = || {
        command
            .get_arguments()
            .filter_map(|arg| Some((arg.get_long()?, arg)))
    };
    let is = |arg: &clap::Arg| arg.get_all_aliases().is_some_and(|all| all.contains(&name));
    match flags().find(|(long, arg)| *long == name || is(arg)) {
        Some((_, flag)) if flag.is_require_equals_set() => Ok(Takes::Bool),
        Some((_, flag)) => match flag.get_action() {
            ArgAction::Set | ArgAction::Append => Ok(Takes::Value),
            _ => Ok(Takes::Nothing),
        },
        None if flags().any(|(long, _)| long == flag_name(name)) => {
            let name = flag_name(name);
            Err(format!(
                "Error: flag -{name} needs an equals sign before its value: -{name}=VALUE; see {path} -help"
            ))
        }
        None => {
            let name = flag_name(name);
            let hint = match nearest(name, flags().map(|(long, _)| long)) {
                Some(known) => format!(" (did you mean -{known}?)"),
                None => String::new(),
            };
            Err(format!(
                "Error: unknown flag -{name} of `{path}`{hint}; see {path} -help"
            ))
        }
    }
}

fn go_bool(name: &str, value: &str) -> Result<bool, String> {
    parse_bool(value).ok_or_else(|| format!("Error: -{name}={value}: must be true or false"))
}

/// Of Consul's commands that are not here: what is done instead.
fn instead_of(name: &str) -> Option<&'static str> {
    Some(match name {
        "connect" | "intention" | "troubleshoot" => "curia has no service mesh",
        "debug" => "see `curia info`, `curia monitor` and /v1/agent/metrics",
        "exec" => "see `curia event` and `curia watch`",
        "keyring" => {
            "to rotate the cluster key, set encrypt and encrypt_accept and run `curia reload`"
        }
        "peering" => "cluster peering is not supported",
        "rtt" => "see /v1/coordinate/nodes",
        _ => return None,
    })
}

fn unknown_command(name: &str, path: &str, command: &Command) -> String {
    if let Some(instead) = instead_of(name) {
        return format!("Error: `{path}` has no {name}: {instead}");
    }
    let names = || command.get_subcommands().map(Command::get_name);
    let hint = match nearest(name, names()) {
        Some(known) => format!("did you mean {known}?"),
        None => format!(
            "the commands are {}",
            names().collect::<Vec<_>>().join(", ")
        ),
    };
    format!("Error: unknown command {name:?} of `{path}`: {hint}; see {path} -help")
}
