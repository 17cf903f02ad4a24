//! `curia members` and `curia info`: show the cluster's members and the state of one server.

use std::{collections::BTreeMap, process::ExitCode};

use clap::Args;
use curia_collections::ColdSort;
use curia_syntax::go_regex::{LOCAL_BYTES_MAX, Regex};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    client::{Client, flags::ClientFlags},
    error::{CliError, Context},
    format::{
        arguments::reject_arguments,
        go_json::null_is_empty,
        output::{Format, columns, note, pairs, say_json, write_out},
    },
};

/// Exit code when no member matches, as Consul's.
const NOBODY: u8 = 2;

/// Lists the servers and client agents of the cluster.
///
///   curia members
///   curia members -detailed
///   curia members -status=alive
///
/// Exit code: 0 on success, 1 on error, 2 if no member matches.
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct MembersFlags {
    /// Prints each member's tags instead of the usual columns
    #[arg(long)]
    detailed: bool,
    /// Lists only members whose status (alive, leaving, left or failed) contains a match of this
    /// regular expression
    #[arg(long, value_name = "REGEXP", default_value = ".*")]
    status: String,
    /// Lists the servers of all datacenters
    #[arg(long)]
    wan: bool,
    /// Lists only members that match this filter expression
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Lists only members of this network segment; curia has no segments
    #[arg(long, value_name = "NAME", default_value = "", hide = true)]
    segment: String,
    #[command(flatten)]
    format: Format,
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
struct Member {
    name: String,
    addr: String,
    port: u16,
    #[serde(deserialize_with = "null_is_empty")]
    tags: BTreeMap<String, String>,
    #[serde(serialize_with = "serialize_status")]
    status: u8,
}

/// The name of a status, which the API gives as a number.
fn status_name(status: u8) -> &'static str {
    match status {
        0 => "none",
        1 => "alive",
        2 => "leaving",
        3 => "left",
        4 => "failed",
        _ => "unknown",
    }
}

fn serialize_status<S: serde::Serializer>(status: &u8, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(status_name(*status))
}

impl Member {
    fn tag(&self, name: &str) -> &str {
        self.tags.get(name).map_or("", String::as_str)
    }

    fn status(&self) -> &'static str {
        status_name(self.status)
    }

    fn address(&self) -> String {
        match self.addr.contains(':') {
            true => format!("[{}]:{}", self.addr, self.port),
            false => format!("{}:{}", self.addr, self.port),
        }
    }

    fn segment(&self) -> &str {
        match (self.tag("role"), self.tag("segment")) {
            ("consul", _) => "<all>",
            (_, "") => "<default>",
            (_, segment) => segment,
        }
    }

    /// Its tags as Consul prints them: with the segment as the columns have it.
    fn tags(&self) -> String {
        let mut tags = self.tags.clone();
        tags.insert("segment".into(), self.segment().into());
        pairs(&tags, ",")
    }

    fn row(&self) -> Vec<String> {
        let build = match self.tag("build").split(':').next() {
            None | Some("") => "< 0.3",
            Some(build) => build,
        };
        let kind = match self.tag("role") {
            "consul" => "server",
            "node" => "client",
            _ => "unknown",
        };
        [
            &self.name,
            &*self.address(),
            self.status(),
            kind,
            build,
            self.tag("vsn"),
            self.tag("dc"),
            "default",
            self.segment(),
        ]
        .map(String::from)
        .to_vec()
    }
}

pub(crate) fn members(flags: &MembersFlags) -> Result<ExitCode, CliError> {
    reject_arguments(&flags.args)?;
    let status = Regex::new(&flags.status, LOCAL_BYTES_MAX)
        .map_err(|error| CliError(format!("Failed to compile status regexp: {error}")))?;
    let mut query: Vec<String> = Vec::new();
    query.extend(flags.wan.then(|| "wan=1".into()));
    let filter = flags.filter.as_ref();
    query.extend(filter.map(|filter| crate::client::pair("filter", filter)));
    let client = Client::new(&flags.client)?;
    let mut members: Vec<Member> = client
        .list("/v1/agent/members", &query)
        .and_then(|reply| reply.json())
        .context("Error retrieving members")?;
    client.warn_if_cut_off();
    // An agent lists itself, so only ACLs can empty the unfiltered list.
    if members.is_empty() && query.is_empty() {
        note(
            "No member is visible: the ACL token may read no node. Pass one with node:read in -token or \
             CONSUL_HTTP_TOKEN.",
        );
    }
    members.retain(|member| status.is_match(member.status()));
    members.cold_sort_by(|a, b| a.name.cmp(&b.name));
    if flags.format.json()? {
        say_json(&members)?;
    } else if !members.is_empty() {
        write_out(table(&members, flags.detailed).as_bytes())?;
    }
    if members.is_empty() {
        return Ok(ExitCode::from(NOBODY));
    }
    Ok(ExitCode::SUCCESS)
}

fn table(members: &[Member], detailed: bool) -> String {
    let heading: &[&str] = match detailed {
        true => &["Node", "Address", "Status", "Tags"],
        false => &[
            "Node",
            "Address",
            "Status",
            "Type",
            "Build",
            "Protocol",
            "DC",
            "Partition",
            "Segment",
        ],
    };
    let mut rows = vec![heading.iter().map(|name| (*name).into()).collect()];
    rows.extend(members.iter().map(|member| match detailed {
        false => member.row(),
        true => vec![
            member.name.clone(),
            member.address(),
            member.status().into(),
            member.tags(),
        ],
    }));
    columns(&rows)
}

/// Prints an agent's status and statistics, grouped by subsystem.
///
///   curia info
#[derive(Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub(crate) struct InfoFlags {
    #[command(flatten)]
    format: Format,
    #[arg(hide = true)]
    args: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Itself {
    #[serde(default, deserialize_with = "null_is_empty")]
    stats: BTreeMap<String, BTreeMap<String, Value>>,
}

pub(crate) fn info(flags: &InfoFlags) -> Result<(), CliError> {
    reject_arguments(&flags.args)?;
    let itself: Itself = Client::new(&flags.client)?
        .get("/v1/agent/self", &[])
        .and_then(|reply| reply.json())
        .context("Error querying agent")?;
    if flags.format.json()? {
        return say_json(&itself.stats);
    }
    let mut out = String::new();
    for (group, facts) in itself.stats {
        out.push_str(&format!("{group}:\n"));
        for (name, fact) in facts {
            let fact = match fact {
                Value::String(text) => text,
                other => other.to_string(),
            };
            out.push_str(&format!("\t{name} = {fact}\n"));
        }
    }
    write_out(out.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_stand_in_consuls_columns() {
        let members: Vec<Member> = serde_json::from_str(
            r#"[{"Name":"s1","Addr":"127.0.0.1","Port":8301,"Status":1,
                 "Tags":{"role":"consul","build":"1.21.0:abc","dc":"dc1","vsn":"2"}},
                {"Name":"other","Addr":"::1","Port":1,"Status":4,"Tags":{"role":"node"}}]"#,
        )
        .unwrap();
        assert_eq!(
            table(&members, false),
            "Node   Address         Status  Type    Build   Protocol  DC   Partition  Segment\n\
             s1     127.0.0.1:8301  alive   server  1.21.0  2         dc1  default    <all>\n\
             other  [::1]:1         failed  client  < 0.3                  default    <default>\n"
        );
        // As in Consul 1.8.7, a server's empty segment is printed as `<all>`.
        let detailed = table(&members, true);
        let tags = "alive   build=1.21.0:abc,dc=dc1,role=consul,segment=<all>,vsn=2\n";
        assert!(detailed.contains(tags), "{detailed}");
    }
}
