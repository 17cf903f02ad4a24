//! With `use_cache`: keeps the last result about each service and node in the agent's table of lists.
//!
//! That result answers every type, tag and spelling of its name while no server does, also after the answers have been
//! evicted.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use curia_gateway::auth::Principal;
use curia_link::lists::{Fallback, Interface, List, Lists, Permissions};

use crate::catalog::{Document, Subject};

/// A result of the catalog, and how it was read.
pub(crate) struct Fetched {
    pub(crate) document: Document,
    /// With `use_cache`: the permissions of the token before the read, if they were resolved.
    pub(crate) principal: Option<Principal>,
    /// When the read started.
    pub(crate) read_at: Instant,
}

/// The place of one subject's result.
pub(crate) struct Slot<'a> {
    pub(crate) lists: &'a Lists,
    pub(crate) token: &'a str,
    pub(crate) subject: Subject<'a>,
    /// `None` for this one.
    pub(crate) datacenter: Option<&'a str>,
}

impl Slot<'_> {
    fn key(&self, subject: Subject<'_>) -> Vec<u8> {
        format!("{subject:?}{:?}", self.datacenter).into_bytes()
    }

    /// The latest result with the subject's rows whose token still has its permissions, as far as this agent has seen.
    pub(crate) fn get(&self) -> Option<Fetched> {
        let kept = [self.subject, self.subject.untagged()]
            .map(|it| (self.lists.outage).get(Interface::Dns, self.token, &self.key(it)));
        let permitted = kept
            .iter()
            .flatten()
            .filter_map(|it| match &it.permissions {
                Permissions::Resolved(principal) if principal.is_current() => Some((it, principal)),
                _ => None,
            });
        let (latest, principal) = permitted.max_by_key(|(it, _)| it.read_at)?;
        Some(Fetched {
            document: Document::of_list(&latest.list, Duration::ZERO),
            principal: Some(principal.clone()),
            read_at: latest.read_at,
        })
    }

    /// Replaces the result. An empty one is not kept: anyone can ask for countless names.
    pub(crate) async fn set(&self, fetched: &mut Fetched) {
        let Some((list, principal)) = self
            .list(&mut fetched.document)
            .await
            .zip(fetched.principal.clone())
        else {
            return self.clear();
        };
        let fallback = Fallback {
            list,
            permissions: Permissions::Resolved(principal),
            headers: Default::default(),
            read_at: fetched.read_at,
        };
        let key = self.key(self.subject);
        (self.lists.outage).keep(Interface::Dns, self.token, &key, fallback);
    }

    pub(crate) fn clear(&self) {
        (self.lists.outage).remove(Interface::Dns, self.token, &self.key(self.subject));
    }

    /// `None` for a result that is empty, or still arriving.
    async fn list(&self, document: &mut Document) -> Option<Rc<List>> {
        if let Some(listing) = document.text.listing().await {
            let is_empty = listing.is_empty() && listing.head.is_empty();
            return (!is_empty).then(|| List::of_rows(listing.clone()));
        }
        let text = document.text.as_whole()?;
        (!matches!(text.trim_ascii(), b"[]" | b"null")).then(|| self.lists.share(text))
    }
}
