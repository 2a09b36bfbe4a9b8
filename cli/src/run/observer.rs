//! Forwards engine events to the counters, and to the event log and the record file if they are enabled.

use std::sync::Arc;

use keyway::__private::stored_error;
use keyway::{Observer, Record, TopicPartition};

use super::events::EventLog;
use super::record_file::RecordFile;
use super::resumed::StartTracker;
use crate::handlers::HandlerStats;
use crate::options::guard::DeadLetterCounter;
use crate::output::escape;

/// Fans each event out to the enabled observers.
pub(super) struct RunObserver {
    pub(super) stats: Arc<HandlerStats>,
    pub(super) events: Option<EventLog>,
    pub(super) record_file: Option<Arc<RecordFile>>,
    pub(super) dead_letter_counter: Option<Arc<DeadLetterCounter>>,
    /// Set if `--start` was given, to report when it has no effect.
    pub(super) resumed: Option<Arc<StartTracker>>,
}

impl Observer for RunObserver {
    fn started(&self, record: &Record) {
        if let Some(record_file) = &self.record_file {
            record_file.started(record);
        }
        if let Some(events) = &self.events {
            events.started(record);
        }
    }

    fn done(&self, record: &Record) {
        self.stats.done(record);
        if let Some(record_file) = &self.record_file {
            record_file.completed(record);
        }
        // A record that was shed has had no attempt, and doesn't show that the handler works.
        if let (Some(dead_letter_counter), 1..) = (&self.dead_letter_counter, record.attempt()) {
            dead_letter_counter.done();
        }
        if let Some(events) = &self.events {
            events.done(record);
        }
    }

    fn dead(&self, record: &Record) {
        self.stats.done(record);
        if let Some(record_file) = &self.record_file {
            record_file.completed(record);
        }
        if let Some(dead_letter_counter) = &self.dead_letter_counter {
            dead_letter_counter.dead();
        }
        if let Some(events) = &self.events {
            events.dead(record);
        }
    }

    fn failed(&self, record: &Record, error: &str) {
        let error = stored_error(error);
        if let Some(record_file) = &self.record_file {
            record_file.failed(record);
        }
        if let Some(dead_letter_counter) = &self.dead_letter_counter {
            dead_letter_counter.failed(&escape::line(error));
        }
        if let Some(events) = &self.events {
            events.failed(record, error);
        }
    }

    fn restored(&self, _: &TopicPartition, committed: Option<i64>) {
        if let Some(resumed) = &self.resumed {
            resumed.restored(committed);
        }
    }

    fn assigned(&self, partition: &TopicPartition) {
        if let Some(events) = &self.events {
            events.assigned(partition);
        }
    }

    fn revoked(&self, partition: &TopicPartition) {
        if let Some(events) = &self.events {
            events.revoked(partition);
        }
    }

    fn lost(&self, partition: &TopicPartition) {
        if let Some(events) = &self.events {
            events.lost(partition);
        }
    }

    fn left(&self, partition: &TopicPartition) {
        if let Some(record_file) = &self.record_file {
            record_file.left(partition);
        }
    }

    fn held(&self, partition: &TopicPartition, offset: i64, key: Option<&[u8]>) {
        if let Some(events) = &self.events {
            events.held(partition, offset, key);
        }
    }

    fn released(&self, partition: &TopicPartition, offset: i64, key: Option<&[u8]>) {
        if let Some(events) = &self.events {
            events.released(partition, offset, key);
        }
    }

    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        if let Some(events) = &self.events {
            events.committed(partition, offset, metadata);
        }
    }
}
