//! `/v1/acl/templated-policies` and `/v1/acl/templated-policy/…`: lists, reads and previews policy templates.

use base64::{Engine, engine::general_purpose::STANDARD};
use curia_acl::Template;
use curia_http::support::{Call, Content, HttpError, Outcome, Reply, named};
use curia_syntax::go_compat::quote;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_128;

use super::{decode_name, request};

/// Consul's id of a synthetic policy is its rules followed by the FNV-128 offset basis, in hexadecimal.
const ID_SUFFIX: &str = "6c62272e07bb014262b821756295c58d";

pub(crate) async fn list(call: &mut Call<'_>) -> Outcome {
    call.body().await?;
    let entry = |template: &Template| (template.name.to_owned(), shown(template));
    reply(
        call,
        Value::Object(Template::ALL.iter().map(entry).collect()),
    )
}

pub(crate) async fn read(call: &mut Call<'_>) -> Outcome {
    call.body().await?;
    let name = name_in(call)?;
    let template = Template::named(&name)
        .ok_or_else(|| HttpError::bad(format!("Invalid templated policy Name: {name}")))?;
    reply(call, shown(template))
}

pub(crate) async fn render(call: &mut Call<'_>) -> Outcome {
    let body = call.body().await?;
    reply(call, preview(&name_in(call)?, &body)?)
}

fn name_in(call: &Call<'_>) -> Result<String, HttpError> {
    named(
        &decode_name(call.argument()),
        "Missing templated policy Name",
    )
}

fn reply(call: &Call<'_>, document: Value) -> Outcome {
    let text = call.styled(document.to_string().into());
    Ok(Reply::json(Content::Whole(text)))
}

fn shown(template: &Template) -> Value {
    json!({
        "TemplateName": template.name,
        "Schema": template.schema(),
        "Template": template.text,
        "Description": template.description,
    })
}

fn preview(name: &str, body: &[u8]) -> Result<Value, HttpError> {
    let quoted = quote(name);
    let template = Template::named(name)
        .ok_or_else(|| HttpError::bad(format!("templated policy {quoted} does not exist")))?;
    let rules = template.render(Some(&request::template_variable(body)?));
    let rules = rules.map_err(|why| {
        HttpError::bad(format!(
            "validation error for templated policy: {quoted}: {why}"
        ))
    })?;
    Ok(templated_policy(name, &rules))
}

/// The policy that a templated policy stands for.
pub(super) fn templated_policy(template: &str, rules: &str) -> Value {
    let description = format!("synthetic policy generated from templated policy: {template}");
    synthetic_policy(&description, rules)
}

/// A policy that is not stored.
pub(super) fn synthetic_policy(description: &str, rules: &str) -> Value {
    let id = rules
        .bytes()
        .map(|byte| format!("{byte:02x}"))
        .collect::<String>()
        + ID_SUFFIX;
    json!({
        "ID": id,
        "Name": format!("synthetic-policy-{id}"),
        "Description": description,
        "Rules": rules,
        "Hash": STANDARD.encode(xxh3_128(rules.as_bytes()).to_be_bytes()),
        "CreateIndex": 0,
        "ModifyIndex": 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_renders_a_valid_name_only() {
        let policy = preview("builtin/node", br#"{"Name": "n1"}"#).unwrap();
        assert!(
            policy["Rules"]
                .as_str()
                .unwrap()
                .starts_with("node \"n1\" {")
        );
        assert!(preview("builtin/dns", b"").is_ok());
        for (name, body, why) in [
            ("builtin/node", r#"{"name": "a\"b"}"#, "has an invalid name"),
            (
                "builtin/node",
                "{}",
                "validation error for templated policy",
            ),
            ("builtin/node", "{", "decoding failed"),
            ("x", "{}", "templated policy \"x\" does not exist"),
        ] {
            let error = preview(name, body.as_bytes()).unwrap_err();
            assert!(error.text.contains(why), "{}", error.text);
        }
    }
}
