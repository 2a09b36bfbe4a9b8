//! The Kafka implementation of [`Cluster`]: the consumer, and the background threads that block on brokers.
//!
//! Each thread takes jobs from a channel and responds through the member's inbox, so the member loop never blocks on a
//! broker.
//!
//! - `restore`: where an assigned partition starts
//! - `topic_query`: which topics exist, and their ids
//! - `required_topics`: whether those exist that the member needs and does not read
//! - `commits`: offsets, with or without a transaction
//! - `writer`: outputs and dead letters
//! - `sends`: outputs without an input record
//! - `prepare`: the application's work before a partition's first record
//! - `catch_up`: the records of deferred keys
//! - `barriers`: the progress of the groups upstream of a merge
//! - `causal`: the queries of causal delivery

mod barriers;
mod catch_up;
pub(crate) mod causal;
pub(crate) mod commits;
#[cfg(test)]
mod fencing_tests;
mod idle;
mod prepare;
mod required_topics;
pub(crate) mod restore;
pub(crate) mod sends;
pub(crate) mod spawn;
#[cfg(test)]
mod topic_id_tests;
pub(crate) mod topic_query;
pub(crate) mod writer;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use tokio::runtime::Handle;

use self::barriers::BarrierPoller;
use self::catch_up::CatchUpConsumer;
use self::causal::reader::CausalReader;
use self::commits::{CommitWork, Committer, ReadBack, Transactor, TransactorState};
use self::prepare::{LogClients, PreparingThreads};
use self::required_topics::TopicChecker;
use self::restore::{EpochCheck, RestorePolicy, Restorer};
use self::sends::Sends;
use self::spawn::LazyThread;
use self::topic_query::TopicFetcher;
use self::writer::{ProducerKind, Producers, TopicIdSource, Writer};
use super::commit_builder::CommitBuilder;
use super::jobs::barrier::Barrier;
use super::jobs::catch_up::Read;
use super::jobs::causal::CausalQuery;
use super::jobs::commits::{CommitJob, KeepAliveJob, TransactionJob};
use super::jobs::restore::RestoreJob;
use super::jobs::topics::TopicQuery;
use super::jobs::writes::{Job, SendJob};
use crate::admin::TokenSource;
use crate::api::context::Shared;
use crate::api::hooks::Preparers;
use crate::base::replies::Replies;
use crate::cluster::metadata::encoder::MetadataEncoder;
use crate::cluster::metadata::runner::RiderRunner;
use crate::cluster::owned::OwnedPartitions;
use crate::cluster::start_error::StartError;
use crate::cluster::{Cluster, Response};
use crate::config::resolved::Settings;
use crate::kafka::token_refresh::TokenRefresher;
use crate::kafka::{
    ClientError, DeferredLeave, FetchStats, GroupClient, LeaveOutcome, Membership, NativeRecord,
    ProducerWaker, Source, SourceEvent, Start, StaticMember, TopicPartition, max_commit_lifetime,
    transaction_timeout,
};

/// A Kafka cluster. Its threads run until this is dropped, so every job sent to them is received unless a thread
/// panics, which stops the member.
pub(crate) struct KafkaCluster {
    source: Source,
    group: GroupClient,
    restores: Sender<RestoreJob>,
    topic_queries: Sender<TopicQuery>,
    /// The channel to the thread for causal delivery's queries, if that is enabled.
    causal_queries: Option<Sender<CausalQuery>>,
    commits: Commits,
    writes: Sender<Vec<Job>>,
    writer_waker: Option<ProducerWaker>,
    sends: LazyThread<SendJob>,
    catch_up: LazyThread<Box<Read>>,
    barriers: LazyThread<Box<Barrier>>,
    preparers: Arc<PreparingThreads>,
    /// The application's OAUTHBEARER token provider, if any.
    tokens: Option<TokenRefresher<GroupClient>>,
}

/// The channel to the commit thread.
enum Commits {
    Plain(Sender<CommitWork<CommitJob>>),
    Transactional(Sender<CommitWork<TransactionJob>>),
}

/// Starts the background threads that block on brokers.
pub(crate) struct KafkaThreads<'s> {
    pub(crate) settings: &'s Settings,
    pub(crate) group: GroupClient,
    pub(crate) shared: Arc<Shared>,
    pub(crate) owned: Arc<OwnedPartitions>,
    /// The runtime in which the engine was started.
    pub(crate) runtime: Option<Handle>,
    pub(crate) responses: Replies<Response>,
}

impl KafkaThreads<'_> {
    /// Starts the threads, and combines them with the consumer.
    pub(crate) fn start(self, source: Source) -> Result<KafkaCluster, StartError> {
        self.settings
            .riders
            .log_compatibility_notice(self.settings.remembers_failures);
        let commits = self.start_commits()?;
        let provider = self.settings.token_provider.clone();
        let token_source = provider.clone().map(|provider| TokenSource {
            provider,
            runtime: self.runtime.clone(),
        });
        let restores = self.start_restorer(token_source.clone())?;
        let fetcher = TopicFetcher {
            group: self.group.clone(),
            responses: self.responses.clone(),
            subscription: Arc::clone(&self.settings.subscription),
            config: self.settings.user_client.clone(),
            tokens: token_source.clone(),
            checker: TopicChecker::new(self.settings, self.group.clone(), token_source.clone()),
            lister: None,
            coordinator: Default::default(),
            suggestions: Default::default(),
        };
        let topic_queries =
            self.start_thread("keyway-look", move |queries| fetcher.run(queries))?;
        let clients = LogClients::new(self.settings.user_client.clone(), token_source.clone());
        let causal_queries = self.start_causal(token_source.clone(), clients.clone())?;
        let preparers = Arc::new(PreparingThreads {
            clients,
            responses: self.responses.clone(),
            threads: Default::default(),
        });
        let (writes, writer_waker) = self.start_writer()?;
        let (producer_config, producer_tokens) = self.settings.producer_login();
        let sends = Sends::new(
            Producers::new(
                ProducerKind::Plain,
                producer_config.clone(),
                producer_tokens,
                self.runtime.clone(),
            )
            .watching_topic_ids(self.topic_id_source()),
        );
        let catch_up = CatchUpConsumer::new(
            self.settings,
            token_source.clone(),
            self.responses.map(Response::CatchUp),
        );
        let barriers = BarrierPoller {
            config: self.settings.user_client.clone(),
            tokens: token_source,
            clock: self.shared.clock().clone(),
            replies: self.responses.map(Response::Barrier),
            clients: Default::default(),
        };
        let panics = self.responses.map(Response::Defect);
        let tokens = provider.map(|provider| TokenRefresher {
            provider,
            runtime: self.runtime,
            sink: self.group.clone(),
        });
        Ok(KafkaCluster {
            source,
            group: self.group,
            restores,
            topic_queries,
            causal_queries,
            commits,
            writes,
            writer_waker,
            sends: LazyThread::new("keyway-send", panics.clone(), move |jobs| sends.run(jobs)),
            barriers: LazyThread::new("keyway-barrier", panics.clone(), move |jobs| {
                barriers.run(jobs);
            }),
            catch_up: LazyThread::new("keyway-catch-up", panics, move |jobs| catch_up.run(jobs)),
            preparers,
            tokens,
        })
    }

    /// Starts a job thread. If it panics, the member stops.
    fn start_thread<J: Send + 'static>(
        &self,
        name: &'static str,
        run: impl FnOnce(&Receiver<J>) + Send + 'static,
    ) -> Result<Sender<J>, StartError> {
        spawn::start(name, self.responses.map(Response::Defect), run)
    }

    fn start_commits(&self) -> Result<Commits, StartError> {
        let settings = self.settings;
        let runner = RiderRunner::for_riders(&settings.riders).map_err(StartError::Threads)?;
        let commit_builder = CommitBuilder {
            owned: Arc::clone(&self.owned),
            observer: settings.observer.clone(),
            encoder: MetadataEncoder::new(settings.riders.clone(), runner),
        };
        let timeout = settings.commit_timeout;
        let read_back = ReadBack::new(self.responses.map(Response::MetadataNotStored));
        let Some(id) = settings.transactional_id.clone() else {
            let committer = Committer {
                group: self.group.clone(),
                commit_builder,
                timeout,
                clock: self.shared.clock().clone(),
                read_back,
                replies: self.responses.map(|finished| match finished {
                    CommitWork::Plan(finished) => Response::Committed(finished),
                    CommitWork::KeepAlive(job) => Response::KeptAlive(job),
                }),
            };
            let run = move |jobs: &Receiver<_>| committer.run(jobs);
            return self.start_thread("keyway-commit", run).map(Commits::Plain);
        };
        let client = &settings.client.client;
        let transactor = Transactor {
            missing_acl: id.missing_acl(),
            stops: self.responses.map(Response::TransactionalIdDenied),
            producers: Producers::new(
                ProducerKind::Transactional { id: id.name },
                client.clone(),
                settings.token_provider.clone(),
                self.runtime.clone(),
            )
            .with_partitioners(settings.partitioners.clone()),
            is_stable: id.is_stable,
            group: self.group.clone(),
            commit_builder,
            timeout,
            transaction_timeout: transaction_timeout(client),
            shared: Arc::clone(&self.shared),
            read_back,
            replies: self.responses.map(|finished| match finished {
                CommitWork::Plan(transacted) => Response::Transacted(Box::new(transacted)),
                CommitWork::KeepAlive(job) => Response::KeptAlive(job),
            }),
            state: TransactorState::default(),
        };
        let run = move |jobs: &Receiver<_>| transactor.run(jobs);
        self.start_thread("keyway-transact", run)
            .map(Commits::Transactional)
    }

    fn start_restorer(
        &self,
        tokens: Option<TokenSource>,
    ) -> Result<Sender<RestoreJob>, StartError> {
        let settings = self.settings;
        let restorer = Restorer {
            group: self.group.clone(),
            policy: RestorePolicy::of(settings),
            epoch_check: EpochCheck::new(settings, tokens),
            in_doubt_wait: max_commit_lifetime(&settings.client.client),
            responses: self.responses.clone(),
        };
        self.start_thread("keyway-restore", move |jobs| restorer.run(jobs))
    }

    /// Starts the thread for causal delivery's queries, if that is enabled.
    fn start_causal(
        &self,
        tokens: Option<TokenSource>,
        logs: LogClients,
    ) -> Result<Option<Sender<CausalQuery>>, StartError> {
        let Some(causal) = &self.settings.causal else {
            return Ok(None);
        };
        // A second client would need its own tokens, so with a token provider the member's client is used.
        let admin = match tokens {
            Some(_) => None,
            None => Some(causal.open_admin_client()?),
        };
        let reader = CausalReader {
            member: self.group.clone(),
            admin,
            settings: causal.clone(),
            request_token: tokens.map(TokenSource::into_requester),
            max_window: self.settings.limits.max_window,
            logs,
            replies: self.responses.map(Response::Causal),
        };
        self.start_thread("keyway-causal", move |queries| reader.run(queries))
            .map(Some)
    }

    fn topic_id_source(&self) -> TopicIdSource {
        match &self.settings.output_cluster {
            Some(other) => TopicIdSource::OtherCluster(other.client.clone()),
            None => TopicIdSource::Member(self.group.clone()),
        }
    }

    /// Starts the thread that sends outputs and writes dead letters.
    fn start_writer(&self) -> Result<(Sender<Vec<Job>>, Option<ProducerWaker>), StartError> {
        let settings = self.settings;
        let writer = Writer::new(
            settings,
            self.runtime.clone(),
            Arc::clone(&self.owned),
            Arc::clone(&self.shared),
            self.responses.map(Response::Written),
        )
        .watching_topic_ids(self.topic_id_source());
        // With transactions, the commit thread writes the dead letters.
        let writer = if settings.has_dead_letters() && !settings.commit.transactional {
            writer.opened()?
        } else {
            // Create the producer lazily, since handlers may never return an output.
            writer
        };
        let waker = writer.waker();
        let jobs = self.start_thread("keyway-writer", move |jobs| writer.run(jobs))?;
        Ok((jobs, waker))
    }
}

impl Cluster for KafkaCluster {
    const LEAVE_RESERVE: Duration = Duration::from_millis(500);
    const HAS_SESSIONS: bool = true;

    fn poll(&mut self, max: usize, timeout: Duration, into: &mut Vec<NativeRecord>) {
        self.source.poll(max, timeout, into);
    }

    fn next_event(&mut self) -> Option<SourceEvent> {
        let event = self.source.next_event()?;
        if let (SourceEvent::Assign(_), Commits::Transactional(_)) = (&event, &self.commits) {
            // Without fencing the assignment is never accepted, so no record is processed. Leaving the group completes
            // the rebalance.
            if let Err(error) = self.group.check_fencing() {
                return Some(SourceEvent::Error(error));
            }
        }
        Some(event)
    }

    fn subscribe(&mut self, topics: &BTreeSet<Arc<str>>) -> Result<(), ClientError> {
        self.source.subscribe(topics.iter().map(|topic| &**topic))
    }

    fn rejoin(&mut self) -> Result<(), ClientError> {
        self.source.rejoin()
    }

    fn replace_consumer(&mut self) -> Result<(), ClientError> {
        self.source.replace_client()
    }

    fn member(&self) -> Option<Membership> {
        self.group.membership()
    }

    fn cluster_id(&self) -> Option<String> {
        self.group.cluster_id()
    }

    fn is_eager(&self) -> bool {
        self.source.is_eager()
    }

    fn assign(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        self.source.assign(starts)
    }

    fn unassign(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.source.unassign(partitions)
    }

    fn pause(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.source.pause(partitions)
    }

    fn resume(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.source.resume(partitions)
    }

    fn seek(&mut self, starts: &[Start]) -> Result<(), ClientError> {
        self.source.seek(starts)
    }

    fn rewind(&mut self, partition: &TopicPartition, offset: i64) {
        self.source.rewind(partition, offset);
    }

    fn refetch(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.source.refetch(partitions)
    }

    fn take_truncation(&mut self, partition: &TopicPartition) -> Option<i64> {
        self.source.take_truncation(partition)
    }

    fn log_end(&self, partition: &TopicPartition) -> Option<i64> {
        self.source.log_end(partition)
    }

    fn log_start(&self, partition: &TopicPartition) -> Option<i64> {
        self.source.log_start(partition)
    }

    fn is_caught_up(&self, partition: &TopicPartition) -> bool {
        self.source.is_caught_up(partition)
    }

    fn fetched_bytes(&self) -> u64 {
        self.source.fetched_bytes()
    }

    fn fetch_stats(&self) -> FetchStats {
        self.source.fetch_stats()
    }

    fn restore(&mut self, job: RestoreJob) {
        let _ = self.restores.send(job);
    }

    fn topic_query(&mut self, query: TopicQuery) {
        let _ = self.topic_queries.send(query);
    }

    fn causal_query(&mut self, query: CausalQuery) {
        if let Some(causal_queries) = &self.causal_queries {
            let _ = causal_queries.send(query);
        }
    }

    fn catch_up(&mut self, read: Box<Read>) {
        self.catch_up.send(read);
    }

    fn await_barrier(&mut self, barrier: Box<Barrier>) {
        self.barriers.send(barrier);
    }

    fn commit(&mut self, job: CommitJob) {
        if let Commits::Plain(commits) = &self.commits {
            let _ = commits.send(CommitWork::Plan(job));
        }
    }

    fn transact(&mut self, job: TransactionJob) {
        if let Commits::Transactional(transactions) = &self.commits {
            let _ = transactions.send(CommitWork::Plan(job));
        }
    }

    fn keep_alive(&mut self, job: KeepAliveJob) {
        match &self.commits {
            Commits::Plain(jobs) => drop(jobs.send(CommitWork::KeepAlive(job))),
            Commits::Transactional(jobs) => drop(jobs.send(CommitWork::KeepAlive(job))),
        }
    }

    fn write(&mut self, jobs: Vec<Job>) {
        let _ = self.writes.send(jobs);
        if let Some(waker) = &self.writer_waker {
            waker.wake();
        }
    }

    fn send_standalone(&mut self, job: SendJob) {
        self.sends.send(job);
    }

    fn preparers(&self, changelogs: Vec<TopicPartition>) -> Arc<dyn Preparers> {
        self.preparers.for_assignment(changelogs)
    }

    fn renew_token(&mut self) {
        // Without a provider librdkafka never requests a token.
        if let Some(tokens) = &self.tokens {
            tokens.refresh();
        }
    }

    fn leave(self, within: Duration) -> LeaveOutcome {
        self.source.leave(within, StaticMember::Stays)
    }

    fn leave_later(self, leave: DeferredLeave) {
        self.source.leave_later(leave);
    }

    fn abandon(self) {
        self.source.abandon();
    }
}
