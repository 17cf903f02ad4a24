//! Decides which [news of the cluster](ClusterNews) a server's clients need at once, and what each client has missed.
//!
//! A new token or another backoff policy can wait for the answer to a heartbeat. So clients are at different ACL
//! indexes, and each is told which tokens have changed since its own. Given the changes since any other index, a client
//! would have to look up all its cached tokens again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use curia_collections::Collect;

use super::{ClusterNews, News, TokenChanges};

/// Most [tags](super::token_tag) of changed tokens that a server keeps, and so most in one line of news. A client that
/// has missed more looks all its tokens up again.
pub const CHANGED_TAGS_MAX: usize = 1024;

/// A client's position in its server's [`ClusterUpdates`]: the news that it was sent last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UpdateCursor {
    version: u64,
    acl_index: u64,
}

/// The update that brings a client from its [`UpdateCursor`] to the current news.
#[derive(Debug)]
pub struct PendingUpdate {
    /// The line to send.
    pub line: Bytes,
    have_acls_changed: bool,
    changes: Option<TokenChanges>,
}

impl PendingUpdate {
    /// Whether this update has a change of the ACLs that may concern the token with this tag. With `None`, whether it
    /// has any change of the ACLs, even only a new token.
    pub fn may_concern(&self, tag: Option<u16>) -> bool {
        let both = self.changes.as_ref().zip(tag);
        self.have_acls_changed && both.is_none_or(|(changes, tag)| changes.tags.contains(&tag))
    }
}

/// One server's current news of the cluster, with the recent changes of tokens from which each client's update is made.
#[derive(Debug, Default)]
pub struct ClusterUpdates {
    news: ClusterNews,
    /// Counts the changes of `news`.
    version: u64,
    /// The tags of changed tokens, oldest first, each with the version at which the token changed.
    tags: VecDeque<(u64, u16)>,
    /// `tags` has all changes after this version.
    complete_after: u64,
    /// The updates that were rendered for the current news, by the version that they start from. A fleet shares a few.
    pending: BTreeMap<u64, PendingUpdate>,
}

impl ClusterUpdates {
    /// The current news.
    pub fn news(&self) -> &ClusterNews {
        &self.news
    }

    /// The position of a client that has the current news.
    pub fn cursor(&self) -> UpdateCursor {
        UpdateCursor {
            version: self.version,
            acl_index: self.news.acl_index,
        }
    }

    /// Replaces the news, and returns whether all clients need them at once. `changed_tags` is called for a new ACL
    /// index. It leaves out new tokens, and returns `None` if any token may have changed.
    pub fn publish(
        &mut self,
        news: ClusterNews,
        changed_tags: impl FnOnce() -> Option<BTreeSet<u16>>,
    ) -> bool {
        if news == self.news {
            return false;
        }
        self.version += 1;
        self.pending.clear();
        let mut before = std::mem::replace(&mut self.news, news);
        let may_revoke = before.acl_index != self.news.acl_index && self.add_tags(changed_tags());
        // A change of only these two fields can wait for a heartbeat.
        before.acl_index = self.news.acl_index;
        before.backoff_policy = self.news.backoff_policy;
        may_revoke || before != self.news
    }

    /// Records the tokens that the current version has changed; `None` if any may have. Returns whether there are any.
    fn add_tags(&mut self, tags: Option<BTreeSet<u16>>) -> bool {
        let Some(tags) = tags else {
            self.tags.clear();
            self.complete_after = self.version;
            return true;
        };
        self.tags
            .extend(tags.iter().map(|tag| (self.version, *tag)));
        let surplus = self.tags.len().saturating_sub(CHANGED_TAGS_MAX);
        if let Some((version, _)) = self.tags.drain(..surplus).next_back() {
            self.complete_after = version;
        }
        !tags.is_empty()
    }

    /// The update for a client at `cursor`; `None` if it has the current news.
    pub fn since(&mut self, cursor: UpdateCursor) -> Option<&PendingUpdate> {
        if cursor.version == self.version {
            return None;
        }
        Some(self.pending.entry(cursor.version).or_insert_with(|| {
            let have_acls_changed = cursor.acl_index != self.news.acl_index;
            let later = self
                .tags
                .iter()
                .rev()
                .take_while(|(version, _)| *version > cursor.version);
            let is_known = have_acls_changed && cursor.version >= self.complete_after;
            let changes = is_known.then(|| TokenChanges {
                since: cursor.acl_index,
                tags: later.map(|(_, tag)| *tag).collect_set(),
            });
            let news = ClusterNews {
                token_changes: changes.clone(),
                ..self.news.clone()
            };
            PendingUpdate {
                line: News::Cluster(news).line(),
                have_acls_changed,
                changes,
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::clients::{FAILED_AFTER, backoff::BackoffPolicy};

    fn change_acls(updates: &mut ClusterUpdates, tags: Option<Range<u16>>) -> bool {
        let mut news = updates.news().clone();
        news.acl_index += 10;
        updates.publish(news, || tags.map(BTreeSet::from_iter))
    }

    fn changes(updates: &mut ClusterUpdates, cursor: UpdateCursor) -> Option<(u64, Vec<u16>)> {
        let Some(News::Cluster(news)) = News::parse(&updates.since(cursor).unwrap().line) else {
            panic!("no news of the cluster");
        };
        (news.token_changes).map(|it| (it.since, Vec::from_iter(it.tags)))
    }

    #[test]
    fn only_new_tokens_and_the_backoff_policy_wait_for_a_heartbeat() {
        let mut updates = ClusterUpdates::default();
        let are_urgent = [Some(0..0), Some(7..8), None].map(|it| change_acls(&mut updates, it));
        assert_eq!(are_urgent, [false, true, true]);
        let (cursor, mut news) = (updates.cursor(), updates.news().clone());
        assert!(!updates.publish(news.clone(), || None) && updates.since(cursor).is_none());
        news.backoff_policy = BackoffPolicy::of(100_000, FAILED_AFTER);
        assert!(!updates.publish(news.clone(), || None));
        assert!(!updates.since(cursor).unwrap().may_concern(None));
        news.leader = "another".into();
        assert!(updates.publish(news, || None));
    }

    #[test]
    fn the_backoff_policy_has_its_name_of_release_0_10_in_the_news() {
        let line = br#"{"Cluster":{"allowance":{"pause_s":5,"after_s":8,"is_provisional":false}}}"#;
        let news = ClusterNews {
            backoff_policy: BackoffPolicy::of(10_000, FAILED_AFTER),
            ..ClusterNews::default()
        };
        assert_eq!(News::parse(line), Some(News::Cluster(news)));
    }

    #[test]
    fn each_client_is_told_the_tags_since_its_own_index() {
        let mut updates = ClusterUpdates::default();
        let cursors = [None, Some(7..8), Some(0..0), Some(9..10), Some(0..0)].map(|tags| {
            let cursor = updates.cursor();
            change_acls(&mut updates, tags);
            cursor
        });
        assert_eq!(changes(&mut updates, cursors[0]), None);
        assert_eq!(changes(&mut updates, cursors[1]), Some((10, vec![7, 9])));
        assert_eq!(changes(&mut updates, cursors[2]), Some((20, vec![9])));
        assert_eq!(changes(&mut updates, cursors[4]), Some((40, vec![])));
        for (at, concerned) in [
            (0, [true; 3]),
            (1, [true, false, true]),
            (4, [false, false, true]),
        ] {
            let pending = updates.since(cursors[at]).unwrap();
            assert_eq!(
                [Some(7), Some(8), None].map(|it| pending.may_concern(it)),
                concerned
            );
        }
    }

    #[test]
    fn a_client_that_has_missed_more_than_changed_tags_max_is_told_of_none() {
        let mut updates = ClusterUpdates::default();
        let first = updates.cursor();
        change_acls(&mut updates, Some(0..CHANGED_TAGS_MAX as u16));
        assert_eq!(
            changes(&mut updates, first).unwrap().1.len(),
            CHANGED_TAGS_MAX
        );
        let second = updates.cursor();
        change_acls(&mut updates, Some(5000..5001));
        assert_eq!(changes(&mut updates, first), None);
        assert_eq!(changes(&mut updates, second), Some((10, vec![5000])));
    }
}
