//! Converts the sessions of an archive, and the prepared queries, which may depend on one.

use curia_definitions::prepared::{Definition, template::check as check_template};
use curia_fsm::queries::QUERY_NAME_BYTES_MAX;
use curia_state::{
    records::{NOT_BEGUN, PreparedQuery, RecordRow, ServiceCheck, Session, catalog::SERF_HEALTH},
    schema::{Checks, Nodes, PreparedQueries, Sessions},
};
use curia_syntax::durations::parse_duration;
use wire::limits;

use super::{Found, InvalidRow, found::digest};
use crate::{consul, losses::Loss};

impl Found {
    pub(super) fn session(&mut self, given: consul::Session) -> Result<(), InvalidRow> {
        if given.id.len() > limits::SESSION_BYTES_MAX {
            return Err(InvalidRow::Malformed(format!(
                "session id {:?} is too long",
                given.id
            )));
        }
        let ttl_ns = match &*given.ttl {
            "" => 0,
            ttl => parse_duration(ttl)
                .and_then(|ns| u64::try_from(ns).ok())
                .ok_or_else(|| {
                    InvalidRow::Malformed(format!("session {:?}: invalid TTL {ttl:?}", given.id))
                })?,
        };
        let ttl_ms = ttl_ns.div_ceil(1_000_000);
        let service_checks = given.service_checks.into_iter();
        let session = Session {
            id: given.id,
            name: given.name,
            node: given.node,
            lock_delay: self.losses.unsigned("session LockDelay", given.lock_delay),
            behavior: match &*given.behavior {
                "delete" => "delete".to_owned(),
                _ => "release".to_owned(),
            },
            ttl: given.ttl,
            node_checks: match given.node_checks.is_empty() {
                true => given.checks,
                false => given.node_checks,
            },
            service_checks: service_checks
                .map(|check| ServiceCheck {
                    id: check.id,
                    namespace: String::new(),
                })
                .collect(),
            ttl_ms,
            renewed_at_ms: if ttl_ms > 0 { NOT_BEGUN } else { 0 },
            create_index: given.create_index,
            modify_index: given.modify_index,
        };
        let of_services = session.service_checks.iter().map(|check| &check.id);
        let mut checks = session.node_checks.iter().chain(of_services);
        if self.is_skipped::<Nodes>(&[&session.node])
            || checks.any(|id| self.is_skipped::<Checks>(&[&session.node, id]))
        {
            self.losses.add(Loss::Dependent("sessions"));
            self.skipped.insert(digest::<Sessions>(&[&session.id]));
            return Ok(());
        }
        let id = session.id.clone();
        let deletes = session.behavior == "delete";
        let by_gossip = ttl_ms == 0 && session.node_checks.iter().any(|id| id == SERF_HEALTH);
        if !self.row_or_skip::<Sessions>("sessions", RecordRow::new(session).ok())? {
            self.skipped.insert(digest::<Sessions>(&[&id]));
        } else if by_gossip {
            self.gossip_sessions.add(&id, deletes);
        }
        Ok(())
    }

    pub(super) fn query(
        &mut self,
        given: &Definition,
        indexes: &consul::RaftIndex,
    ) -> Result<(), InvalidRow> {
        if self.is_skipped::<Sessions>(&[&given.session]) {
            self.losses.add(Loss::Dependent("prepared queries"));
            return Ok(());
        }
        let query = RecordRow::new(PreparedQuery {
            create_index: indexes.create_index,
            modify_index: indexes.modify_index,
            ..given.record()
        })
        .ok();
        let query = query.filter(|_| given.name.len() <= QUERY_NAME_BYTES_MAX);
        if !self.row_or_skip::<PreparedQueries>("prepared queries", query)? {
            return Ok(());
        }
        if let Some(held) = self.gossip_sessions.held_by(&given.session) {
            held.queries += 1;
        }
        let fails = !given.template.kind.is_empty() && check_template(given).is_err();
        self.losses.add_if(fails, Loss::QueryTemplate);
        let service = &given.service;
        let has_peer = (service.failover.targets.iter()).any(|target| !target.peer.is_empty())
            || !service.peer.is_empty()
            || !service.sameness_group.is_empty();
        self.losses.add_if(has_peer, Loss::PeerQuery);
        Ok(())
    }
}
