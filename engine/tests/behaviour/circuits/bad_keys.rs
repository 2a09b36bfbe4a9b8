//! The circuit breaker with default settings, under traffic: bad keys must not block good ones, and an outage must not
//! produce dead letters.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use keyway::testing::{AttemptOutcome, TestEngine};
use keyway::{Circuit, DeadLetters, Exhausted, Failure, Ordering, Outcome, Record, Retry, Route};

use crate::world::{SECOND, base_builder, engine};

const MAX_WAIT: Duration = Duration::from_secs(10);
const MAX_RECOVERY: Duration = Duration::from_secs(15);
const LATENCY: Duration = Duration::from_millis(20);
const TICK: Duration = Duration::from_millis(100);
const TICKS_PER_SECOND: u32 = 10;

/// Record values, each naming the HTTP status that the simulated dependency returns.
const GOOD: &str = "200";
const FAILING: &str = "500";
const REJECTED: &str = "400";

#[derive(Clone, Copy, Debug)]
struct Setup {
    /// True for the settings that `keyway run --dead-letter` gives `http:` and `exec:`, false for `Circuit::default()`
    /// without a limit on dead letters.
    uses_cli_settings: bool,
    ordering: Ordering,
    partitions: u32,
    /// The size of batches, with one outcome for each record.
    batch: Option<usize>,
}

const LIBRARY_DEFAULTS: Setup = Setup {
    uses_cli_settings: false,
    ordering: Ordering::Key,
    partitions: 1,
    batch: None,
};
const CLI_DEFAULTS: Setup = Setup {
    uses_cli_settings: true,
    partitions: 6,
    ..LIBRARY_DEFAULTS
};
const UNORDERED: Setup = Setup {
    ordering: Ordering::Unordered,
    ..CLI_DEFAULTS
};
const BATCHES: Setup = Setup {
    batch: Some(10),
    ..CLI_DEFAULTS
};
const BY_PARTITION: Setup = Setup {
    ordering: Ordering::Partition,
    partitions: 6,
    ..LIBRARY_DEFAULTS
};

struct Service {
    setup: Setup,
    engine: TestEngine,
    is_down: Arc<AtomicBool>,
    /// When each good record was produced, by key.
    produced: HashMap<Vec<u8>, Duration>,
    records: u32,
}

impl Service {
    fn new(setup: Setup) -> Self {
        let is_down = Arc::new(AtomicBool::new(false));
        let down = Arc::clone(&is_down);
        let respond = move |record: &Record| match record.value() {
            _ if down.load(Relaxed) => Outcome::Failed("connection refused".into()),
            Some(b"200") => Outcome::Done,
            Some(b"400") => Outcome::Failed(Failure::give_up("400")),
            _ => Outcome::Failed("500".into()),
        };
        let route = match setup.batch {
            None => Route::async_handler(move |record: Record| after_latency(respond(&record))),
            Some(records) => Route::async_batch_handler(move |batch: Vec<Record>| {
                after_latency(batch.iter().map(&respond).collect::<Vec<_>>())
            })
            .batch_max(records),
        };
        let (mut circuit, mut dead_letters) = (Circuit::default(), DeadLetters::headers("dead"));
        if setup.uses_cli_settings {
            circuit = circuit.window(70 * SECOND);
            dead_letters = dead_letters.at_most(100, 60 * SECOND);
        }
        let route = route
            .ordering(setup.ordering)
            .concurrency(16)
            .retry(Retry::default().attempts(5, Exhausted::DeadLetter))
            .dead_letters(dead_letters)
            .circuit(circuit);
        Self {
            setup,
            engine: engine(base_builder().route(route)),
            is_down,
            produced: HashMap::new(),
            records: 0,
        }
    }

    /// Produces a record with a unique key.
    fn produce_to(&mut self, partition: u32, value: &str) {
        let key = self.records.to_string().into_bytes();
        self.records += 1;
        self.engine.feed("t", partition as i32, &key, value);
        if value == GOOD {
            self.produced.insert(key, self.engine.now());
        }
    }

    fn produce(&mut self, count: u32, value: &str) {
        for _ in 0..count {
            self.produce_to(self.records % self.setup.partitions, value);
        }
    }

    /// Advances the clock by `seconds`, calling `traffic` with the number of each tick.
    fn run(&mut self, seconds: u32, traffic: impl Fn(&mut Self, u32)) {
        for tick in 0..seconds * TICKS_PER_SECOND {
            traffic(self, tick);
            self.engine.advance(TICK);
        }
    }

    /// Advances the clock by `seconds`, producing one good record every `interval` seconds.
    fn trickle(&mut self, seconds: u32, interval: u32) {
        for _ in 0..seconds / interval {
            self.produce(1, GOOD);
            self.engine.advance(interval * SECOND);
        }
    }

    /// Returns the maximum wait of a good record since `since`, including records that are still waiting.
    fn max_wait(&self, since: Duration) -> Duration {
        let attempts = self.engine.attempts().into_iter();
        let done = attempts.filter(|attempt| attempt.outcome == Some(AttemptOutcome::Done));
        let done: HashMap<_, _> = done.filter_map(|it| Some((it.key?, it.began))).collect();
        let waits = self.produced.iter().map(|(key, produced)| {
            let began = done.get(key).copied().unwrap_or(self.engine.now());
            began.saturating_sub(since.max(*produced))
        });
        waits.max().expect("at least one good record was produced")
    }

    /// Keeps producing good records until the bad ones are dead-lettered, and asserts that no good one waited long.
    #[track_caller]
    fn assert_isolates_bad_keys(mut self, bad: u32) {
        let minutes = 1 + if self.setup.uses_cli_settings {
            bad / 100
        } else {
            0
        };
        let deadline = self.engine.now() + minutes * 60 * SECOND;
        while self.engine.run().buffered() > 0 && self.engine.now() < deadline {
            self.trickle(3, 3);
        }
        let (wait, setup) = (self.max_wait(Duration::ZERO), self.setup);
        assert!(
            wait <= MAX_WAIT,
            "waited {wait:?} with {bad} bad keys, {setup:?}"
        );
        let ended = (self.engine.dead_letters().len(), self.engine.buffered());
        assert_eq!(ended, (bad as usize, 0), "{setup:?}");
    }

    /// Takes the dependency down for `seconds`, and asserts that every record is done soon after it is back.
    #[track_caller]
    fn assert_survives_outage(&mut self, seconds: u32, traffic: impl Fn(&mut Self, u32)) {
        self.is_down.store(true, Relaxed);
        self.run(seconds, traffic);
        self.is_down.store(false, Relaxed);
        self.engine.advance(MAX_RECOVERY);
        let ended = (self.engine.dead_letters().len(), self.engine.buffered());
        assert_eq!(ended, (0, 0), "{:?}", self.setup);
    }
}

async fn after_latency<T>(response: T) -> T {
    tokio::time::sleep(LATENCY).await;
    response
}

#[test]
#[ignore = "simulations"]
fn bad_keys_at_head_of_backlog() {
    let cases = [15, 300, 1_000].map(|bad| [(LIBRARY_DEFAULTS, bad), (CLI_DEFAULTS, bad)]);
    for (setup, bad) in cases
        .concat()
        .into_iter()
        .chain([(UNORDERED, 150), (BATCHES, 150)])
    {
        let mut service = Service::new(setup);
        service.produce(bad, FAILING);
        service.produce(100, GOOD);
        service.assert_isolates_bad_keys(bad);
    }
}

#[test]
fn good_keys_between_bad_runs() {
    let mut service = Service::new(LIBRARY_DEFAULTS);
    service.produce(500, FAILING);
    service.produce(100, GOOD);
    service.produce(500, FAILING);
    service.engine.advance(MAX_WAIT + SECOND);
    service.assert_isolates_bad_keys(1_000);
}

#[test]
fn bad_keys_interleaved_with_good_ones() {
    for (setup, bad, run) in [
        (LIBRARY_DEFAULTS, 1_000, 100),
        (CLI_DEFAULTS, 150, 1),
        (BATCHES, 150, 10),
    ] {
        let mut service = Service::new(setup);
        for _ in 0..bad / run {
            service.produce(run, FAILING);
            service.produce(1, GOOD);
        }
        service.assert_isolates_bad_keys(bad);
    }
}

#[test]
#[ignore = "simulations"]
fn bad_keys_outnumber_good_tenfold() {
    for (setup, bad) in [(LIBRARY_DEFAULTS, 1_000), (CLI_DEFAULTS, 300)] {
        let mut service = Service::new(setup);
        service.run(bad / 20, |service, tick| {
            service.produce(u32::from(tick % 5 == 0), GOOD);
            service.produce(2, FAILING);
        });
        service.assert_isolates_bad_keys(bad);
    }
}

#[test]
fn bad_key_burst_on_busy_topic() {
    let mut service = Service::new(CLI_DEFAULTS);
    service.run(6, |service, tick| {
        service.produce(if tick == 20 { 300 } else { 0 }, FAILING);
        service.produce(10, GOOD);
    });
    service.assert_isolates_bad_keys(300);
}

#[test]
fn slow_trickle_dead_letters_bad_keys() {
    for bad in [15, 300] {
        let mut service = Service::new(LIBRARY_DEFAULTS);
        service.produce(LIBRARY_DEFAULTS.partitions, GOOD);
        service.engine.advance(SECOND);
        service.produce(bad, FAILING);
        service.engine.advance(61 * SECOND);
        assert_eq!(
            service.engine.dead_letters().len(),
            0,
            "only failures so far, which is indistinguishable from an outage"
        );
        service.trickle(7 * 32, 32);
        service.assert_isolates_bad_keys(bad);
    }
}

#[test]
fn rejected_keys_exceed_dead_letter_limit() {
    let mut service = Service::new(CLI_DEFAULTS);
    service.produce(300, REJECTED);
    service.produce(100, GOOD);
    service.trickle(57, 3);
    assert_eq!(service.engine.dead_letters().len(), 100);
    service.assert_isolates_bad_keys(300);
}

#[test]
fn failing_tenant_on_dedicated_partitions() {
    for (setup, bad) in [(CLI_DEFAULTS, 300), (BY_PARTITION, 15)] {
        let mut service = Service::new(setup);
        (0..bad).for_each(|record| service.produce_to(1 + record % 5, FAILING));
        service.setup.partitions = 1;
        service.assert_isolates_bad_keys(bad);
    }
}

#[test]
fn outage_produces_no_dead_letters() {
    for setup in [
        LIBRARY_DEFAULTS,
        CLI_DEFAULTS,
        UNORDERED,
        BATCHES,
        BY_PARTITION,
    ] {
        for ticks_per_record in [1, TICKS_PER_SECOND] {
            let traffic = |service: &mut Service, tick: u32| {
                service.produce(u32::from(tick.is_multiple_of(ticks_per_record)), GOOD);
            };
            let mut service = Service::new(setup);
            // Each partition gets a record, and so is assigned before the outage.
            service.run(7, traffic);
            service.assert_survives_outage(30, traffic);
        }
    }
}

#[test]
fn back_to_back_outages() {
    let mut service = Service::new(CLI_DEFAULTS);
    service.produce(1_500, GOOD);
    service.is_down.store(true, Relaxed);
    service.engine.advance(30 * SECOND);
    service.is_down.store(false, Relaxed);
    while service.engine.buffered() == 1_500 {
        service.engine.advance(LATENCY);
    }
    let calls = service.engine.attempts().len();
    service.is_down.store(true, Relaxed);
    service.engine.advance(120 * SECOND);
    let calls = service.engine.attempts().len() - calls;
    assert!(calls < 1_200, "{calls}");
    service.assert_survives_outage(1, |_, _| {});
}

#[test]
fn recovery_is_detected_among_bad_keys() {
    let mut service = Service::new(LIBRARY_DEFAULTS);
    service.is_down.store(true, Relaxed);
    service.produce(300, FAILING);
    service.trickle(60, 3);
    service.is_down.store(false, Relaxed);
    let recovered = service.engine.now();
    service.trickle(60, 3);
    assert!(service.max_wait(recovered) <= MAX_RECOVERY);
    assert_eq!(service.engine.dead_letters().len(), 300);
}
