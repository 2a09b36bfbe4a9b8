//! Rebalance events that arrive before the previous one has its response. `docs/decisions/0036-one-owner.md` lists the
//! sequences that librdkafka can produce.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::kafka::SourceEvent::{self, Assign, Lost, Rejoined, Revoke};
use crate::testing::memory::MemoryCluster;
use crate::testing::{TestEngine, TestRecord};
use crate::{ClientConfig, CommitMode, Keyway, Output, Record, TopicPartition};

const PARTITIONS: [i32; 4] = [0, 1, 2, 3];
const SECOND: Duration = Duration::from_secs(1);

/// The duration of each handler call, which is within `revoke_wait`.
const CALL: Duration = Duration::from_secs(2);

pub(super) const MODES: [CommitMode; 2] = [
    CommitMode::Periodic(SECOND),
    CommitMode::Transactional(SECOND),
];

pub(super) fn tps<'p>(partitions: impl IntoIterator<Item = &'p i32>) -> Vec<TopicPartition> {
    let tp = |partition: &i32| TopicPartition::new("t", *partition);
    partitions.into_iter().map(tp).collect()
}

/// A member that gets exactly the events that the test sends, and copies each record to an output.
pub(super) struct Scripted(pub(super) TestEngine);

impl Scripted {
    pub(super) fn new(is_eager: bool, mode: CommitMode) -> Self {
        let builder = Keyway::builder(ClientConfig::new())
            .group("g")
            .topics(["t"])
            .start_at(crate::StartAt::Earliest)
            .commit_mode(mode)
            .lease(30 * SECOND)
            .async_handler(|record: Record| async move {
                tokio::time::sleep(CALL).await;
                Output::to("out").key(record.id().to_string())
            });
        let mut member = Self(TestEngine::new(builder).expect("a valid configuration"));
        member.cluster().group.is_eager = is_eager;
        member.cluster().group.overlaps_events = true;
        member.produce();
        member
    }

    pub(super) fn cluster(&mut self) -> &mut MemoryCluster {
        self.0.member.as_mut().expect("a running member").cluster()
    }

    /// Appends one record to each partition.
    pub(super) fn produce(&mut self) {
        for partition in PARTITIONS {
            self.0.log.append(TestRecord::new("t", partition).key("k"));
        }
        self.0.run();
    }

    pub(super) fn send(&mut self, event: SourceEvent) {
        self.cluster().events.push_back(event);
        self.0.run();
    }

    fn hold_restores(&mut self) {
        self.cluster().held_restores.get_or_insert_default();
    }

    fn release_restores(&mut self) {
        let held = self.cluster().held_restores.take().unwrap_or_default();
        let member = self.0.member.as_mut().expect("a running member");
        for job in held {
            member.with_log(&mut self.0.log, |member| member.cluster_mut().restore(job));
        }
        self.0.run();
    }

    /// Returns the partitions whose records the member runs and commits.
    pub(super) fn owned(&mut self) -> Vec<i32> {
        let status = self.0.status();
        let owned = status
            .partitions
            .iter()
            .map(|part| part.partition.partition);
        Vec::from_iter(BTreeSet::from_iter(owned))
    }

    pub(super) fn offset(&self, partition: i32) -> i64 {
        self.0
            .committed("t", partition)
            .map_or(0, |commit| commit.offset)
    }

    /// Asserts that the member comes to own, fetch and finish exactly these partitions.
    #[track_caller]
    pub(super) fn assert_settles_on(&mut self, partitions: &[i32]) {
        self.release_restores();
        self.0.advance(30 * SECOND);
        assert!(
            !self.cluster().group.is_rebalancing(),
            "an event has no response"
        );
        assert_eq!(self.owned(), partitions);
        assert_eq!(self.cluster().assignment(), tps(partitions));
        for tp in tps(partitions) {
            assert_eq!(
                self.offset(tp.partition),
                self.0.log.end_offset(&tp).get(),
                "{tp}"
            );
        }
    }
}

#[test]
fn eager_assign_replaces_the_previous_one() {
    for is_restoring in [true, false] {
        let mut member = Scripted::new(true, MODES[1]);
        if is_restoring {
            member.hold_restores();
        }
        member.send(Assign(tps(&[0, 1])));
        member.send(Assign(tps(&[1, 2])));
        member.assert_settles_on(&[1, 2]);
        assert_eq!((member.offset(0), member.0.outputs().len()), (0, 2));
    }
}

#[test]
fn cooperative_assigns_add_up() {
    let mut member = Scripted::new(false, MODES[0]);
    member.hold_restores();
    member.send(Assign(tps(&[0, 1])));
    member.send(Rejoined);
    member.send(Assign(tps(&[2])));
    member.assert_settles_on(&[0, 1, 2]);
    assert_eq!(member.0.attempts().len(), 3);
}

#[test]
fn partial_loss_keeps_a_pending_assignment() {
    let mut member = Scripted::new(false, MODES[0]);
    member.hold_restores();
    member.send(Assign(tps(&[0, 1])));
    member.send(Lost(tps(&[0])));
    member.assert_settles_on(&[1]);
}

#[test]
fn rejoin_ends_a_revoke_without_a_commit() {
    for (is_eager, rejoins) in [(true, true), (false, true), (true, false), (false, false)] {
        let mut member = Scripted::new(is_eager, MODES[1]);
        member.send(Assign(tps(&[0])));
        member.send(Revoke(tps(&[0])));
        if rejoins {
            member.send(Rejoined);
        }
        member.assert_settles_on(&[]);
        assert_eq!(member.offset(0), i64::from(!rejoins));
    }
}

/// The partitions that the group considers the member's, after the events so far.
#[derive(Default)]
struct Ownership {
    assigned: BTreeSet<i32>,
    revoking: BTreeSet<i32>,
}

impl Ownership {
    fn draw_event(&mut self, is_eager: bool, rng: &mut fastrand::Rng) -> SourceEvent {
        self.revoking.clear();
        let some = BTreeSet::from_iter(PARTITIONS.into_iter().filter(|_| rng.bool()));
        let kind = rng.u8(..5);
        let removed = match kind {
            _ if is_eager => self.assigned.clone(),
            0 | 1 => &self.assigned & &some,
            _ => BTreeSet::new(),
        };
        self.assigned = &self.assigned - &removed;
        match kind {
            0 => {
                self.revoking = removed;
                Revoke(tps(&self.revoking))
            }
            1 => Lost(tps(&removed)),
            2 => Rejoined,
            _ => {
                let added = &some - &self.assigned;
                self.assigned.extend(&added);
                Assign(tps(&added))
            }
        }
    }
}

#[test]
fn any_sequence_leaves_one_owner() {
    for seed in 0..150 {
        println!("seed {seed}");
        let mut rng = fastrand::Rng::with_seed(seed);
        let (is_eager, is_transactional) = (rng.bool(), rng.bool());
        let mut member = Scripted::new(is_eager, MODES[usize::from(is_transactional)]);
        let mut group = Ownership::default();
        for _ in 0..16 {
            let before = PARTITIONS.map(|partition| member.offset(partition));
            match rng.u8(..8) {
                0 => member.hold_restores(),
                1 => member.release_restores(),
                2 => member.produce(),
                3 => _ = member.0.advance(rng.u32(1..4) * SECOND),
                _ => member.send(group.draw_event(is_eager, &mut rng)),
            }
            let allowed = &group.assigned | &group.revoking;
            assert!(
                member
                    .owned()
                    .iter()
                    .all(|partition| allowed.contains(partition))
            );
            for (partition, before) in PARTITIONS.into_iter().zip(before) {
                let after = member.offset(partition);
                assert!(after == before || after > before && allowed.contains(&partition));
            }
        }
        // Each rebalance ends with an assignment.
        member.send(Assign(tps(group.assigned.iter().filter(|_| is_eager))));
        member.assert_settles_on(&Vec::from_iter(group.assigned));
        if is_transactional {
            let committed = PARTITIONS.map(|partition| member.offset(partition));
            assert_eq!(
                member.0.outputs().len() as i64,
                committed.iter().sum::<i64>()
            );
        }
    }
}
