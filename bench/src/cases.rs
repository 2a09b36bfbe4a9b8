//! The benchmark cases: input records, handler workload and contenders.

mod causal;
mod deployments;
mod outputs;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use self::causal::{causal_case, coordinator_cases, stamping_case};
use self::deployments::deployment_cases;
use self::outputs::{
    backlog_case, distant, distant_transactions_case, exactly_once_case, filter_case, fold_case,
    output_cases, output_latency_case, produce_costs_cases, replicated, restore_case,
    sustained_transactions_case, transform_case, varied_output_cases,
};
use crate::contender::{Contender, Work};
use crate::topics::{CauseKind, Load};

/// A group of cases that share a table in the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Section {
    /// Calls of 20 ms, with keys of very different frequency.
    Skewed,
    /// Keyway compared with other Rust libraries.
    Libraries,
    /// No-op handlers, which show the overhead per record.
    NoOp,
    /// CPU-bound handlers.
    Spinning,
    /// I/O-bound handlers, which wait as if calling a remote service.
    Waiting,
    /// Handlers that call an HTTP service.
    Http,
    /// Distant brokers, skewed partitions and the failure ledger, over ten seconds.
    Sustained,
    /// Causal delivery compared with plain delivery.
    Causal,
    /// The requests of two causal members to the group coordinator.
    Coordinator,
    /// Batches of 50,000 records.
    BulkSink,
    /// Large records behind busy handlers, with the bytes that are downloaded.
    LargeRecords,
    /// Outputs without transactions.
    AtLeastOnce,
    /// The latency from an input's producer to its output's reader.
    OutputLatency,
    /// The CPU time, latency, requests and stored bytes of a steady flow of outputs.
    ProduceCosts,
    /// Outputs in transactions.
    ExactlyOnce,
    /// Outputs in transactions, over ten seconds of commits.
    SustainedExactlyOnce,
    /// Folds of `keyway-stages`, and the restore of their state.
    Stages,
    /// Keyway compared with Java's engine, on smaller topics.
    Java,
    /// The latency of a steady trickle of records.
    Latency,
    /// The latency of fast keys when mixed with slow ones.
    SlowKeys,
}

/// One benchmark case.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Case {
    /// The name for `--only`.
    pub name: String,
    /// The title in the report.
    pub title: String,
    /// The report table that shows this case.
    pub section: Section,
    /// The records to read.
    pub load: Load,
    /// The handler's workload.
    pub work: Work,
    /// The number of concurrent handlers; `None` for each contender's default.
    pub at_once: Option<u32>,
    /// The delay that a proxy adds to each request. With zero there is no proxy.
    pub round_trip: Duration,
    /// What only a few cases set.
    #[serde(default)]
    pub setup: Setup,
    /// The contenders. The first is the baseline: the others' results are also reported as ratios to it.
    pub contenders: Vec<Contender>,
}

/// The unusual parts of a case.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct Setup {
    /// The brokers.
    pub cluster: ClusterKind,
    /// The partitions of the output topic, if they differ from [`PARTITIONS`](crate::topics::PARTITIONS).
    pub output_partitions: Option<i32>,
}

/// The brokers of a case.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterKind {
    /// The run's own broker.
    #[default]
    Shared,
    /// A broker with TLS and SASL.
    Tls,
    /// Three brokers, each with a replica of every partition.
    ThreeReplicas,
}

impl Case {
    /// Returns the seconds that are measured of a steady state; `None` if a run handles all records.
    pub fn seconds(&self) -> Option<u64> {
        match self.section {
            Section::Sustained => Some(10),
            // A saga's backlog would take minutes with whole stamps.
            Section::Coordinator => Some(5),
            Section::Java if !self.has_outputs() => Some(5),
            // A library may need minutes for all records. With skewed keys, the end of the backlog decides.
            Section::Libraries if !self.load.is_skewed() => Some(3),
            _ => None,
        }
    }

    /// Returns true if each contender has outputs.
    pub fn has_outputs(&self) -> bool {
        let produces =
            |it: &Contender| matches!(it, Contender::AtLeastOnce | Contender::Transactional);
        let is_output_section = matches!(
            self.section,
            Section::AtLeastOnce | Section::OutputLatency | Section::ProduceCosts
        );
        is_output_section || self.contenders.iter().any(produces)
    }

    /// Returns true if the producers' start is left out. It is timed where the first second is not typical for other reasons too:
    /// while cold keys pass a hot one, and while distant transactions grow. The command reports only its whole run.
    pub fn warms_up(&self) -> bool {
        match self.section {
            Section::AtLeastOnce => {
                !self.load.is_skewed() && !self.contenders.contains(&Contender::Command)
            }
            Section::ExactlyOnce => self.round_trip.is_zero(),
            Section::Stages => !matches!(self.load, Load::Changelog { .. }),
            _ => false,
        }
    }
}

const FEW_KEYS: u64 = 10_000;
const MANY_KEYS: u64 = 1_000_000;

/// The contenders that can run no-op handlers, baseline first.
const NOOP_CONTENDERS: [Contender; 4] = [
    Contender::Poll,
    Contender::Key,
    Contender::Partition,
    Contender::Unordered,
];

/// Returns all cases. The no-op's topic has `records` records. Cases with slow handlers have fewer, and long runs more.
pub fn all(records: u64) -> Vec<Case> {
    let mut cases = vec![
        noop_case("nothing", 8, FEW_KEYS, records),
        noop_case("nothing-million-keys", 8, MANY_KEYS, records),
        small_batches_case(records),
        many_partitions_case(records),
        spinning_case(5, records / 4),
        spinning_case(50, records / 40),
    ];
    cases.extend([64, 256, 1_024, 10_000].map(|at_once| waiting_case(1, at_once, 8, records)));
    cases.extend([
        waiting_case(20, 1_024, 8, records),
        waiting_case(1, 256, 1_000, records),
    ]);
    cases.extend(skewed_cases(records));
    cases.extend([
        http_case(records / 20),
        distant_case(10, records * 12),
        distant_case(40, records * 12),
        sustained_waiting_case(
            "even",
            "8 busy partitions",
            keyed_load(8, FEW_KEYS, records * 12),
        ),
        sustained_waiting_case(
            "skewed",
            "one busy partition beside 7 idle ones",
            Load::OneBusyPartition {
                records: records * 6,
            },
        ),
        ledger_case(records * 12),
        causal_case("causal-nothing", "no causes", CauseKind::NoCauses, records),
        causal_case(
            "causal-past",
            "8 causes, all settled",
            CauseKind::Past,
            records,
        ),
        causal_case(
            "causal-lineages",
            "questions, and their answers from an engine with `stamp_outputs`",
            CauseKind::Lineages,
            records,
        ),
        causal_case(
            "causal-whole-stamps",
            "the same from a causal engine, with whole stamps",
            CauseKind::WholeStamps,
            records,
        ),
    ]);
    cases.extend(coordinator_cases(records));
    cases.extend([
        sink_case(records / 2),
        large_records_case(10, records / 30),
        large_records_case(100, records / 300),
    ]);
    cases.extend(output_cases(records));
    cases.extend(output_cases(records).map(distant));
    cases.extend(varied_output_cases(records));
    cases.push(stamping_case(records));
    cases.extend(output_cases(records / 2).map(replicated));
    cases.push(replicated(exactly_once_case(records / 2)));
    cases.extend(produce_costs_cases());
    cases.extend([
        output_latency_case(),
        exactly_once_case(records * 2),
        backlog_case(records / 5),
        distant_transactions_case(records / 2),
        sustained_transactions_case(records * 6),
        transform_case(records / 5),
        filter_case(records / 10),
        fold_case("stages-new-keys", records / 5, records / 5),
        fold_case("stages-few-keys", 1_000, records / 5),
        restore_case(records),
        java_case(
            noop_case("nothing", 8, FEW_KEYS, records * 5),
            Contender::Java,
            Contender::Key,
        ),
        java_case(
            waiting_case(1, 256, 8, records * 24),
            Contender::Java,
            Contender::Key,
        ),
        java_case(
            exactly_once_case(records / 20),
            Contender::JavaTransactional,
            Contender::Transactional,
        ),
        latency_case(records * 6 / 100),
        quiet_partition_case(records / 10),
        slow_keys_case(records / 250),
    ]);
    cases.extend(deployment_cases(records));
    cases.extend(library_cases(records));
    cases
}

fn keyed_load(partitions: i32, keys: u64, records: u64) -> Load {
    Load::Keyed {
        partitions,
        keys,
        records,
    }
}

fn noop_case(name: &str, partitions: i32, keys: u64, records: u64) -> Case {
    Case {
        name: name.to_owned(),
        title: format!(
            "{} partitions, {} keys",
            with_separators(partitions as u64),
            with_separators(keys)
        ),
        section: Section::NoOp,
        load: keyed_load(partitions, keys, records),
        work: Work::NoOp,
        at_once: None,
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: [&NOOP_CONTENDERS[..], &[Contender::PollSmallFetches]].concat(),
    }
}

fn small_batches_case(records: u64) -> Case {
    Case {
        title: "8 partitions, 10,000 keys, in Java's batches of 16 KiB".to_owned(),
        load: Load::SmallBatches { records },
        contenders: vec![Contender::Poll, Contender::Key, Contender::PollSmallFetches],
        ..noop_case("nothing-small-batches", 8, FEW_KEYS, records)
    }
}

/// Creates a case whose baseline is tuned for many partitions, since librdkafka visits all of them after each backoff.
fn many_partitions_case(records: u64) -> Case {
    let mut case = noop_case("nothing-1000-partitions", 1_000, FEW_KEYS, records);
    case.contenders.insert(0, Contender::PollLargePrefetch);
    case.contenders.push(Contender::Command);
    case
}

fn spinning_case(micros: u64, records: u64) -> Case {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32);
    Case {
        name: format!("spin-{micros}us"),
        title: format!("{micros} µs on {cores} cores"),
        section: Section::Spinning,
        load: keyed_load(8, FEW_KEYS, records),
        work: Work::Spin(Duration::from_micros(micros)),
        at_once: Some(cores),
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: NOOP_CONTENDERS.to_vec(),
    }
}

/// Creates a case with waiting handlers. Partition ordering is only measured with many partitions, since each partition
/// runs one record at a time.
fn waiting_case(millis: u64, at_once: u32, partitions: i32, records: u64) -> Case {
    let mut contenders = vec![
        Contender::Stream,
        Contender::Spawn,
        Contender::KeyQueues,
        Contender::Sharded,
        Contender::Key,
        Contender::SingleTask,
    ];
    let (mut name, mut title) = (
        format!("wait-{millis}ms-{at_once}"),
        format!("{millis} ms, {} at once", with_separators(at_once.into())),
    );
    if partitions > 8 {
        name += &format!("-{partitions}-partitions");
        title += &format!(", {} partitions", with_separators(partitions as u64));
        contenders = vec![Contender::Stream, Contender::Key, Contender::Partition];
    }
    // With fewer keys than calls, key order and not the consumer would limit the rate.
    let keys = if u64::from(at_once) < FEW_KEYS {
        FEW_KEYS
    } else {
        MANY_KEYS
    };
    // The number of records that take a second or so, if `records` is a million. A timer is up to 1 ms late.
    let per_second = u64::from(at_once) * records / 1_000 / (millis + 1);
    Case {
        name,
        title,
        section: Section::Waiting,
        load: keyed_load(partitions, keys, per_second.clamp(1_000, records)),
        work: Work::Wait(Duration::from_millis(millis)),
        at_once: Some(at_once),
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders,
    }
}

fn skewed_cases(records: u64) -> [Case; 2] {
    [
        skewed_case("mild", "1 %", 6, records / 125),
        skewed_case("strong", "10 %", 10, records / 625),
    ]
}

fn skewed_case(name: &str, hottest: &str, skew: u8, records: u64) -> Case {
    Case {
        name: format!("skewed-{name}"),
        title: format!("20 ms, 64 at once, the hottest key has {hottest}"),
        section: Section::Skewed,
        load: Load::Zipf { skew, records },
        work: Work::Wait(Duration::from_millis(20)),
        at_once: Some(64),
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![
            Contender::KeyQueues,
            Contender::Sharded,
            Contender::Key,
            Contender::Stream,
        ],
    }
}

fn distant_case(millis: u64, records: u64) -> Case {
    Case {
        title: format!("no-op, {millis} ms round trip"),
        section: Section::Sustained,
        round_trip: Duration::from_millis(millis),
        contenders: vec![Contender::PollDefaults, Contender::Key],
        ..noop_case(&format!("sustained-{millis}ms-away"), 8, FEW_KEYS, records)
    }
}

fn sustained_waiting_case(name: &str, title: &str, load: Load) -> Case {
    Case {
        name: format!("sustained-{name}"),
        title: format!("1 ms, 1,024 at once, {title}"),
        section: Section::Sustained,
        load,
        contenders: vec![Contender::Stream, Contender::Key],
        ..waiting_case(1, 1_024, 8, load.records())
    }
}

fn ledger_case(records: u64) -> Case {
    Case {
        title: "no-op, with and without the failure ledger".to_owned(),
        section: Section::Sustained,
        contenders: vec![Contender::Key, Contender::Ledger],
        ..noop_case("sustained-ledger", 8, FEW_KEYS, records)
    }
}

fn sink_case(records: u64) -> Case {
    Case {
        title: "records of 1 kB, 50,000 or 30 s in a batch".to_owned(),
        section: Section::BulkSink,
        load: Load::Sized {
            bytes: 1_000,
            records,
        },
        contenders: vec![Contender::GatherLoop, Contender::Sink],
        ..noop_case("sink", 8, FEW_KEYS, records)
    }
}

/// Creates a case whose handlers take 1 ms for every 10 kB, so that the buffers are full.
fn large_records_case(kilobytes: u64, records: u64) -> Case {
    Case {
        name: format!("large-{kilobytes}kb"),
        title: format!("{kilobytes} kB, {} ms, 16 at once", kilobytes / 10),
        section: Section::LargeRecords,
        load: Load::Sized {
            bytes: kilobytes as usize * 1_000,
            records,
        },
        contenders: vec![Contender::Stream, Contender::Key],
        ..waiting_case(kilobytes / 10, 16, 8, records.max(1_000))
    }
}

fn http_case(records: u64) -> Case {
    Case {
        name: "http".to_owned(),
        title: "a POST of 1 kB of JSON, Zipf keys, 256 at once".to_owned(),
        section: Section::Http,
        load: Load::Orders { records },
        work: Work::Http(0),
        at_once: Some(256),
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![
            Contender::Stream,
            Contender::Spawn,
            Contender::KeyQueues,
            Contender::Sharded,
            Contender::Key,
            Contender::SingleTask,
            Contender::Unordered,
        ],
    }
}

fn library_cases(records: u64) -> [Case; 6] {
    let with_libraries = |case: Case| Case {
        name: format!("libraries-{}", case.name),
        section: Section::Libraries,
        contenders: vec![
            Contender::Key,
            Contender::Ruststream,
            Contender::Prosody,
            Contender::Arroyo,
        ],
        ..case
    };
    let mut noop = with_libraries(noop_case("nothing", 8, FEW_KEYS, records));
    noop.title = "a no-op, 16 at once".to_owned();
    // Workers only slow a no-op down.
    noop.contenders.insert(2, Contender::RuststreamSequential);
    let [mild, strong] = skewed_cases(records).map(with_libraries);
    [
        noop,
        with_libraries(waiting_case(1, 256, 8, records)),
        with_libraries(waiting_case(20, 1_024, 8, records)),
        mild,
        strong,
        with_libraries(http_case(records / 20)),
    ]
}

fn java_case(case: Case, java: Contender, keyway: Contender) -> Case {
    Case {
        name: format!("java-{}", case.name),
        section: Section::Java,
        contenders: vec![java, keyway],
        ..case
    }
}

fn latency_case(records: u64) -> Case {
    Case {
        name: "latency".to_owned(),
        title: "1,000 records a second".to_owned(),
        section: Section::Latency,
        load: Load::Live { records },
        work: Work::NoOp,
        at_once: None,
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![Contender::Poll, Contender::Key, Contender::Async],
    }
}

fn quiet_partition_case(records: u64) -> Case {
    Case {
        name: "latency-beside-backlog".to_owned(),
        title: "the same beside another topic's backlog, 1 ms, 64 at once".to_owned(),
        section: Section::Latency,
        load: keyed_load(1, FEW_KEYS, records),
        work: Work::Wait(Duration::from_millis(1)),
        at_once: Some(64),
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![Contender::Stream, Contender::Key],
    }
}

fn slow_keys_case(records: u64) -> Case {
    Case {
        name: "slow-keys".to_owned(),
        title: "2,000 records a second, 256 at once".to_owned(),
        section: Section::SlowKeys,
        load: Load::Live { records },
        work: Work::NoOp,
        at_once: None,
        round_trip: Duration::ZERO,
        setup: Setup::default(),
        contenders: vec![Contender::AllFast, Contender::SomeSlow],
    }
}

/// Formats a number with thousands separators.
pub fn with_separators(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
