//! The rules for what the agents leave unprotected. An opt-out is shown, and unfinished steps of TLS are a problem.

use std::collections::BTreeSet;

use curia_collections::ColdSort;

use super::{
    CALLERS_NAMED_MAX, Figures, Insecure, PortStep, Problem, Status, Verdict::Warning,
    cluster::Cluster,
};

impl Status {
    /// Shows the insecure settings of an agent.
    pub(super) fn add_insecure(&mut self, agent: &str, figures: &Figures) {
        for setting in &figures.protection.insecure_settings {
            match self.insecure.iter_mut().find(|row| row.setting == *setting) {
                Some(row) => {
                    row.agents.push(agent.to_owned());
                    row.agents.cold_sort();
                }
                None => self.insecure.push(Insecure {
                    setting: setting.clone(),
                    agents: vec![agent.to_owned()],
                }),
            }
        }
    }
}

impl Cluster<'_> {
    /// While a server is between the steps of `server_port_tls`, names the agents that hold up the next one.
    pub(super) fn unfinished_steps(&self) -> Option<Problem> {
        let servers_at = |wanted| -> BTreeSet<&str> {
            let is_at = |figures: &Figures| figures.protection.step == wanted;
            let members = self.members.iter();
            let members = members.filter(|member| member.figures().is_some_and(is_at));
            members.map(|member| member.name.as_str()).collect()
        };
        let accepting = servers_at(PortStep::Accept);
        let dialling = servers_at(PortStep::Dial);
        if accepting.is_empty() && dialling.is_empty() {
            return None;
        }
        let protections = || self.reports().map(|figures| &figures.protection);
        let callers = protections().flat_map(|protection| &protection.provisional_callers);
        let mut unprotected = accepting;
        unprotected.extend(callers.map(String::as_str));
        let has_further = protections().any(|protection| protection.further_callers > 0);

        let not_begun = servers_at(PortStep::Off);
        let (message, remedy) = if !not_begun.is_empty() {
            (
                format!("TLS is not yet accepted by {}", listed(&not_begun, false)),
                "Restart each with server_port_tls = \"accept\", in all datacenters, before any agent takes the next step.",
            )
        } else if !unprotected.is_empty() {
            (
                format!(
                    "connections without TLS or the cluster key still come from {}",
                    listed(&unprotected, has_further)
                ),
                "Once all datacenters accept TLS, restart each agent with server_port_tls = \"dial\" and without \
                 encrypt_verify_outgoing. Give a native client an HTTP address or a certificate.",
            )
        } else {
            (
                format!(
                    "connections without TLS or the cluster key are still accepted by {}",
                    listed(&dialling, false)
                ),
                "No connected agent needs that. If none is down, remove server_port_tls and encrypt_verify_incoming, \
                 and restart each server.",
            )
        };
        Some(Problem::new(Warning, "plain-text", message, remedy))
    }
}

fn listed(names: &BTreeSet<&str>, has_further: bool) -> String {
    let shown: Vec<_> = names.iter().copied().take(CALLERS_NAMED_MAX).collect();
    let mut text = shown.join(", ");
    if has_further || names.len() > shown.len() {
        text += " and others";
    }
    text
}
