//! Measures how long an owned partition made no progress although it had records to process.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway_tests::cluster::Produced;
use keyway_tests::event_log::{Event, Kind};

/// A batch of produced records, with its time.
pub(crate) struct ProducedBatch {
    /// The wall-clock time by which the records were produced, in nanoseconds since 1970.
    pub(crate) ns: u64,
    pub(crate) produced: Vec<Produced>,
}

/// A period in which a member owned a partition with pending records, but neither started nor finished any.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Stall {
    pub(crate) length: Duration,
    pub(crate) member: String,
    pub(crate) partition: i32,
    /// The number of pending records.
    pub(crate) pending: usize,
}

#[derive(Default)]
struct Partition {
    records_produced: usize,
    finished: BTreeSet<i64>,
    /// The partition's owner, and the time of its last progress.
    owner: Option<(String, u64)>,
}

impl Partition {
    fn pending(&self) -> usize {
        self.records_produced.saturating_sub(self.finished.len())
    }
}

/// Returns the longest stall.
pub(crate) fn longest_stall(events: &[Event], feeds: &[ProducedBatch]) -> Stall {
    let mut partitions: BTreeMap<i32, Partition> = BTreeMap::new();
    let mut feeds = feeds.iter().peekable();
    let mut longest = Stall::default();
    for event in events {
        while let Some(feed) = feeds.next_if(|feed| feed.ns <= event.ns) {
            for record in &feed.produced {
                let partition = partitions.entry(record.partition).or_default();
                // Time spent waiting for records is not a stall.
                if let (0, Some((_, since))) = (partition.pending(), &mut partition.owner) {
                    *since = feed.ns;
                }
                partition.records_produced += 1;
            }
        }
        if event.kind == Kind::Killed {
            let of_member = |partition: &&mut Partition| matches!(&partition.owner, Some((member, _)) if *member == event.member);
            for partition in partitions.values_mut().filter(of_member) {
                partition.owner = None;
            }
            continue;
        }
        let partition = partitions.entry(event.partition).or_default();
        let ends_stall = matches!(
            event.kind,
            Kind::Start | Kind::Done | Kind::Revoked | Kind::Lost
        );
        if let (true, Some((member, since))) =
            (ends_stall && partition.pending() > 0, &partition.owner)
        {
            let length = Duration::from_nanos(event.ns.saturating_sub(*since));
            if *member == event.member && length > longest.length {
                longest = Stall {
                    length,
                    member: member.clone(),
                    partition: event.partition,
                    pending: partition.pending(),
                };
            }
        }
        match event.kind {
            Kind::Assigned => partition.owner = Some((event.member.clone(), event.ns)),
            Kind::Revoked | Kind::Lost => {
                partition
                    .owner
                    .take_if(|(member, _)| *member == event.member);
            }
            Kind::Start | Kind::Done => {
                if let (Kind::Done, Some(offset)) = (event.kind, event.offset) {
                    partition.finished.insert(offset.get());
                }
                if let Some((member, since)) = &mut partition.owner
                    && *member == event.member
                {
                    *since = event.ns;
                }
            }
            _ => {}
        }
    }
    longest
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use keyway_offsets::Offset;
    use keyway_tests::cluster::Produced;
    use keyway_tests::event_log::{Event, Kind};

    use super::{ProducedBatch, longest_stall};

    fn event(ns: u64, kind: Kind, member: &str, offset: i64) -> Event {
        Event {
            ns,
            kind,
            member: member.to_owned(),
            topic: "t".to_owned(),
            partition: 0,
            offset: Offset::new(offset),
            key: None,
            attempt: 1,
            metadata: String::new(),
        }
    }

    fn one_record_batch(ns: u64, offset: i64) -> ProducedBatch {
        let partition = 0;
        let produced = vec![Produced { partition, offset }];
        ProducedBatch { ns, produced }
    }

    #[test]
    fn owner_without_progress_stalls() {
        let events = [
            event(5, Kind::Assigned, "a", -1),
            event(100, Kind::Revoked, "a", -1),
            event(500, Kind::Assigned, "b", -1),
            event(510, Kind::Start, "b", 0),
            event(520, Kind::Done, "b", 0),
            event(900, Kind::Revoked, "b", -1),
        ];
        let stall = longest_stall(&events, &[one_record_batch(0, 0)]);
        assert_eq!(
            (stall.length, stall.member.as_str(), stall.pending),
            (Duration::from_nanos(95), "a", 1)
        );
    }

    #[test]
    fn idle_owner_does_not_stall() {
        let events = [
            event(5, Kind::Assigned, "a", -1),
            event(910, Kind::Start, "a", 0),
            event(920, Kind::Done, "a", 0),
            event(2_000, Kind::Revoked, "a", -1),
        ];
        let stall = longest_stall(&events, &[one_record_batch(900, 0)]);
        assert_eq!(stall.length, Duration::from_nanos(10));
    }
}
