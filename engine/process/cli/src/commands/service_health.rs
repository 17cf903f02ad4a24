//! `curia services health`: shows a service's instances, and the output of the checks that fail.

use clap::Args;
use curia_collections::Collect;
use curia_registry::local::{NODE_MAINTENANCE, SERVICE_MAINTENANCE};
use curia_runtime::monitor::line::escape_controls;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use crate::{
    client::{Client, flags::ClientFlags, path_of},
    error::{CliError, Context},
    format::{
        arguments::only,
        go_json::null_is_empty,
        output::{Format, columns, note, say, say_json},
    },
};

const FAILED: &str = "Error reading the health";

/// Shows a service's instances, and why their checks fail.
///
///   curia services health web
///   curia services health                     # all failing checks of the datacenter
///   curia services health -format=json web    # the entries of /v1/health/service/web
///
/// It reads the catalog, which has a check's first result and each change of its status at once. An
/// output that has changed since then can be older, by check_update_interval.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct HealthFlags {
    #[command(flatten)]
    format: Format,
    /// Name of the service
    #[arg(value_name = "NAME")]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Node,
    service: Service,
    /// Those of the instance and those of its node.
    #[serde(default, deserialize_with = "null_is_empty")]
    checks: Vec<Check>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Node {
    node: String,
    address: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Service {
    #[serde(rename = "ID")]
    id: String,
    address: String,
    port: i64,
    socket_path: String,
    #[serde(deserialize_with = "null_is_empty")]
    tags: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Check {
    node: String,
    #[serde(rename = "CheckID")]
    id: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    status: String,
    notes: String,
    output: String,
}

pub(super) fn run(flags: &HealthFlags) -> Result<(), CliError> {
    let is_json = flags.format.json()?;
    let name = match &flags.args[..] {
        [] => None,
        args => Some(only(args, "NAME")?),
    };
    let client = Client::new(&flags.client)?;
    if is_json {
        return say_json(&entries::<Box<RawValue>>(&client, name)?);
    }
    if let Some(name) = name {
        let instances: Vec<Instance> = entries(&client, Some(name))?;
        if !instances.is_empty() {
            return say(report(&instances).trim_end());
        }
        note(format_args!(
            "The service {name:?} has no instances; `curia catalog services` lists the services"
        ));
    } else {
        let checks: Vec<Check> = entries(&client, None)?;
        if !checks.is_empty() {
            return say(failures(checks.iter()).trim_end());
        }
        note("No check is critical or has a warning");
    }
    Ok(())
}

/// The instances of a service, or without one all failing checks.
fn entries<T: DeserializeOwned>(
    client: &Client,
    service: Option<&str>,
) -> Result<Vec<T>, CliError> {
    let list = |path: &str| -> Result<Vec<T>, CliError> {
        let entries = client.list(path, &[]).and_then(|reply| reply.json());
        entries.context(FAILED)
    };
    if let Some(name) = service {
        return list(&path_of("/v1/health/service", name));
    }
    let mut checks = list("/v1/health/state/critical")?;
    checks.extend(list("/v1/health/state/warning")?);
    Ok(checks)
}

/// A table of the instances, followed by their failing checks.
fn report(instances: &[Instance]) -> String {
    let heading = ["Node", "ID", "Address", "Status", "Tags"];
    let mut rows = vec![heading.map(String::from).to_vec()];
    for instance in instances {
        let cells: [&str; 5] = [
            &instance.node.node,
            &instance.service.id,
            &instance.address(),
            instance.status(),
            &instance.service.tags.join(","),
        ];
        rows.push(cells.map(escape_controls).to_vec());
    }
    let checks = instances.iter().flat_map(|instance| &instance.checks);
    format!("{}\n{}", columns(&rows), failures(checks))
}

/// Each check that does not pass, with its output. A node's check is shown once for all its instances.
fn failures<'a>(checks: impl Iterator<Item = &'a Check>) -> String {
    let failing = checks.filter(|check| check.status != "passing");
    let unique = failing
        .map(|check| ((&check.node, &check.id), check))
        .collect_map();
    unique.into_values().map(Check::explained).collect()
}

impl Instance {
    fn address(&self) -> String {
        let Service {
            address,
            port,
            socket_path,
            ..
        } = &self.service;
        let host = if address.is_empty() {
            &self.node.address
        } else {
            address
        };
        match port {
            0 if !socket_path.is_empty() => format!("unix://{socket_path}"),
            0 => host.clone(),
            _ if host.contains(':') => format!("[{host}]:{port}"),
            _ => format!("{host}:{port}"),
        }
    }

    /// The worst status of its checks.
    fn status(&self) -> &'static str {
        let is_present = |status: &&str| self.checks.iter().any(|check| check.state() == *status);
        let worst = ["maintenance", "critical", "warning"]
            .into_iter()
            .find(is_present);
        worst.unwrap_or("passing")
    }
}

impl Check {
    /// The status, or `maintenance` for the critical check that stands for it.
    fn state(&self) -> &str {
        if self.id == NODE_MAINTENANCE || self.id.starts_with(SERVICE_MAINTENANCE) {
            "maintenance"
        } else {
            &self.status
        }
    }

    /// A heading, and the output and notes in indented lines. The notes have the reason of a maintenance.
    fn explained(&self) -> String {
        let owner = match &*self.service_id {
            "" => format!("node {}", self.node),
            id => format!("{id} on {}", self.node),
        };
        let heading = format!("{}: check {} of {owner}", self.state(), self.id);
        let mut lines = Vec::from_iter(self.output.lines().chain(self.notes.lines()));
        if lines.is_empty() {
            lines.push("(no output: the check has no result yet, or reports none)");
        }
        let mut text = escape_controls(&heading) + "\n";
        for line in lines {
            text += &format!("  {}\n", escape_controls(line));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_report_has_each_instance_and_each_cause_once() {
        let disk = json!({"Node": "n1", "CheckID": "disk", "Status": "warning", "Output": "91 %\n\u{1b}[2J"});
        let node = json!({"Node": "n1", "Address": "10.0.0.1"});
        let instances: Vec<Instance> = serde_json::from_value(json!([
            {"Node": node, "Service": {"ID": "a", "Port": 80, "Tags": ["v1", "x"]}, "Checks": [disk]},
            {"Node": node, "Service": {"ID": "b", "Address": "::1", "Port": 81}, "Checks": [disk,
                {"Node": "n1", "CheckID": "tcp", "ServiceID": "b", "Status": "critical"}]},
            {"Node": {"Node": "n2"}, "Service": {"ID": "c", "SocketPath": "/c", "Tags": null}, "Checks": [
                {"Node": "n2", "CheckID": "serfHealth", "Status": "passing"},
                {"Node": "n2", "CheckID": NODE_MAINTENANCE, "Status": "critical", "Notes": "new disks"}]},
        ]))
        .unwrap();
        let expected = r"Node  ID  Address      Status       Tags
n1    a   10.0.0.1:80  warning      v1,x
n1    b   [::1]:81     critical
n2    c   unix:///c    maintenance

warning: check disk of node n1
  91 %
  \x1b[2J
critical: check tcp of b on n1
  (no output: the check has no result yet, or reports none)
maintenance: check _node_maintenance of node n2
  new disks
";
        assert_eq!(report(&instances), expected);
    }
}
