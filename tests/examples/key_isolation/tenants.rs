//! The scenarios with tenants: a burst, a rate, and large tenants in trouble.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use keyway::{
    Builder, Circuit, Engine, Exhausted, Failure, KeySelector, Rate, Record, Retry, Tenants,
};
use keyway_tests::benchmarks::print_figures;
use keyway_tests::{count, wait};
use serde_json::json;

use crate::fixture::{TIMEOUT, Topic, key_of, network_bytes, peak_resident_mib, start, stop};
use crate::latency::{latency_figures, now_millis};

/// The keys of large tenants begin here. Each key below is a quiet tenant's only one.
const QUIET_KEYS: u32 = 50;

const TICK: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Fails,
    Throttles,
    Hangs,
}

/// A dependency that takes 2 ms, and checks the order of each key.
#[derive(Default)]
struct Service {
    fault: Option<Fault>,
    is_healed: AtomicBool,
    last_offsets: Mutex<HashMap<u32, i64>>,
    is_disordered: AtomicBool,
    /// The large tenants' records that are done.
    done: AtomicU64,
    /// The milliseconds from each quiet record's timestamp to its call.
    waits: Mutex<Vec<i64>>,
}

impl Service {
    fn handle(&self, record: &Record) -> Result<(), Failure> {
        let key = key_of(record);
        match self
            .fault
            .filter(|_| key >= QUIET_KEYS && !self.is_healed.load(Relaxed))
        {
            Some(Fault::Fails) => return Err("down".into()),
            Some(Fault::Throttles) => return Err(Failure::overloaded("busy")),
            Some(Fault::Hangs) => {
                thread::sleep(Duration::from_secs(30));
                return Err("timed out".into());
            }
            None => {}
        }
        if key < QUIET_KEYS {
            let wait = now_millis() - record.timestamp().expect("a timestamp");
            self.waits.lock().expect("not poisoned").push(wait);
        }
        thread::sleep(Duration::from_millis(2));
        let last = self
            .last_offsets
            .lock()
            .expect("not poisoned")
            .insert(key, record.offset());
        self.is_disordered
            .fetch_or(last >= Some(record.offset()), Relaxed);
        self.done.fetch_add((key >= QUIET_KEYS).into(), Relaxed);
        Ok(())
    }

    fn start(self, builder: Builder) -> (Engine, Arc<Self>) {
        let service = Arc::new(self);
        let shared = Arc::clone(&service);
        let builder = builder
            .retry(Retry::default().attempts(5, Exhausted::Skip))
            .circuit(Circuit::default());
        let engine = start(builder.handler(move |record: &Record| shared.handle(record)));
        (engine, service)
    }

    /// Waits until this many records of the large tenants are done. Returns the time from the first.
    fn until_done(&self, records: u64) -> Duration {
        let until = |records| {
            wait::until("the records", TIMEOUT, || {
                count::at_least(self.done.load(Relaxed), records).then(Instant::now)
            })
        };
        let began = until(1);
        let took = until(records) - began;
        assert!(
            self.done.load(Relaxed) == records && !self.is_disordered.load(Relaxed),
            "a record ran twice or out of order"
        );
        took
    }

    fn quiet_waits(&self) -> Vec<i64> {
        self.waits.lock().expect("not poisoned").clone()
    }
}

fn tenants() -> Tenants {
    Tenants::by(KeySelector::Header("tenant".into()))
}

/// Returns pseudo-random keys of a large tenant.
fn large_keys(tenant: u32, keys: u32, numbers: std::ops::Range<u32>) -> impl Iterator<Item = u32> {
    numbers.map(move |n| QUIET_KEYS + tenant * keys + (n.wrapping_mul(0x9e37_79b9) >> 8) % keys)
}

fn send_quiet(topic: &Topic, number: u32) {
    let key = number % QUIET_KEYS;
    topic.send_of(Some(&format!("quiet-{key}")), [key].into_iter());
}

/// Calls `act` ten times a second, with the number of the call.
fn each_tick(ticks: u32, act: impl Fn(u32)) {
    let began = Instant::now();
    for tick in 0..ticks {
        act(tick);
        thread::sleep((began + TICK * (tick + 1)).saturating_duration_since(Instant::now()));
    }
}

/// One tenant's burst over 10,000 keys, with 16 workers.
pub(crate) fn burst(records: u64) {
    let topic = Topic::new();
    topic.send_of(Some("big"), large_keys(0, 10_000, 0..records as u32));
    topic.append([].into_iter());

    let before = network_bytes();
    let (engine, service) = Service::default().start(topic.group(false));
    let (plain, pass) = (service.until_done(records), network_bytes() - before);
    stop(engine);

    let before = network_bytes();
    let (engine, service) = Service::default().start(topic.group(true).tenants(tenants()));
    let took = thread::scope(|scope| {
        let took = scope.spawn(|| service.until_done(records));
        wait::until("the end of the log", TIMEOUT, || {
            engine.status().partitions.first()?.caught_up.then_some(())
        });
        each_tick(300, |tick| send_quiet(&topic, tick));
        took.join().expect("no panic")
    });
    let figures = json!({
        "rate_ratio": plain.div_duration_f64(took),
        "log_reads": (network_bytes() - before) / pass,
        "quiet": latency_figures(service.quiet_waits(), 300),
        "peak_mib": peak_resident_mib(),
    });
    print_figures("tenant-burst", &figures);
    stop(engine);

    for rate in [5, 100] {
        let tenants = tenants().rate(Rate::per_second(rate));
        let (engine, service) = Service::default().start(topic.group(true).tenants(tenants));
        let done = || service.done.load(Relaxed);
        let before = wait::until("a second's records", TIMEOUT, || {
            Some(done()).filter(|done| count::at_least(*done, rate))
        });
        thread::sleep(Duration::from_secs(20));
        let share = (done() - before) as f64 / f64::from(20 * rate);
        print_figures(
            &format!("tenant-rate-{rate}"),
            &json!({ "share_of_rate": share }),
        );
        stop(engine);
    }
}

/// Large tenants with 90 % of 300 records a second, and 50,000 keys each, are in trouble for this long.
pub(crate) fn incidents(seconds: u64) {
    thread::scope(|scope| {
        for fault in [Fault::Fails, Fault::Throttles, Fault::Hangs] {
            for large in [1, 3] {
                scope.spawn(move || incident(fault, large, 10 * seconds as u32));
            }
        }
    });
}

fn incident(fault: Fault, large: u32, ticks: u32) {
    let topic = Topic::new();
    let service = Service {
        fault: Some(fault),
        ..Service::default()
    };
    let (engine, service) = service.start(topic.group(true).tenants(tenants()));
    wait::until("the assignment", TIMEOUT, || engine.status().idle_for);
    each_tick(ticks, |tick| {
        (0..3).for_each(|number| send_quiet(&topic, 3 * tick + number));
        let (tenant, numbers) = (tick % large, 27 * tick..27 * (tick + 1));
        topic.send_of(
            Some(&format!("big-{tenant}")),
            large_keys(tenant, 50_000, numbers),
        );
    });
    let waits = latency_figures(service.quiet_waits(), 3 * ticks as usize);
    let has_opened = engine
        .answer("GET", "/status")
        .body
        .contains("circuit_opened");
    service.is_healed.store(true, Relaxed);
    // A record that has used up its attempts is skipped, and would be missing.
    service.until_done(27 * u64::from(ticks));
    print_figures(
        &format!("tenants-{large}-{fault:?}").to_lowercase(),
        &json!({ "quiet": waits, "breaker_opened": has_opened }),
    );
    stop(engine);
}
