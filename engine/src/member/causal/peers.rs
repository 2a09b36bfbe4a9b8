//! Watches for running members that have other topics, or no causal delivery.
//!
//! Members learn of each other only from their commits, which follow a rebalance. So the commits are read again shortly after each
//! one, and from then on for as long as they differ. An incremental assignor leaves most members' partitions alone, so those see a
//! rebalance only in their generation, which under the consumer protocol is the member epoch.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_causal::Channel;
use keyway_core::Timestamp;
use keyway_rider::descriptor::StateDescriptor;

use crate::base::runbook;
use crate::cluster::jobs::causal::GroupSnapshot;
use crate::status::snapshot::{Trouble, TroubleKind};

/// Long enough for the new owners of a rebalance to have committed.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The interval between reads of the generation, each of which waits for librdkafka's main thread.
const GENERATION_POLL_INTERVAL: Duration = Duration::from_secs(1);

const OTHER_TOPICS: &str = "a running member has other topics";
const NOT_CAUSAL: &str = "a running member has no causal delivery";

#[derive(Default)]
pub(super) struct Peers {
    pub(super) check_at: Option<Timestamp>,
    /// The check that was scheduled last. It follows an earlier one that was pending.
    last_check_at: Timestamp,
    generation: Option<i32>,
    generation_polled_at: Timestamp,
    /// Other members' commits that have no shard, each with the time at which it was first seen.
    without_shard: BTreeMap<Channel, Timestamp>,
    /// How members differ, and since when.
    difference: Option<(&'static str, Timestamp)>,
}

impl Peers {
    /// Never postpones a pending check, or a series of rebalances would prevent all.
    pub(super) fn schedule_check(&mut self, now: Timestamp) {
        self.last_check_at = now.after(CHECK_INTERVAL);
        self.check_at.get_or_insert(self.last_check_at);
    }

    /// Schedules a check if the group has rebalanced.
    pub(super) fn poll_generation(&mut self, read: impl FnOnce() -> Option<i32>, now: Timestamp) {
        if now.since(self.generation_polled_at) < GENERATION_POLL_INTERVAL {
            return;
        }
        self.generation_polled_at = now;
        if let Some(generation) = read()
            && self.generation.replace(generation) != Some(generation)
        {
            self.schedule_check(now);
        }
    }

    /// Returns true if a check is due, which the caller must then begin.
    pub(super) fn take_due_check(&mut self, now: Timestamp) -> bool {
        let is_due = self.check_at.take_if(|at| now >= *at).is_some();
        if is_due && self.last_check_at > now {
            self.check_at = Some(self.last_check_at);
        }
        is_due
    }

    pub(super) fn compare(
        &mut self,
        group: &GroupSnapshot,
        is_own: impl Fn(Channel) -> bool,
        now: Timestamp,
    ) {
        let seen = std::mem::take(&mut self.without_shard);
        let (mut has_plain_member, mut is_unsettled) = (false, false);
        for (channel, commit) in group
            .subscribed_commits()
            .filter(|(channel, _)| !is_own(*channel))
        {
            if commit.shard().is_none() {
                // A causal owner adds a shard with its first commit, even while idle.
                let first = seen.get(&channel).copied().unwrap_or(now);
                has_plain_member |= now.since(first) >= CHECK_INTERVAL;
                self.without_shard.insert(channel, first);
            }
            // A causal owner would have replaced this member's descriptor, even while idle.
            let stored = StateDescriptor::of(&commit.rider).gated;
            is_unsettled |= stored.is_some_and(|it| it.writer == group.changes.gated.writer);
        }
        let difference = group
            .changes
            .is_mixed
            .then_some(OTHER_TOPICS)
            .or(has_plain_member.then_some(NOT_CAUSAL));
        match (self.difference, difference) {
            (None, Some(how)) => tracing::warn!(
                runbook = runbook::MEMBERS_DIFFER,
                "{how}: effects can start before their causes"
            ),
            (Some(_), None) => tracing::info!("the members of the causal group are alike again"),
            _ => {}
        }
        let since = self.difference.map_or(now, |(_, since)| since);
        self.difference = difference.map(|how| (how, since));
        if is_unsettled || difference.is_some() || !self.without_shard.is_empty() {
            self.schedule_check(now);
        }
    }

    pub(super) fn trouble(&self, now: Timestamp) -> Option<Trouble> {
        let (how, since) = self.difference?;
        Some(Trouble::new(TroubleKind::MembersDiffer, now.since(since)).with_error(how))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds with a check, if the generation is a function of the second.
    fn checks(generation: fn(u64) -> u64) -> Vec<u64> {
        let mut peers = Peers::default();
        let is_checked = |second: &u64| {
            let now = Timestamp::ZERO.after(Duration::from_secs(*second));
            peers.poll_generation(|| Some(generation(*second) as i32), now);
            peers.take_due_check(now)
        };
        (1..100).filter(is_checked).collect()
    }

    #[test]
    fn each_rebalance_is_followed_by_a_check() {
        assert_eq!(checks(|_| 1), [11]);
        assert_eq!(checks(|second| (second >= 40).into()), [11, 50]);
        assert_eq!(checks(|second| second.min(30) / 5), [11, 20, 30, 40]);
    }
}
