//! The timestamps of a partition's buffered records, which are needed while the records themselves are at workers.
//!
//! Consecutive records of similar age share one timestamp entry, a *span*. In a busy partition a span has hundreds of
//! records, so adding a record costs one comparison.

use std::collections::BTreeMap;

use keyway_offsets::Offset;

use crate::base::TaskRef;

/// Records share a span if their ages differ by at most 1/128, under one percent.
const AGE_TOLERANCE_DIVISOR: u64 = 128;

/// Empty spans are removed when the span count reaches twice the number in use at the last removal, plus this margin.
const SPARE_SPANS: usize = 16;

/// The timestamp of a record that has none, as in Kafka's protocol.
const NO_TIMESTAMP: i64 = -1;

#[derive(Debug)]
struct TimestampSpan {
    /// The span's first offset. It extends to the start of the next span.
    first: Offset,
    millis: i64,
    /// The number of the span's records that are not complete.
    incomplete_records: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Timestamps {
    spans: Vec<TimestampSpan>,
    /// The max distance in milliseconds between the last span and a record that joins it.
    tolerance: u64,
    /// The number of spans at which empty ones are removed.
    compact_at: usize,
    /// The records of deferred keys, which may be older than any span.
    out_of_order: BTreeMap<Offset, i64>,
    /// True once a record had a timestamp in 1970.
    pub(crate) has_implausible: bool,
}

impl Timestamps {
    /// Adds a record with the highest offset so far. `wall` returns the current Unix time in milliseconds.
    #[inline]
    pub(crate) fn add(&mut self, offset: Offset, timestamp: Option<i64>, wall: impl Fn() -> i64) {
        let millis = timestamp.unwrap_or(NO_TIMESTAMP);
        match self.spans.last_mut() {
            Some(last) if last.millis.abs_diff(millis) <= self.tolerance => {
                last.incomplete_records += 1;
            }
            _ => self.begin_span(offset, millis, wall()),
        }
    }

    /// Adds a record at any offset.
    pub(crate) fn add_out_of_order(&mut self, offset: Offset, timestamp: Option<i64>) {
        self.out_of_order
            .insert(offset, timestamp.unwrap_or(NO_TIMESTAMP));
    }

    fn begin_span(&mut self, first: Offset, millis: i64, wall: i64) {
        if self.spans.len() >= self.compact_at {
            self.spans.retain(|span| span.incomplete_records > 0);
            self.compact_at = 2 * self.spans.len() + SPARE_SPANS;
            self.spans.shrink_to(2 * self.compact_at);
        }
        self.has_implausible |= millis > NO_TIMESTAMP && super::is_implausible(millis, wall);
        // Never mix records with and without a timestamp in one span.
        let to_none = u64::try_from(millis).unwrap_or(0);
        self.tolerance = (wall.abs_diff(millis) / AGE_TOLERANCE_DIVISOR).min(to_none);
        let incomplete_records = 1;
        self.spans.push(TimestampSpan {
            first,
            millis,
            incomplete_records,
        });
    }

    fn index_of(&self, offset: Offset) -> Option<usize> {
        let after = self.spans.partition_point(|span| span.first <= offset);
        after.checked_sub(1)
    }

    /// Removes complete records. Calls `each` with every distinct timestamp and the number of records that share it.
    pub(crate) fn remove(&mut self, records: &[TaskRef], mut each: impl FnMut(i64, u64)) {
        if self.out_of_order.is_empty() {
            return self.remove_from_spans(records, each);
        }
        let mut rest = 0;
        for (index, at) in records.iter().enumerate() {
            if let Some(millis) = self.out_of_order.remove(&at.offset) {
                self.remove_from_spans(
                    &records[std::mem::replace(&mut rest, index + 1)..index],
                    &mut each,
                );
                if millis > NO_TIMESTAMP {
                    each(millis, 1);
                }
            }
        }
        self.remove_from_spans(&records[rest..], each);
    }

    fn remove_from_spans(&mut self, mut records: &[TaskRef], mut each: impl FnMut(i64, u64)) {
        while let Some(index) = records.first().and_then(|at| self.index_of(at.offset)) {
            let next = self.spans.get(index + 1).map(|next| next.first);
            let span = &mut self.spans[index];
            let is_inside =
                |at: &&TaskRef| at.offset >= span.first && next.is_none_or(|next| at.offset < next);
            let count = records.iter().take_while(is_inside).count().max(1);
            span.incomplete_records = span.incomplete_records.saturating_sub(count as u64);
            if span.millis > NO_TIMESTAMP {
                each(span.millis, count as u64);
            }
            records = &records[count..];
        }
    }

    /// Returns the timestamp of the buffered record at `offset` or, if that record is complete, of the next buffered
    /// record.
    pub(crate) fn at_or_after(&self, offset: Offset) -> Option<i64> {
        if let Some(millis) = self.out_of_order.get(&offset) {
            return Some(*millis).filter(|millis| *millis > NO_TIMESTAMP);
        }
        let mut spans = self.spans[self.index_of(offset).unwrap_or(0)..].iter();
        Some(spans.find(|span| span.incomplete_records > 0)?.millis)
            .filter(|millis| *millis > NO_TIMESTAMP)
    }

    /// Returns the timestamp of the last record that was received.
    pub(crate) fn last(&self) -> Option<i64> {
        Some(self.spans.last()?.millis).filter(|millis| *millis > NO_TIMESTAMP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Epoch, LaneIndex, PartitionSlot};

    /// If empty spans were not removed, one stuck record would retain a span for every later record.
    #[test]
    fn stuck_record_retains_only_its_span() {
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
            let mut reported = None;
            timestamps.remove(&[at], |millis, _| reported = Some(millis));
            assert_eq!(reported, timestamp);
        }
        assert!(timestamps.spans.len() <= 2 + SPARE_SPANS);
        assert_eq!(timestamps.at_or_after(Offset::ZERO), Some(7));
    }
}
