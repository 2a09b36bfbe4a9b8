//! Tests the gate's frontier: causal state lost from commits, rebuilding it, and size limits.

use keyway_causal::{
    CarriesCauses, CausalConfig, CausalGate, CausalStop, Causes, GroupPartition, HeaderValue,
    Reading, Shard, StampError,
};
use keyway_core::{Admission, Gate, PartitionSlot, Restored};
use keyway_rider::Rider;

use crate::common::{at, causes, channel, offset, topic};

const SLOT: PartitionSlot = PartitionSlot(0);

/// A record with the given encoded causes header.
struct StampedRecord(Vec<u8>);

impl CarriesCauses for StampedRecord {
    fn causes(&self) -> HeaderValue<'_> {
        Ok(Some(&self.0))
    }
}

fn stamped_record(entries: &[(u8, u32, i64)]) -> StampedRecord {
    StampedRecord(causes(entries).encode())
}

/// Creates the gate of a member that owns partition 0 of topic 1, the only topic that its group consumes. The group's
/// commits are already loaded.
fn gate(config: CausalConfig, committed: &[GroupPartition]) -> CausalGate {
    let mut gate = CausalGate::new(config);
    gate.add_topic("one", topic(1), 2);
    gate.bind(SLOT, channel(1, 0));
    gate.read_commits(committed);
    gate
}

fn assign_partition(gate: &mut CausalGate, committed: Option<i64>, rider: Rider) {
    let restored = Restored {
        committed: committed.map(offset),
        start: offset(committed.unwrap_or(0)),
        progress: None,
        leader_epoch: None,
        rider,
    };
    Gate::<StampedRecord>::begun(gate, SLOT, restored.start, &restored);
}

fn committed(partition: u32, at: i64, rider: Rider) -> GroupPartition {
    GroupPartition {
        topic: "one".to_owned(),
        partition,
        committed: offset(at),
        rider,
    }
}

fn shard(learned: Causes, is_lossy: bool) -> Rider {
    let shard = Shard {
        topic: topic(1),
        baseline: offset(0),
        highest_complete: None,
        learned,
        is_lossy,
    };
    Rider::Present(shard.encode())
}

fn next_committed_shard(gate: &mut CausalGate) -> Shard {
    let rider = Gate::<StampedRecord>::rider(gate, SLOT).expect("the commit has a rider");
    Shard::decode(&rider).expect("the rider decodes as a `Shard`")
}

/// Returns the causes in the header of the next outgoing record.
fn outgoing_causes(gate: &mut CausalGate) -> Causes {
    Causes::decode(&gate.stamp().expect("sending is not blocked")).expect("readable")
}

#[test]
fn no_stamp_before_group_is_read() {
    let mut gate = CausalGate::default();
    assert_eq!(gate.stamp(), Err(StampError::NotRead));
}

#[test]
fn missing_shard_marks_next_shards_lossy() {
    let mut gate = gate(CausalConfig::default(), &[committed(1, 5, Rider::None)]);
    assign_partition(&mut gate, None, Rider::None);
    let lost = StampError::FrontierLost {
        topic: "one".to_owned(),
        channel: channel(1, 1),
    };
    let text = lost.to_string();
    for words in ["one-1", "`stamp_outputs`", "`rebuild_lost_frontier`"] {
        assert!(text.contains(words), "{text}");
    }
    assert_eq!(gate.stamp(), Err(lost));
    assert!(next_committed_shard(&mut gate).is_lossy);
    // Incoming records still wait for their causes, even though a rider was lost.
    let held = gate.admit(
        SLOT,
        offset(1),
        &mut stamped_record(&[(1, 0, 0)]),
        &|_, _| false,
    );
    assert_eq!(held, Admission::Held);
}

/// The next owner finds a whole shard, and does not rebuild. Offset 9 is known only from a header. It is not lowered
/// to 4, where there may be no record.
#[test]
fn rebuilt_offset_of_own_partition_is_committed() {
    for rider in [Rider::None, shard(Causes::default(), true)] {
        for rebuilt in [3, 4, 9] {
            let mut gate = gate(CausalConfig::default(), &[committed(0, 5, rider.clone())]);
            gate.rebuilt(&causes(&[(1, 0, rebuilt)]));
            assign_partition(&mut gate, Some(5), rider.clone());
            let shard = next_committed_shard(&mut gate);
            assert_eq!(shard.highest_complete, Some(at(rebuilt)));
        }
    }
}

#[test]
fn rebuild_clears_the_loss() {
    let mut gate = gate(CausalConfig::default(), &[committed(0, 5, Rider::None)]);
    gate.rebuilt(&causes(&[(1, 0, 4), (9, 0, 33)]));
    assign_partition(&mut gate, Some(5), Rider::None);
    let stamp = outgoing_causes(&mut gate);
    assert_eq!(stamp.get(channel(9, 0)), Some(at(33)));
    assert_eq!(stamp.get(channel(1, 0)), Some(at(4)));
    let shard = next_committed_shard(&mut gate);
    assert!(!shard.is_lossy);
    assert_eq!(
        shard.learned.get(channel(9, 0)),
        Some(at(33)),
        "the rebuilt frontier entry is persisted"
    );
    // When the group's commits are read again, the other members' commits still have no causal state.
    gate.read_commits(&[committed(1, 5, Rider::None)]);
    assert!(gate.stamp().is_err());
}

#[test]
fn foreign_lossy_shard_blocks_stamps() {
    let mut gate = gate(
        CausalConfig::default(),
        &[committed(1, 5, shard(Causes::default(), true))],
    );
    assert!(gate.stamp().is_err());
    gate.read_commits(&[committed(1, 5, shard(Causes::default(), false))]);
    assert!(gate.stamp().is_ok());
}

#[test]
fn shard_omits_positions_stored_elsewhere() {
    let foreign_shard = shard(causes(&[(9, 0, 33)]), false);
    let mut gate = gate(CausalConfig::default(), &[committed(1, 5, foreign_shard)]);
    assign_partition(&mut gate, None, Rider::None);
    gate.admit(
        SLOT,
        offset(0),
        &mut stamped_record(&[(9, 0, 30), (9, 1, 7)]),
        &|_, _| false,
    );
    let learned = next_committed_shard(&mut gate).learned;
    assert_eq!(learned, causes(&[(9, 1, 7)]));
    gate.admit(
        SLOT,
        offset(1),
        &mut stamped_record(&[(9, 0, 34)]),
        &|_, _| false,
    );
    let learned = next_committed_shard(&mut gate).learned;
    assert_eq!(learned, causes(&[(9, 0, 34), (9, 1, 7)]));
}

#[test]
fn shard_is_inherited_whole() {
    let inherited = shard(causes(&[(9, 0, 33)]), false);
    let mut gate = gate(
        CausalConfig::default(),
        &[committed(0, 5, inherited.clone())],
    );
    assign_partition(&mut gate, Some(5), inherited);
    assert!(
        !Gate::<StampedRecord>::owes_rider(&gate, SLOT),
        "the inherited rider is already committed"
    );
    gate.admit(
        SLOT,
        offset(5),
        &mut stamped_record(&[(9, 0, 2)]),
        &|_, _| false,
    );
    assert_eq!(
        next_committed_shard(&mut gate).learned,
        causes(&[(9, 0, 33)])
    );
}

#[test]
fn shard_stays_dirty_until_acked() {
    let mut gate = gate(CausalConfig::default(), &[]);
    assign_partition(&mut gate, None, Rider::None);
    let owes = |gate: &CausalGate| Gate::<StampedRecord>::owes_rider(gate, SLOT);
    assert!(owes(&gate), "the first commit needs a rider too");
    let respond = |gate: &mut CausalGate, is_stored| {
        next_committed_shard(gate);
        Gate::<StampedRecord>::rider_answered(gate, SLOT, is_stored);
    };
    respond(&mut gate, true);
    assert!(!owes(&gate));
    gate.admit(
        SLOT,
        offset(0),
        &mut stamped_record(&[(9, 0, 3)]),
        &|_, _| false,
    );
    assert!(owes(&gate));
    respond(&mut gate, false);
    assert!(owes(&gate));
    respond(&mut gate, true);
    assert!(!owes(&gate));
}

#[test]
fn oversized_shard_is_flagged_as_lost() {
    let mut gate = gate(CausalConfig::default(), &[]);
    assign_partition(&mut gate, None, Rider::None);
    let many: Vec<_> = (0..200).map(|n| (9, n, i64::from(n) << 40)).collect();
    gate.admit(SLOT, offset(0), &mut stamped_record(&many), &|_, _| false);
    assert!(Gate::<StampedRecord>::riders_fit(&mut gate, 3_069) && gate.may_stamp().is_ok());
    assert!(Gate::<StampedRecord>::riders_fit(&mut gate, 100));
    // The loss outlasts a reload of the commits, which may not show it yet.
    gate.read_commits(&[]);
    let stored = Shard::decode(&Gate::<StampedRecord>::rider(&mut gate, SLOT).unwrap()).unwrap();
    assert!(stored.is_lossy && stored.learned.is_empty() && gate.take_stop().is_none());
    assert!(matches!(
        gate.may_stamp(),
        Err(StampError::FrontierLost { .. })
    ));

    assert!(!Gate::<StampedRecord>::riders_fit(&mut gate, 10));
    assert!(matches!(
        gate.take_stop(),
        Some(CausalStop::ShardTooLarge { budget: 10, .. })
    ));
}

#[test]
fn default_shard_holds_120_topics_of_one_partition() {
    for (topics, fits) in [(120, true), (150, false)] {
        let mut gate = gate(CausalConfig::default(), &[]);
        assign_partition(&mut gate, None, Rider::None);
        let entries: Vec<_> = (2..2 + topics)
            .map(|topic| (topic, 0, 1_000_000_000))
            .collect();
        gate.admit(SLOT, offset(0), &mut stamped_record(&entries), &|_, _| {
            false
        });
        assert!(Gate::<StampedRecord>::riders_fit(&mut gate, 3_069));
        assert_eq!(gate.may_stamp().is_ok(), fits, "{topics}");
    }
}

#[test]
fn forgotten_topic_is_dropped_unless_consumed() {
    let mut gate = CausalGate::new(CausalConfig::default());
    gate.forget_topic(topic(9));
    gate.forget_topic(topic(1));
    gate.add_topic("one", topic(1), 2);
    gate.bind(SLOT, channel(1, 0));
    let stored = shard(causes(&[(8, 0, 1), (9, 0, 1)]), false);
    gate.read_commits(&[committed(0, 5, stored.clone())]);
    assign_partition(&mut gate, Some(5), stored);
    assert!(Gate::<StampedRecord>::owes_rider(&gate, SLOT));
    gate.admit(
        SLOT,
        offset(5),
        &mut stamped_record(&[(1, 1, 3), (9, 0, 7)]),
        &|_, _| false,
    );
    let rider = Gate::<StampedRecord>::rider(&mut gate, SLOT).unwrap();
    assert_eq!(Shard::decode(&rider).unwrap().learned, causes(&[(8, 0, 1)]));
    let stamp = Causes::decode(&gate.stamp().unwrap()).unwrap();
    assert_eq!(
        (stamp.get(channel(9, 0)), stamp.get(channel(1, 1))),
        (None, Some(at(3)))
    );
}

#[test]
fn headers_and_stamps_have_size_limit() {
    let small = || CausalConfig {
        causes_budget: 60,
        ..CausalConfig::default()
    };
    let mut many = stamped_record(&[(9, 0, 1), (9, 1, 1), (9, 2, 1), (9, 3, 1), (9, 4, 1)]);
    let mut gate = self::gate(small(), &[]);
    assign_partition(&mut gate, None, Rider::None);
    assert_eq!(
        gate.admit(SLOT, offset(0), &mut many, &|_, _| false),
        Admission::Held
    );
    assert!(matches!(
        gate.take_stop(),
        Some(CausalStop::HeaderTooLarge { .. })
    ));
    let mut gate = self::gate(small(), &[]);
    assign_partition(&mut gate, None, Rider::None);
    for n in 2..5 {
        gate.admit(
            SLOT,
            offset(i64::from(n)),
            &mut stamped_record(&[(n, 0, 1)]),
            &|_, _| false,
        );
    }
    assert!(matches!(
        gate.take_stop(),
        Some(CausalStop::FrontierTooLarge { budget: 60, .. })
    ));
}

#[test]
fn decreased_commit_is_refetched() {
    let mut gate = gate(CausalConfig::default(), &[]);
    assign_partition(&mut gate, None, Rider::None);
    let other = channel(1, 1);
    gate.foreign_committed(other, Some(offset(9)), Reading::First);
    gate.foreign_committed(other, Some(offset(4)), Reading::First);
    assert_eq!(gate.take_stop(), None, "the response may be stale");
    assert_eq!(gate.suspects().collect::<Vec<_>>(), [other]);
    gate.foreign_committed(other, Some(offset(10)), Reading::Again);
    assert_eq!(gate.suspects().count(), 0);
    gate.foreign_committed(other, None, Reading::First);
    gate.foreign_committed(other, None, Reading::Again);
    assert_eq!(
        gate.take_stop(),
        Some(CausalStop::CommittedWentDown {
            topic: "one".to_owned(),
            channel: other,
            from: 10,
            to: -1,
        })
    );
}

#[test]
fn recreated_topic_is_rejected() {
    let mut gate = gate(CausalConfig::default(), &[]);
    gate.add_topic("one", topic(7), 2);
    assert!(matches!(
        gate.take_stop(),
        Some(CausalStop::TopicReplaced { .. })
    ));
    let of_old = Shard {
        topic: topic(7),
        baseline: offset(0),
        highest_complete: None,
        learned: Causes::default(),
        is_lossy: false,
    };
    let rider = Rider::Present(of_old.encode());
    let mut gate = self::gate(CausalConfig::default(), &[committed(0, 5, rider)]);
    assert!(matches!(
        gate.take_stop(),
        Some(CausalStop::TopicReplaced { .. })
    ));
}

#[test]
fn unsubscribed_topic_shard_is_kept() {
    let of_other = Shard {
        topic: topic(5),
        baseline: offset(0),
        highest_complete: Some(at(70)),
        learned: causes(&[(9, 0, 33)]),
        is_lossy: false,
    };
    let unsubscribed = GroupPartition {
        topic: "five".to_owned(),
        partition: 3,
        committed: offset(71),
        rider: Rider::Present(of_other.encode()),
    };
    let mut gate = gate(CausalConfig::default(), &[unsubscribed]);
    assign_partition(&mut gate, None, Rider::None);
    let stamp = outgoing_causes(&mut gate);
    assert_eq!(stamp.get(channel(5, 3)), Some(at(70)));
    assert_eq!(stamp.get(channel(9, 0)), Some(at(33)));
    // The unsubscribed topic's commits will expire, so an owned partition's commit takes over their frontier entries.
    let kept = next_committed_shard(&mut gate).learned;
    assert_eq!(kept, causes(&[(5, 3, 70), (9, 0, 33)]));
}

#[test]
fn deleted_topic_releases_waiters() {
    let mut gate = gate(CausalConfig::default(), &[]);
    gate.add_topic("two", topic(2), 1);
    assign_partition(&mut gate, None, Rider::None);
    let held = gate.admit(
        SLOT,
        offset(0),
        &mut stamped_record(&[(2, 0, 8)]),
        &|_, _| false,
    );
    assert_eq!(held, Admission::Held);
    gate.topic_deleted(topic(2));
    let freed = Gate::<StampedRecord>::next_freed(&mut gate);
    assert_eq!(freed, Some((SLOT, offset(0))));
    assert_eq!(outgoing_causes(&mut gate).get(channel(2, 0)), None);
}
