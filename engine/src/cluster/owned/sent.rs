//! Tells an assignment's own commits from those of other clients.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hasher};

use super::StoredCommit;

/// How many commits are remembered. A delayed request can overwrite only the next one or two.
const REMEMBERED_COMMITS: usize = 8;

/// What an assignment has sent, or may have.
#[derive(Debug, Default)]
pub(super) struct SentCommits {
    /// Hashes of the latest offsets with their metadata, oldest first.
    recent: VecDeque<u64>,
    /// The highest offset that was sent since the last acknowledgement. A commit that failed may still be stored.
    unacknowledged: Option<i64>,
}

impl SentCommits {
    /// Counts the commit that the assignment was restored from as its own, since keep-alives resend it.
    pub(super) fn restored(stored: Option<&StoredCommit>) -> Self {
        let hash = stored.map(|stored| hash(stored.offset, stored.metadata.as_bytes()));
        Self {
            recent: hash.into_iter().collect(),
            unacknowledged: None,
        }
    }

    pub(super) fn on_sent(&mut self, offset: i64, metadata: &str) {
        if self.recent.len() == REMEMBERED_COMMITS {
            self.recent.pop_front();
        }
        self.recent.push_back(hash(offset, metadata.as_bytes()));
        self.unacknowledged = self.unacknowledged.max(Some(offset));
    }

    pub(super) fn on_acknowledged(&mut self) {
        self.unacknowledged = None;
    }

    /// Returns true if the group's commit is another client's, and resending `stored` would undo its progress.
    pub(super) fn is_foreign(&self, stored: &StoredCommit, offset: i64, metadata: &[u8]) -> bool {
        let has_other_map = !metadata.is_empty() && metadata != stored.metadata.as_bytes();
        let is_newer = offset > stored.offset || offset == stored.offset && has_other_map;
        let may_be_own =
            Some(offset) <= self.unacknowledged || self.recent.contains(&hash(offset, metadata));
        is_newer && !may_be_own
    }
}

fn hash(offset: i64, metadata: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_i64(offset);
    hasher.write(metadata);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(metadata: &str) -> StoredCommit {
        StoredCommit {
            offset: 10,
            leader_epoch: None,
            metadata: metadata.to_owned(),
        }
    }

    #[test]
    fn delayed_commit_is_not_foreign() {
        let mut sent = SentCommits::restored(Some(&stored("a")));
        sent.on_sent(10, "b");
        sent.on_sent(10, "c");
        sent.on_acknowledged();
        let is_foreign = |metadata: &str| sent.is_foreign(&stored("c"), 10, metadata.as_bytes());
        assert_eq!(
            ["a", "b", "c", "d"].map(is_foreign),
            [false, false, false, true]
        );
    }

    #[test]
    fn failed_commit_is_not_foreign() {
        let mut sent = SentCommits::default();
        (11..=100).for_each(|offset| sent.on_sent(offset, ""));
        let is_foreign = |offset| sent.is_foreign(&stored("a"), offset, b"");
        assert_eq!([11, 100, 101].map(is_foreign), [false, false, true]);
    }
}
