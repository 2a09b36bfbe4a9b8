//! A sliding window of attempts, bounded by count and by age.

use std::collections::VecDeque;

use crate::base::{CircuitPolicy, Timestamp};

/// Consecutive attempts with the same time and result.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    at: Timestamp,
    failed: bool,
    attempts: u32,
}

#[derive(Debug, Default)]
pub(crate) struct Window {
    buckets: VecDeque<Bucket>,
    attempts: u32,
    failed: u32,
}

impl Window {
    /// Records one attempt, and evicts those that the policy no longer counts.
    pub(crate) fn record(&mut self, failed: bool, policy: &CircuitPolicy, now: Timestamp) {
        match self.buckets.back_mut() {
            Some(last) if last.at == now && last.failed == failed => last.attempts += 1,
            _ => self.buckets.push_back(Bucket {
                at: now,
                failed,
                attempts: 1,
            }),
        }
        self.attempts += 1;
        self.failed += u32::from(failed);
        while let Some(oldest) = self.buckets.front_mut() {
            let evicted = if now.since(oldest.at) > policy.window {
                oldest.attempts
            } else {
                (self.attempts.saturating_sub(policy.of_last)).min(oldest.attempts)
            };
            oldest.attempts -= evicted;
            self.attempts -= evicted;
            self.failed -= if oldest.failed { evicted } else { 0 };
            if oldest.attempts > 0 {
                break;
            }
            self.buckets.pop_front();
        }
    }

    /// Returns true if the window has enough attempts, and their failure rate is at the threshold or above.
    pub(crate) fn exceeds_failure_rate(&self, policy: &CircuitPolicy) -> bool {
        self.attempts >= policy.at_least && policy.exceeds_rate(self.failed, self.attempts)
    }

    pub(crate) fn clear(&mut self) {
        self.buckets.clear();
        (self.attempts, self.failed) = (0, 0);
    }
}
