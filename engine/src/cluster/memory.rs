//! The cluster of a test: a log in memory that answers at once.
//!
//! A member hears from it what it would hear from Kafka. The exceptions make tests possible or shorter:
//!
//! | here | on Kafka |
//! |---|---|
//! | one partition is revoked or lost, and the others stay | an eager protocol revokes everything, and a member that was thrown out of its group loses everything |
//! | `StartAt` applies to each assignment without a commit | a topic that appears while the group runs is read from its beginning, and so is a log of the last ten minutes in a group that has read before |
//! | every topic exists, and takes records of any size and for any partition, unless the test refuses outputs or dead letters | a broker refuses what is too large, and a partition that is not there |
//! | metadata of any length is stored beside an offset, so [`Builder::metadata_limit`](crate::Builder::metadata_limit) is believed | the broker's `offset.metadata.max.bytes` decides |
//! | outputs are kept for the test, and become records only in a [`TestCluster`](crate::testing::TestCluster) | outputs are records |
//! | a record without a timestamp has none | the producer or the broker gives it one |
//! | offsets have no gaps, and nothing is ever deleted or cut off | transactions and compaction leave gaps; retention and elections take records away |
//! | a commit is stored or refused before a crash, never in doubt | one that is on its way at a crash may be either |
//! | a rider's supplier runs on the test's thread, for as long as it likes | `supplier_timeout` bounds it |
//! | partitions are read one after the other, by name | their records come in any order |

mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use keyway_causal::{Channel, GroupPartition, TopicId};
use keyway_core::{CommitAnswer, CommitFinished, CommitPlan, PartitionAnswer};
use keyway_offsets::Offset;

use crate::causal::{CausalAnswer, Facts, Question};
use crate::cluster::Cluster;
use crate::context::Shared;
use crate::hooks::Preparers;
use crate::jobs::commits::{CommitJob, Composer, TransactionJob};
use crate::jobs::look::{FoundTopics, Identified, Look, Looked};
use crate::jobs::restore::{FIRST_LOOK, Found, RestoreAnswer, RestoreJob};
use crate::jobs::sends::SendJob;
use crate::jobs::writer::Job;
use crate::kafka::{
    self, ClientError, LeaveOutcome, Membership, NativeRecord, OutputEnds, SourceEvent, Start,
    TopicPartition,
};
use crate::member::{Inbound, InboxSender};
use crate::observer::Observer;
use crate::owned::Owned;
use crate::riders::{Guard, Texts};
use crate::settings::{Settings, StartAt};
use crate::subscription::Subscription;
use crate::testing::log::Log;

/// Returns the id of a topic in a [`TestEngine`](crate::testing::TestEngine), which is made from its name.
pub fn topic_id(topic: &str) -> TopicId {
    let mut bytes = [0xff; 16];
    for (index, byte) in topic.bytes().enumerate() {
        bytes[index % 16] ^= byte.rotate_left((index / 16) as u32);
    }
    TopicId::new(bytes).unwrap_or_else(|| TopicId::new([0xff; 16]).expect("not zero"))
}

/// The fetching of an assigned partition.
#[derive(Debug)]
struct Reader {
    position: Offset,
    is_paused: bool,
    /// The end of the log that the member was told of, until it reads on.
    told_end: Option<Offset>,
}

impl Reader {
    const NEW: Self = Self {
        position: Offset::ZERO,
        is_paused: false,
        told_end: None,
    };

    fn go_to(&mut self, offset: i64) {
        self.position = Offset::new(offset).unwrap_or(Offset::ZERO);
        self.told_end = None;
    }
}

/// A commit on its way to the broker.
enum Sent {
    Offsets(CommitJob),
    Transaction(TransactionJob),
}

/// A cluster with one member. The log is the test's, lent for each turn.
pub(crate) struct MemoryCluster {
    pub(crate) log: Log,
    inbox: InboxSender,
    /// Rebalances that the test asks for, and ends of partitions.
    events: VecDeque<SourceEvent>,
    /// True while a rebalance waits for its answer. The member is told of no other until then.
    is_rebalancing: bool,
    readers: BTreeMap<TopicPartition, Reader>,
    /// The ends of what the current transaction has written.
    ends: OutputEnds,
    subscription: Arc<Subscription>,
    start: StartAt,
    max_window: u64,
    composer: Composer,
    shared: Arc<Shared>,
    observer: Arc<dyn Observer>,
    /// True if something was read or answered since the last question.
    has_moved: bool,
    /// False while a test only assigns partitions: no record is delivered, and no commit reaches the broker.
    pub(crate) goes_on: bool,
    /// Commits on their way to the broker.
    sent: Vec<Sent>,
    /// Leaves all topics out of answers, as a broker does that has just started.
    pub(crate) knows_no_topics: bool,
}

impl MemoryCluster {
    pub(crate) fn new(
        settings: &Settings,
        shared: &Arc<Shared>,
        owned: &Arc<Owned>,
        observer: &Arc<dyn Observer>,
        inbox: InboxSender,
    ) -> Self {
        Self {
            log: Log::default(),
            inbox,
            events: VecDeque::new(),
            is_rebalancing: false,
            readers: BTreeMap::new(),
            ends: OutputEnds::new(),
            subscription: Arc::clone(&settings.subscription),
            start: settings.start,
            max_window: settings.limits.max_window,
            composer: Composer {
                owned: Arc::clone(owned),
                observer: Some(Arc::clone(observer)),
                texts: Texts::new(settings.riders.clone(), Guard::inline()),
            },
            shared: Arc::clone(shared),
            observer: Arc::clone(observer),
            has_moved: false,
            goes_on: true,
            sent: Vec::new(),
            knows_no_topics: false,
        }
    }

    /// Assigns partitions. Those without a commit start by the log as it is at this moment.
    pub(crate) fn assigns(&mut self, log: &mut Log, partitions: BTreeSet<TopicPartition>) {
        for name in &partitions {
            let first = match self.start {
                StartAt::Earliest => Offset::ZERO,
                StartAt::Latest => log.end(name),
                StartAt::Timestamp(millis) => log.at_time(name, millis),
            };
            // On a shared log the first choice stays, as if it had been committed at once.
            if !log.is_shared || !log.first_starts.contains_key(name) {
                log.first_starts.insert(name.clone(), first);
            }
        }
        let partitions = partitions.into_iter().collect();
        self.events.push_back(SourceEvent::Assign(partitions));
    }

    pub(crate) fn revokes(&mut self, partition: TopicPartition) {
        self.events.push_back(SourceEvent::Revoke(vec![partition]));
    }

    pub(crate) fn loses(&mut self, partition: TopicPartition) {
        self.arrive(Some(&partition));
        self.events.push_back(SourceEvent::Lost(vec![partition]));
    }

    /// Returns true while partitions are on their way to the member.
    pub(crate) fn is_assigning(&self) -> bool {
        let mut events = self.events.iter();
        events.any(|event| matches!(event, SourceEvent::Assign(_)))
    }

    /// Returns true if something was read or answered since the last question.
    pub(crate) fn take_moved(&mut self) -> bool {
        std::mem::take(&mut self.has_moved)
    }

    fn reply(&mut self, answer: Inbound) {
        self.has_moved = true;
        self.inbox.send(answer);
    }

    fn found(&self, partition: &TopicPartition) -> Found {
        let first = self.log.first_starts.get(partition);
        let first = first.copied().unwrap_or(Offset::ZERO);
        Found {
            restored: self.log.restored(partition, first, self.max_window),
            claim: None,
            map_discarded: false,
            skips: false,
        }
    }

    fn send_commit(&mut self, commit: Sent) {
        self.sent.push(commit);
        if self.goes_on {
            self.arrive(None);
        }
    }

    /// Lets the broker answer the commits that are on their way. It refuses those of a partition that this member has `lost`.
    fn arrive(&mut self, lost: Option<&TopicPartition>) {
        if self.log.holds_commits && lost.is_none() {
            return;
        }
        for sent in std::mem::take(&mut self.sent) {
            let answer = match sent {
                Sent::Offsets(job) => Inbound::Committed(self.store(&job.plan, &job.names, lost)),
                Sent::Transaction(job) => {
                    Inbound::Transacted(Box::new(self.commit_with_writes(job, lost)))
                }
            };
            self.reply(answer);
        }
    }

    /// Stores a commit.
    fn store(
        &mut self,
        plan: &CommitPlan,
        names: &[TopicPartition],
        lost: Option<&TopicPartition>,
    ) -> CommitFinished {
        let made = self.composer.compose(plan, names);
        let mut partitions = Vec::with_capacity(made.len());
        for ((part, made), name) in plan.partitions.iter().zip(&made).zip(names) {
            let answer = if lost == Some(name) {
                CommitAnswer::MemberLost
            } else if made.is_unchanged {
                CommitAnswer::Unchanged
            } else {
                let offset = made.offset(part, name);
                self.composer.note_stored(plan, part, made, &offset);
                let text = offset.metadata.to_owned();
                self.log
                    .commit(name, part.map.base(), offset.leader_epoch, text);
                CommitAnswer::Stored
            };
            partitions.push(PartitionAnswer::new(part, &made.text, answer));
        }
        CommitFinished {
            plan: plan.id,
            partitions,
            took: Duration::ZERO,
        }
    }
}

impl Cluster for MemoryCluster {
    const TO_LEAVE: Duration = Duration::ZERO;

    /// Never waits: nothing comes before the test moves the clock or feeds records.
    fn poll(&mut self, max: usize, _timeout: Duration, into: &mut Vec<NativeRecord>) {
        if !self.goes_on {
            return;
        }
        self.arrive(None);
        if self.is_rebalancing {
            // A client fetches nothing before a rebalance is answered, of the partitions that stay neither.
            return;
        }
        for (name, reader) in &mut self.readers {
            if reader.is_paused {
                continue;
            }
            while into.len() < max {
                let Some(record) = self.log.records.read(name, reader.position.get()) else {
                    break;
                };
                into.push(record);
                reader.position = reader.position.next();
                self.has_moved = true;
            }
            let end = self.log.end(name);
            if reader.position == end && reader.told_end != Some(end) {
                reader.told_end = Some(end);
                self.events.push_back(SourceEvent::EndOfPartition {
                    tp: name.clone(),
                    offset: end.get(),
                });
            }
        }
    }

    fn next_event(&mut self) -> Option<SourceEvent> {
        let is_rebalance = |event: &SourceEvent| {
            use SourceEvent::{Assign, Lost, Revoke};
            matches!(event, Assign(_) | Revoke(_) | Lost(_))
        };
        let is_due = |event: &SourceEvent| !self.is_rebalancing || !is_rebalance(event);
        if !self.events.front().is_some_and(is_due) {
            return None;
        }
        let event = self.events.pop_front()?;
        self.is_rebalancing |= is_rebalance(&event);
        self.log.generation += i32::from(matches!(event, SourceEvent::Assign(_)));
        self.has_moved = true;
        Some(event)
    }

    fn subscribe(&mut self, _topics: &BTreeSet<Arc<str>>) -> Result<(), ClientError> {
        Ok(())
    }

    fn member(&self) -> Option<Membership> {
        Some(Membership {
            id: "test".to_owned(),
            generation: self.log.generation,
        })
    }

    fn is_eager(&self) -> bool {
        false
    }

    fn assign(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        self.is_rebalancing = false;
        for start in starts {
            let reader = self.readers.entry(start.tp.clone()).or_insert(Reader::NEW);
            reader.go_to(start.offset);
        }
        Ok(())
    }

    fn unassign(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.is_rebalancing = false;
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
            }
        }
        Ok(())
    }

    fn seek(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        for start in starts {
            if let Some(reader) = self.readers.get_mut(&start.tp) {
                reader.go_to(start.offset);
            }
        }
        Ok(())
    }

    fn give_back(&mut self, partition: &TopicPartition, offset: i64) {
        // The end was told for records that are given back.
        self.events.retain(
            |event| !matches!(event, SourceEvent::EndOfPartition { tp, .. } if tp == partition),
        );
        if let Some(reader) = self.readers.get_mut(partition) {
            // What was not delivered can't be given back.
            reader.go_to(offset.min(reader.position.get()));
        }
    }

    fn refetch(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        for name in partitions {
            if let Some(reader) = self.readers.get_mut(name) {
                reader.told_end = None;
            }
        }
        Ok(())
    }

    fn take_cut(&mut self, _partition: &TopicPartition) -> Option<i64> {
        None
    }

    fn log_end(&self, partition: &TopicPartition) -> Option<i64> {
        Some(self.log.end(partition).get())
    }

    fn fetched_bytes(&self) -> u64 {
        0
    }

    fn restore(&mut self, job: RestoreJob) {
        let (id, restored) = match job {
            RestoreJob::Look(_) => (FIRST_LOOK, Vec::new()),
            RestoreJob::Place(job) => {
                let partitions = job.partitions.iter();
                let found = partitions.map(|(slot, name)| (*slot, Ok(self.found(name))));
                (job.id, found.collect())
            }
        };
        self.reply(Inbound::Restored(RestoreAnswer {
            id,
            restored,
            failure: None,
        }));
    }

    fn look(&mut self, look: Look) {
        let answer = match look {
            Look::Topics { asked_at } => {
                let topics = self.log.topics();
                let matched = self.subscription.matches(&topics);
                Inbound::Looked(Looked {
                    asked_at,
                    found: Some(FoundTopics { topics, matched }),
                })
            }
            Look::Identities { topics, asked_at } => {
                let id = |topic: &Arc<str>| {
                    let bytes = u128::from_be_bytes(topic_id(topic).bytes());
                    let id = kafka::TopicId((bytes >> u64::BITS) as i64, bytes as i64);
                    (topic.to_string(), Ok(id))
                };
                Inbound::Identified(Identified {
                    asked_at,
                    ids: Some(topics.iter().map(id).collect()),
                })
            }
        };
        self.reply(answer);
    }

    fn ask(&mut self, question: Question) {
        let answer = match question {
            Question::Group { id, topics } => {
                let known = topics.into_iter().filter(|_| !self.knows_no_topics);
                let topics = known.map(|topic| {
                    let partitions = self.log.records.partitions(&topic);
                    let id = topic_id(&topic);
                    (topic, id, partitions)
                });
                let committed = self
                    .log
                    .commits()
                    .map(|(name, committed, rider)| GroupPartition {
                        topic: name.topic.to_string(),
                        partition: u32::try_from(name.partition).unwrap_or(0),
                        committed,
                        rider,
                    });
                let facts = Facts {
                    topics: topics.collect(),
                    partitions: committed.collect(),
                    rebuilt: None,
                };
                CausalAnswer::Group {
                    id,
                    facts: Ok(facts),
                }
            }
            Question::Committed { channels, reading } => {
                let committed = |(channel, name): (Channel, TopicPartition)| {
                    let commit = self.log.committed(&name, self.max_window);
                    (
                        channel,
                        commit.and_then(|commit| Offset::new(commit.offset)),
                    )
                };
                CausalAnswer::Committed {
                    offsets: channels.into_iter().map(committed).collect(),
                    reading,
                    failure: None,
                }
            }
        };
        self.reply(Inbound::Causal(answer));
    }

    fn commit(&mut self, job: CommitJob) {
        self.send_commit(Sent::Offsets(job));
    }

    fn transact(&mut self, job: TransactionJob) {
        self.send_commit(Sent::Transaction(job));
    }

    fn write(&mut self, jobs: Vec<Job>) {
        // Lanes with a refused output. Later outputs of these are not sent before it.
        let mut failed = BTreeSet::new();
        for job in jobs {
            let reply = match job {
                Job::Outputs(job) => self.send(job, &mut failed),
                Job::Letter(job) => self.write_letter(job),
            };
            self.reply(Inbound::Written(reply));
        }
    }

    fn send_alone(&mut self, job: SendJob) {
        self.write_alone(job);
    }

    fn preparers(&self) -> Arc<dyn Preparers> {
        Arc::new(self.log.records.clone())
    }

    fn renew_token(&mut self) {}

    fn leave(self, _within: Duration) -> LeaveOutcome {
        LeaveOutcome::Left
    }

    fn abandon(self) {}
}
