//! Chooses the fetch size, which librdkafka can't change once the consumer exists.
//!
//! Each broker has one fetch in flight, so a small size caps throughput at a distance. But a broker counts compressed
//! bytes, and librdkafka decompresses a whole response at once, so a large size can exceed the memory budget.
//!
//! ```text
//!   round trip, partitions          --> wanted  --.
//!                                                 +--> the smaller one
//!   budget, brokers, compression,   --> allowed --'
//!   the link's rate
//! ```

use std::time::Duration;

use super::budget::{MAX_QUEUED_KIB, MemoryBudget};
use crate::base::setting_names::Setting;
use crate::kafka::Prefetch;

/// The max time by which the sample delays the start, unless the brokers are distant.
pub(crate) const SAMPLE_TIMEOUT: Duration = Duration::from_millis(950);

/// The expansion that the default size allows for: a record's bytes in memory per byte on the wire. Log lines compress
/// about 7 times, repetitive JSON under zstd over 100 times.
const DEFAULT_EXPANSION: u64 = 128;

/// The expansion that the largest size allows for. A burst compresses better than the small batches of a quiet hour.
const MIN_EXPANSION: u64 = 16;

/// The factor by which the expansion may exceed its sample, if the size is above the default.
const SAMPLE_MARGIN: u64 = 2;

/// The bytes wanted for each millisecond of round trip, which is more than a member handles in that time.
const BYTES_PER_ROUND_TRIP_MS: u64 = 512 << 10;

/// The bytes wanted for each of a broker's partitions. librdkafka lists all of them in each fetch, whatever its size.
const BYTES_PER_PARTITION: u64 = 8 << 10;

/// A fetch above the default size takes at most this long on the link. It fails after `socket.timeout.ms`, 60 s by default.
const MAX_FETCH_SECONDS: u64 = 15;

/// The bounds of one fetch, in compressed bytes. The upper one is librdkafka's default.
const MIN_FETCH_BYTES: u64 = 128 << 10;
const MAX_FETCH_BYTES: u64 = 50 << 20;

/// The bounds of one partition's part of a fetch. A larger batch is still fetched.
const MIN_PARTITION_BYTES: u64 = 64 << 10;
const MAX_PARTITION_BYTES: u64 = 1 << 20;

/// An equal share of the buffers holds this many parts, of which about half are fetched between two pauses.
const PARTS_PER_SHARE: u64 = 8;

/// A part is never so small that an efficient fetch needs more than this many.
const MAX_PARTS_PER_FETCH: u64 = 4;

/// With causal delivery, at least this many partitions share one fetch response.
const MIN_CAUSAL_PARTITIONS_PER_FETCH: u64 = 2;

/// `fetch.wait.max.ms` with causal delivery, where partitions are paused while they wait for each other. The cost: an
/// idle member fetches from each broker 20 times a second.
const CAUSAL_FETCH_WAIT_MS: u32 = 50;

/// Each fetch and its response list all of a broker's partitions, since librdkafka has no fetch sessions. So a broker holds an
/// idle fetch for a millisecond for each this many. It still responds at once to a new record.
const PARTITIONS_PER_FETCH_WAIT_MS: u64 = 4;

/// The max of that wait. A resumed partition waits this long if all others of its broker are idle.
const MAX_FETCH_WAIT_MS: u64 = 250;

/// A partition's max part with causal delivery: about the number of small records by which one partition may run ahead of
/// the others. Records beyond that are discarded and fetched again.
const MAX_CAUSAL_PARTITION_BYTES: u64 = 256 << 10;

/// While its queue is full, librdkafka checks all partitions several times after each backoff, as their timers expire one
/// by one. With a millisecond for this many, that takes about 2 % of a slow core.
const PARTITIONS_PER_BACKOFF_MS: usize = 10;

/// The default budget's largest prefetch lasts this long at 400,000 records or 160 MB a second.
const MAX_QUEUE_BACKOFF_MS: usize = 200;

/// The prefetch is multiplied by one for each this many partitions.
const PARTITIONS_PER_PREFETCH_FACTOR: usize = 40;

/// At this factor the prefetch is an eighth of the budget.
const MAX_PREFETCH_FACTOR: usize = 16;

/// Where the subscribed partitions are.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Topology {
    pub(crate) partitions: usize,
    /// The number of brokers that lead them.
    pub(crate) leaders: usize,
    pub(crate) round_trip: Duration,
    /// The bytes per second that the link is known to carry.
    pub(crate) link_rate: u64,
}

impl Topology {
    /// Lengthens the backoff for many partitions. The prefetch must last for that time, and a pause discards only one partition's part.
    fn with_backoff(self, prefetch: Prefetch) -> Prefetch {
        let scaled = |step: usize, max: usize| (self.partitions / step).clamp(1, max) as u32;
        let factor = scaled(PARTITIONS_PER_PREFETCH_FACTOR, MAX_PREFETCH_FACTOR);
        Prefetch {
            queue_backoff_ms: scaled(PARTITIONS_PER_BACKOFF_MS, MAX_QUEUE_BACKOFF_MS),
            min_messages: prefetch.min_messages * factor,
            max_kbytes: (prefetch.max_kbytes * factor).min(MAX_QUEUED_KIB),
            ..prefetch
        }
    }

    fn partitions_per_leader(self) -> u64 {
        self.partitions.div_ceil(self.leaders.max(1)).max(1) as u64
    }
}

/// The settings that the fetch size depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FetchSizing {
    pub(crate) budget: MemoryBudget,
    pub(crate) is_causal: bool,
    /// True if every route has a delay.
    pub(crate) is_delayed: bool,
}

impl FetchSizing {
    /// Returns the settings for a cluster about which nothing is known.
    pub(crate) fn default_prefetch(self) -> Prefetch {
        self.prefetch_of(self.default_bytes(), 1)
    }

    /// Returns the settings for records whose compression is unknown.
    pub(crate) fn unsampled_prefetch(self, topology: Topology) -> Prefetch {
        self.fitted_to_partitions(topology, self.default_prefetch())
    }

    /// Returns a warning if the application's fetch size can exceed the budget at an ordinary compression ratio.
    pub(crate) fn warning(self, fetch_bytes: u64) -> Option<String> {
        (fetch_bytes > (self.budget.fetch_share() / MIN_EXPANSION).max(self.default_bytes())).then(|| {
            format!(
                "`fetch.max.bytes` is {fetch_bytes}, and counts compressed bytes: a backlog can exceed the memory budget of {} \
                 MiB. Remove the property or lower it to {}, and `fetch.min.bytes` and `max.partition.fetch.bytes` with it, or \
                 raise {}",
                self.budget.0 >> 20,
                self.default_bytes(),
                Setting("memory_budget"),
            )
        })
    }

    /// Returns true unless the default is both enough and safe without knowing the compression.
    pub(crate) fn needs_sample(self, topology: Topology) -> bool {
        topology.leaders > 1 || self.wanted_bytes(topology) > self.default_bytes()
    }

    /// Returns true if a shorter round trip would ask for smaller fetches.
    pub(crate) fn is_distant(self, topology: Topology) -> bool {
        let near = Topology {
            round_trip: Duration::ZERO,
            ..topology
        };
        self.wanted_bytes(topology) > self.wanted_bytes(near)
    }

    /// Returns the settings for records that take `expansion` bytes of memory per byte on the wire.
    pub(crate) fn prefetch(self, topology: Topology, expansion: u64) -> Prefetch {
        let share = self.budget.fetch_share();
        let fitting = share / topology.leaders.max(1) as u64 / expansion.max(1);
        let by_link = topology.link_rate.saturating_mul(MAX_FETCH_SECONDS);
        let with_margin = (fitting / SAMPLE_MARGIN)
            .min(share / MIN_EXPANSION)
            .min(by_link);
        let allowed = with_margin.max(fitting.min(self.default_bytes()));
        let bytes = self.wanted_bytes(topology).min(allowed);
        let prefetch = self.prefetch_of(bytes, topology.partitions_per_leader());
        self.fitted_to_partitions(topology, prefetch)
    }

    fn fitted_to_partitions(self, topology: Topology, prefetch: Prefetch) -> Prefetch {
        let mut prefetch = topology.with_backoff(self.with_part_limit(topology, prefetch));
        // Causal delivery and delays resume partitions all the time.
        if !self.is_causal && !self.is_delayed {
            let wait = topology.partitions_per_leader() / PARTITIONS_PER_FETCH_WAIT_MS;
            let wait = wait.min(MAX_FETCH_WAIT_MS) as u32;
            prefetch.fetch_wait_max_ms = prefetch.fetch_wait_max_ms.max(wait);
        }
        prefetch
    }

    /// Limits a partition's part of a fetch by its share of the buffers, since each pause discards one or two parts. A delay pauses a
    /// partition long before that share is full.
    fn with_part_limit(self, topology: Topology, prefetch: Prefetch) -> Prefetch {
        let by_share = match (self.is_causal, self.is_delayed) {
            (true, _) => return prefetch,
            (_, true) => 0,
            _ => {
                (self.budget.buffers().total_bytes / topology.partitions.max(1)) as u64
                    / PARTS_PER_SHARE
            }
        };
        // If only one partition is busy, or batches are larger than a part, a fetch brings no more than one part or batch.
        let min = (self.efficient_bytes(topology) / MAX_PARTS_PER_FETCH).max(MIN_PARTITION_BYTES);
        Prefetch {
            fetch_message_max_bytes: by_share
                .max(min)
                .min(prefetch.fetch_message_max_bytes.into())
                as u32,
            ..prefetch
        }
    }

    /// Returns the size that is safe for one broker without knowing the compression.
    pub(crate) fn default_bytes(self) -> u64 {
        (self.budget.fetch_share() / DEFAULT_EXPANSION).max(MIN_FETCH_BYTES)
    }

    /// Returns the size beyond which nothing is gained. Smaller fetches stay in the CPU's cache, and delay a quiet
    /// partition less.
    fn wanted_bytes(self, topology: Topology) -> u64 {
        self.efficient_bytes(topology).max(self.default_bytes())
    }

    /// Returns the size at which a fetch's round trip and its list of partitions cost little.
    fn efficient_bytes(self, topology: Topology) -> u64 {
        let per_partition = if self.is_causal {
            // One fetch should cover all partitions, or those that it includes wait for the others.
            MAX_CAUSAL_PARTITION_BYTES
        } else {
            BYTES_PER_PARTITION
        };
        let by_distance =
            BYTES_PER_ROUND_TRIP_MS.saturating_mul(topology.round_trip.as_millis() as u64);
        let by_partitions = per_partition.saturating_mul(topology.partitions_per_leader());
        by_distance.max(by_partitions)
    }

    fn prefetch_of(self, bytes: u64, partitions_per_leader: u64) -> Prefetch {
        let bytes = bytes.clamp(MIN_FETCH_BYTES, MAX_FETCH_BYTES);
        let defaults = Prefetch::default();
        let (partitions, max_partition_bytes, fetch_wait_max_ms) = if self.is_causal {
            (
                partitions_per_leader.max(MIN_CAUSAL_PARTITIONS_PER_FETCH),
                MAX_CAUSAL_PARTITION_BYTES,
                CAUSAL_FETCH_WAIT_MS,
            )
        } else {
            // A broker cuts a partition's part in the middle of a batch, which is then downloaded again. So there are few parts.
            (1, MAX_PARTITION_BYTES, defaults.fetch_wait_max_ms)
        };
        Prefetch {
            max_kbytes: self.budget.prefetch_kib(),
            fetch_message_max_bytes: (bytes / partitions)
                .clamp(MIN_PARTITION_BYTES, max_partition_bytes)
                as u32,
            fetch_max_bytes: bytes as u32,
            fetch_wait_max_ms,
            ..defaults
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::budget::DEFAULT_MEMORY_BUDGET;

    const PLAIN: FetchSizing = FetchSizing {
        budget: MemoryBudget(DEFAULT_MEMORY_BUDGET),
        is_causal: false,
        is_delayed: false,
    };

    fn topology(partitions: usize, leaders: usize, millis: u64) -> Topology {
        let round_trip = Duration::from_millis(millis);
        Topology {
            partitions,
            leaders,
            round_trip,
            link_rate: u64::MAX,
        }
    }

    fn kib(prefetch: Prefetch) -> (u32, u32) {
        (
            prefetch.fetch_max_bytes >> 10,
            prefetch.fetch_message_max_bytes >> 10,
        )
    }

    #[test]
    fn one_near_broker_needs_no_sample() {
        assert!(!PLAIN.needs_sample(topology(8, 1, 0)));
        assert_eq!(kib(PLAIN.default_prefetch()), (512, 512));
        for other in [topology(8, 3, 0), topology(8, 1, 10), topology(1_000, 1, 0)] {
            assert!(PLAIN.needs_sample(other), "{other:?}");
        }
    }

    #[test]
    fn distance_counts_only_if_it_decides_the_size() {
        let is_distant = |(partitions, millis)| PLAIN.is_distant(topology(partitions, 1, millis));
        assert_eq!([(8, 1), (1_000, 10)].map(is_distant), [false; 2]);
        assert_eq!([(8, 2), (1_000, 20)].map(is_distant), [true; 2]);
    }

    #[test]
    fn size_grows_with_distance_and_partitions() {
        assert_eq!(kib(PLAIN.prefetch(topology(8, 3, 0), 5)), (512, 512));
        assert_eq!(kib(PLAIN.prefetch(topology(8, 1, 2), 5)), (1_024, 768));
        assert_eq!(kib(PLAIN.prefetch(topology(8, 1, 40), 1)), (4_096, 1_024));
        assert_eq!(
            kib(PLAIN.prefetch(topology(1_000, 1, 0), 5)),
            (4_096, 1_024)
        );
    }

    #[test]
    fn fetch_wait_grows_with_partitions_per_broker() {
        let wait = |sizing: FetchSizing, partitions, leaders| {
            let topology = topology(partitions, leaders, 0);
            let wait = sizing.prefetch(topology, 5).fetch_wait_max_ms;
            assert_eq!(sizing.unsampled_prefetch(topology).fetch_wait_max_ms, wait);
            wait
        };
        let plain = [(8, 1), (1_000, 3), (800, 1), (9_000, 1)].map(|(n, l)| wait(PLAIN, n, l));
        assert_eq!(plain, [100, 100, 200, 250]);
        let (mut causal, mut delayed) = (PLAIN, PLAIN);
        (causal.is_causal, delayed.is_delayed) = (true, true);
        assert_eq!([causal, delayed].map(|it| wait(it, 9_000, 1)), [50, 100]);
    }

    #[test]
    fn slow_link_limits_the_size() {
        let size = |rate_kib: u64| {
            let link = Topology {
                link_rate: rate_kib << 10,
                ..topology(8, 1, 200)
            };
            kib(PLAIN.prefetch(link, 1)).0
        };
        assert_eq!([8, 64, 1_000].map(size), [512, 960, 4_096]);
    }

    #[test]
    fn part_follows_share_of_buffers() {
        let part = |sizing: FetchSizing, partitions, millis| {
            kib(sizing.prefetch(topology(partitions, 1, millis), 5)).1
        };
        assert_eq!(
            [12, 48, 200].map(|partitions| part(PLAIN, partitions, 0)),
            [512, 128, 400]
        );
        assert_eq!(part(PLAIN, 48, 10), 1_024);
        let delayed = FetchSizing {
            is_delayed: true,
            ..PLAIN
        };
        assert_eq!([0, 2].map(|millis| part(delayed, 8, millis)), [64, 256]);
    }

    #[test]
    fn backoff_grows_with_partitions() {
        let backoff = |partitions| {
            PLAIN
                .unsampled_prefetch(topology(partitions, 1, 0))
                .queue_backoff_ms
        };
        assert_eq!([8, 200, 2_000, 50_000].map(backoff), [1, 20, 200, 200]);
        let many = PLAIN.prefetch(topology(2_000, 3, 0), 5);
        assert_eq!(
            (many.queue_backoff_ms, many.min_messages, many.max_kbytes),
            (200, 80_000, 32 << 10)
        );
        let some = PLAIN.prefetch(topology(200, 3, 0), 5);
        assert_eq!((some.min_messages, some.max_kbytes), (25_000, 10 << 10));
    }

    #[test]
    fn warning_advises_a_size_that_gets_none() {
        let warning = PLAIN
            .warning(52_428_800)
            .expect("Java's default does not fit");
        assert!(warning.contains("lower it to 524288"), "{warning}");
        assert_eq!(
            [524_288, 4 << 20].map(|bytes| PLAIN.warning(bytes)),
            [None, None]
        );
    }

    #[test]
    fn causal_fetch_covers_all_partitions() {
        let causal = FetchSizing {
            is_causal: true,
            ..PLAIN
        };
        assert_eq!(kib(causal.prefetch(topology(16, 1, 0), 5)), (4_096, 256));
        assert_eq!(kib(causal.prefetch(topology(16, 1, 0), 32)), (1_024, 64));
    }

    #[test]
    fn fetches_of_all_brokers_fit_their_share() {
        for budget in [16 << 20, 256 << 20, 4 << 30].map(MemoryBudget) {
            for (leaders, expansion) in [(1, 1), (1, 130), (3, 7), (3, 130), (30, 5), (30, 1_000)] {
                let sizing = FetchSizing { budget, ..PLAIN };
                let bytes = u64::from(
                    sizing
                        .prefetch(topology(90, leaders, 40), expansion)
                        .fetch_max_bytes,
                );
                let memory = bytes * leaders as u64 * expansion;
                assert!(
                    memory <= budget.fetch_share() || bytes == MIN_FETCH_BYTES,
                    "{budget:?}, {leaders}, {expansion}: {bytes}"
                );
            }
        }
    }
}
