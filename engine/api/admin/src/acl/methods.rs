//! `/v1/acl/auth-method…` and `/v1/acl/binding-rule…`: reads, validates, writes and deletes both.
//!
//! They belong to their datacenter, so no request is forwarded to the primary.

use curia_fsm::{Refusal, login::LoginCommand};
use curia_gateway::{
    AnswerBody, Gateway, ServerRequests, Written, audit::Object, json_stream::JsonStream,
    metrics::Timed,
};
use curia_http::support::{Call, HttpError, Meta, Outcome, ReadOptions, Reply, reads};
use curia_io::random::random_uuid;
use curia_login::{
    config::{Config, ConfigError, KeySource, check_type},
    fetch::fetch,
    keys::SUPPORTED,
    rules, warnings,
};
use curia_query::login::{Bindings, LoginQuery};
use curia_runtime::worker_thread::WorkerThread;
use curia_state::records::{AclAuthMethod, AclBindingRule, JsonText, TemplateVariables};
use curia_syntax::durations::{parse_duration, print_duration, without_days};
use http::{Method, StatusCode};
use serde::Deserialize;
use serde_json::Value;
use wire::{FailureKind, QueryBody, RefusalCode};

use super::{expiry::EXPIRES_NS_MIN, ids, not_found};
use crate::snapshot::warnings::{append, printable};

/// Longest name of an auth method, bytes.
const NAME_BYTES_MAX: usize = 128;

#[derive(Default, Deserialize)]
#[serde(default)]
struct MethodBody {
    name: String,
    r#type: String,
    displayname: String,
    description: String,
    maxtokenttl: Option<Value>,
    tokenlocality: String,
    config: Option<Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RuleBody {
    id: String,
    description: String,
    authmethod: String,
    selector: String,
    bindtype: String,
    bindname: String,
    bindvars: Variables,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Variables {
    name: String,
}

pub(crate) async fn list_methods(call: &mut Call<'_>) -> Outcome {
    get(call, LoginQuery::Methods).await
}

pub(crate) async fn list_rules(call: &mut Call<'_>) -> Outcome {
    let method = call.params.get("authmethod").unwrap_or_default().to_owned();
    get(call, LoginQuery::Rules(method)).await
}

pub(super) async fn method(call: &mut Call<'_>, name: &str) -> Outcome {
    match call.parts.method {
        Method::PUT => set_method(call, name).await,
        Method::DELETE => delete_method(call, name).await,
        _ => get(call, LoginQuery::Method(name.to_owned())).await,
    }
}

pub(super) async fn rule(call: &mut Call<'_>, id: &str) -> Outcome {
    if !id.is_empty() {
        ids::check("binding rule", id)?;
    }
    match call.parts.method {
        Method::PUT => set_rule(call, &id.to_lowercase()).await,
        Method::DELETE => {
            let written = write(call, &LoginCommand::DeleteRule(id.to_owned())).await?;
            deleted(call, written, "Cannot find binding rule to delete")
        }
        _ => get(call, LoginQuery::Rule(id.to_owned())).await,
    }
}

async fn get(call: &mut Call<'_>, query: LoginQuery) -> Outcome {
    let options = ReadOptions::parse(&call.params)?;
    show(call, options, &query).await
}

async fn read(
    call: &mut Call<'_>,
    options: ReadOptions,
    query: &LoginQuery,
) -> Result<(Meta, JsonStream), HttpError> {
    call.acquire(options.waits())?;
    let (gateway, body) = (&call.context.gateway, QueryBody::Record(query.encode()));
    let answer = reads::read(gateway, call.connection, options, &body).await?;
    let meta = Meta::of(&answer);
    let AnswerBody::Document(text) = answer.body else {
        return Err(HttpError::internal(
            "internal error: the result is no document",
        ));
    };
    // After a wait this authorizes the request again.
    let text = call.acl_filtered(options.waits(), text, None).await?;
    Ok((meta, text))
}

async fn show(call: &mut Call<'_>, options: ReadOptions, query: &LoginQuery) -> Outcome {
    let (meta, text) = read(call, options, query).await?;
    let reply = match query {
        LoginQuery::Methods | LoginQuery::Rules(_) => Reply::json(call.content(text).await?),
        _ => match (text.whole().await?, query) {
            (json, _) if json != "null" => Reply::json(call.content(json.into()).await?),
            (_, LoginQuery::Rule(_)) => Reply::refusal(not_found("binding rule")),
            _ => Reply::refusal(not_found("auth method")),
        },
    };
    Ok(reply.meta(meta))
}

/// The current result of a query; `None` for a missing object.
async fn look_up<T: serde::de::DeserializeOwned>(
    call: &mut Call<'_>,
    query: LoginQuery,
) -> Result<Option<T>, HttpError> {
    let (_, text) = read(call, ReadOptions::default(), &query).await?;
    serde_json::from_slice(&text.whole().await?)
        .map_err(|error| HttpError::internal(format!("internal error: {error}")))
}

/// What a JWT is verified with.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct StoredMethod {
    pub name: String,
    r#type: String,
    #[serde(default)]
    config: Value,
}

impl StoredMethod {
    /// A method without its rules.
    pub async fn read(call: &mut Call<'_>, name: &str) -> Result<Option<Self>, HttpError> {
        match name.len() <= NAME_BYTES_MAX {
            true => look_up(call, LoginQuery::Method(name.to_owned())).await,
            false => Ok(None),
        }
    }

    pub fn config(&self) -> Result<Config, ConfigError> {
        Config::of_type(&self.r#type, &self.config.to_string())
    }

    /// Whether `later` verifies the same JWTs.
    pub fn is_like(&self, later: &AclAuthMethod) -> bool {
        let config = later.config.as_str().parse::<Value>();
        self.r#type == later.method_type && config.is_ok_and(|it| it == self.config)
    }
}

/// A method with its rules.
pub(super) async fn bindings(
    call: &mut Call<'_>,
    name: &str,
) -> Result<Option<Bindings>, HttpError> {
    look_up(call, LoginQuery::Bindings(name.to_owned())).await
}

pub(super) async fn write(
    call: &mut Call<'_>,
    command: &LoginCommand,
) -> Result<Written, HttpError> {
    call.acquire(false)?;
    let gateway = &call.context.gateway;
    if let Some(audited) = call.audited() {
        audited.name(vec![Object::of_login(command)]);
    }
    let _timer = call.context.meter.begin(Timed::AclApply);
    let written = gateway.server()?.record(command.encode()).await;
    call.admitted.note_result(&written);
    written.map_err(|failure| match failure.kind {
        FailureKind::Refused if failure.refusal == RefusalCode::NoAuthMethod => HttpError {
            status: StatusCode::NOT_FOUND,
            ..HttpError::refused("", failure)
        },
        FailureKind::Refused => HttpError::refused("", failure),
        _ => failure.into(),
    })
}

fn deleted(call: &Call<'_>, written: Written, missing: &str) -> Outcome {
    let style = call.context.style(call.params.pretty);
    match written.ok {
        true => Ok(Reply::written(true, written.index.0, style)),
        false => Err(HttpError::new(StatusCode::NOT_FOUND, missing.to_owned())),
    }
}

async fn delete_method(call: &mut Call<'_>, name: &str) -> Outcome {
    let command = LoginCommand::DeleteMethod(name.to_owned());
    loop {
        let written = write(call, &command).await?;
        if written.ok {
            return deleted(call, written, &Refusal::NoAuthMethod.to_string());
        }
    }
}

async fn set_method(call: &mut Call<'_>, named: &str) -> Outcome {
    let mut body: MethodBody = call.json().await?;
    if body.name.is_empty() {
        named.clone_into(&mut body.name);
    }
    if !named.is_empty() && body.name != named {
        return Err(HttpError::bad(
            "AuthMethod Name in URL and payload do not match",
        ));
    }
    if body.r#type.is_empty()
        && let Some(held) = StoredMethod::read(call, &body.name).await?
    {
        body.r#type = held.r#type;
    }
    // Consul's clients expect 500 only for the mistakes that Consul knows.
    if matches!(&*body.r#type, "aws-iam" | "kubernetes" | "oidc")
        && let Err(why) = check_type(&body.r#type)
    {
        return Err(HttpError::bad(format!("Invalid Auth Method: {why}")));
    }
    let wan = call.context.wan.get();
    let method =
        validate(body, wan.is_some_and(|wan| wan.state.is_secondary())).map_err(invalid_method)?;
    let config = Config::parse(method.config.as_str()).map_err(invalid_method)?;
    let mut notes = warnings::of_method(&method.name, &config);
    if let KeySource::Server(server) = config.keys {
        let thread = WorkerThread::new("curia-jwks");
        let fetched = thread.run(move || fetch(&server)).await;
        let keys = fetched.map_err(invalid_method)?;
        if keys.map_err(invalid_method)?.is_empty() {
            notes.push(format!(
                "auth method {:?} allows no login until its key server has a key of type {SUPPORTED}",
                method.name
            ));
        }
        // The token may have been revoked during the fetch.
        call.principal = None;
        call.check_path().await?;
    }
    let query = LoginQuery::Method(method.name.clone());
    write(call, &LoginCommand::SetMethod(method)).await?;
    show_written(call, &query, notes).await
}

/// Shows an object that was just written, with the warnings about it.
async fn show_written(call: &mut Call<'_>, query: &LoginQuery, notes: Vec<String>) -> Outcome {
    let warnings = Vec::from_iter(notes.iter().map(|note| printable(note)));
    for warning in &warnings {
        log::warn!(target: "agent.acl", "{warning}");
    }
    let shown = show(call, ReadOptions::default(), query).await;
    let mut reply = shown.map_err(HttpError::after_write)?;
    append(&warnings, &mut reply.headers);
    Ok(reply)
}

fn invalid_method(why: impl std::fmt::Display) -> HttpError {
    HttpError::internal(format!("Invalid Auth Method: {why}"))
}

fn validate(body: MethodBody, is_secondary: bool) -> Result<AclAuthMethod, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if !(1..=NAME_BYTES_MAX).contains(&body.name.len()) || !body.name.bytes().all(is_allowed) {
        return Err(format!(
            "Name must be 1 to {NAME_BYTES_MAX} letters, digits, '-' and '_'"
        ));
    }
    check_type(&body.r#type).map_err(|why| why.to_string())?;
    match &*body.tokenlocality {
        "global" if is_secondary => {
            return Err("TokenLocality 'global' can only be used in the primary datacenter".into());
        }
        "" | "local" | "global" => {}
        _ => return Err("TokenLocality should be one of 'local' or 'global'".into()),
    }
    let ttl = match &body.maxtokenttl {
        None => Some(0),
        Some(Value::String(text)) if text.is_empty() => Some(0),
        Some(Value::String(text)) => parse_duration(text),
        Some(ns) => ns.as_i64(),
    };
    let max_token_ttl = ttl
        .filter(|ns| *ns == 0 || *ns >= EXPIRES_NS_MIN)
        .ok_or_else(|| {
            let shortest = print_duration(EXPIRES_NS_MIN);
            let given = body.maxtokenttl.unwrap_or_default();
            format!(
                "MaxTokenTTL must be a duration of at least {shortest}, with the unit s, m, h or d, and is {given}"
            )
        })?;
    let mut config = body.config.unwrap_or_default();
    for (name, value) in config.as_object_mut().into_iter().flatten() {
        if let Value::String(text) = value
            && name.to_ascii_lowercase().ends_with("leeway")
        {
            *text = without_days(text).into_owned();
        }
    }
    let config = config.to_string();
    Ok(AclAuthMethod {
        name: body.name,
        method_type: body.r#type,
        display_name: body.displayname,
        description: body.description,
        max_token_ttl,
        token_locality: body.tokenlocality,
        config: JsonText::parse(&config).map_err(|error| error.to_string())?,
        ..AclAuthMethod::default()
    })
}

async fn set_rule(call: &mut Call<'_>, id: &str) -> Outcome {
    let (mut body, create): (RuleBody, _) = (call.json().await?, id.is_empty());
    if !body.id.is_empty() && !body.id.eq_ignore_ascii_case(id) {
        return Err(HttpError::bad(
            "BindingRule ID in URL and payload do not match",
        ));
    }
    if !create && body.authmethod.is_empty() {
        let held: Option<Value> = look_up(call, LoginQuery::Rule(id.to_owned())).await?;
        let held =
            held.ok_or_else(|| HttpError::internal(format!("cannot find binding rule {id}")))?;
        body.authmethod = held["AuthMethod"].as_str().unwrap_or_default().to_owned();
    }
    let invalid = |why| HttpError::internal(format!("Invalid Binding Rule: {why}"));
    let Some(method) = StoredMethod::read(call, &body.authmethod).await? else {
        let name = &body.authmethod;
        return Err(invalid(format!(
            "cannot find auth method with name {name:?}"
        )));
    };
    let name = body.bindvars.name;
    let rule = AclBindingRule {
        id: if create {
            random_uuid().to_string()
        } else {
            id.to_owned()
        },
        description: body.description,
        auth_method: method.name.clone(),
        selector: body.selector,
        bind_type: body.bindtype,
        bind_name: body.bindname,
        bind_vars: TemplateVariables { name },
        ..AclBindingRule::default()
    };
    let config = method.config().map_err(|why| invalid(why.to_string()))?;
    rules::check(&rule, &config).map_err(|why| invalid(why.to_string()))?;
    let query = LoginQuery::Rule(rule.id.clone());
    let notes = Vec::from_iter(warnings::of_rule(&rule));
    write(call, &LoginCommand::SetRule { rule, create }).await?;
    show_written(call, &query, notes).await
}
