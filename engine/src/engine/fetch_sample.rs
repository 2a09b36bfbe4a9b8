//! Samples the cluster before the consumer is created, so that the fetch size can be [chosen](crate::config::fetch_size).
//!
//! A client of its own describes the topics and, if the size depends on it, fetches from the largest: near their end, and
//! where the group will resume. Each step refines the choice, so a step that fails or is late leaves that of the one before.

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
    AdminClient, LogRange, Polled, Prefetch, Scan, TopicPartition, client_thread, fetch_bytes,
    reader_config,
};

/// The interval at which the client is polled until a broker has responded.
const CONNECT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The min timeout for describing topics. After a quarter of it the client would try another broker.
const MIN_DESCRIBE_TIMEOUT: Duration = Duration::from_secs(4);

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
    let sampler = Sampler {
        config: sampler_config(&settings.user_client, settings.fetch_sizing),
        tokens: settings
            .token_provider
            .clone()
            .map(|provider| TokenSource { provider, runtime }),
        subscription: Arc::clone(&settings.subscription),
        start: settings.start,
        sizing: settings.fetch_sizing,
        deadline: Instant::now() + settings.sample_timeout,
    };
    // On a thread of its own, since librdkafka's calls can outlast their timeouts. If none can be spawned, the channel closes.
    let (sender, chosen) = mpsc::channel();
    let thread = std::thread::Builder::new().name("keyway-sample".to_owned());
    let deadline = sampler.deadline;
    let _ = thread.spawn(client_thread(move || {
        let is_complete = sampler.run(|prefetch| _ = sender.send(Some(prefetch)));
        is_complete.map(|()| sender.send(None))
    }));
    loop {
        match chosen.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(Some(prefetch)) => settings
                .client
                .set_fetch_sizes(&settings.user_client, prefetch),
            Ok(None) => return,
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
    let mut config = reader_config(user, bytes.into());
    config
        .remove("allow.auto.create.topics")
        // librdkafka counts its own events as queued messages, so even the first fetch may wait for this backoff.
        .remove("fetch.queue.backoff.ms");
    config
}

struct Sampler {
    config: ClientConfig,
    tokens: Option<TokenSource>,
    subscription: Arc<Subscription>,
    start: StartAt,
    sizing: FetchSizing,
    deadline: Instant,
}

impl Sampler {
    /// Passes each refined choice to `choose`. Returns `None` if a step has failed.
    fn run(&self, mut choose: impl FnMut(Prefetch)) -> Option<()> {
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
        };
        choose(self.sizing.unsampled_prefetch(topology));
        // A pattern's topics are known only now.
        client.avoid_full_listings(&topics);
        self.probe_round_trip(&client, &mut topology);
        choose(self.sizing.unsampled_prefetch(topology));
        if !self.sizing.needs_sample(topology) {
            return Some(());
        }
        let mut expansion = None;
        let mut sample = |(partition, log): &(TopicPartition, LogRange), start| {
            if start < log.end {
                let range = (partition.clone(), LogRange { start, ..*log });
                expansion = expansion.max(sample_log(&client, range, self.deadline)?);
            }
            if let Some(expansion) = expansion {
                choose(self.sizing.prefetch(topology, expansion));
            }
            Some(())
        };
        let logs = self.largest_logs(&client, &partitions)?;
        for log in &logs {
            for start in recent_offsets(log.1) {
                sample(log, start)?;
            }
        }
        for (log, position) in logs.iter().zip(self.positions(&client, &logs)?) {
            // A group that is nearly caught up reads what was just sampled.
            let [first, tail] = recent_offsets(log.1);
            if position != first && position < tail {
                sample(log, position)?;
            }
        }
        tracing::debug!(
            ?topology,
            expansion,
            "sampled the topics for the fetch size"
        );
        Some(())
    }

    /// Waits for the cluster's first metadata.
    fn connect(&self, client: &AdminClient) -> Option<()> {
        while client.group().cluster_id().is_none() {
            if client.response_totals().min_round_trip.is_none() {
                // Without a request, librdkafka may connect only after a second. This one fails at once.
                let _ = client.broker_ids(Duration::ZERO);
            }
            // This also requests the first token.
            client.poll_events();
            self.time_left()
                .filter(|_| client.auth_error(false).is_none())?;
            std::thread::sleep(CONNECT_POLL_INTERVAL);
        }
        Some(())
    }

    /// Measures the round trip again while it would enlarge the fetches. A busy broker's first few responses may all be slow,
    /// and a larger fetch is discarded at each pause for as long as the member runs.
    fn probe_round_trip(&self, client: &AdminClient, topology: &mut Topology) {
        let deadline = Instant::now() + self.time_left().unwrap_or_default() / PROBE_TIME_DIVISOR;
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
