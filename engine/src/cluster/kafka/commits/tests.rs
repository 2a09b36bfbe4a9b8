//! Plans that are too large for one request, sent to the mock broker.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use keyway_core::{
    CommitAnswer, CommitFinished, CommitPlan, CommitReason, Epoch, PartitionAnswer, PartitionPlan,
    PartitionSlot, PlanId, PlannedRider, Timestamp,
};
use keyway_offsets::{HoleMap, Limits, Offset, OffsetRange};
use keyway_rider::Rider;

use super::{CommitWork, Committer, ReadBack};
use crate::api::rider::RiderSettings;
use crate::base::clock::Clock;
use crate::base::replies::Replies;
use crate::cluster::commit_builder::CommitBuilder;
use crate::cluster::jobs::commits::CommitJob;
use crate::cluster::kafka::spawn;
use crate::cluster::metadata::encoder::{MapEncoding, MetadataEncoder};
use crate::cluster::metadata::runner::RiderRunner;
use crate::cluster::owned::OwnedPartitions;
use crate::kafka::tests::{Consumer, WAIT_TIMEOUT, broker};
use crate::kafka::{CommitOffset, TopicPartition};
use crate::status::health::NotReady;
use crate::testing::mock::{MockBroker, MockFault, MockRequest};

/// A topic that is never read, so that its partitions cost nothing.
const WIDE_TOPIC: &str = "wide";

/// Enough partitions for three requests: 250 of them take a million bytes, with 3,900 characters of metadata each.
const PARTITIONS: u32 = 600;

const CAUSAL_RIDER_BYTES: usize = 2_900;

/// A commit thread whose consumer has joined its group.
struct Fixture {
    broker: MockBroker,
    member: Consumer,
    owned: Arc<OwnedPartitions>,
    jobs: Sender<CommitWork<CommitJob>>,
    results: Receiver<CommitFinished>,
    /// The number of commit plans sent so far.
    plans_sent: Cell<i64>,
}

impl Fixture {
    fn new() -> Self {
        let broker = broker(1);
        broker
            .create_topic(WIDE_TOPIC, PARTITIONS as i32)
            .expect("a topic");
        let member = Consumer::reading(&broker);
        let owned = Arc::new(OwnedPartitions::default());
        for slot in 0..PARTITIONS {
            owned.add(PartitionSlot(slot), Epoch::NONE, Rider::None, None);
        }
        let (sender, results) = crossbeam_channel::unbounded();
        let committer = Committer {
            group: member.group.clone(),
            timeout: Duration::from_secs(3),
            commit_builder: CommitBuilder {
                owned: Arc::clone(&owned),
                observer: None,
                encoder: MetadataEncoder::new(RiderSettings::default(), RiderRunner::inline()),
            },
            clock: Clock::new(),
            read_back: ReadBack::new(Replies::new(|_| true)),
            replies: Replies::new(move |work| match work {
                CommitWork::Plan(finished) => sender.send(finished).is_ok(),
                CommitWork::KeepAlive(_) => true,
            }),
        };
        let run = move |jobs: &Receiver<_>| committer.run(jobs);
        let jobs = spawn::start("keyway-commit", Replies::new(|_| true), run);
        Self {
            broker,
            member,
            owned,
            jobs: jobs.expect("a thread"),
            results,
            plans_sent: Cell::new(0),
        }
    }

    /// Commits a hole map spanning this many offsets for each partition, and waits for the results.
    fn commit(&self, span: i64, shard: Option<&[u8]>) -> Vec<PartitionAnswer> {
        let at = |offset| Offset::new(offset).expect("an offset");
        // Use a new base offset each time. A repeated commit would already be on the broker, and would count as stored.
        let base = self.plans_sent.replace(self.plans_sent.get() + 1);
        // The holes are the first offset and a pseudo-random half of the others, so that the map does not compress
        // well.
        let mut seed = 1_u64;
        let mut coin = || {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            seed >> 63 == 1
        };
        let holes = (0..span).filter(|hole| *hole == 0 || coin());
        let holes = holes.map(|hole| at(base + hole));
        let holes = holes.map(OffsetRange::single);
        let map = HoleMap::new(at(base), base + span, holes).expect("a map");
        let slots = (0..PARTITIONS).map(PartitionSlot);
        let plan = CommitPlan {
            id: PlanId(1),
            reason: CommitReason::Periodic,
            limits: Limits::default(),
            format: keyway_rider::MapFormat::Java,
            partitions: slots
                .map(|slot| PartitionPlan {
                    slot,
                    epoch: Epoch::NONE,
                    progress: map.clone().into(),
                    leader_epoch: None,
                    rider: PlannedRider::Nothing,
                    shard: shard.map(<[u8]>::to_vec),
                    ledger: None,
                    rider_only: false,
                })
                .collect(),
        };
        let names = (0..PARTITIONS).map(|slot| TopicPartition::new(WIDE_TOPIC, slot as i32));
        let names = names.collect();
        self.jobs
            .send(CommitWork::Plan(CommitJob {
                plan,
                names,
                encoding: MapEncoding::default(),
            }))
            .expect("the thread is running");
        let finished = self.results.recv_timeout(WAIT_TIMEOUT);
        finished.expect("a response").partitions
    }

    /// Commits a plan without causal delivery. Returns the results, run-length encoded.
    fn results(&self) -> Vec<(CommitAnswer, usize)> {
        let mut rows: Vec<(CommitAnswer, usize)> = Vec::new();
        for part in self.commit(22_000, None) {
            assert!(part.chars > 3_000, "{part:?}");
            match rows.last_mut() {
                Some((result, count)) if *result == part.answer => *count += 1,
                _ => rows.push((part.answer, 1)),
            }
        }
        rows
    }

    fn fail_commits(&self, faults: &[MockFault]) {
        self.broker.fail_requests(MockRequest::OffsetCommit, faults);
    }

    /// Returns the error that users see for the first partition.
    fn commit_error(&self) -> String {
        let due = std::iter::once((PartitionSlot(0), Timestamp::ZERO));
        let now = Timestamp::ZERO.after(WAIT_TIMEOUT);
        let name = |_| TopicPartition::new(WIDE_TOPIC, 0);
        match self.owned.overdue(due, name, now) {
            Some(NotReady::CommitOverdue { error, .. }) => {
                error.map(|error| error.to_string()).unwrap_or_default()
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn large_plan_is_split_into_requests() {
    let fixture = Fixture::new();
    let all = PARTITIONS as usize;
    assert_eq!(fixture.results(), [(CommitAnswer::Stored, all)]);

    fixture.fail_commits(&[MockFault::None, MockFault::RebalanceInProgress]);
    let results = fixture.results();
    let [(CommitAnswer::Stored, first), (CommitAnswer::Repeat, rest)] = results[..] else {
        panic!("{results:?}");
    };
    assert!(first > 200 && first + rest == all, "{results:?}");

    // The second request times out and may still be stored; the third request is never sent.
    fixture.fail_commits(&[MockFault::None]);
    fixture.fail_commits(&[MockFault::Disconnect; 100]);
    let results = fixture.results();
    fixture.broker.clear_faults(MockRequest::OffsetCommit);
    let [
        (CommitAnswer::Stored, stored),
        (CommitAnswer::Unknown, unknown),
        (CommitAnswer::Repeat, not_sent),
    ] = results[..]
    else {
        panic!("{results:?}");
    };
    assert_eq!((stored, unknown, not_sent), (first, first, all - 2 * first));
}

/// A request rejected for its size must be split, or nothing of the first commit would be stored. Unrelated rejections
/// must not lower the limit, or the third commit would be sent in requests of three partitions.
#[test]
fn size_rejection_lowers_request_limit() {
    let fixture = Fixture::new();
    let text = "x".repeat(3_900);
    let offset = CommitOffset {
        tp: TopicPartition::new(WIDE_TOPIC, 0),
        offset: 0,
        leader_epoch: None,
        metadata: &text,
    };
    let offsets = vec![offset; PARTITIONS as usize];
    let count_fitting = || fixture.member.group.count_fitting(&offsets);
    let (before, all) = (count_fitting(), PARTITIONS as usize);
    fixture.fail_commits(&[MockFault::Unknown]);
    assert_eq!(fixture.results(), [(CommitAnswer::Stored, all)]);
    let learned = count_fitting();
    assert!(
        learned <= before / 2 + 1,
        "{learned} offsets fit per request, {before} before the rejection"
    );

    fixture.fail_commits(&[MockFault::Unknown; 100]);
    assert_eq!(fixture.results(), [(CommitAnswer::Repeat, all)]);
    fixture.broker.clear_faults(MockRequest::OffsetCommit);
    assert_eq!(count_fitting(), learned);
    assert!(
        fixture.commit_error().contains("UNKNOWN"),
        "{}",
        fixture.commit_error()
    );
    assert_eq!(fixture.results(), [(CommitAnswer::Stored, all)]);
}

/// If a causal commit were split into several requests, an effect could be stored without its cause.
#[test]
fn causal_plan_drops_maps_instead_of_splitting() {
    let fixture = Fixture::new();
    let shard = [7; CAUSAL_RIDER_BYTES];
    let count = |results: &[PartitionAnswer], result, stripped| {
        let matches = |part: &&PartitionAnswer| (part.answer, part.stripped) == (result, stripped);
        results.iter().filter(matches).count()
    };
    let all = PARTITIONS as usize;
    let results = fixture.commit(1, Some(&shard));
    assert_eq!(count(&results, CommitAnswer::Stored, false), all);

    fixture.fail_commits(&[MockFault::Unknown]);
    let results = fixture.commit(1, Some(&shard));
    assert_eq!(count(&results, CommitAnswer::Stored, true), all);

    fixture.fail_commits(&[MockFault::Unknown; 2]);
    let results = fixture.commit(1, Some(&shard));
    assert_eq!(count(&results, CommitAnswer::Repeat, true), all);
    let commit_error = fixture.commit_error();
    let expected = ["600 partitions", "max.message.bytes", "__consumer_offsets"];
    assert!(
        expected.iter().all(|text| commit_error.contains(text)),
        "{commit_error}"
    );
}

#[test]
fn causal_retry_reports_a_rebalance_as_such() {
    let fixture = Fixture::new();
    fixture.fail_commits(&[MockFault::Unknown, MockFault::RebalanceInProgress]);
    let results = fixture.commit(1, Some(&[7; CAUSAL_RIDER_BYTES]));
    assert_eq!(
        (results[0].answer, results[0].stripped),
        (CommitAnswer::Repeat, true)
    );
    let error = fixture.commit_error();
    assert!(error.to_lowercase().contains("rebalance"), "{error}");
    assert!(!error.contains("max.message.bytes"), "{error}");
}
