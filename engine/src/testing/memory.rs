//! An in-memory cluster for tests, which responds immediately.
//!
//! It sends a member the same responses as Kafka would, except for these differences, which make tests possible or
//! shorter:
//!
//! | here | on Kafka |
//! |---|---|
//! | one partition is revoked or lost, and the others stay | an eager protocol revokes everything, and a member that was evicted from its group loses everything |
//! | `StartAt` applies to each assignment without a commit | a topic that appears while the group runs is read from its beginning, and so is a log of the last ten minutes in a group that has read before |
//! | every topic exists, and takes records of any size and for any partition, unless the test rejects outputs or dead letters | a broker rejects oversized records and unknown partitions |
//! | metadata of any length is stored beside an offset, so [`Builder::metadata_limit`](crate::Builder::metadata_limit) is never corrected | the broker's `offset.metadata.max.bytes` decides |
//! | outputs are kept for the test, and become records only in a [`TestCluster`](crate::testing::TestCluster) | outputs are records |
//! | a record without a timestamp has none | the producer or the broker gives it one |
//! | offsets have no gaps, and nothing is ever deleted or truncated | transactions and compaction leave gaps; retention and elections take records away |
//! | a commit is stored or rejected before a crash, never in doubt | one that is in flight at a crash may be either |
//! | a rider's supplier runs on the test's thread, for as long as it likes | `supplier_timeout` bounds it |
//! | sessions and offsets never expire, so there is no lease and no keep-alive commit without [`Builder::lease`](crate::Builder::lease) | both do |
//! | partitions are read one after the other, by name | their records come in any order |

mod commits;
mod group;
mod interleave;
mod queries;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use keyway_causal::TopicId;
use keyway_core::{LaneIndex, Timestamp};
use keyway_offsets::Offset;

use self::commits::InFlightCommit;
use self::group::{Call, GroupState};
use self::interleave::OutputOrder;
use crate::api::context::Shared;
use crate::api::errors::stop::StopReason;
use crate::api::hooks::Preparers;
use crate::api::observer::Observer;
use crate::api::subscription::Subscription;
use crate::base::replies::Replies;
use crate::cluster::commit_builder::CommitBuilder;
use crate::cluster::jobs::barrier::Barrier;
use crate::cluster::jobs::catch_up::Read;
use crate::cluster::jobs::causal::CausalQuery;
use crate::cluster::jobs::commits::{CommitJob, KeepAliveJob, TransactionJob};
use crate::cluster::jobs::restore::{PRE_JOIN_ID, ResolvedStart, RestoreJob, RestoreResponse};
use crate::cluster::jobs::topics::TopicQuery;
use crate::cluster::jobs::writes::{Job, SendJob};
use crate::cluster::metadata::encoder::MetadataEncoder;
use crate::cluster::metadata::runner::RiderRunner;
use crate::cluster::owned::OwnedPartitions;
use crate::cluster::{Cluster, Response};
use crate::config::resolved::{OffsetResets, Settings, StartAt};
use crate::kafka::{
    ClientError, DeferredLeave, FetchStats, LeaveOutcome, Membership, NativeRecord, OutputEnds,
    SourceEvent, Start, TopicPartition,
};
use crate::testing::log::Log;

/// Returns the id of a topic in a [`TestEngine`](crate::testing::TestEngine), which is made from its name.
pub fn topic_id(topic: &str) -> TopicId {
    let mut bytes = [0xff; 16];
    for (index, byte) in topic.bytes().enumerate() {
        bytes[index % 16] ^= byte.rotate_left((index / 16) as u32);
    }
    TopicId::new(bytes).unwrap_or_else(|| TopicId::new([0xff; 16]).expect("not zero"))
}

/// The fetch state of an assigned partition.
#[derive(Debug)]
struct Reader {
    position: Offset,
    is_paused: bool,
    /// The log end offset last reported as an EOF event; cleared by a seek or a resume.
    reported_eof: Option<Offset>,
}

impl Reader {
    const NEW: Self = Self {
        position: Offset::ZERO,
        is_paused: false,
        reported_eof: None,
    };

    fn seek_to(&mut self, offset: i64) {
        self.position = Offset::new(offset).unwrap_or(Offset::ZERO);
        self.reported_eof = None;
    }
}

/// A cluster with one member. The test owns the log, and lends it for each loop iteration.
pub(crate) struct MemoryCluster {
    pub(crate) log: Log,
    responses: Replies<Response>,
    /// Rebalances that the test requests, and partition EOF events.
    pub(super) events: VecDeque<SourceEvent>,
    pub(super) group: GroupState,
    /// While this is `Some`, requests for start offsets wait in it.
    pub(super) held_restores: Option<Vec<RestoreJob>>,
    readers: BTreeMap<TopicPartition, Reader>,
    /// The end offsets written by the current transaction.
    ends: OutputEnds,
    output_order: OutputOrder,
    /// The lanes with a rejected output of which the core may not know yet. Their later outputs must not overtake it.
    rejected_lanes: BTreeSet<LaneIndex>,
    writes_to_other_cluster: bool,
    subscription: Arc<Subscription>,
    start: StartAt,
    resets: OffsetResets,
    max_window: u64,
    commit_builder: CommitBuilder,
    shared: Arc<Shared>,
    observer: Arc<dyn Observer>,
    /// True if a record or a response was delivered since the last call to `take_progress`.
    made_progress: bool,
    /// False while a test only assigns partitions: no record is delivered, and no commit reaches the broker.
    pub(crate) is_active: bool,
    /// Commits in flight, each with the time at which it was sent.
    in_flight_commits: Vec<(Timestamp, InFlightCommit)>,
    /// The barriers whose wait is not over.
    barriers: Vec<Barrier>,
    /// Omits all topics from responses, like a broker that has just started.
    pub(crate) omits_topics: bool,
}

impl MemoryCluster {
    pub(crate) fn new(
        settings: &Settings,
        shared: &Arc<Shared>,
        owned: &Arc<OwnedPartitions>,
        observer: &Arc<dyn Observer>,
        responses: Replies<Response>,
    ) -> Self {
        Self {
            log: Log::default(),
            responses,
            events: VecDeque::new(),
            group: GroupState::default(),
            held_restores: None,
            readers: BTreeMap::new(),
            ends: OutputEnds::new(),
            rejected_lanes: BTreeSet::new(),
            output_order: OutputOrder::of(settings),
            writes_to_other_cluster: settings.output_cluster.is_some(),
            subscription: Arc::clone(&settings.subscription),
            start: settings.start,
            resets: settings.resets,
            max_window: settings.limits.max_window,
            commit_builder: CommitBuilder {
                owned: Arc::clone(owned),
                observer: Some(Arc::clone(observer)),
                encoder: MetadataEncoder::new(settings.riders.clone(), RiderRunner::inline()),
            },
            shared: Arc::clone(shared),
            observer: Arc::clone(observer),
            made_progress: false,
            is_active: true,
            in_flight_commits: Vec::new(),
            barriers: Vec::new(),
            omits_topics: false,
        }
    }

    /// Assigns partitions. For those without a commit, the start offset is resolved against the current log.
    pub(crate) fn queue_assignment(&mut self, log: &mut Log, partitions: BTreeSet<TopicPartition>) {
        for name in &partitions {
            let first = match self.start {
                // Only an empty partition counts as new to the running group, and may start without a commit.
                _ if self.resets == OffsetResets::Never => log.end_offset(name),
                StartAt::Earliest => Offset::ZERO,
                StartAt::Latest => log.end_offset(name),
                StartAt::Timestamp(millis) => log.offset_at_time(name, millis),
            };
            // On a shared log, keep the start offset from the first assignment, as if it had been committed
            // immediately.
            if !log.is_shared || !log.initial_offsets.contains_key(name) {
                log.initial_offsets.insert(name.clone(), first);
            }
        }
        let partitions = partitions.into_iter().collect();
        self.events.push_back(SourceEvent::Assign(partitions));
    }

    pub(crate) fn queue_revoke(&mut self, partition: TopicPartition) {
        self.events.push_back(SourceEvent::Revoke(vec![partition]));
    }

    pub(crate) fn queue_partition_loss(&mut self, partition: TopicPartition) {
        self.respond_to_commits(Some(&partition));
        self.events.push_back(SourceEvent::Lost(vec![partition]));
    }

    /// Returns the partitions that the member has assigned in its client.
    pub(super) fn assignment(&self) -> Vec<TopicPartition> {
        self.readers.keys().cloned().collect()
    }

    /// Returns true while an assignment is waiting to be delivered to the member.
    pub(crate) fn is_assigning(&self) -> bool {
        let mut events = self.events.iter();
        events.any(|event| matches!(event, SourceEvent::Assign(_)))
    }

    /// Returns true if a record or a response was delivered since the last call.
    pub(crate) fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.made_progress)
    }

    fn reply(&mut self, response: Response) {
        self.made_progress = true;
        self.responses.send(response);
    }

    fn resolve_start(&self, partition: &TopicPartition) -> ResolvedStart {
        let first = self.log.initial_offsets.get(partition);
        let first = first.copied().unwrap_or(Offset::ZERO);
        let restored = self.log.restored(partition, first, self.max_window);
        let is_reset = restored.committed.is_none() && first > Offset::ZERO;
        ResolvedStart {
            forbidden_reset: (is_reset && self.resets == OffsetResets::Never).then(|| {
                StopReason::NoOffset {
                    partition: partition.clone(),
                    committed: None,
                }
            }),
            restored,
            topic_id: Some(self.log.records.id(&partition.topic)),
            epoch_bound: None,
            log_end: self.log_end(partition).and_then(Offset::new),
            map_discarded: false,
            log_truncated: false,
            skips_backlog: false,
            stored: self.log.stored_commit(partition),
        }
    }

    fn read_again(&self, read: &mut Read) {
        while read.wants_more() {
            let record = self
                .log
                .records
                .read(&read.partition, read.range.position().get());
            let Some(record) = record.filter(|record| read.offer(record)) else {
                break;
            };
            read.fetched_bytes += record.payload_bytes() as u64;
        }
    }

    fn poll_barriers(&mut self) {
        for mut barrier in std::mem::take(&mut self.barriers) {
            if barrier.poll(&mut self.log.records, self.shared.clock().now()) {
                self.reply(Response::Barrier(Box::new(barrier)));
            } else {
                self.barriers.push(barrier);
            }
        }
    }
}

impl Cluster for MemoryCluster {
    const LEAVE_RESERVE: Duration = Duration::ZERO;
    const HAS_SESSIONS: bool = false;

    /// Never blocks: no record can arrive until the test advances the clock or feeds records.
    fn poll(&mut self, max: usize, _timeout: Duration, into: &mut Vec<NativeRecord>) {
        if !self.is_active {
            return;
        }
        self.respond_to_commits(None);
        self.poll_barriers();
        if self.shared.clock().now() < self.log.fetches_from {
            return;
        }
        if self.group.is_rebalancing() {
            // A client fetches nothing until a rebalance is acknowledged, not even from the partitions that it keeps.
            return;
        }
        for (name, reader) in &mut self.readers {
            let delayed_until = self.log.delayed_topics.get(&*name.topic);
            if reader.is_paused || delayed_until > Some(&self.shared.clock().now()) {
                continue;
            }
            let end = self
                .log
                .faults
                .readable_end(name, self.log.end_offset(name));
            while into.len() < max && reader.position < end {
                let Some(record) = self.log.records.read(name, reader.position.get()) else {
                    break;
                };
                reader.position = Offset::new(record.offset() + 1).unwrap_or(end);
                into.push(record);
                self.made_progress = true;
            }
            if reader.position == end && reader.reported_eof != Some(end) {
                reader.reported_eof = Some(end);
                self.events.push_back(SourceEvent::EndOfPartition {
                    tp: name.clone(),
                    offset: end.get(),
                });
            }
        }
    }

    fn next_event(&mut self) -> Option<SourceEvent> {
        if !self.group.may_deliver(self.events.front()?) {
            return None;
        }
        let event = self.events.pop_front()?;
        self.group.on_delivered(&event);
        self.log.generation += i32::from(matches!(event, SourceEvent::Assign(_)));
        self.made_progress = true;
        Some(event)
    }

    fn subscribe(&mut self, _topics: &BTreeSet<Arc<str>>) -> Result<(), ClientError> {
        self.log.faults.rebalance_requests += 1;
        Ok(())
    }

    fn rejoin(&mut self) -> Result<(), ClientError> {
        self.log.faults.rebalance_requests += 1;
        self.events
            .push_back(SourceEvent::Revoke(self.assignment()));
        self.events
            .push_back(SourceEvent::Assign(self.assignment()));
        Ok(())
    }

    fn replace_consumer(&mut self) -> Result<(), ClientError> {
        self.rejoin()
    }

    fn member(&self) -> Option<Membership> {
        Some(Membership {
            id: self.log.member_ids().next()?,
            generation: self.log.generation,
        })
    }

    fn cluster_id(&self) -> Option<String> {
        None
    }

    fn is_eager(&self) -> bool {
        self.group.is_eager
    }

    fn assign(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        self.group.on_call(Call::Assign);
        if self.group.is_eager {
            self.readers
                .retain(|name, _| starts.iter().any(|start| start.tp == *name));
        }
        for start in starts {
            let reader = self.readers.entry(start.tp.clone()).or_insert(Reader::NEW);
            reader.seek_to(start.offset);
        }
        Ok(())
    }

    fn unassign(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.group.on_call(Call::Unassign);
        self.readers.retain(|name, _| !partitions.contains(name));
        Ok(())
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        for name in partitions {
            if let Some(reader) = self.readers.get_mut(name) {
                reader.is_paused = true;
            }
        }
        Ok(())
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        for name in partitions {
            if let Some(reader) = self.readers.get_mut(name) {
                reader.is_paused = false;
                reader.reported_eof = None;
            }
        }
        Ok(())
    }

    fn seek(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        for start in starts {
            if let Some(reader) = self.readers.get_mut(&start.tp) {
                reader.seek_to(start.offset);
            }
        }
        Ok(())
    }

    fn rewind(&mut self, partition: &TopicPartition, offset: i64) {
        // Drop EOF events that come after the rewound records.
        self.events.retain(
            |event| !matches!(event, SourceEvent::EndOfPartition { tp, .. } if tp == partition),
        );
        if let Some(reader) = self.readers.get_mut(partition) {
            // Never rewind forward, past records that were not delivered.
            reader.seek_to(offset.min(reader.position.get()));
        }
    }

    fn refetch(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        for name in partitions {
            if let Some(reader) = self.readers.get_mut(name) {
                reader.reported_eof = None;
            }
        }
        Ok(())
    }

    fn take_truncation(&mut self, _partition: &TopicPartition) -> Option<i64> {
        None
    }

    fn log_end(&self, partition: &TopicPartition) -> Option<i64> {
        Some(
            self.log
                .faults
                .fetched_end(partition, self.log.end_offset(partition))
                .get(),
        )
    }

    fn log_start(&self, _partition: &TopicPartition) -> Option<i64> {
        Some(0)
    }

    fn is_caught_up(&self, partition: &TopicPartition) -> bool {
        let reader = self.readers.get(partition).filter(|it| !it.is_paused);
        let end = self
            .log
            .faults
            .readable_end(partition, self.log.end_offset(partition));
        reader.is_some_and(|reader| reader.position >= end)
    }

    fn fetched_bytes(&self) -> u64 {
        0
    }

    fn fetch_stats(&self) -> FetchStats {
        let mut stats = FetchStats::default();
        stats.responses.throttle_time = self.log.faults.throttle_time;
        stats
    }

    fn restore(&mut self, job: RestoreJob) {
        if let Some(held) = &mut self.held_restores {
            return held.push(job);
        }
        let (id, restored) = match job {
            RestoreJob::PreJoin(_) => (PRE_JOIN_ID, Vec::new()),
            RestoreJob::ResolveStarts(job) => {
                let partitions = job.partitions.iter();
                let found = partitions.map(|(slot, name)| (*slot, Ok(self.resolve_start(name))));
                (job.id, found.collect())
            }
        };
        self.reply(Response::Restored(RestoreResponse {
            id,
            restored,
            failure: None,
        }));
    }

    fn topic_query(&mut self, query: TopicQuery) {
        self.respond_to_topic_query(query);
    }

    fn causal_query(&mut self, query: CausalQuery) {
        self.respond_to_causal_query(query);
    }

    fn catch_up(&mut self, mut read: Box<Read>) {
        self.read_again(&mut read);
        self.reply(Response::CatchUp(read));
    }

    fn await_barrier(&mut self, barrier: Box<Barrier>) {
        self.barriers.push(*barrier);
        self.poll_barriers();
    }

    fn commit(&mut self, job: CommitJob) {
        self.send_commit(InFlightCommit::Offsets(job));
    }

    fn transact(&mut self, job: TransactionJob) {
        self.send_commit(InFlightCommit::Transaction(job));
    }

    fn keep_alive(&mut self, job: KeepAliveJob) {
        self.send_commit(InFlightCommit::KeepAlive(job));
    }

    fn write(&mut self, jobs: Vec<Job>) {
        for job in jobs {
            let reply = match job {
                Job::Outputs(job) => self.send(job),
                Job::DeadLetter(job) => self.write_dead_letter(*job),
            };
            self.reply(Response::Written(reply));
        }
    }

    fn send_standalone(&mut self, job: SendJob) {
        self.write_standalone(job);
    }

    fn preparers(&self, _: Vec<TopicPartition>) -> Arc<dyn Preparers> {
        Arc::new(self.log.records.clone())
    }

    fn renew_token(&mut self) {}

    fn leave(self, _within: Duration) -> LeaveOutcome {
        LeaveOutcome::Left
    }

    fn leave_later(self, _leave: DeferredLeave) {}

    fn abandon(self) {}
}
