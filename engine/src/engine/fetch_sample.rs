//! Samples the cluster before the consumer is created, so that the fetch size can be [chosen](crate::config::fetch_size).
//!
//! A client of its own describes the topics and, if the size depends on it, fetches from the largest: near their end, and
//! where the group will resume. Each step refines the choice, so a step that fails or is late leaves that of the one before.
//!
//! The first records arrive after a dozen round trips, so the brokers that need large fetches most would never be sampled
//! in time. Their deadline is extended, until each topic has been sampled once.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::admin::TokenSource;
use crate::api::subscription::Subscription;
use crate::config::budget::buffered_bytes;
use crate::config::fetch_size::{FetchSizing, Topology};
use crate::config::resolved::{Settings, StartAt};
use crate::kafka::{
    AdminClient, FETCH_WAIT, LogRange, Polled, Prefetch, Scan, TopicPartition, client_thread,
    fetch_bytes, reader_config,
};

/// The interval at which the client is polled until a broker has responded.
const CONNECT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The min timeout for describing topics. After a quarter of it the client would try another broker.
const MIN_DESCRIBE_TIMEOUT: Duration = Duration::from_secs(4);

/// The extended deadline allows for two connections with TLS and SASL, the queries, and a fetch in TCP's slow start.
const MAX_ROUND_TRIPS: u32 = 32;

/// The extended deadline is at most this many timeouts away.
const MAX_TIMEOUT_FACTOR: u32 = 8;

/// The max number of requests that only measure the round trip.
const MAX_PROBES: usize = 32;

/// Probes may take this part of the remaining time.
const PROBE_TIME_DIVISOR: u32 = 8;

/// A probe is sent only if this many round trips fit in that time, so that none delays the sample of a very distant broker.
const PROBE_TIMEOUT_ROUND_TRIPS: u32 = 4;

/// The max number of topics that are sampled, the largest first. Each takes up to three round trips.
const MAX_TOPICS: usize = 8;

/// How many offsets before the end of a log its sample begins: recent, and yet enough to fill a fetch.
const SAMPLE_OFFSETS: i64 = 100_000;

/// A second sample begins at the last of this many parts of the first, since the producers' compression may have changed.
const TAIL_PARTS: i64 = 10;

/// The committed offsets may take this part of the remaining time. A new cluster has no group coordinator for seconds.
const OFFSET_FETCH_DIVISOR: u32 = 4;

/// The min memory of a sample's records. Fewer say nothing about how a backlog compresses.
const MIN_SAMPLE_BYTES: u64 = 64 << 10;

/// Sets the fetch size that suits the cluster, unless the application has set one or this is its runtime's only thread.
pub(super) fn choose_fetch_size(settings: &mut Settings) {
    let runtime = Handle::try_current().ok();
    let flavor = runtime.as_ref().map(Handle::runtime_flavor);
    if settings.user_client.get("fetch.max.bytes").is_some()
        || flavor == Some(RuntimeFlavor::CurrentThread)
    {
        return;
    }
    let (sender, updates) = mpsc::channel();
    let started = Instant::now();
    let mut deadline = started + settings.sample_timeout;
    let mut sampler = Sampler {
        config: sampler_config(&settings.user_client, settings.fetch_sizing),
        tokens: settings
            .token_provider
            .clone()
            .map(|provider| TokenSource { provider, runtime }),
        subscription: Arc::clone(&settings.subscription),
        start: settings.start,
        sizing: settings.fetch_sizing,
        started,
        timeout: settings.sample_timeout,
        deadline,
        updates: sender,
    };
    // On a thread of its own, since librdkafka's calls can outlast their timeouts. If none can be spawned, the channel closes.
    let thread = std::thread::Builder::new().name("keyway-sample".to_owned());
    let _ = thread.spawn(client_thread(move || {
        if sampler.run().is_some() {
            sampler.send(Update::Complete);
        }
    }));
    loop {
        match updates.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(Update::Choice(prefetch)) => settings
                .client
                .set_fetch_sizes(&settings.user_client, prefetch),
            Ok(Update::Deadline(moved)) => deadline = moved,
            Ok(Update::Complete) => return,
            Err(_) => break,
        }
    }
    tracing::info!(
        fetch_bytes = fetch_bytes(&settings.client.client),
        "the sample of the topics is late or has failed: the fetch size rests on what it has found so far"
    );
}

fn sampler_config(user: &ClientConfig, sizing: FetchSizing) -> ClientConfig {
    let bytes = sizing.default_prefetch().fetch_message_max_bytes;
    let mut user = user.clone();
    // Each seek would spend a long fetch wait of the sample's time.
    for name in FETCH_WAIT {
        user.remove(name);
    }
    let mut config = reader_config(&user, bytes.into());
    config
        .remove("allow.auto.create.topics")
        // librdkafka counts its own events as queued messages, so even the first fetch may wait for this backoff.
        .remove("fetch.queue.backoff.ms");
    config
}

/// What the sampler reports to the thread that waits for it.
enum Update {
    Choice(Prefetch),
    Deadline(Instant),
    Complete,
}

struct Sampler {
    config: ClientConfig,
    tokens: Option<TokenSource>,
    subscription: Arc<Subscription>,
    start: StartAt,
    sizing: FetchSizing,
    started: Instant,
    /// The time for the sample without an extension.
    timeout: Duration,
    deadline: Instant,
    updates: mpsc::Sender<Update>,
}

impl Sampler {
    /// Reports each refined choice. Returns `None` if a step has failed.
    fn run(&mut self) -> Option<()> {
        let tokens = self.tokens.clone().map(TokenSource::into_requester);
        // The consumer is about to report the same error.
        let Ok(Ok(client)) = AdminClient::with_tokens(&self.config, true, tokens) else {
            return Some(());
        };
        client.avoid_full_listings(self.subscription.names());
        self.connect(&client)?;
        // The mock has no controller, for which describing topics would wait.
        if client.group().is_mock_cluster() {
            return Some(());
        }
        let topics = self.topics(&client)?;
        let described = client
            .group()
            .partitions_and_leaders(&topics, self.time_left()?.max(MIN_DESCRIBE_TIMEOUT));
        let (partitions, leaders) = described.ok()?;
        let mut topology = Topology {
            partitions: partitions.len(),
            leaders,
            round_trip: client.response_totals().min_round_trip?,
            link_rate: 0,
        };
        self.send(Update::Choice(self.sizing.unsampled_prefetch(topology)));
        // A pattern's topics are known only now.
        client.avoid_full_listings(&topics);
        self.probe_round_trip(&client, &mut topology);
        self.send(Update::Choice(self.sizing.unsampled_prefetch(topology)));
        if !self.sizing.needs_sample(topology) {
            return Some(());
        }
        let logs = self.largest_logs(&client, &partitions)?;
        self.sample_logs(&client, &logs, topology)
    }

    fn sample_logs(
        &mut self,
        client: &AdminClient,
        logs: &[(TopicPartition, LogRange)],
        mut topology: Topology,
    ) -> Option<()> {
        let mut expansion = None;
        let mut sample = |sampler: &Self, (partition, log): &(TopicPartition, LogRange), start| {
            if start < log.end {
                let range = (partition.clone(), LogRange { start, ..*log });
                expansion = expansion.max(sample_log(client, range, sampler.deadline)?);
            }
            if let Some(expansion) = expansion {
                let totals = client.response_totals();
                (topology.round_trip, topology.link_rate) =
                    (totals.min_round_trip?, totals.max_fetch_rate);
                sampler.send(Update::Choice(sampler.sizing.prefetch(topology, expansion)));
            }
            Some(())
        };
        for log in logs {
            sample(self, log, recent_offsets(log.1)[0])?;
        }
        self.set_deadline(self.timeout);
        for log in logs {
            sample(self, log, recent_offsets(log.1)[1])?;
        }
        for (log, position) in logs.iter().zip(self.positions(client, logs)?) {
            // A group that is nearly caught up reads what was just sampled.
            let [first, tail] = recent_offsets(log.1);
            if position != first && position < tail {
                sample(self, log, position)?;
            }
        }
        tracing::debug!(
            ?topology,
            expansion,
            "sampled the topics for the fetch size"
        );
        Some(())
    }

    fn send(&self, update: Update) {
        // After the deadline nobody listens.
        let _ = self.updates.send(update);
    }

    /// Moves the deadline to this long after the start.
    fn set_deadline(&mut self, time: Duration) {
        let deadline = self.started + time;
        if std::mem::replace(&mut self.deadline, deadline) != deadline {
            self.send(Update::Deadline(deadline));
        }
    }

    /// Waits for the cluster's first metadata, and extends the deadline as soon as a response shows the distance.
    fn connect(&mut self, client: &AdminClient) -> Option<()> {
        loop {
            let is_connected = client.group().cluster_id().is_some();
            match client.response_totals().min_round_trip {
                Some(round_trip) => self.set_deadline(extended_timeout(self.timeout, round_trip)),
                // Without a request, librdkafka may connect only after a second. This one fails at once.
                None => _ = client.broker_ids(Duration::ZERO),
            }
            if is_connected {
                return Some(());
            }
            // This also requests the first token.
            client.poll_events();
            self.time_left()
                .filter(|_| client.auth_error(false).is_none())?;
            std::thread::sleep(CONNECT_POLL_INTERVAL);
        }
    }

    /// Measures the round trip again while it would enlarge the fetches. A busy broker's first few responses may all be slow,
    /// and a larger fetch is discarded at each pause for as long as the member runs.
    fn probe_round_trip(&self, client: &AdminClient, topology: &mut Topology) {
        let remaining = self.timeout.saturating_sub(self.started.elapsed());
        let deadline = Instant::now() + remaining / PROBE_TIME_DIVISOR;
        for _ in 0..MAX_PROBES {
            let timeout = deadline.saturating_duration_since(Instant::now());
            let is_useful = topology.partitions > 0
                && self.sizing.is_distant(*topology)
                && timeout >= topology.round_trip * PROBE_TIMEOUT_ROUND_TRIPS;
            if !is_useful || client.broker_ids(timeout).is_err() {
                return;
            }
            let measured = client.response_totals().min_round_trip;
            topology.round_trip = measured.unwrap_or(topology.round_trip);
        }
    }

    fn time_left(&self) -> Option<Duration> {
        self.deadline.checked_duration_since(Instant::now())
    }

    fn topics(&self, client: &AdminClient) -> Option<Vec<Arc<str>>> {
        if !self.subscription.has_patterns() {
            return Some(self.subscription.names().to_vec());
        }
        let all = client.group().topics(self.time_left()?).ok()?.into_iter();
        let read = all.filter(|topic| self.subscription.reads(topic));
        Some(read.map(Arc::from).collect())
    }

    /// Returns the longest log of each of the largest topics.
    fn largest_logs(
        &self,
        client: &AdminClient,
        partitions: &[TopicPartition],
    ) -> Option<Vec<(TopicPartition, LogRange)>> {
        let ranges = client
            .log_ranges(partitions, self.time_left()?)
            .ok()?
            .into_iter();
        let mut logs = Vec::from_iter(ranges.filter_map(|(tp, range)| Some((tp, range.ok()?))));
        logs.sort_by_key(|(_, range)| Reverse(range.end - range.start));
        let mut topics = BTreeSet::new();
        logs.retain(|(tp, range)| range.start < range.end && topics.insert(Arc::clone(&tp.topic)));
        logs.truncate(MAX_TOPICS);
        Some(logs)
    }

    /// Returns the offset at which the group will resume in each log. One that can't be fetched counts as not committed.
    fn positions(
        &self,
        client: &AdminClient,
        logs: &[(TopicPartition, LogRange)],
    ) -> Option<Vec<i64>> {
        let partitions = Vec::from_iter(logs.iter().map(|(partition, _)| partition.clone()));
        let committed = client.committed(&partitions, self.time_left()? / OFFSET_FETCH_DIVISOR);
        let committed = committed.unwrap_or_default().into_iter();
        let mut offsets = committed.map(|(_, committed)| committed.ok()?.offset);
        let positions = logs
            .iter()
            .map(|(_, log)| match (offsets.next().flatten(), self.start) {
                (Some(offset), _) => offset.max(log.start),
                (None, StartAt::Latest) => log.end,
                (None, _) => log.start,
            });
        Some(positions.collect())
    }
}

fn extended_timeout(timeout: Duration, round_trip: Duration) -> Duration {
    (round_trip * MAX_ROUND_TRIPS).clamp(timeout, timeout.saturating_mul(MAX_TIMEOUT_FACTOR))
}

/// Returns the offsets at which a log's recent records are sampled.
fn recent_offsets(log: LogRange) -> [i64; 2] {
    let offsets = SAMPLE_OFFSETS.min(log.end - log.start);
    [log.end - offsets, log.end - offsets / TAIL_PARTS]
}

/// Returns the expansion of a range's first records, which is `None` if there are too few. Returns `None` after an error.
fn sample_log(
    client: &AdminClient,
    range: (TopicPartition, LogRange),
    deadline: Instant,
) -> Option<Option<u64>> {
    let is_whole_log = range.1.end - range.1.start < SAMPLE_OFFSETS;
    let mut scan = client.read(&[range], Duration::ZERO).ok()?;
    let first = sample_fetch(client, &mut scan, deadline)?;
    if is_whole_log {
        return Some(first);
    }
    // The first fetch may have begun in the middle of a batch, all of which counts on the wire.
    Some(first.max(sample_fetch(client, &mut scan, deadline)?))
}

/// Like [`sample_log`], for the next fetch and any that follows without a wait.
fn sample_fetch(
    client: &AdminClient,
    scan: &mut Scan<'_>,
    deadline: Instant,
) -> Option<Option<u64>> {
    let time_left = || deadline.checked_duration_since(Instant::now());
    let (mut memory, mut wire, mut counted) = (0, 0, 0);
    let mut polled = scan.next(time_left()?).ok()?;
    while let Polled::Records(records) = polled {
        // The client fetches only when its queue is empty, so these records are from the latest response.
        let totals = client.response_totals();
        if std::mem::replace(&mut counted, totals.fetches) != totals.fetches {
            wire += totals.last_fetch_bytes;
        }
        memory += records
            .iter()
            .map(buffered_bytes)
            .map(u64::from)
            .sum::<u64>();
        time_left()?;
        polled = scan.next(Duration::ZERO).unwrap_or(Polled::End);
    }
    Some((memory >= MIN_SAMPLE_BYTES).then(|| memory.div_ceil(wire.max(1))))
}

#[cfg(test)]
mod tests {
    use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

    use super::*;
    use crate::config::budget::{DEFAULT_MEMORY_BUDGET, MemoryBudget};
    use crate::kafka::tests::{TOPIC, WAIT_TIMEOUT, broker, properties};

    #[test]
    fn only_distance_extends_the_timeout() {
        let extended = |millis| {
            extended_timeout(Duration::from_secs(1), Duration::from_millis(millis)).as_millis()
        };
        assert_eq!(
            [0, 30, 200, 900].map(extended),
            [1_000, 1_000, 6_400, 8_000]
        );
    }

    #[test]
    fn sample_may_begin_anywhere_in_a_batch() {
        let broker = broker(1);
        // A batch is sent when it is full.
        let mut config = properties(&broker);
        config
            .set("linger.ms", "100000")
            .set("batch.num.messages", "2000");
        let producer: BaseProducer = config.create().expect("a producer");
        for _ in 0..3 {
            for _ in 0..2_000 {
                let record = BaseRecord::to(TOPIC).partition(0).key("k").payload("value");
                producer.send(record).expect("queued");
            }
            producer.flush(WAIT_TIMEOUT).expect("written");
        }
        let mut user = properties(&broker);
        // This would outlast the deadline.
        user.set("fetch.queue.backoff.ms", "100000");
        let sizing = FetchSizing {
            budget: MemoryBudget(DEFAULT_MEMORY_BUDGET),
            is_causal: false,
            is_delayed: false,
        };
        for start in [0, 1_000, 1_999] {
            let client = AdminClient::open(&sampler_config(&user, sizing), true).expect("valid");
            let range = (
                TopicPartition::new(TOPIC, 0),
                LogRange {
                    start,
                    end: start + SAMPLE_OFFSETS,
                },
            );
            let expansion = sample_log(
                &client.expect("a client"),
                range,
                Instant::now() + WAIT_TIMEOUT,
            );
            // A record takes over 512 bytes in memory, and about 16 on the wire.
            assert!(
                matches!(expansion, Some(Some(10..))),
                "{start}: {expansion:?}"
            );
        }
    }
}
