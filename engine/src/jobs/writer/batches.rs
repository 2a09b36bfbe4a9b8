//! The messages under way, and smaller batches after a broker has refused one.
//!
//! A broker gives a batch one answer. If it refuses a batch and does not name the messages to blame, any of them may be good.
//! All are sent again, and only half as many bytes of that topic are under way at once from then on. This repeats until
//! everything is accepted, or until a message is alone when it is refused.
//!
//! Accepted messages let the bound grow again. It grows at once after the message to blame was found, since the next ones may
//! be good. It grows slowly if the batch was too large, since a topic's limit seldom changes.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::kafka::{ClientError, NotWritten};
use crate::runbook;

/// The most messages that librdkafka has at once: enough to fill its batches, and little memory.
const MOST_MESSAGES: usize = 10_000;

/// The most bytes that librdkafka has at once. A larger message goes alone.
const MOST_BYTES: usize = 8 << 20;

/// librdkafka's `batch.size`, which no batch exceeds.
const BATCH_BYTES: usize = 1_000_000;

/// The time for which a size is kept after a larger one was refused. People seldom change a topic's
/// `max.message.bytes`, and each try costs a batch that is sent twice, or a whole transaction.
const TRY_LARGER: Duration = Duration::from_secs(600);

/// The longest search for a message that is to blame. If none was found by then, the fault has passed.
const FOUND_WITHIN: Duration = Duration::from_secs(10);

/// The messages that librdkafka has, and how many more it may get.
#[derive(Debug, Default)]
pub(crate) struct Batches {
    messages: usize,
    bytes: usize,
    topics: HashMap<Arc<str>, UnderWay>,
}

#[derive(Debug, Default)]
struct UnderWay {
    messages: usize,
    bytes: usize,
    /// Set after a broker has refused a batch.
    bound: Option<Bound>,
}

#[derive(Debug)]
struct Bound {
    /// The most bytes under way at once. A larger message goes alone.
    most: usize,
    /// The limit for `most` after a batch was too large, and when that was.
    too_large: Option<(usize, Instant)>,
    /// The limit for `most` while a message to blame is looked for, and since when. In a larger group the bad message would
    /// always have good ones around it, and would never be alone.
    looking: Option<(usize, Instant)>,
    /// The bytes that were accepted since `most` was set.
    taken: usize,
    /// True until all messages that were under way at the refusal have their reports, which tell nothing new.
    draining: bool,
}

impl Batches {
    /// Returns true if librdkafka may get more messages.
    pub(crate) fn have_room(&self) -> bool {
        self.messages < MOST_MESSAGES && self.bytes < MOST_BYTES
    }

    /// Returns true if no message is under way.
    pub(crate) fn are_empty(&self) -> bool {
        self.messages == 0
    }

    /// Returns true if a message of this size has to wait for the reports of others to the same topic.
    pub(crate) fn is_full_for(&self, topic: &str, bytes: usize) -> bool {
        let bytes = at_least_one(bytes);
        self.topics.get(topic).is_some_and(|under_way| {
            under_way.bound.as_ref().is_some_and(|bound| {
                let together = under_way.bytes.saturating_add(bytes);
                under_way.messages > 0 && (bound.draining || together > bound.most)
            })
        })
    }

    /// Returns true while the message to blame for a refused batch is looked for.
    pub(crate) fn are_searched(&self) -> bool {
        let mut searches = self
            .topics
            .values()
            .filter_map(|under_way| under_way.bound.as_ref()?.looking);
        searches.any(|(_, since)| since.elapsed() < FOUND_WITHIN)
    }

    /// Notes that librdkafka has a message.
    pub(crate) fn add(&mut self, topic: &Arc<str>, bytes: usize) {
        let bytes = at_least_one(bytes);
        self.messages += 1;
        self.bytes += bytes;
        if let Some(under_way) = self.topics.get_mut(topic) {
            under_way.messages += 1;
            under_way.bytes += bytes;
            return;
        }
        let under_way = UnderWay {
            messages: 1,
            bytes,
            bound: None,
        };
        self.topics.insert(Arc::clone(topic), under_way);
    }

    /// Notes that a message has its delivery report. `is_taken` is true if the broker accepted it.
    pub(crate) fn reported(&mut self, topic: &str, bytes: usize, is_taken: bool) {
        let bytes = at_least_one(bytes);
        self.messages = self.messages.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
        let Some(under_way) = self.topics.get_mut(topic) else {
            return;
        };
        under_way.messages = under_way.messages.saturating_sub(1);
        under_way.bytes = under_way.bytes.saturating_sub(bytes);
        if is_taken {
            under_way.took(bytes);
        }
        if under_way.messages == 0 {
            self.end_if_empty(topic);
        }
    }

    /// Learns from a message that was not written. Call this before [`Batches::reported`].
    pub(crate) fn not_written(&mut self, topic: &str, failure: &NotWritten) {
        if failure.is_of_the_batch() {
            self.refused(topic, &failure.error);
        } else if failure.is_of_the_message() {
            self.found(topic);
        }
    }

    /// Notes that the message to blame was found.
    fn found(&mut self, topic: &str) {
        let under_way = self.topics.get_mut(topic);
        if let Some(bound) = under_way.and_then(|under_way| under_way.bound.as_mut()) {
            bound.looking = None;
        }
    }

    /// Notes that all messages have their delivery reports, or will never have one.
    pub(crate) fn all_reported(&mut self, are_taken: bool) {
        (self.messages, self.bytes) = (0, 0);
        self.topics.retain(|_, under_way| {
            let bytes = std::mem::take(&mut under_way.bytes);
            under_way.messages = 0;
            if are_taken {
                under_way.took(bytes);
            }
            under_way.is_worth_knowing()
        });
    }

    fn end_if_empty(&mut self, topic: &str) {
        let under_way = self.topics.get_mut(topic);
        if under_way.is_some_and(|under_way| !under_way.is_worth_knowing()) {
            self.topics.remove(topic);
        }
    }

    /// Halves the bytes under way after a refused batch whose message to blame is unknown.
    fn refused(&mut self, topic: &str, error: &ClientError) {
        let Some(under_way) = self.topics.get_mut(topic) else {
            return;
        };
        let (now, is_too_large) = (Instant::now(), error.is_too_large());
        let bytes = under_way.bytes;
        let bound = under_way.bound.get_or_insert(Bound {
            most: BATCH_BYTES,
            too_large: None,
            looking: None,
            taken: 0,
            draining: false,
        });
        if bound.draining {
            return;
        }
        bound.most = bound.most.min(bytes) / 2;
        bound.taken = 0;
        bound.draining = true;
        let refused = Some((bound.most, now));
        match is_too_large {
            true => bound.too_large = refused,
            false => bound.looking = refused,
        }
        let bytes = bound.most;
        match is_too_large {
            true => {
                tracing::warn!(
                    topic,
                    bytes,
                    %error,
                    runbook = runbook::OUTPUTS_REFUSED,
                    "the broker refused a batch for its size: sending smaller ones"
                );
            }
            // The message to blame is reported with its record, once it is found.
            false => {
                tracing::debug!(topic, bytes, %error, "the broker refused a batch: sending smaller ones to find the message to blame");
            }
        }
    }
}

/// Counts a message without key, value and headers as one byte, since it is a message all the same.
fn at_least_one(bytes: usize) -> usize {
    bytes.max(1)
}

impl UnderWay {
    /// Ends the wait for reports once none is missing. Returns false if the topic can be forgotten.
    fn is_worth_knowing(&mut self) -> bool {
        if let (0, Some(bound)) = (self.messages, &mut self.bound) {
            bound.draining = false;
        }
        self.messages > 0 || self.bound.is_some()
    }

    fn took(&mut self, bytes: usize) {
        let Some(bound) = &mut self.bound else { return };
        bound.taken = bound.taken.saturating_add(bytes);
        if bound.draining || bound.taken < bound.most {
            return;
        }
        if let Some((most, since)) = &mut bound.too_large {
            if since.elapsed() >= TRY_LARGER {
                (*most, *since) = (most.saturating_mul(2), Instant::now());
            }
        }
        bound.looking = bound
            .looking
            .filter(|(_, since)| since.elapsed() < FOUND_WITHIN);
        let ceilings = [bound.too_large, bound.looking].into_iter().flatten();
        let ceiling = ceilings.map(|(most, _)| most).min();
        let doubled = bound.most.max(bytes).saturating_mul(2);
        bound.most = doubled.min(ceiling.unwrap_or(usize::MAX)).max(bound.most);
        bound.taken = 0;
        if bound.most >= BATCH_BYTES {
            self.bound = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic() -> Arc<str> {
        "a".into()
    }

    /// Sends messages of 1,000 bytes until there is no room, and returns how many there were.
    fn fill(batches: &mut Batches) -> usize {
        let mut together = 0;
        while together < 1_000 && !batches.is_full_for("a", 1_000) {
            batches.add(&topic(), 1_000);
            together += 1;
        }
        together
    }

    fn end(batches: &mut Batches, messages: usize, is_taken: bool) {
        for _ in 0..messages {
            batches.reported("a", 1_000, is_taken);
        }
    }

    fn too_large() -> ClientError {
        ClientError::refused_for_its_size()
    }

    #[test]
    fn less_and_less_goes_together_until_one_is_alone() {
        let mut batches = Batches::default();
        let mut together = Vec::new();
        while together.last() != Some(&1) {
            let sent = fill(&mut batches);
            together.push(sent);
            // Each message of the batch has a report of its own, but the batch was refused once.
            for _ in 0..sent {
                batches.refused("a", &too_large());
                batches.reported("a", 1_000, false);
            }
        }
        assert_eq!(together, [1_000, 500, 250, 125, 62, 31, 15, 7, 3, 1]);
        assert!(
            !batches.is_full_for("b", 1_000),
            "other topics have no bound"
        );
    }

    #[test]
    fn what_was_under_way_at_a_refusal_is_reported_before_anything_else_goes() {
        let mut batches = Batches::default();
        fill(&mut batches);
        batches.refused("a", &too_large());
        end(&mut batches, 999, true);
        assert!(batches.is_full_for("a", 1));
        end(&mut batches, 1, true);
        assert_eq!(fill(&mut batches), 500);
    }

    #[test]
    fn a_size_that_was_refused_is_kept_to_and_after_a_bad_message_the_bound_grows_at_once() {
        for (error, then) in [
            (too_large(), [500, 500, 500]),
            (ClientError::no_answer(), [500, 1_000, 1_000]),
        ] {
            let mut batches = Batches::default();
            let sent = fill(&mut batches);
            batches.refused("a", &error);
            end(&mut batches, sent, false);
            batches.found("a");
            let mut together = Vec::new();
            for _ in then {
                let sent = fill(&mut batches);
                end(&mut batches, sent, true);
                together.push(sent);
            }
            assert_eq!(together, then, "{error}");
        }
    }

    /// Sends ten messages again and again, in groups as large as there is room for. The broker refuses each group with the
    /// fifth message. Returns true when that one was alone.
    fn finds_the_fifth(bytes: usize) -> bool {
        const FIFTH: i32 = 4;
        let mut batches = Batches::default();
        for _ in 0..20 {
            let mut messages = (0..10).peekable();
            while messages.peek().is_some() {
                let mut together = Vec::new();
                while let Some(message) = messages.next_if(|_| !batches.is_full_for("a", bytes)) {
                    batches.add(&topic(), bytes);
                    together.push(message);
                }
                let is_refused = together.contains(&FIFTH);
                if is_refused && together.len() == 1 {
                    return true;
                }
                for _ in together {
                    if is_refused {
                        batches.refused("a", &ClientError::no_answer());
                    }
                    batches.reported("a", bytes, !is_refused);
                }
            }
        }
        false
    }

    /// Fails if accepted messages around the refused one raise the bound: it would then never be alone in a batch.
    #[test]
    fn a_message_that_nobody_names_stands_alone_in_the_end() {
        assert!(finds_the_fifth(1_000));
        assert!(finds_the_fifth(0), "without key and value");
    }

    #[test]
    fn nothing_is_remembered_of_topics_that_refuse_nothing() {
        let mut batches = Batches::default();
        fill(&mut batches);
        end(&mut batches, 1_000, true);
        fill(&mut batches);
        batches.all_reported(true);
        assert!(batches.topics.is_empty());
    }
}
