//! Queues of waiting write jobs.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Identifies a job that has begun. An older job is the lesser.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct JobId {
    pub(super) number: u64,
    /// Its key in the writer's slab.
    pub(super) key: usize,
}

/// The jobs that have begun and wait, by what they wait for.
#[derive(Debug, Default)]
pub(super) struct Queues {
    /// Jobs that proceed as soon as there is in-flight capacity.
    ready: VecDeque<JobId>,
    /// Jobs blocked by a topic's in-flight limit, oldest first. That order resends the messages of a rejected batch
    /// next, in smaller batches, so isolating a bad message takes one step per halving.
    blocked: HashMap<Arc<str>, BTreeSet<JobId>>,
    /// Jobs in backoff, with the time of their retry.
    in_backoff: BTreeSet<(Instant, JobId)>,
}

impl Queues {
    pub(super) fn add(&mut self, job: JobId) {
        self.ready.push_back(job);
    }

    pub(super) fn add_after(&mut self, delay: Duration, job: JobId) {
        self.in_backoff.insert((Instant::now() + delay, job));
    }

    /// Adds a job whose next message goes to a topic at its in-flight limit.
    pub(super) fn add_blocked(&mut self, topic: Arc<str>, job: JobId) {
        self.blocked.entry(topic).or_default().insert(job);
    }

    pub(super) fn next(&mut self) -> Option<JobId> {
        self.ready.pop_front()
    }

    /// Moves the jobs whose backoff has elapsed to the ready queue.
    pub(super) fn promote_due_jobs(&mut self) {
        let now = Instant::now();
        while self.in_backoff.first().is_some_and(|(due, _)| *due <= now) {
            self.ready
                .extend(self.in_backoff.pop_first().map(|(_, job)| job));
        }
    }

    /// Removes the jobs that are `wanted`, and returns them oldest first.
    pub(super) fn take_if(&mut self, is_wanted: impl Fn(JobId) -> bool) -> Vec<JobId> {
        let mut taken = Vec::new();
        let mut keep = |job: &JobId| {
            let is_taken = is_wanted(*job);
            taken.extend(is_taken.then_some(*job));
            !is_taken
        };
        self.ready.retain(&mut keep);
        self.in_backoff.retain(|(_, job)| keep(job));
        self.blocked.retain(|_, jobs| {
            jobs.retain(&mut keep);
            !jobs.is_empty()
        });
        taken.sort_unstable();
        taken
    }

    /// Ends every wait, so that all jobs proceed oldest first.
    pub(super) fn make_all_ready(&mut self) {
        self.ready = self.take_if(|_| true).into();
    }

    /// Returns the topics that jobs wait for.
    pub(super) fn blocked_topics(&self) -> Vec<Arc<str>> {
        self.blocked.keys().cloned().collect()
    }

    /// Returns the first job that waits for this topic.
    pub(super) fn first_blocked(&self, topic: &str) -> Option<JobId> {
        self.blocked.get(topic)?.first().copied()
    }

    /// Removes the first job that waits for this topic.
    pub(super) fn remove_first_blocked(&mut self, topic: &str) {
        let Some(jobs) = self.blocked.get_mut(topic) else {
            return;
        };
        jobs.pop_first();
        if jobs.is_empty() {
            self.blocked.remove(topic);
        }
    }

    /// Returns how long the writer may sleep: until the next job is due, or `Duration::MAX` without jobs. `None` if a
    /// job waits for capacity, which may free up at any moment.
    pub(super) fn idle_time(&self) -> Option<Duration> {
        if !self.ready.is_empty() || !self.blocked.is_empty() {
            return None;
        }
        let due = self.in_backoff.first().map(|(due, _)| *due);
        Some(due.map_or(Duration::MAX, |due| {
            due.saturating_duration_since(Instant::now())
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: if a rejected batch were resent behind all later messages, bisecting it would take one step per
    /// later message.
    #[test]
    fn oldest_blocked_job_goes_first() {
        let mut queues = Queues::default();
        let topic: Arc<str> = "orders".into();
        for job in [7, 9, 8, 3] {
            queues.add_blocked(
                Arc::clone(&topic),
                JobId {
                    number: job,
                    key: 0,
                },
            );
        }
        let mut order = Vec::new();
        while let Some(job) = queues.first_blocked(&topic) {
            queues.remove_first_blocked(&topic);
            order.push(job.number);
        }
        assert_eq!(order, [3, 7, 8, 9]);
        assert_eq!(queues.idle_time(), Some(Duration::MAX), "no job is queued");
    }
}
