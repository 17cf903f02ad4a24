//! Finds the credentials for S3: in the settings, in the environment, or in a shared credentials file.
//!
//! Nothing here uses the network, so instance metadata is never consulted. Sources that would need it, or
//! another AWS service, are refused by name. Errors contain no value from a credentials file.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use rusty_s3::Credentials;
use wire::secret;

use crate::{commands::snapshot::agent::config::Environment, format::encoding::decode};

/// Variables with which AWS's libraries would obtain the credentials of a role.
const ROLE_VARIABLES: [&str; 4] = [
    "AWS_ROLE_ARN",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
    "AWS_CONTAINER_CREDENTIALS_FULL_URI",
];
/// Keys of a profile whose credentials are not the ones in the file.
const INDIRECT_KEYS: [&str; 5] = [
    "role_arn",
    "web_identity_token_file",
    "credential_process",
    "sso_session",
    "sso_start_url",
];
const REMEDY: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or access_key_id and \
                      secret_access_key in aws_storage";

/// Where the credentials of a bucket come from.
pub(crate) enum Source {
    Fixed(Credentials),
    /// Read again for each request, so that another program can renew temporary credentials.
    Profile {
        file: PathBuf,
        name: String,
    },
}

impl Source {
    /// `given`: the key ID, secret key and session token of the flags and configuration files.
    pub(crate) fn find(
        given: [Option<String>; 3],
        environment: Environment<'_>,
    ) -> Result<Self, String> {
        let settings =
            "-aws-access-key-id (access_key_id) and -aws-secret-access-key (secret_access_key)";
        if let Some(credentials) = complete(given, settings)? {
            return Ok(Self::Fixed(credentials));
        }
        let variables = [
            "AWS_ACCESS_KEY_ID",
            "AWS_SECRET_ACCESS_KEY",
            "AWS_SESSION_TOKEN",
        ];
        let names = "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY";
        if let Some(credentials) = complete(variables.map(environment), names)? {
            return Ok(Self::Fixed(credentials));
        }
        if let Some(variable) = ROLE_VARIABLES
            .iter()
            .find(|name| environment(name).is_some())
        {
            return Err(format!("{variable}: IAM roles are not supported; {REMEDY}"));
        }
        let in_home = || Some(Path::new(&environment("HOME")?).join(".aws/credentials"));
        let file = environment("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from);
        let Some(file) =
            file.or_else(|| in_home().filter(|file| file.try_exists().unwrap_or(true)))
        else {
            return Err(format!(
                "no credentials for S3, and instance metadata is never used: {REMEDY}, or create \
                 ~/.aws/credentials"
            ));
        };
        let name = environment("AWS_PROFILE").unwrap_or_else(|| "default".into());
        let source = Self::Profile { file, name };
        source.current()?;
        Ok(source)
    }

    pub(super) fn current(&self) -> Result<Credentials, String> {
        match self {
            Self::Fixed(credentials) => Ok(credentials.clone()),
            Self::Profile { file, name } => fs::read(file)
                .map_err(|error| format!("cannot read the file: {error}"))
                .and_then(|bytes| decode(&bytes))
                .and_then(|text| of_profile(&text, name))
                .map_err(|why| format!("{}: profile {name}: {why}", file.display())),
        }
    }
}

/// `None` if no part is given. Parts of different sources are never combined.
fn complete(mut parts: [Option<String>; 3], names: &str) -> Result<Option<Credentials>, String> {
    let kinds = ["access key ID", "secret access key", "session token"];
    for (part, kind) in parts.iter_mut().zip(kinds) {
        let read = part.as_deref().map(secret::read).transpose();
        let read = read.map_err(|defect| format!("{names}: the {kind} {defect}"))?;
        *part = read.filter(|text| !text.is_empty()).map(str::to_owned);
    }
    match parts {
        [None, None, None] => Ok(None),
        [Some(key), Some(secret), None] => Ok(Some(Credentials::new(key, secret))),
        [Some(key), Some(secret), Some(token)] => {
            Ok(Some(Credentials::new_with_token(key, secret, token)))
        }
        _ => Err(format!("incomplete credentials for S3: set both {names}")),
    }
}

/// Reads the section `[name]` of a file in INI format.
fn of_profile(text: &str, name: &str) -> Result<Credentials, String> {
    let (mut is_inside, mut values) = (false, BTreeMap::new());
    for line in text.lines().map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_inside = section.trim() == name;
        } else if is_inside && let Some((key, value)) = line.split_once('=') {
            // A comment becomes a key that nothing looks up.
            let value = match secret::read(value) {
                // A placeholder may have several words.
                Err(_) if !value.contains([';', '#']) => Some(value),
                _ => value.split_whitespace().next(),
            };
            let value = value.map(str::to_owned);
            values.insert(key.trim().to_ascii_lowercase(), value);
        }
    }
    if let Some(key) = INDIRECT_KEYS.iter().find(|key| values.contains_key(**key)) {
        return Err(format!(
            "{key} is not supported; use a profile with access keys"
        ));
    }
    let keys = [
        "aws_access_key_id",
        "aws_secret_access_key",
        "aws_session_token",
    ];
    let names = "aws_access_key_id and aws_secret_access_key";
    complete(keys.map(|key| values.remove(key).flatten()), names)?
        .ok_or_else(|| format!("no credentials: add {names}, or set AWS_PROFILE"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(given: [Option<&str>; 3], variables: &[(&str, &str)]) -> Result<Source, String> {
        let environment = |name: &str| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        };
        Source::find(given.map(|part| part.map(str::to_owned)), &environment)
    }

    #[test]
    fn settings_override_variables_and_are_not_combined_with_them() {
        let variables = [
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
            ("AWS_SESSION_TOKEN", "token"),
        ];
        let found = |given| find(given, &variables)?.current();
        assert_eq!(
            found([Some("a"), Some("b"), None]),
            Ok(Credentials::new("a", "b"))
        );
        assert_eq!(
            found([None; 3]),
            Ok(Credentials::new_with_token("id", "secret", "token"))
        );
        let why = found([Some("a"), None, None]).unwrap_err();
        assert!(why.starts_with("incomplete credentials"), "{why}");
    }

    #[test]
    fn a_profile_is_read_again_for_each_request() {
        let home = tempfile::tempdir().unwrap();
        fs::create_dir(home.path().join(".aws")).unwrap();
        let write = |secret: &str| {
            let text = format!(
                "\u{feff}[default]\nrole_arn = x\n\n[backup] # hourly\r\naws_access_key_id=id\r\n\
                 aws_secret_access_key = {secret} ; new\n# aws_session_token = old\n\
                 [other]\naws_session_token = other\n"
            );
            fs::write(home.path().join(".aws/credentials"), text).unwrap();
        };
        write("first=");
        let home = ("HOME", home.path().to_str().unwrap());
        let source = find([None; 3], &[home, ("AWS_PROFILE", "backup")]).unwrap();
        assert_eq!(source.current(), Ok(Credentials::new("id", "first=")));
        write("second");
        assert_eq!(source.current(), Ok(Credentials::new("id", "second")));

        for (variables, expected) in [
            (&[home][..], "profile default: role_arn is not supported"),
            (
                &[home, ("AWS_PROFILE", "none")],
                "profile none: no credentials",
            ),
            (
                &[home, ("AWS_ROLE_ARN", "x")],
                "AWS_ROLE_ARN: IAM roles are not",
            ),
            (&[], "instance metadata is never used"),
        ] {
            let why = find([None; 3], variables).err().unwrap();
            assert!(why.contains(expected), "{why}");
        }
    }

    #[test]
    fn a_placeholder_is_no_credential() {
        let said = find([Some("id"), Some("key"), Some("null")], &[]).err();
        assert!(said.unwrap().contains("session token holds a placeholder"));
        let profile = "[a]\r\naws_access_key_id = id\r\naws_secret_access_key = <no value>\r\n";
        let said = of_profile(profile, "a").unwrap_err();
        assert!(said.contains("secret access key holds a placeholder"));
    }
}
