//! The causal gate: a record that waits for its causes blocks its lane, occupies no worker, and runs when released.

use crate::support::{Fixture, pinned};
use keyway_core::{Admission, Gate, IsComplete, PartitionSlot};
use keyway_offsets::Offset;

/// A causal gate that blocks the records at odd offsets.
struct OddGate;

impl Gate<u64> for OddGate {
    fn admit(
        &mut self,
        _: PartitionSlot,
        offset: Offset,
        _: &mut u64,
        _: IsComplete<'_>,
    ) -> Admission {
        if offset.get() % 2 == 1 {
            Admission::Held
        } else {
            Admission::Ready
        }
    }
}

fn fixture() -> Fixture<OddGate> {
    let mut fixture = Fixture::with_gate(pinned(2), OddGate, 1);
    fixture.assign(0, Some(0), None);
    fixture
}

#[test]
fn gated_record_blocks_only_its_lane() {
    let mut fixture = fixture();
    fixture.arrive(&[(1, "a"), (2, "a"), (4, "b")]);
    assert_eq!(fixture.running(), [4]);
    fixture.release(1);
    assert!(fixture.running().contains(&1));
}

#[test]
fn gated_record_also_waits_for_its_lane() {
    let mut fixture = fixture();
    fixture.arrive(&[(0, "a"), (1, "a")]);
    fixture.release(1);
    fixture.done(&[0]);
    assert_eq!(fixture.running(), [1]);
}

#[test]
fn lane_order_overrides_release_order() {
    let mut fixture = fixture();
    fixture.arrive(&[(1, "a"), (3, "a")]);
    fixture.release(3);
    assert!(fixture.running().is_empty());
    fixture.release(1);
    assert_eq!(fixture.running().first(), Some(&1));
    fixture.done(&[1]);
    assert_eq!(fixture.running(), [3]);
}

#[test]
fn releasing_ungated_record_is_a_no_op() {
    let mut fixture = fixture();
    fixture.arrive(&[(0, "a")]);
    fixture.release(0);
    fixture.release(9);
    assert_eq!(fixture.running(), [0]);
}

#[test]
fn revoke_drops_gated_records() {
    let mut fixture = fixture();
    fixture.arrive(&[(1, "a")]);
    fixture.with(|core, _| core.revoked(PartitionSlot(0)));
    fixture.release(1);
    assert!(fixture.running().is_empty());
    assert_eq!(fixture.core.load(), (0, 0));
}

/// If every buffered record waits for causes that are not fetched yet, waiting frees no capacity. If the buffers
/// counted as full then, fetching would resume only after a second.
#[test]
fn gated_records_do_not_stop_fetching() {
    let mut config = pinned(2);
    config.buffers.total_records = 10;
    let mut fixture = Fixture::with_gate(config, OddGate, 2);
    fixture.assign(0, Some(0), None);
    fixture.assign(1, Some(0), None);
    fixture.arrive(&[(0, "z"), (1, "a"), (3, "b"), (5, "c"), (7, "d"), (9, "e")]);
    assert!(
        fixture.core.is_full(),
        "the running record will free capacity"
    );
    fixture.done(&[0]);
    fixture.arrive_at(1, &[(11, "f")]);
    assert!(!fixture.core.is_full());
    fixture.release(1);
    assert!(fixture.core.is_full());
}

/// Three fifths of the 50-record buffer are divided equally between the two partitions. If the leading partition took
/// more, the causes that it waits for would not fit into the buffers.
#[test]
fn gated_partitions_share_buffers_equally() {
    let mut config = pinned(2);
    config.buffers.total_records = 50;
    let mut fixture = Fixture::with_gate(config, OddGate, 2);
    fixture.assign(0, Some(0), None);
    fixture.assign(1, Some(0), None);
    fixture.arrive(&[(1, "a")]);
    let ahead: Vec<(i64, &str)> = (1..30).map(|n| (2 * n + 1, "a")).collect();
    fixture.arrive(&ahead);
    assert_eq!(
        fixture.not_accepted,
        [(0, 31)],
        "the sixteenth record is not accepted"
    );
    assert_eq!(fixture.paused, [PartitionSlot(0)]);
    let other: Vec<(i64, &str)> = (0..15).map(|n| (2 * n + 1, "b")).collect();
    fixture.arrive_at(1, &other);
    assert_eq!(
        fixture.not_accepted.len(),
        1,
        "all of the other partition's records fit"
    );
}
