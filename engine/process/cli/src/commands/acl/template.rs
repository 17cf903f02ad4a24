//! `curia acl templated-policy`: lists, reads and previews the built-in policy templates.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::json;

use super::{kind::Shown, show, template_flags::VariableFlags};
use crate::{
    client::path_of,
    error::{CliError, Context},
};

/// Lists, reads and previews the built-in policy templates.
#[derive(Debug, Subcommand)]
pub(crate) enum TemplateCommand {
    List(TemplateList),
    Read(TemplateRead),
    Preview(TemplatePreview),
}

/// Lists the policy templates.
#[derive(Args, Debug, Default)]
pub(crate) struct TemplateList {
    #[command(flatten)]
    shown: Shown,
}

/// Shows a policy template; with -meta, also its schema and text.
///
///   curia acl templated-policy read -name=builtin/service
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct TemplateRead {
    /// Name of the template
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    shown: Shown,
}

/// Shows the policy that a template yields.
///
///   curia acl templated-policy preview -name=builtin/service -var=name:web
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct TemplatePreview {
    /// Name of the template
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// File with one templated policy, in HCL or JSON
    #[arg(long, value_name = "FILE")]
    file: Option<String>,
    #[command(flatten)]
    variables: VariableFlags,
    #[command(flatten)]
    shown: Shown,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Described {
    template_name: String,
    description: String,
    schema: String,
    template: String,
}

pub(super) fn run(command: &TemplateCommand) -> Result<(), CliError> {
    match command {
        TemplateCommand::List(TemplateList { shown }) => {
            let all = get(shown, "/v1/acl/templated-policies")?;
            shown.print(&all, |all: &BTreeMap<String, Described>, _| {
                all.keys().cloned().collect::<Vec<_>>().join("\n")
            })
        }
        TemplateCommand::Read(TemplateRead { name, shown }) => {
            let name = name
                .as_deref()
                .ok_or_else(|| CliError("Must specify the -name parameter".into()))?;
            let one = get(shown, &path_of("/v1/acl/templated-policy/name", name))?;
            shown.print(&one, pretty)
        }
        TemplateCommand::Preview(flags) => preview(flags),
    }
}

fn get(shown: &Shown, path: &str) -> Result<Vec<u8>, CliError> {
    let reply = shown.client()?.get(path, &[]);
    reply
        .and_then(|reply| reply.success())
        .context("Failed to read templated policies")
}

fn preview(flags: &TemplatePreview) -> Result<(), CliError> {
    let given = flags
        .variables
        .policies(flags.name.as_deref(), flags.file.as_deref())?;
    let [policy] = &given[..] else {
        return Err(CliError(
            "Cannot preview: give -name, or a -file with exactly one templated policy".into(),
        ));
    };
    let path = path_of("/v1/acl/templated-policy/preview", &policy.template_name);
    let body = json!(policy.template_variables).to_string();
    let reply = flags.shown.client()?.post(&path, &[], body.as_bytes());
    let policy = reply
        .and_then(|reply| reply.success())
        .context("Failed to generate the templated policy preview")?;
    flags.shown.print(&policy, show::policy)
}

fn pretty(template: &Described, meta: bool) -> String {
    let Described {
        template_name: name,
        description,
        schema,
        template: text,
    } = template;
    let (variables, var) = match schema.is_empty() {
        true => (" None", ""),
        false => ("\n\tName: String - Required", " -var name:NAME"),
    };
    let mut out = format!(
        "Name:            {name}\nDescription:     {description}\nInput variables:{variables}\n\
         Example usage:\n\tcuria acl token create -templated-policy {name}{var}\n"
    );
    if meta && !schema.is_empty() {
        out.push_str(&format!("Schema:\n{schema}\n\n"));
    }
    if meta {
        out.push_str(&format!("Raw Template:\n{text}"));
    }
    out
}
