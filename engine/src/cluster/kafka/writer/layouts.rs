//! The partitions of a producer's topics, which it needs to choose each message's partition itself.
//!
//! They are fetched on another thread, through the producer. So librdkafka knows each partition that is chosen.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use foldhash::HashMap;
use rdkafka::ClientConfig;

use crate::kafka::{
    NoMetadata, Outgoing, Partitioner, ProducerMetadata, client_thread, partitioner, topic_refresh,
};

/// The min time between two requests for one topic.
const REQUEST_INTERVAL: Duration = Duration::from_millis(250);

/// A request's timeout is short, since closing the producer waits for it. It doubles while a broker is slower.
const MIN_TIMEOUT: Duration = Duration::from_millis(250);
const MAX_TIMEOUT: Duration = Duration::from_secs(8);

/// The max number of known topics. Beyond that all are forgotten, which costs a request for each that is still used.
const MAX_TOPICS: usize = 10_000;

/// The id of each partition's leader.
type Leaders = Arc<[Option<i32>]>;

/// A topic's partitions, of which there is at least one, and how a message chooses among them.
#[derive(Clone, Debug)]
pub(crate) struct Layout {
    partitioner: Partitioner,
    leaders: Leaders,
}

/// Where a message goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    Partition(usize),
    Any,
    /// It names a partition that the layout lacks.
    Unknown,
}

impl Layout {
    pub(crate) fn partitions(&self) -> usize {
        self.leaders.len()
    }

    pub(super) fn leader(&self, partition: usize) -> Option<i32> {
        self.leaders[partition]
    }

    #[inline]
    pub(crate) fn place(&self, message: &Outgoing<'_>) -> Placement {
        let by_key = || {
            self.partitioner
                .partition_of(message.key, self.partitions() as u32)
        };
        // For librdkafka, -1 is no partition.
        let named = message.partition.filter(|partition| *partition != -1);
        match named.or_else(by_key).map(usize::try_from) {
            None => Placement::Any,
            Some(Ok(partition)) if partition < self.partitions() => Placement::Partition(partition),
            Some(_) => Placement::Unknown,
        }
    }
}

/// A topic, its partitions' leaders, and the time.
type Response = (Arc<str>, Result<Vec<Option<i32>>, NoMetadata>, Instant);

/// The requests of one thread, which ends at the first without a response, or once nobody receives.
struct Request {
    /// Those without a response so far.
    topics: BTreeSet<Arc<str>>,
    responses: Receiver<Response>,
    thread: JoinHandle<()>,
}

pub(super) struct Layouts {
    partitioner: Partitioner,
    /// `topic.metadata.refresh.interval.ms`.
    refresh_after: Duration,
    /// Each topic's latest response, and its time.
    known: HashMap<Arc<str>, (Leaders, Instant)>,
    wanted: BTreeSet<Arc<str>>,
    request: Option<Request>,
    timeout: Duration,
    /// Set after a request without a response.
    retry_at: Option<Instant>,
}

impl Layouts {
    pub(super) fn new(config: &ClientConfig) -> Self {
        Self {
            partitioner: partitioner(config),
            refresh_after: topic_refresh(config).unwrap_or(Duration::MAX),
            known: HashMap::default(),
            wanted: BTreeSet::new(),
            request: None,
            timeout: MIN_TIMEOUT,
            retry_at: None,
        }
    }

    /// Returns a topic's layout, and requests it if it is unknown or old. `own` is the topic's own partitioner.
    ///
    /// One that has missed a refresh is no longer returned: partitions may have been added while the topic was idle.
    pub(super) fn get(&mut self, topic: &str, own: Option<&str>, now: Instant) -> Option<Layout> {
        let known = self
            .known
            .get(topic)
            .filter(|(leaders, _)| !leaders.is_empty());
        let known = known.map(|(leaders, at)| (Arc::clone(leaders), now - *at));
        if known
            .as_ref()
            .is_none_or(|(_, age)| *age >= self.refresh_after)
        {
            self.refresh(topic);
        }
        let (leaders, age) = known?;
        (age < self.refresh_after.saturating_add(MAX_TIMEOUT)).then(|| Layout {
            partitioner: own.map_or(self.partitioner, Partitioner::named),
            leaders,
        })
    }

    pub(super) fn refresh(&mut self, topic: &str) {
        let is_requested = |request: &Request| request.topics.contains(topic);
        if !self.wanted.contains(topic) && !self.request.as_ref().is_some_and(is_requested) {
            self.wanted.insert(topic.into());
        }
    }

    pub(super) fn forget(&mut self, topic: &str) {
        self.known.remove(topic);
    }

    pub(super) fn is_pending(&self) -> bool {
        !self.wanted.is_empty() || self.request.is_some()
    }

    fn is_due(&self, topic: &str, now: Instant) -> bool {
        let known = self.known.get(topic);
        known.is_none_or(|(_, at)| now - *at >= REQUEST_INTERVAL)
    }

    pub(super) fn is_request_due(&self, now: Instant) -> bool {
        self.request.is_none()
            && self.retry_at.is_none_or(|at| now >= at)
            && self.wanted.iter().any(|topic| self.is_due(topic, now))
    }

    pub(super) fn request(&mut self, metadata: ProducerMetadata, now: Instant) {
        let due = self.wanted.iter().filter(|topic| self.is_due(topic, now));
        let topics = BTreeSet::from_iter(due.cloned());
        let (requested, timeout) = (topics.clone(), self.timeout);
        let (sender, responses) = crossbeam_channel::unbounded();
        let fetch = client_thread(move || {
            for topic in requested {
                let leaders = metadata.leaders(&topic, timeout);
                let has_failed = leaders.is_err();
                if sender.send((topic, leaders, Instant::now())).is_err() || has_failed {
                    return;
                }
            }
        });
        let thread = thread::Builder::new().name("keyway-metadata".to_owned());
        let Ok(thread) = thread.spawn(fetch) else {
            self.retry_at = Some(now + REQUEST_INTERVAL);
            return;
        };
        self.wanted.retain(|topic| !topics.contains(topic));
        self.request = Some(Request {
            topics,
            responses,
            thread,
        });
    }

    /// Returns the topics that a broker has responded for since the last call.
    pub(super) fn take_responses(&mut self, now: Instant) -> Vec<Arc<str>> {
        let mut answered = Vec::new();
        let Some(request) = &mut self.request else {
            return answered;
        };
        let has_ended = request.thread.is_finished();
        for (topic, leaders, at) in request.responses.try_iter() {
            match leaders {
                Ok(leaders) => {
                    if self.known.len() >= MAX_TOPICS {
                        self.known.clear();
                    }
                    request.topics.remove(&topic);
                    self.known.insert(Arc::clone(&topic), (leaders.into(), at));
                    answered.push(topic);
                }
                Err(NoMetadata::TimedOut) => self.timeout = (self.timeout * 2).min(MAX_TIMEOUT),
                // A closed connection fails a request at once.
                Err(NoMetadata::NoBroker) => self.retry_at = Some(now + REQUEST_INTERVAL / 10),
            }
        }
        if has_ended {
            self.wanted.append(&mut request.topics);
            self.request = None;
        }
        answered
    }

    /// Forgets what the current producer has fetched. Returns the thread that may still use it.
    pub(super) fn reset(&mut self) -> Option<JoinHandle<()>> {
        self.known.clear();
        self.wanted.clear();
        self.timeout = MIN_TIMEOUT;
        self.request.take().map(|request| request.thread)
    }
}
