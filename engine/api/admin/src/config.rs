//! `/v1/config/…`: config entries, which [`config_entry`] validates.

use bytes::Bytes;
use curia_definitions::config_entry::{self, EntryError};
use curia_fsm::{
    config::{ConfigRequest, ConfigVerb},
    records::RecordOp,
};
use curia_http::support::{Call, Content, HttpError, Outcome, ReadOptions, Reply};
use curia_query::ConfigQuery;
use curia_state::records::ConfigEntry;
use curia_syntax::{
    filter::{Filter, shapes},
    go_compat::{parse_uint, quote},
};
use http::{Method, StatusCode};
use serde_json::{Value, value::RawValue};

pub(crate) async fn get_or_delete(call: &mut Call<'_>) -> Outcome {
    let path = call.argument();
    let (kind, name) = path.split_once('/').unwrap_or((path, ""));
    match call.parts.method {
        Method::DELETE => delete(call, kind, name).await,
        _ => get(call, kind, name).await,
    }
}

async fn get(call: &mut Call<'_>, kind: &str, name: &str) -> Outcome {
    known(kind)?;
    let (kind, name) = (kind.to_owned(), name.to_owned());
    let asked = ReadOptions::parse(&call.params)?;
    if name.is_empty() {
        let filter = call.params.get("filter").unwrap_or_default();
        let filter = Filter::parse(filter, &shapes::CONFIG_ENTRY)?;
        let question = ConfigQuery::List { kind };
        let (meta, mut text) = call.ask_list(asked, question.into()).await?;
        if !filter.is_empty() {
            text = text.through(move |list| Ok(filtered(list, &filter)))?;
        }
        let reply = Reply::json(call.content(text).await?).meta(meta);
        return Ok(reply.level(asked.mode()));
    }
    let missing = format!(
        "Config entry not found for {} / {}",
        quote(&kind),
        quote(&name)
    );
    let question = ConfigQuery::Get { kind, name };
    let (meta, document) = call.ask(asked, question.into()).await?;
    if document == "null" {
        let refusal = HttpError::new(StatusCode::NOT_FOUND, missing);
        return Ok(Reply::refusal(refusal).meta(meta));
    }
    Ok(Reply::json(Content::Whole(call.styled(document))).meta(meta))
}

/// The entries of a list that match `filter`.
fn filtered(list: Bytes, filter: &Filter) -> Bytes {
    // Parsed one by one: an entry at the nesting limit would exceed it inside a list.
    let entries: Vec<&RawValue> = serde_json::from_slice(&list).expect("it was just written");
    let entries = entries.into_iter().map(RawValue::get);
    let passes = |entry: &&str| {
        let entry = serde_json::from_str::<Value>(entry);
        entry.is_ok_and(|entry| filter.matches(&entry))
    };
    let kept: Vec<&str> = entries.filter(passes).collect();
    format!("[{}]", kept.join(",")).into()
}

pub(crate) async fn put(call: &mut Call<'_>) -> Outcome {
    let cas = cas(call)?;
    let body = call.body().await?;
    let mut entry = parse(&body)?;
    entry.modify_index = cas.unwrap_or(0);
    let op = match cas {
        Some(_) => ConfigVerb::UpsertCas,
        None => ConfigVerb::Upsert,
    };
    let written = write(call, op, entry).await?;
    let style = call.context.style(call.params.pretty);
    Ok(Reply::written(written.ok, written.index.0, style))
}

async fn delete(call: &mut Call<'_>, kind: &str, name: &str) -> Outcome {
    known(kind)?;
    if name.is_empty() {
        return Err(HttpError::new(
            StatusCode::NOT_FOUND,
            "Must provide both a kind and name to delete",
        ));
    }
    let cas = cas(call)?;
    let entry = ConfigEntry {
        kind: kind.to_owned(),
        name: name.to_owned(),
        modify_index: cas.unwrap_or(0),
        ..ConfigEntry::default()
    };
    let Some(_) = cas else {
        let written = write(call, ConfigVerb::Delete, entry).await?;
        let document = call.styled("{}".into());
        return Ok(Reply::json(Content::Whole(document)).index(written.index.0));
    };
    let written = write(call, ConfigVerb::DeleteCas, entry).await?;
    let style = call.context.style(call.params.pretty);
    Ok(Reply::written(written.ok, written.index.0, style))
}

async fn write(
    call: &mut Call<'_>,
    op: ConfigVerb,
    entry: ConfigEntry,
) -> Result<curia_gateway::Written, HttpError> {
    let op = RecordOp::ConfigEntry(ConfigRequest { op, entry });
    call.write(&op, "").await
}

fn cas(call: &Call<'_>) -> Result<Option<u64>, HttpError> {
    let cas = call.params.cas.as_deref();
    cas.map(|text| {
        parse_uint(text)
            .map_err(|error| HttpError::bad(format!("Error parsing cas value: {error}")))
    })
    .transpose()
}

fn known(kind: &str) -> Result<(), HttpError> {
    config_entry::kind(kind).map_err(|why| HttpError::bad(why.to_string()))?;
    Ok(())
}

/// Parses an entry.
pub(crate) fn parse(body: &[u8]) -> Result<ConfigEntry, HttpError> {
    let failed = |why: &str| HttpError::bad(format!("Request decoding failed: {why}"));
    let given = serde_json::from_slice(body).map_err(|error| failed(&error.to_string()))?;
    config_entry::read(given).map_err(|error| match error {
        EntryError::Unreadable(why) => failed(&why),
        EntryError::Invalid(why) => HttpError::internal(why),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An entry may be nested as deeply as the JSON parser allows, and in a list it is one level deeper.
    /// Filtering such a list must not stop the server.
    #[test]
    fn an_entry_of_any_depth_can_be_in_a_list_that_is_filtered() {
        let deep = |levels: usize| {
            let (open, close) = ("[".repeat(levels), "]".repeat(levels));
            format!(r#"{{"Kind":"proxy-defaults","Config":{{"A":{open}{close}}}}}"#)
        };
        let most = (1..200).take_while(|levels| parse(deep(*levels).as_bytes()).is_ok());
        let entry = parse(deep(most.last().unwrap()).as_bytes()).unwrap();
        let list: Bytes = format!("[{}]", entry.body.as_str()).into();
        let filter = |text| Filter::parse(text, &shapes::CONFIG_ENTRY).unwrap();
        assert_eq!(filtered(list.clone(), &filter("Kind != x")), list);
        assert_eq!(filtered(list, &filter("Kind == x")), "[]");
    }

    #[test]
    fn indexes_that_were_read_are_dropped_in_any_case() {
        let body = br#"{"KIND":"service-defaults","name":"a","createIndex":1,"modifyindex":2}"#;
        let entry = parse(body).unwrap();
        assert_eq!(
            entry.body.as_str(),
            r#"{"Kind":"service-defaults","Name":"a"}"#
        );
    }

    #[test]
    fn bad_entries_are_refused_in_words() {
        for (body, status, text) in [
            ("[]", 400, "Request decoding failed: "),
            (
                "{}",
                400,
                "Request decoding failed: Payload does not contain a kind",
            ),
            (
                r#"{"Kind":1}"#,
                400,
                "Request decoding failed: Kind value in payload is not a string",
            ),
            (
                r#"{"Kind":"service-default","Name":"a"}"#,
                400,
                "Request decoding failed: invalid config entry kind: service-default (did you mean \"service-defaults\"?)",
            ),
            (
                r#"{"Kind":"service-defaults","Name":"web","Foo":1}"#,
                400,
                "Request decoding failed: 1 error occurred:\n\t* invalid config key \"Foo\"",
            ),
            (r#"{"Kind":"service-defaults"}"#, 500, "Name is required"),
            (
                r#"{"Kind":"mesh","Name":"x"}"#,
                500,
                "invalid name (\"x\"), only \"mesh\" is supported",
            ),
            // As in Consul, entries of these kinds have one fixed name.
            (
                r#"{"Kind":"exported-services","Name":"web"}"#,
                500,
                "exported-services Name must be \"default\"",
            ),
            (
                r#"{"Kind":"exported-services"}"#,
                500,
                "exported-services Name must be \"default\"",
            ),
        ] {
            let refusal = parse(body.as_bytes()).unwrap_err();
            assert_eq!(refusal.status.as_u16(), status, "{body}");
            assert!(refusal.text.starts_with(text), "{body}: {}", refusal.text);
        }
    }
}
