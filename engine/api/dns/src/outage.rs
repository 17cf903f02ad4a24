//! With `use_cache`: keeps the last result about each service and node in the agent's table of lists.
//!
//! That result answers every type, tag and spelling of its name while no server does, also after the answers have been
//! evicted.
//!
//! Invariant: once a read has found a name gone, no earlier result or answer about that name is used in an outage.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use curia_gateway::{AGE_UNKNOWN_MS, auth::Principal};
use curia_link::lists::{Content, Fallback, Interface, List, Lists, Permissions};

use crate::catalog::{Document, Subject};

/// In place of a result: the name is gone.
const GONE: &[u8] = b"gone";
/// In place of a result: the name exists, but its result is too large to keep, or was read only with a tag.
const EXISTS: &[u8] = b"exists";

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

    fn record(&self, subject: Subject<'_>) -> Option<Rc<Fallback>> {
        (self.lists.outage).get(Interface::Dns, self.token, &self.key(subject))
    }

    /// What is kept under the subject, and under the same without its tag.
    fn records(&self) -> impl Iterator<Item = Rc<Fallback>> {
        let subjects = [self.subject, self.subject.untagged()];
        subjects.into_iter().filter_map(|it| self.record(it))
    }

    /// The latest result with the subject's rows, if its token still has its permissions as far as this agent has seen.
    pub(crate) fn get(&self) -> Option<Fetched> {
        let results = self.records().filter(|it| !is_marker(it, EXISTS));
        let latest = results.max_by_key(|it| it.read_at)?;
        let Permissions::Resolved(principal) = &latest.permissions else {
            return None;
        };
        (principal.is_current() && !is_marker(&latest, GONE)).then(|| Fetched {
            document: Document::of_list(&latest.list, Duration::ZERO),
            principal: Some(principal.clone()),
            read_at: latest.read_at,
        })
    }

    /// Whether the latest read has found the name. Only then may a cached answer be used in an outage.
    pub(crate) fn exists(&self) -> bool {
        let latest = self.records().max_by_key(|it| it.read_at);
        latest.is_some_and(|it| !is_marker(&it, GONE))
    }

    /// Whether `document` has an unknown age, and a lower index than an earlier read.
    pub(crate) fn has_newer(&self, document: &Document) -> bool {
        document.last_contact >= Duration::from_millis(AGE_UNKNOWN_MS)
            && self.records().any(|it| it.index > document.index)
    }

    /// Replaces the result.
    pub(crate) async fn set(&self, fetched: &mut Fetched) {
        let (text, read_at) = (&mut fetched.document.text, fetched.read_at);
        let index = fetched.document.index;
        let list = match text.listing().await {
            Some(rows) if rows.is_empty() && rows.head.is_empty() => {
                return self.set_gone(read_at, index);
            }
            Some(rows) => Some(List::of_rows(rows.clone())),
            None => match text.as_whole() {
                Some(text) if matches!(text.trim_ascii(), b"[]" | b"null") => {
                    return self.set_gone(read_at, index);
                }
                whole => whole.map(|text| self.lists.share(text)),
            },
        };
        match list.zip(fetched.principal.clone()) {
            Some((list, principal)) => self.keep(self.subject, list, principal, read_at, index),
            None => self.mark(self.subject, EXISTS, read_at, index),
        }
        if self.record(self.subject.untagged()).is_none() {
            self.mark(self.subject.untagged(), EXISTS, read_at, index);
        }
    }

    /// Records that the name is gone, if it was known. Anyone can ask for countless other names and tags.
    pub(crate) fn set_gone(&self, read_at: Instant, index: u64) {
        if self.record(self.subject).is_some() || self.may_have_had_tag() {
            self.mark(self.subject, GONE, read_at, index);
        }
    }

    /// Whether the subject's tag is among the strings of the result for all tags.
    fn may_have_had_tag(&self) -> bool {
        let Subject::Instances { tag: Some(tag), .. } = self.subject else {
            return false;
        };
        self.record(self.subject.untagged()).is_some_and(|all| {
            let text = all.list.text();
            (text.split(|byte| *byte == b'"')).any(|it| it.eq_ignore_ascii_case(tag.as_bytes()))
        })
    }

    fn mark(&self, subject: Subject<'_>, marker: &[u8], read_at: Instant, index: u64) {
        self.keep(
            subject,
            self.lists.share(marker),
            Principal::ANYONE,
            read_at,
            index,
        );
    }

    fn keep(
        &self,
        subject: Subject<'_>,
        list: Rc<List>,
        principal: Principal,
        read_at: Instant,
        index: u64,
    ) {
        let fallback = Fallback {
            list,
            permissions: Permissions::Resolved(principal),
            headers: Default::default(),
            index,
            read_at,
        };
        (self.lists.outage).keep(Interface::Dns, self.token, &self.key(subject), fallback);
    }
}

fn is_marker(record: &Fallback, marker: &[u8]) -> bool {
    matches!(record.list.content(), Content::Text(text) if text[..] == *marker)
}
