//! Kafka behind the loop's [`Cluster`] trait: the source of records, and the threads that wait for brokers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender};
use tokio::runtime::Handle;

use crate::causal::{CausalReader, Question};
use crate::cluster::Cluster;
use crate::context::Shared;
use crate::group::TokenSource;
use crate::hooks::Preparers;
use crate::jobs::commits::{
    CommitJob, Committer, Composer, TransactionJob, Transactor, TransactorState,
};
use crate::jobs::look::{Look, Looker};
use crate::jobs::prepare::PreparingThreads;
use crate::jobs::restore::{RestoreJob, RestorePolicy, Restorer};
use crate::jobs::sends::{SendJob, Sends};
use crate::jobs::tokens::Tokens;
use crate::jobs::writer::{Job, ProducerKind, Producers, Writer};
use crate::jobs::{self, Defect};
use crate::kafka::{
    ClientError, GroupClient, LeaveOutcome, Membership, NativeRecord, Outsider, Source,
    SourceEvent, Start, StaticMember, TopicPartition, longest_commit, transaction_timeout,
};
use crate::member::{Inbound, InboxSender};
use crate::owned::Owned;
use crate::riders::Texts;
use crate::settings::Settings;
use crate::start_error::StartError;

/// A Kafka cluster. Its threads run until this is dropped, so every job that is sent to
/// them is received, unless one panics. That stops the member.
pub(crate) struct KafkaCluster {
    source: Source,
    group: GroupClient,
    restores: Sender<RestoreJob>,
    looks: Sender<Look>,
    /// The way to the thread that answers causal delivery's questions, if that is on.
    questions: Option<Sender<Question>>,
    commits: Commits,
    writes: Sender<Vec<Job>>,
    /// The work of the thread for outputs without a record, until the first of them starts it.
    unstarted_sends: Option<Sends>,
    sends: Option<Sender<SendJob>>,
    preparers: Arc<dyn Preparers>,
    inbox: InboxSender,
    /// The application's provider of OAUTHBEARER tokens, if there is one.
    tokens: Option<Tokens<GroupClient>>,
}

/// The way to the thread that commits.
enum Commits {
    Plain(Sender<CommitJob>),
    Transactional(Sender<TransactionJob>),
}

/// Starts the threads that wait for brokers.
pub(crate) struct KafkaThreads<'s> {
    pub(crate) settings: &'s Settings,
    pub(crate) group: GroupClient,
    pub(crate) shared: Arc<Shared>,
    pub(crate) owned: Arc<Owned>,
    /// The runtime in which the engine was started.
    pub(crate) runtime: Option<Handle>,
    pub(crate) inbox: InboxSender,
}

impl KafkaThreads<'_> {
    /// Starts the threads, and joins them with the source.
    pub(crate) fn start(self, source: Source) -> Result<KafkaCluster, StartError> {
        self.settings.riders.announce();
        let commits = self.start_commits()?;
        let restores = self.start_restorer()?;
        let looker = Looker {
            group: self.group.clone(),
            inbox: self.inbox.clone(),
            subscription: Arc::clone(&self.settings.subscription),
        };
        let looks = self.start_thread("keyway-look", move |looks| looker.run(looks))?;
        let questions = self.start_causal()?;
        let writes = self.start_writer()?;
        let provider = self.settings.token_provider.clone();
        let sends = Sends::new(Producers::new(
            ProducerKind::Plain,
            self.settings.client.client.clone(),
            provider.clone(),
            self.runtime.clone(),
        ));
        let preparers = Arc::new(PreparingThreads {
            client: self.settings.given_client.clone(),
            tokens: provider.clone().map(|provider| TokenSource {
                provider,
                runtime: self.runtime.clone(),
            }),
            inbox: self.inbox.clone(),
            threads: Default::default(),
        });
        let tokens = provider.map(|provider| Tokens {
            provider,
            runtime: self.runtime,
            taker: self.group.clone(),
        });
        Ok(KafkaCluster {
            source,
            group: self.group,
            restores,
            looks,
            questions,
            commits,
            writes,
            unstarted_sends: Some(sends),
            sends: None,
            preparers,
            inbox: self.inbox,
            tokens,
        })
    }

    /// Starts a thread for jobs. If it panics the member stops.
    fn start_thread<J: Send + 'static>(
        &self,
        name: &'static str,
        run: impl FnOnce(&Receiver<J>) + Send + 'static,
    ) -> Result<Sender<J>, StartError> {
        jobs::start(name, self.inbox.replies(Inbound::Defect), run)
    }

    fn start_commits(&self) -> Result<Commits, StartError> {
        let settings = self.settings;
        let guard = settings.riders.guard().map_err(StartError::Threads)?;
        let composer = Composer {
            owned: Arc::clone(&self.owned),
            observer: settings.observer.clone(),
            texts: Texts::new(settings.riders.clone(), guard),
        };
        let timeout = settings.commit_timeout;
        let Some(id) = settings.transactional_id.clone() else {
            let committer = Committer {
                group: self.group.clone(),
                composer,
                timeout,
                replies: self.inbox.replies(Inbound::Committed),
            };
            let run = move |jobs: &Receiver<_>| committer.run(jobs);
            return self.start_thread("keyway-commit", run).map(Commits::Plain);
        };
        let client = &settings.client.client;
        let transactor = Transactor {
            producers: Producers::new(
                ProducerKind::Transactional { id: id.name },
                client.clone(),
                settings.token_provider.clone(),
                self.runtime.clone(),
            ),
            former: id.former,
            is_lasting: id.is_lasting,
            group: self.group.clone(),
            composer,
            timeout,
            transaction_timeout: transaction_timeout(client),
            shared: Arc::clone(&self.shared),
            replies: self
                .inbox
                .replies(|transacted| Inbound::Transacted(Box::new(transacted))),
            state: TransactorState::default(),
        };
        let run = move |jobs: &Receiver<_>| transactor.run(jobs);
        self.start_thread("keyway-transact", run)
            .map(Commits::Transactional)
    }

    fn start_restorer(&self) -> Result<Sender<RestoreJob>, StartError> {
        let settings = self.settings;
        let restorer = Restorer {
            group: self.group.clone(),
            policy: RestorePolicy {
                start: settings.start,
                bad_metadata: settings.bad_metadata,
                maps_without_epoch: settings.maps_without_epoch,
                max_window: settings.limits.max_window,
            },
            open_commit: longest_commit(&settings.client.client),
            inbox: self.inbox.clone(),
        };
        self.start_thread("keyway-restore", move |jobs| restorer.run(jobs))
    }

    /// Starts the thread that answers causal delivery's questions, if that is on.
    fn start_causal(&self) -> Result<Option<Sender<Question>>, StartError> {
        let Some(causal) = &self.settings.causal else {
            return Ok(None);
        };
        // A second client would need tokens of its own, so with a token provider the member's client asks.
        let beside = match self.settings.token_provider {
            Some(_) => None,
            None => Some(causal.beside(false)?),
        };
        let reader = CausalReader {
            group: beside
                .as_ref()
                .map_or_else(|| self.group.clone(), Outsider::group),
            beside,
            settings: causal.clone(),
            max_window: self.settings.limits.max_window,
            replies: self.inbox.replies(Inbound::Causal),
        };
        self.start_thread("keyway-causal", move |questions| reader.run(questions))
            .map(Some)
    }

    /// Starts the thread that sends outputs and writes dead letters.
    fn start_writer(&self) -> Result<Sender<Vec<Job>>, StartError> {
        let settings = self.settings;
        let writer = Writer::new(
            settings.client.client.clone(),
            settings.token_provider.clone(),
            self.runtime.clone(),
            Arc::clone(&self.owned),
            Arc::clone(&self.shared),
            settings.observer.clone(),
            self.inbox.replies(Inbound::Written),
        );
        // With transactions, the thread that commits writes the dead letters.
        let writer = match settings.has_dead_letters() && !settings.commit.transactional {
            true => writer.opened()?,
            // Nobody knows before the first output whether handlers return any.
            false => writer,
        };
        self.start_thread("keyway-writer", move |jobs| writer.run(jobs))
    }
}

impl Cluster for KafkaCluster {
    const TO_LEAVE: Duration = Duration::from_millis(500);

    fn poll(&mut self, max: usize, timeout: Duration, into: &mut Vec<NativeRecord>) {
        self.source.poll(max, timeout, into);
    }

    fn next_event(&mut self) -> Option<SourceEvent> {
        self.source.next_event()
    }

    fn subscribe(&mut self, topics: &BTreeSet<Arc<str>>) -> Result<(), ClientError> {
        self.source.subscribe(topics.iter().map(|topic| &**topic))
    }

    fn member(&self) -> Option<Membership> {
        self.group.membership()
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

    fn give_back(&mut self, partition: &TopicPartition, offset: i64) {
        self.source.give_back(partition, offset);
    }

    fn refetch(&mut self, partitions: &[TopicPartition]) -> Result<(), ClientError> {
        self.source.refetch(partitions)
    }

    fn take_cut(&mut self, partition: &TopicPartition) -> Option<i64> {
        self.source.take_cut(partition)
    }

    fn log_end(&self, partition: &TopicPartition) -> Option<i64> {
        self.source.log_end(partition)
    }

    fn fetched_bytes(&self) -> u64 {
        self.source.fetched_bytes()
    }

    fn restore(&mut self, job: RestoreJob) {
        let _ = self.restores.send(job);
    }

    fn look(&mut self, look: Look) {
        let _ = self.looks.send(look);
    }

    fn ask(&mut self, question: Question) {
        if let Some(questions) = &self.questions {
            let _ = questions.send(question);
        }
    }

    fn commit(&mut self, job: CommitJob) {
        if let Commits::Plain(commits) = &self.commits {
            let _ = commits.send(job);
        }
    }

    fn transact(&mut self, job: TransactionJob) {
        if let Commits::Transactional(transactions) = &self.commits {
            let _ = transactions.send(job);
        }
    }

    fn write(&mut self, jobs: Vec<Job>) {
        let _ = self.writes.send(jobs);
    }

    fn send_alone(&mut self, job: SendJob) {
        if let Some(sends) = self.unstarted_sends.take() {
            let (thread, defects) = ("keyway-send", self.inbox.replies(Inbound::Defect));
            match jobs::start(thread, defects, move |jobs| sends.run(jobs)) {
                Ok(sends) => self.sends = Some(sends),
                Err(error) => {
                    let panic = error.to_string();
                    self.inbox.send(Inbound::Defect(Defect { thread, panic }));
                }
            }
        }
        if let Some(sends) = &self.sends {
            let _ = sends.send(job);
        }
    }

    fn preparers(&self) -> Arc<dyn Preparers> {
        Arc::clone(&self.preparers)
    }

    fn renew_token(&mut self) {
        // Without a provider librdkafka never asks for a token.
        if let Some(tokens) = &self.tokens {
            tokens.ask();
        }
    }

    fn leave(self, within: Duration) -> LeaveOutcome {
        self.source.leave(within, StaticMember::Stays)
    }

    fn abandon(self) {
        self.source.abandon();
    }
}
