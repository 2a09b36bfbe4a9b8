//! The timestamps of a partition's buffered records, which are needed while the records themselves are at workers.
//!
//! Neighbours of about the same age share a span. In a busy partition those are hundreds, so a record costs a comparison.

use keyway_offsets::Offset;

use crate::work::TaskRef;

/// Records share a span if their ages differ by no more than this part: under one percent.
const PRECISION: u64 = 128;

/// The spans that are kept beyond twice those in use.
const SPARE: usize = 16;

/// Stands for the timestamp of a record without one, as in Kafka's protocol.
const NONE: i64 = -1;

#[derive(Debug)]
struct Span {
    /// Its first offset. It ends before that of the next one.
    first: Offset,
    millis: i64,
    /// Its records that are not complete.
    open: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Timestamps {
    spans: Vec<Span>,
    /// The most milliseconds between the last span and a record that joins it.
    tolerance: u64,
    /// The number of spans at which those without records are removed.
    room: usize,
}

impl Timestamps {
    /// Notes a record above all others. `wall` returns the present time, like the timestamp in milliseconds since 1970.
    #[inline]
    pub(crate) fn add(&mut self, offset: Offset, timestamp: Option<i64>, wall: impl Fn() -> i64) {
        let millis = timestamp.unwrap_or(NONE);
        match self.spans.last_mut() {
            Some(last) if last.millis.abs_diff(millis) <= self.tolerance => last.open += 1,
            _ => self.begin_span(offset, millis, wall()),
        }
    }

    fn begin_span(&mut self, first: Offset, millis: i64, wall: i64) {
        if self.spans.len() >= self.room {
            self.spans.retain(|span| span.open > 0);
            self.room = 2 * self.spans.len() + SPARE;
            self.spans.shrink_to(2 * self.room);
        }
        // A span never has records with a timestamp and records without one.
        let to_none = u64::try_from(millis).unwrap_or(0);
        self.tolerance = (wall.abs_diff(millis) / PRECISION).min(to_none);
        let open = 1;
        self.spans.push(Span {
            first,
            millis,
            open,
        });
    }

    fn index_of(&self, offset: Offset) -> Option<usize> {
        let after = self.spans.partition_point(|span| span.first <= offset);
        after.checked_sub(1)
    }

    /// Forgets complete records. `each` gets their timestamps, with the number of records that share one.
    pub(crate) fn remove(&mut self, mut records: &[TaskRef], mut each: impl FnMut(i64, u64)) {
        while let Some(index) = records.first().and_then(|at| self.index_of(at.offset)) {
            let next = self.spans.get(index + 1).map(|next| next.first);
            let span = &mut self.spans[index];
            let is_inside =
                |at: &&TaskRef| at.offset >= span.first && next.is_none_or(|next| at.offset < next);
            let count = records.iter().take_while(is_inside).count().max(1);
            span.open = span.open.saturating_sub(count as u64);
            if span.millis > NONE {
                each(span.millis, count as u64);
            }
            records = &records[count..];
        }
    }

    /// Returns the timestamp of the buffered record at `offset`, or of the next one if that is complete.
    pub(crate) fn at_or_after(&self, offset: Offset) -> Option<i64> {
        let mut spans = self.spans[self.index_of(offset).unwrap_or(0)..].iter();
        Some(spans.find(|span| span.open > 0)?.millis).filter(|millis| *millis > NONE)
    }

    /// Returns the timestamp of the last record that was received.
    pub(crate) fn last(&self) -> Option<i64> {
        Some(self.spans.last()?.millis).filter(|millis| *millis > NONE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Epoch, LaneIndex, PartitionSlot};

    /// Without the removal of spans, one stuck record keeps a span for every record after it.
    #[test]
    fn a_stuck_record_keeps_its_timestamp_and_no_other() {
        let mut timestamps = Timestamps::default();
        timestamps.add(Offset::ZERO, Some(7), || 7);
        for number in 10..10_000 {
            let at = TaskRef {
                offset: Offset::new(number).expect("not negative"),
                epoch: Epoch(1),
                slot: PartitionSlot(0),
                lane: LaneIndex(0),
                bytes: 1,
                attempt: 1,
            };
            let timestamp = [None, Some(number), Some(i64::MAX)][number as usize % 3];
            timestamps.add(at.offset, timestamp, || number);
            let mut told = None;
            timestamps.remove(&[at], |millis, _| told = Some(millis));
            assert_eq!(told, timestamp);
        }
        assert!(timestamps.spans.len() <= 2 + SPARE);
        assert_eq!(timestamps.at_or_after(Offset::ZERO), Some(7));
    }
}
