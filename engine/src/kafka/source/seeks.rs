//! Seeks: those that the engine requests, and those that resynchronize librdkafka with the positions tracked here.

use std::time::Duration;

use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::{Source, SourceEvent, Start};
use crate::base::runbook;
use crate::kafka::native::Failure;
use crate::kafka::rebalance::starts_list;
use crate::kafka::{ClientError, TopicPartition};

/// The timeout for librdkafka's main thread to complete a seek, which involves no broker.
const SEEK_TIMEOUT: Duration = Duration::from_secs(1);

impl Source {
    /// Moves the positions of assigned partitions, even of those that stopped because an offset was out of range. No record
    /// from the old position is delivered afterwards.
    ///
    /// # Errors
    /// The error of the first partition whose seek fails, such as an unassigned one. Each poll retries, and these
    /// partitions deliver nothing until that succeeds.
    pub(crate) fn seek(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        self.set_positions(starts);
        for start in starts {
            self.positions.rewind(&start.tp, start.offset);
            self.positions.stopped(&start.tp);
        }
        self.reposition(starts)
    }

    /// Rewinds the partition, so that the record at `offset` and all later ones are redelivered. Until then the
    /// partition delivers nothing else, and no event with a position.
    ///
    /// Never fails: each poll retries the seek until it succeeds.
    pub(crate) fn rewind(&mut self, tp: &TopicPartition, offset: i64) {
        self.positions.rewind(tp, offset);
        // Drop queued EOF and out-of-range events, which will recur after the rewound records. Keep a truncation event,
        // since it is reported only once.
        let is_truncated = self.truncations.contains_key(tp);
        self.events.retain(|event| match event {
            SourceEvent::EndOfPartition { tp: of, .. } => of != tp,
            SourceEvent::OffsetOutOfRange { tp: of, .. } => of != tp || is_truncated,
            _ => true,
        });
    }

    /// Refetches assigned partitions from their positions. A readable partition then delivers a record or reports EOF
    /// again.
    ///
    /// # Errors
    /// As [`Source::seek`].
    pub(crate) fn refetch(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.reposition(&self.positions.of(partitions))
    }

    /// Takes the partition's truncation offset, if a truncation was detected since it last started. Records below that
    /// offset are unchanged.
    pub(crate) fn take_truncation(&mut self, tp: &TopicPartition) -> Option<i64> {
        self.truncations.remove(tp)
    }

    /// Sets the positions of partitions that start, and forgets what was known about their logs.
    pub(super) fn set_positions(&mut self, starts: &[Start]) {
        self.positions.set(starts);
        for Start { tp, .. } in starts {
            self.truncations.remove(tp);
            let cached = self.log_range(tp);
            self.positions.set_stale_log_range(tp, cached);
        }
    }

    /// Performs the pending seeks. An outstanding rebalance delays them: librdkafka delivers nothing meanwhile.
    pub(super) fn run_pending_seeks(&mut self) {
        let pending = self.positions.pending_seeks();
        if pending.is_empty() || self.rebalance.is_outstanding() {
            return;
        }
        if let Err(error) = self.reposition(&pending) {
            tracing::warn!(
                %error,
                partitions = pending.len(),
                runbook = runbook::CLIENT_ERRORS,
                "a librdkafka seek failed: retrying on the next poll"
            );
        }
    }

    /// Seeks librdkafka to the positions tracked here. For partitions that it has not started yet, the seek stays
    /// pending.
    pub(super) fn reposition(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        let rejected = self.seek_to(starts)?;
        // librdkafka would take the calls that restart a partition for the response to its rebalance event.
        let (postponed, stopped): (Vec<_>, Vec<_>) = rejected.into_iter().partition(|start| {
            self.rebalance.is_outstanding() || self.positions.is_starting(&start.tp)
        });
        let is_done = |start: &&Start| !postponed.contains(start) && !stopped.contains(start);
        let done: Vec<_> = starts.iter().filter(is_done).cloned().collect();
        self.positions.seek_done(&done);
        for start in postponed {
            self.positions.rewind(&start.tp, start.offset);
        }
        if stopped.is_empty() {
            return Ok(());
        }
        self.rebalance
            .restart(&self.shared, &stopped, &self.positions)?;
        self.positions.restarted(&stopped);
        Ok(())
    }

    /// Seeks librdkafka to these offsets. Returns the partitions that it rejected because they are stopped or not yet
    /// started.
    fn seek_to(&self, starts: &[Start]) -> Result<Vec<Start>, ClientError> {
        if starts.is_empty() {
            return Ok(Vec::new());
        }
        let list = starts_list(starts)?;
        self.shared
            .client()
            .seek(&list, SEEK_TIMEOUT)
            .map_err(ClientError::of)?;
        self.fetch_now(starts.iter().map(|start| &start.tp));
        let mut rejected = Vec::new();
        for (element, start) in list.iter().zip(starts) {
            if element.code == Rd::RD_KAFKA_RESP_ERR__STATE as i32 {
                rejected.push(start.clone());
            } else if element.code != 0 {
                let failure = Failure::of_code(element.code);
                return Err(ClientError::about(failure, Some(&element.topic)));
            }
        }
        Ok(rejected)
    }

    /// Applies an event to the positions. Returns true if the event is consumed and must not be forwarded.
    pub(super) fn apply_to_positions(&mut self, event: &SourceEvent) -> bool {
        if let SourceEvent::OffsetOutOfRange { tp, .. } = event {
            self.positions.stopped(tp);
        }
        match event {
            SourceEvent::EndOfPartition { tp, .. } | SourceEvent::OffsetOutOfRange { tp, .. }
                if self.positions.is_ignored(tp) =>
            {
                true
            }
            SourceEvent::EndOfPartition { tp, offset } => {
                self.positions.end(tp, *offset);
                false
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::source::SourceConfig;

    /// If a rewind dropped the truncation event, the partition would never be restarted, and would deliver nothing
    /// until the next rebalance.
    #[test]
    fn truncation_event_survives_rewind() {
        let mut client = crate::ClientConfig::new();
        client.set("group.id", "g");
        let (mut source, ..) = Source::open(&SourceConfig::new(client)).expect("a client");
        let tp = TopicPartition::new("t", 0);
        source.report_truncation(tp.clone(), 7);
        source.rewind(&tp, 4);
        assert!(matches!(
            source.next_event(),
            Some(SourceEvent::OffsetOutOfRange { offset: 7, .. })
        ));
    }
}
