//! Seeks: those that the engine asks for, and those that bring librdkafka back to the positions kept here.

use std::time::Duration;

use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::{Source, SourceEvent, Start};
use crate::kafka::native::Failure;
use crate::kafka::rebalance::starts_list;
use crate::kafka::{ClientError, TopicPartition};
use crate::runbook;

/// The longest time that librdkafka's main thread may take to answer a seek. It waits for no broker.
const SEEK_ANSWER: Duration = Duration::from_secs(1);

impl Source {
    /// Moves the positions of assigned partitions, even of those that stopped because an offset was out of range. No record
    /// from the old position is delivered afterwards.
    ///
    /// # Errors
    /// With the first partition that librdkafka can't move, such as one that is not assigned. Each poll tries again, and
    /// nothing of these partitions is delivered before that succeeds.
    pub(crate) fn seek(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        self.positions.set(starts);
        self.forget_cuts(starts);
        for start in starts {
            self.positions.rewind(&start.tp, start.offset);
            self.positions.stopped(&start.tp);
        }
        self.reposition(starts)
    }

    /// Gives back the record at `offset` and all later ones of the partition: they are delivered again. Until then the
    /// partition delivers nothing else, and no event that has a position.
    ///
    /// Never fails: each poll repeats the seek until librdkafka has done it.
    pub(crate) fn give_back(&mut self, tp: &TopicPartition, offset: i64) {
        self.positions.rewind(tp, offset);
        // These events came with the records and stand behind them, so they come again. A truncation is reported only once.
        let is_cut = self.cuts.contains_key(tp);
        self.events.retain(|event| match event {
            SourceEvent::EndOfPartition { tp: of, .. } => of != tp,
            SourceEvent::OffsetOutOfRange { tp: of, .. } => of != tp || is_cut,
            _ => true,
        });
    }

    /// Fetches assigned partitions again from their positions. A readable partition then delivers a record, or reports its
    /// end once more.
    ///
    /// # Errors
    /// As [`Source::seek`].
    pub(crate) fn refetch(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.reposition(&self.positions.of(partitions))
    }

    /// Returns the offset where the partition's log was truncated, if that was found since its last start. Records below it are
    /// still those that were read.
    pub(crate) fn take_cut(&mut self, tp: &TopicPartition) -> Option<i64> {
        self.cuts.remove(tp)
    }

    pub(super) fn forget_cuts(&mut self, starts: &[Start]) {
        for start in starts {
            self.cuts.remove(&start.tp);
        }
    }

    /// Makes the seeks that are still to be made. A rebalance that waits for its answer delays them: librdkafka delivers
    /// nothing meanwhile, and the answer repositions the partitions that stay.
    pub(super) fn make_pending_seeks(&mut self) {
        let pending = self.positions.pending_seeks();
        if pending.is_empty() || self.rebalance.is_outstanding() {
            return;
        }
        if let Err(error) = self.reposition(&pending) {
            tracing::warn!(
                %error,
                partitions = pending.len(),
                runbook = runbook::CLIENT_ERRORS,
                "librdkafka refused to seek: trying again with the next poll"
            );
        }
    }

    /// Brings librdkafka to the positions kept here. For partitions that it has yet to start, the seek stays pending.
    pub(super) fn reposition(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        let refused = self.seek_to(starts)?;
        let (starting, stopped): (Vec<_>, Vec<_>) = refused
            .into_iter()
            .partition(|start| self.positions.is_starting(&start.tp));
        let is_done = |start: &&Start| !starting.contains(start) && !stopped.contains(start);
        let done: Vec<_> = starts.iter().filter(is_done).cloned().collect();
        self.positions.seek_done(&done);
        for start in starting {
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

    /// Asks librdkafka to fetch from these offsets. Returns the partitions that it refused because it has stopped them, or not
    /// started them yet.
    fn seek_to(&self, starts: &[Start]) -> Result<Vec<Start>, ClientError> {
        if starts.is_empty() {
            return Ok(Vec::new());
        }
        let list = starts_list(starts)?;
        self.shared
            .client()
            .seek(&list, SEEK_ANSWER)
            .map_err(ClientError::of)?;
        self.fetch_now(starts.iter().map(|start| &start.tp));
        let mut refused = Vec::new();
        for (element, start) in list.iter().zip(starts) {
            if element.code == Rd::RD_KAFKA_RESP_ERR__STATE as i32 {
                refused.push(start.clone());
            } else if element.code != 0 {
                let failure = Failure::of_code(element.code);
                return Err(ClientError::about(failure, Some(&element.topic)));
            }
        }
        Ok(refused)
    }

    /// Takes an event into the positions. Returns true if nobody else has to know of it.
    pub(super) fn absorb(&mut self, event: &SourceEvent) -> bool {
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
            SourceEvent::OffsetOutOfRange { tp, offset, .. } => self.undo_overshoot(tp, *offset),
            _ => false,
        }
    }

    /// Goes back to the end of the log if librdkafka asked for an offset beyond it that nobody told it to fetch.
    fn undo_overshoot(&mut self, tp: &TopicPartition, asked: i64) -> bool {
        let Some(start) = self.positions.overshot(tp, asked) else {
            return false;
        };
        let is_moved = self.reposition(std::slice::from_ref(&start)).is_ok();
        tracing::debug!(partition = %tp, asked, back_to = start.offset, is_moved, "librdkafka fetched past the end of the log: seeking back");
        is_moved
    }

    /// Makes librdkafka fetch from `offset`, as it does by mistake.
    #[cfg(test)]
    pub(crate) fn step_past(&self, tp: &TopicPartition, offset: i64) -> Result<(), ClientError> {
        let start = Start {
            tp: tp.clone(),
            offset,
            claim: None,
        };
        self.seek_to(&[start]).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::super::SourceConfig;
    use super::*;

    /// Without the event nobody starts the partition again, and it delivers nothing until the next rebalance.
    #[test]
    fn a_truncation_is_told_although_records_before_it_are_given_back() {
        let mut client = crate::ClientConfig::new();
        client.set("group.id", "g");
        let (mut source, ..) = Source::open(&SourceConfig::new(client)).expect("a client");
        let tp = TopicPartition::new("t", 0);
        source.report_cut(tp.clone(), 7);
        source.give_back(&tp, 4);
        assert!(matches!(
            source.next_event(),
            Some(SourceEvent::OffsetOutOfRange { offset: 7, .. })
        ));
    }
}
