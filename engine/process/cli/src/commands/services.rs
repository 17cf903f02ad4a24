//! `curia services`: registers and deregisters services with a server's agent.
//!
//! Definitions come from flags, or from files in the agent's configuration format: `service` or
//! `services`, in JSON or HCL. Files are validated as the agent validates its own, so an invalid
//! definition is reported and not sent.

use std::{fmt::Display, path::Path};

use clap::{ArgAction, Args, Subcommand};
use curia_definitions::registration::{ServiceDefinition, render::service_request};
use serde_json::{Map, Value, json};

use super::{document_file, service_health};
use crate::{
    client::{Client, flags::ClientFlags, path_of},
    config,
    error::{CliError, Context},
    format::{
        arguments::key_value,
        output::{note, say},
    },
};

/// Registers and deregisters services, and shows their health.
#[derive(Debug, Subcommand)]
pub(crate) enum ServicesCommand {
    Register(ServicesRegister),
    Deregister(ServicesDeregister),
    Health(service_health::HealthFlags),
}

/// Registers services with an agent.
///
///   curia services register web.hcl
///   curia services register -name=web -port=80 -tag=v2 -meta=owner=me
///
/// Files use the agent's configuration format: service = {...} or services = [...]. For a
/// directory, all files that the agent would load from it are read. Registrations are stored in the
/// agent's data directory and survive restarts.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ServicesRegister {
    /// ID of the service [default: its name]
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    id: String,
    /// Name of the service
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    name: String,
    /// Address of the service [default: the node's address]
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// Port of the service
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Unix socket of the service, instead of an address and port
    #[arg(long, value_name = "PATH")]
    socket: Option<String>,
    /// Additional address of the service; NAME is lan, wan or a name of your choice. Repeatable.
    #[arg(long, value_name = "NAME=HOST:PORT", action = ArgAction::Append)]
    tagged_address: Vec<String>,
    /// Kind of service, such as connect-proxy or mesh-gateway [default: an ordinary service]
    #[arg(
        long,
        value_name = "KIND",
        default_value = "",
        hide_default_value = true
    )]
    kind: String,
    /// Tag of the service. Repeatable.
    #[arg(long, value_name = "TAG", action = ArgAction::Append)]
    tag: Vec<String>,
    /// Metadata of the service. Repeatable.
    #[arg(long, value_name = "KEY=VALUE", action = ArgAction::Append)]
    meta: Vec<String>,
    /// Files with service definitions; - for standard input
    #[arg(value_name = "FILE")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

/// Deregisters services from an agent.
///
///   curia services deregister -id=web
///   curia services deregister web.hcl
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct ServicesDeregister {
    /// ID of the service
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    id: String,
    /// Files with service definitions; - for standard input
    #[arg(value_name = "FILE")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(command: &ServicesCommand) -> Result<(), CliError> {
    match command {
        ServicesCommand::Register(flags) => register(flags),
        ServicesCommand::Deregister(flags) => deregister(flags),
        ServicesCommand::Health(flags) => service_health::run(flags),
    }
}

fn register(flags: &ServicesRegister) -> Result<(), CliError> {
    let services = match (&*flags.name, &flags.args[..]) {
        ("", []) => {
            return Err(CliError(
                "Service registration requires at least one argument or flags.".into(),
            ));
        }
        ("", files) => {
            if let Some(flag) = flag_of_definition(flags) {
                return Err(CliError(format!(
                    "Service registration with a file cannot apply -{flag}: put it into the file, or give -name and no file"
                )));
            }
            definitions(files)?.iter().map(brief).collect()
        }
        (_, []) => vec![from_flags(flags)?],
        _ => {
            return Err(CliError(
                "Service registration requires arguments or -id, not both.".into(),
            ));
        }
    };
    let client = Client::new(&flags.client)?;
    for service in services {
        let name = service["Name"].as_str().unwrap_or_default();
        client
            .put(
                "/v1/agent/service/register",
                &[],
                service.to_string().as_bytes(),
            )
            .inspect(|reply| {
                reply
                    .warnings
                    .iter()
                    .for_each(|it| note(format_args!("Warning: {it}")))
            })
            .and_then(|reply| reply.success())
            .context(format_args!("Error registering service {name:?}"))?;
        say(format!("Registered service: {name}"))?;
    }
    Ok(())
}

/// The first given flag, other than `-name`, that defines a part of a service.
fn flag_of_definition(flags: &ServicesRegister) -> Option<&'static str> {
    let parts = [
        ("id", !flags.id.is_empty()),
        (
            "address",
            flags.address.as_ref().is_some_and(|text| !text.is_empty()),
        ),
        ("port", flags.port.is_some()),
        (
            "socket",
            flags.socket.as_ref().is_some_and(|text| !text.is_empty()),
        ),
        ("tagged-address", !flags.tagged_address.is_empty()),
        ("kind", !flags.kind.is_empty()),
        ("tag", !flags.tag.is_empty()),
        ("meta", !flags.meta.is_empty()),
    ];
    parts
        .into_iter()
        .find_map(|(flag, is_given)| is_given.then_some(flag))
}

/// A definition without what is as it would be anyway: servers refuse fields that are younger than they.
fn brief(service: &ServiceDefinition) -> Value {
    let shorten = |definition: &mut Value| {
        let unsaid = [
            json!(null),
            json!(""),
            json!(false),
            json!(0),
            json!([]),
            json!({}),
        ];
        if let Value::Object(fields) = definition {
            fields.retain(|_, value| !unsaid.contains(value));
        }
    };
    let mut service = service_request(service);
    let checks = service.get_mut("Checks").and_then(Value::as_array_mut);
    checks.into_iter().flatten().for_each(shorten);
    shorten(&mut service);
    service
}

fn from_flags(flags: &ServicesRegister) -> Result<Value, CliError> {
    let id = match &*flags.id {
        "" => &flags.name,
        id => id,
    };
    let meta: Map<String, Value> = flags
        .meta
        .iter()
        .map(|text| key_value("-meta", text).map(|(key, value)| (key, value.into())))
        .collect::<Result<_, _>>()?;
    let mut service = json!({ "ID": id, "Name": flags.name, "Tags": flags.tag, "Meta": meta });
    if !flags.kind.is_empty() {
        service["Kind"] = json!(flags.kind);
    }
    for text in &flags.tagged_address {
        let (name, address) = key_value("-tagged-address", text)?;
        // Without a port it is the service's.
        let (host, port) = match address.rsplit_once(':') {
            Some((host, port)) if address.parse::<std::net::IpAddr>().is_err() => {
                (host, port.parse().ok())
            }
            _ => (&*address, flags.port.or(Some(0))),
        };
        let port: u16 =
            port.ok_or_else(|| CliError(format!("-tagged-address={text}: give NAME=HOST:PORT")))?;
        let host = host.trim_matches(['[', ']']);
        service["TaggedAddresses"][name] = json!({ "Address": host, "Port": port });
    }
    if let Some(address) = &flags.address {
        service["Address"] = json!(address);
    }
    if let Some(port) = flags.port {
        service["Port"] = json!(port);
    }
    if let Some(socket) = &flags.socket {
        service["SocketPath"] = json!(socket);
    }
    Ok(service)
}

/// The files that are named. As Consul's, commands go on past one that defines no service: it may stand
/// among others.
fn files_at(paths: &[String]) -> Result<Vec<String>, CliError> {
    config::files_at(paths).map_err(|error| CliError(format!("Error reading services: {error}")))
}

fn report_no_services(file: &str) {
    note(format_args!(
        "{file}: it defines no service: give service = {{...}} or services = [...]"
    ));
}

/// All services of some files.
fn definitions(paths: &[String]) -> Result<Vec<ServiceDefinition>, CliError> {
    let mut services = Vec::new();
    for file in &files_at(paths)? {
        let wrong = |why: &dyn Display| format!("Error reading service {file}: {why}");
        let text = document_file::agent_text(file).map_err(|error| wrong(&error))?;
        let (found, warnings) = config::services(&text).map_err(|errors| {
            let lines: Vec<String> = errors.iter().map(|error| wrong(error)).collect();
            lines.join("\n")
        })?;
        if found.is_empty() {
            report_no_services(file);
        }
        for warning in warnings {
            note(format_args!("{file}: {warning}"));
        }
        services.extend(found);
    }
    Ok(services)
}

/// Ids of all services of some files, or else their names: nothing more matters to take them away.
fn ids(paths: &[String]) -> Result<Vec<String>, CliError> {
    let text = |service: &Value, field: &str| {
        let mut fields = service.as_object()?.iter();
        let (_, value) = fields.find(|(name, _)| name.eq_ignore_ascii_case(field))?;
        let text = value.as_str().filter(|text| !text.is_empty());
        text.map(str::to_owned)
    };
    let mut ids = Vec::new();
    for file in &files_at(paths)? {
        let document = document_file::agent_text(file)
            .and_then(|text| document_file::parse(&text))
            .context(format_args!("Error reading service {file}"))?;
        let before = ids.len();
        for (key, value) in document.as_object().into_iter().flatten() {
            if !["service", "services"]
                .iter()
                .any(|known| key.eq_ignore_ascii_case(known))
            {
                continue;
            }
            let services = match value {
                Value::Array(several) => &several[..],
                one => std::slice::from_ref(one),
            };
            let named = |one: &Value| text(one, "id").or_else(|| text(one, "name"));
            ids.extend(services.iter().filter_map(named));
        }
        if ids.len() == before {
            report_no_services(file);
        }
    }
    Ok(ids)
}

fn deregister(flags: &ServicesDeregister) -> Result<(), CliError> {
    let ids = match (&*flags.id, &flags.args[..]) {
        ("", []) => {
            return Err(CliError(
                "Service deregistration requires at least one argument or -id flag.".into(),
            ));
        }
        ("", [name]) if name != "-" && matches!(Path::new(name).try_exists(), Ok(false)) => {
            return Err(CliError(format!(
                "Error reading service {name}: there is no such file; to name a service by its ID, use -id={name}"
            )));
        }
        ("", files) => ids(files)?,
        (id, []) => vec![id.to_owned()],
        _ => {
            return Err(CliError(
                "Service deregistration requires arguments or -id, not both.".into(),
            ));
        }
    };
    let client = Client::new(&flags.client)?;
    for id in ids {
        client
            .put(&path_of("/v1/agent/service/deregister", &id), &[], b"")
            .and_then(|reply| reply.success())
            .context(format_args!("Error deregistering service {id:?}"))?;
        say(format!("Deregistered service: {id}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(text: &str) -> Vec<String> {
        let (services, _) = config::services(text).unwrap();
        let mut names: Vec<String> = services.into_iter().map(|one| one.name).collect();
        names.sort();
        names
    }

    /// A file is validated before it is sent: a misspelt key is reported, and a single `checks` block
    /// is accepted.
    #[test]
    fn files_are_read_as_the_agent_reads_its_own() {
        let mistakes = config::services("service { name = \"web\" prot = 80 }").unwrap_err();
        let reported: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
        assert_eq!(reported, ["service.prot: unknown key (did you mean port?)"]);
        let text = "service { name = \"web\" port = 80 checks { ttl = \"10s\" } }";
        let (services, _) = config::services(text).unwrap();
        let sent = service_request(&services[0]);
        assert_eq!((&sent["ID"], &sent["Port"]), (&json!("web"), &json!(80)));
        assert_eq!(sent["Checks"][0]["TTL"], json!(10_000_000_000_u64));
    }

    /// Unset fields are omitted, because Consul 1.8.7 rejects `SocketPath` and the `ID` of a service's
    /// check.
    #[test]
    fn servers_that_are_older_take_what_is_sent() {
        let text = "service { name = \"web\" weights { warning = 0 } check { ttl = \"10s\" } }";
        let (services, _) = config::services(text).unwrap();
        let sent = brief(&services[0]);
        let names: Vec<&String> = sent.as_object().unwrap().keys().collect();
        assert_eq!(names, ["Checks", "ID", "Name", "Weights"]);
        assert_eq!(sent["Weights"], json!({"Passing": 1, "Warning": 0}));
        let check = &sent["Checks"][0];
        assert_eq!(check["CheckID"], "service:web");
        assert!(check.get("ID").is_none() && check.get("FailuresBeforeWarning").is_none());
    }

    #[test]
    fn services_come_from_json_and_hcl() {
        assert_eq!(names(r#"{"service":{"name":"web"}}"#), ["web"]);
        assert_eq!(
            names(r#"{"Services":[], "services":[{"Name":"a"},{"name":"b"}]}"#),
            ["a", "b"]
        );
        assert_eq!(
            names("service {\n  name = \"web\"\n  port = 80\n}"),
            ["web"]
        );
        assert_eq!(
            names("service { name = \"a\" }\nservice { name = \"b\" }"),
            ["a", "b"]
        );
        assert!(names(r#"{"node_name":"x"}"#).is_empty());
    }
}
