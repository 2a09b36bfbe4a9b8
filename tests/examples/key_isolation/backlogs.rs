//! The scenarios that process a topic which is already filled.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;

use keyway::{Builder, Engine, Record};
use keyway_tests::benchmarks::{median, print_figures};
use keyway_tests::cluster::Cluster;
use keyway_tests::{count, wait};
use serde_json::json;

use crate::fixture::{
    HEALTHY_KEYS, Ledger, TIMEOUT, Topic, network_bytes, peak_resident_mib, start, stop,
};

const STUCK_KEYS: u32 = 20;
const ALL_KEYS: u32 = HEALTHY_KEYS + STUCK_KEYS;

fn run(builder: Builder, ledger: &Arc<Ledger>) -> Engine {
    let ledger = Arc::clone(ledger);
    start(builder.handler(move |record: &Record| ledger.handle(record)))
}

/// Processes a topic without failures. Returns the time, the CPU time and the network bytes.
fn one_pass(topic: &Topic, records: u64, defers_keys: bool) -> (Duration, Duration, f64) {
    let (ledger, before) = (Ledger::new(false), network_bytes());
    let engine = run(topic.group(defers_keys), &ledger);
    let (time, cpu) = ledger.until_done(ALL_KEYS, records);
    stop(engine);
    (time, cpu, network_bytes() - before)
}

/// 20 keys with a tenth of the records fail. Then the member restarts, and then they recover.
pub(crate) fn stuck_keys(records: u64, rounds: u64) {
    let topic = Topic::new();
    let key = |n: u32| {
        if n.is_multiple_of(10) {
            HEALTHY_KEYS + n / 10 % STUCK_KEYS
        } else {
            n % HEALTHY_KEYS
        }
    };
    topic.append((0..records as u32).map(key));
    let (mut rates, mut restart_reads, mut reads) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..rounds {
        let (healthy_time, _, pass) = one_pass(&topic, records, true);
        let (group, ledger, before) = (
            Cluster::start().unique("group"),
            Ledger::new(true),
            network_bytes(),
        );
        let mut engine = run(topic.member(&group, true), &ledger);
        let (time, _) = ledger.until_done(HEALTHY_KEYS, records - records.div_ceil(10));
        rates.push(healthy_time.div_duration_f64(time));

        // Every other round recovers in the member that has deferred the keys.
        if round % 2 == 0 {
            stop(engine);
            let before = network_bytes();
            engine = run(topic.member(&group, true), &ledger);
            wait::until("three attempts of each key", TIMEOUT, || {
                count::at_least(engine.status().failed, 3 * u64::from(STUCK_KEYS)).then_some(())
            });
            restart_reads.push((network_bytes() - before) / pass);
        }
        ledger.has_outage.store(false, Relaxed);
        ledger.until_done(ALL_KEYS, records);
        reads.push((network_bytes() - before) / pass);
        stop(engine);
    }
    let figures = json!({
        "records": records,
        "rate_ratio": median(&mut rates),
        "log_reads": reads,
        "log_reads_of_restart": restart_reads,
        "peak_mib": peak_resident_mib(),
    });
    print_figures("stuck-keys", &figures);
}

/// The cost of `defer_keys` while no key is deferred.
pub(crate) fn no_op(records: u64, rounds: u64) {
    let topic = Topic::new();
    topic.append((0..records as u32).map(|n| n % HEALTHY_KEYS));
    let (mut rates, mut cpu_times) = (Vec::new(), Vec::new());
    for round in 0..3 * rounds {
        let order = [round % 2 == 0, round % 2 == 1];
        let [first, second] = order.map(|defers_keys| one_pass(&topic, records, defers_keys));
        let (on, off) = if order[0] {
            (first, second)
        } else {
            (second, first)
        };
        rates.push(off.0.div_duration_f64(on.0));
        cpu_times.push(on.1.div_duration_f64(off.1));
    }
    let (rate, cpu) = (median(&mut rates), median(&mut cpu_times));
    print_figures(
        "no-deferred-key",
        &json!({ "rate_ratio": rate, "cpu_ratio": cpu }),
    );
}

/// Ten keys with a backlog each, which nobody gains from deferring.
pub(crate) fn ten_keys(records: u64) {
    let topic = Topic::new();
    topic.append((0..records as u32).map(|n| n % 10));
    let (_, _, pass) = one_pass(&topic, records, false);
    let [off, on] = [false, true].map(|defers_keys| {
        let (ledger, before) = (Ledger::new(false), network_bytes());
        let handler = Arc::clone(&ledger);
        let engine = start(topic.group(defers_keys).handler(move |record: &Record| {
            thread::sleep(Duration::from_micros(200));
            handler.handle(record)
        }));
        ledger.until_done(ALL_KEYS, records);
        stop(engine);
        (network_bytes() - before) / pass
    });
    print_figures(
        "ten-keys",
        &json!({ "log_reads_with": on, "log_reads_without": off }),
    );
}
