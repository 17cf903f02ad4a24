//! Flags that attach templated policies to tokens and roles.

use clap::{ArgAction, Args};
use serde_json::Value;

use super::{
    super::document_file,
    show::{TemplatedPolicy, Variables},
};
use crate::error::{CliError, Context};

/// The variables of a template.
#[derive(Args, Debug, Default)]
pub(super) struct VariableFlags {
    /// Variable of the template, such as name:web. Repeatable.
    #[arg(long, value_name = "NAME:VALUE", action = ArgAction::Append)]
    var: Vec<String>,
}

/// Templated policies of a new token or role.
#[derive(Args, Debug, Default)]
pub(super) struct CreateTemplated {
    /// Name of a policy template to attach, such as builtin/service; see -var
    #[arg(long, value_name = "NAME")]
    templated_policy: Option<String>,
    /// File with templated policies to attach, in HCL or JSON
    #[arg(long, value_name = "FILE")]
    templated_policy_file: Option<String>,
    #[command(flatten)]
    variables: VariableFlags,
}

/// Changes to the templated policies of a token or role.
#[derive(Args, Debug, Default)]
pub(super) struct UpdateTemplated {
    /// Name of a policy template to add; see -var
    #[arg(long, value_name = "NAME")]
    append_templated_policy: Option<String>,
    /// File with templated policies to add, in HCL or JSON
    #[arg(long, value_name = "FILE")]
    append_templated_policy_file: Option<String>,
    /// Name of a policy template that replaces the existing templated policies; see -var
    #[arg(long, value_name = "NAME")]
    replace_templated_policy: Option<String>,
    /// File with templated policies that replace the existing ones, in HCL or JSON
    #[arg(long, value_name = "FILE")]
    replace_templated_policy_file: Option<String>,
    #[command(flatten)]
    variables: VariableFlags,
}

impl CreateTemplated {
    pub(super) fn policies(&self) -> Result<Vec<TemplatedPolicy>, CliError> {
        let (name, file) = (&self.templated_policy, &self.templated_policy_file);
        self.variables.policies(name.as_deref(), file.as_deref())
    }
}

impl UpdateTemplated {
    pub(super) fn apply(&self, held: &mut Vec<TemplatedPolicy>) -> Result<(), CliError> {
        let append = (
            self.append_templated_policy.as_deref(),
            self.append_templated_policy_file.as_deref(),
        );
        let replace = (
            self.replace_templated_policy.as_deref(),
            self.replace_templated_policy_file.as_deref(),
        );
        let (name, file) = match (append, replace) {
            (given, (None, None)) => given,
            ((None, None), (None, Some(file)))
                if !held.is_empty() && self.variables.var.is_empty() =>
            {
                *held = replacement(file)?;
                return Ok(());
            }
            ((None, None), given) => {
                held.clear();
                given
            }
            _ => {
                return Err(CliError(
                    "Cannot combine -append-templated-policy[-file] with \
                     -replace-templated-policy[-file]: give one of them"
                        .into(),
                ));
            }
        };
        held.extend(self.variables.policies(name, file)?);
        Ok(())
    }
}

/// The policies of a file that replace others. A program that has failed leaves a file without any.
fn replacement(file: &str) -> Result<Vec<TemplatedPolicy>, CliError> {
    let text = document_file::text(file)?;
    let policies = in_document(&text).context(format_args!("Failed to parse {file}"))?;
    if policies.is_empty() && text.trim() != "{}" {
        return Err(CliError(format!(
            "Error: {file} has no templated policy, so nothing was changed; to remove all of them, give a file with {{}}"
        )));
    }
    Ok(policies)
}

impl VariableFlags {
    /// The template `name` with these variables, or the templated policies in `file`.
    pub(super) fn policies(
        &self,
        name: Option<&str>,
        file: Option<&str>,
    ) -> Result<Vec<TemplatedPolicy>, CliError> {
        match (name, file) {
            (Some(_), Some(_)) => Err(CliError(
                "Cannot combine the name of a templated policy with a file: give one of them"
                    .into(),
            )),
            (Some(name), None) => {
                let pairs = self.var.iter().map(|text| {
                    text.split_once(':').ok_or_else(|| {
                        CliError(format!(
                            "malformed -var argument: {text:?}, expecting format VariableName:Value"
                        ))
                    })
                });
                Ok(vec![policy(name, pairs)?])
            }
            (None, _) if !self.var.is_empty() => Err(CliError(
                "-var sets a variable of a template: give the template's name as well".into(),
            )),
            (None, Some(file)) => in_document(&document_file::text(file)?)
                .context(format_args!("Failed to parse {file}")),
            (None, None) => Ok(Vec::new()),
        }
    }
}

fn policy<'a>(
    template: &str,
    variables: impl Iterator<Item = Result<(&'a str, &'a str), CliError>>,
) -> Result<TemplatedPolicy, CliError> {
    let mut policy = TemplatedPolicy {
        template_name: template.to_owned(),
        ..TemplatedPolicy::default()
    };
    for pair in variables {
        let (variable, value) = pair?;
        if !variable.eq_ignore_ascii_case("name") {
            return Err(CliError(format!(
                "unknown variable {variable:?} of template {template:?}: the only variable is name"
            )));
        }
        policy.template_variables = Some(Variables { name: value.into() });
    }
    Ok(policy)
}

/// Reads blocks such as `TemplatedPolicy "builtin/service" { Name = "web" }`, or their JSON.
fn in_document(text: &str) -> Result<Vec<TemplatedPolicy>, CliError> {
    let wrong = || CliError("expected TemplatedPolicy \"TEMPLATE\" { Name = \"NAME\" }".into());
    let document = document_file::parse(text)?;
    let mut policies = Vec::new();
    for (key, value) in document.as_object().ok_or_else(wrong)? {
        if !key.replace('_', "").eq_ignore_ascii_case("TemplatedPolicy") {
            return Err(wrong());
        }
        for block in one_or_many(value) {
            for (template, uses) in block.as_object().ok_or_else(wrong)? {
                for variables in one_or_many(uses) {
                    let pairs = variables.as_object().ok_or_else(wrong)?.iter();
                    let pairs =
                        pairs.map(|(name, value)| Ok((&**name, value.as_str().ok_or_else(wrong)?)));
                    policies.push(policy(template, pairs)?);
                }
            }
        }
    }
    Ok(policies)
}

fn one_or_many(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(var: &[&str]) -> VariableFlags {
        VariableFlags {
            var: var.iter().map(|text| (*text).to_owned()).collect(),
        }
    }

    #[test]
    fn files_and_flags_name_the_same_policies() {
        let expected = ["name:a", "Name:b"]
            .map(|var| flags(&[var]).policies(Some("builtin/node"), None).unwrap())
            .concat();
        for text in [
            r#"{"TemplatedPolicy": {"builtin/node": [{"Name": "a"}, {"name": "b"}]}}"#,
            "TemplatedPolicy \"builtin/node\" { Name = \"a\" }\nTemplatedPolicy \"builtin/node\" { Name = \"b\" }",
        ] {
            assert_eq!(in_document(text).unwrap(), expected, "{text}");
        }
        assert!(in_document(r#"{"Policy": {}}"#).is_err());
        for (var, name) in [("name", Some("t")), ("nme:a", Some("t")), ("name:a", None)] {
            assert!(flags(&[var]).policies(name, None).is_err(), "{var}");
        }
    }

    #[test]
    fn an_update_appends_or_replaces() {
        let after = |append: Option<&str>, replace: Option<&str>| {
            let update = UpdateTemplated {
                append_templated_policy: append.map(String::from),
                replace_templated_policy: replace.map(String::from),
                ..UpdateTemplated::default()
            };
            let mut held = vec![TemplatedPolicy::default()];
            update.apply(&mut held).ok()?;
            Some(
                held.into_iter()
                    .map(|policy| policy.template_name)
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(after(None, None).unwrap(), [""]);
        assert_eq!(after(Some("a"), None).unwrap(), ["", "a"]);
        assert_eq!(after(None, Some("b")).unwrap(), ["b"]);
        assert_eq!(after(Some("a"), Some("b")), None);
    }
}
