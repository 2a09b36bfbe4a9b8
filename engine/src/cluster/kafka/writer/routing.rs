//! Puts the messages of new jobs into the queues of their partitions.

use std::time::Instant;

use keyway_core::TaskRef;

use super::Writer;
use super::job::{ActiveJob, Content, JobFailure};
use super::lanes::Admission;
use super::layouts::Layout;
use super::overdue::is_late;
use super::queue::Entry;
use crate::api::output::PackedOutputs;
use crate::cluster::jobs::writes::{Job, PREFETCH_DISTANCE};
use crate::kafka::{NotWritten, Outgoing};

/// The max bytes that a batch has for a message besides its key, value and headers, and for a header besides its name and value.
const MESSAGE_OVERHEAD_BYTES: usize = 48;
const HEADER_OVERHEAD_BYTES: usize = 10;

#[inline]
fn max_size_in_batch(message: &Outgoing<'_>) -> u32 {
    let len = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
    let headers = message
        .headers
        .iter()
        .map(|(name, value)| name.len() + len(*value) + HEADER_OVERHEAD_BYTES);
    let bytes =
        MESSAGE_OVERHEAD_BYTES + len(message.key) + len(message.value) + headers.sum::<usize>();
    bytes.try_into().unwrap_or(u32::MAX)
}

impl Writer {
    pub(super) fn enter(&mut self, jobs: Vec<Job>) {
        let (now, mut jobs) = (Instant::now(), jobs.into_iter());
        while let Some(job) = jobs.next() {
            let ahead = jobs.as_slice().get(2 * PREFETCH_DISTANCE);
            ahead
                .and_then(Job::output_list)
                .map(PackedOutputs::prefetch);
            self.last_job_number += 1;
            let key = self
                .jobs
                .insert(ActiveJob::new(job, self.last_job_number, &self.shared));
            self.admit(key, now);
        }
    }

    #[inline]
    pub(super) fn admit(&mut self, key: usize, now: Instant) {
        let job = &mut self.jobs[key];
        let admission = match &job.content {
            Content::Outputs(job) => self.lanes.admit(&job.sending.at, job.sending.follows, key),
            Content::DeadLetter(letter) if letter.tries > 1 => Admission::SendAlone,
            Content::DeadLetter(_) => Admission::Send,
        };
        if admission == Admission::Wait {
            return;
        }
        if admission == Admission::Drop || !self.writable.contains(job.at(), &self.owned) {
            job.failure = Some(JobFailure::NotSent);
        } else {
            for index in 0..job.messages().0.len() {
                if let Err(failure) = self.route(key, index, admission == Admission::SendAlone, now)
                {
                    self.reject(key, failure);
                    break;
                }
                self.jobs[key].unfinished += 1;
            }
        }
        if self.jobs[key].unfinished == 0 {
            self.finish(key);
        }
    }

    /// Adds one message of a job to its queue.
    #[inline]
    fn route(
        &mut self,
        key: usize,
        index: usize,
        is_retry: bool,
        now: Instant,
    ) -> Result<(), NotWritten> {
        let job = &self.jobs[key];
        let (messages, stamp) = job.messages();
        let mut place = |message: &Outgoing<'_>| {
            let queue = self.topics.queue_of(message, &self.batching, now);
            (queue, max_size_in_batch(message))
        };
        let (queue, bytes) = match messages.plain(index, stamp) {
            Some(message) => place(&message),
            None => messages.read(index, stamp, &self.shared, |message| Ok(place(message)))?,
        };
        let sending = job.outputs().map(|job| &job.sending);
        let entry = Entry {
            job: key as u32,
            index: index as u32,
            bytes,
            cost: sending.map_or(0, |sending| sending.bytes.div_ceil(messages.len() as u32)),
        };
        if let Some(topic) = self.topics.push(queue, entry, is_retry, now) {
            self.producers.refresh_layout(topic);
        }
        if let Some(sending) = sending.filter(|sending| sending.follows)
            && self.topics.exceeds_share(queue, self.output_bytes)
            && self
                .backlogged
                .last()
                .is_none_or(|last: &TaskRef| last.lane != sending.at.lane)
        {
            self.backlogged.push(sending.at);
        }
        Ok(())
    }

    /// Routes messages again that were taken from their queues.
    pub(super) fn reroute(&mut self, mut entries: Vec<(Entry, bool)>, now: Instant) {
        entries.sort_by_key(|(entry, _)| (self.jobs[entry.job as usize].number, entry.index));
        for (entry, is_retry) in entries {
            if let Err(failure) =
                self.route(entry.job as usize, entry.index as usize, is_retry, now)
            {
                self.reject(entry.job as usize, failure);
                self.end_message(entry);
            }
        }
    }

    /// Requests the metadata that queues wait for, and applies the responses.
    pub(super) fn poll_metadata(&mut self, now: Instant) {
        let answered = self.producers.poll_layouts(now).unwrap_or_else(|error| {
            for key in self.topics.active.clone() {
                let topic = &self.topics.topics[self.topics.queues[key].topic].name;
                self.report_delay(key, NotWritten::producer_error(error.clone(), topic), now);
            }
            Vec::new()
        });
        for name in answered {
            let Some(key) = self.topics.find(&name) else {
                continue;
            };
            let known = self.update_layout(key, now);
            let topic = &self.topics.topics[key];
            for queue in topic.queues() {
                let queue = &mut self.topics.queues[queue];
                queue.awaits_metadata = false;
                // librdkafka (2.16.0) keeps the messages of a deleted partition for good, if that was ever paused.
                let is_gone = queue
                    .partition
                    .is_some_and(|partition| partition as usize >= known);
                self.is_producer_stale |= is_gone && is_late(queue, now);
            }
        }
    }

    /// Gives a topic the latest layout. Returns the number of partitions that a broker has last reported.
    ///
    /// With more partitions, a key's outputs go to another one. If some were still on their way to the old one, and one of those
    /// was rejected, its retry would arrive behind later ones. So they all move at once, when no batch is in flight.
    pub(super) fn update_layout(&mut self, key: usize, now: Instant) -> usize {
        let (topic, queues) = (&self.topics.topics[key], &mut self.topics.queues);
        let layout = self.producers.layout(&topic.name, now);
        let (before, partitions) = (
            topic.partitions(),
            layout.as_ref().map_or(0, Layout::partitions),
        );
        let in_flight = || {
            topic
                .queues()
                .map(|key| &queues[key])
                .filter(|queue| queue.batch.is_some())
        };
        let must_wait = partitions > before && in_flight().next().is_some();
        // The other partitions don't wait for one that is offline.
        let awaits_move = must_wait && !in_flight().any(|queue| is_late(queue, now));
        for key in topic.queues() {
            queues[key].awaits_move = awaits_move;
        }
        if let Some(layout) = layout.filter(|_| partitions >= before && !must_wait) {
            let moved = topic.queues().filter(|_| partitions > before);
            let entries = Vec::from_iter(moved.flat_map(|key| queues[key].take_if(|_| true)));
            self.topics.set_layout(key, layout, now);
            self.topics.prune();
            self.reroute(entries, now);
        }
        partitions
    }
}
