//! The name under which the program was started.
//!
//! Installed as `consul`, it shows that name in its help, where the entry point of Consul's image looks for it, and
//! Consul's version first.

use std::{ffi::OsString, path::Path};

use clap::Command;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Curia,
    Consul,
}

impl Name {
    /// The name of a command line's program.
    pub(crate) fn of(args: &[OsString]) -> Self {
        match args.first().and_then(|it| Path::new(it).file_name()) {
            Some(name) if name == "consul" => Self::Consul,
            _ => Self::Curia,
        }
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Curia => "curia",
            Self::Consul => "consul",
        }
    }

    /// `help` with this name before each of `root`'s commands.
    pub(crate) fn in_examples(self, help: String, root: &Command) -> String {
        root.get_subcommands().fold(help, |help, command| {
            let (name, command) = (self.as_str(), command.get_name());
            help.replace(&format!("curia {command}"), &format!("{name} {command}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{Stop, definition, parse};

    fn printed(line: &[&str]) -> String {
        match parse(line.iter().map(Into::into)) {
            Err(Stop::Shown(text, _) | Stop::Wrong(text)) => text,
            Ok(_) => panic!("{line:?} would run"),
        }
    }

    /// The entry point of Consul's image runs `consul --help "$1" | grep "consul $1"`.
    #[test]
    fn the_help_of_each_command_names_the_program() {
        for command in definition().get_subcommands().map(|it| it.get_name()) {
            let help = printed(&["/bin/consul", "--help", command]);
            assert!(help.contains(&format!("Usage: consul {command}")), "{help}");
            assert!(!help.contains(&format!("  curia {command}")), "{help}");
            let help = printed(&["curia", "-h", command]);
            assert!(help.contains(&format!("Usage: curia {command}")), "{help}");
        }
        for other in ["sh", "k", "/bin/bash"] {
            let text = printed(&["consul", "--help", other]);
            assert!(!text.contains(&format!("consul {other}")), "{text}");
        }
    }
}
