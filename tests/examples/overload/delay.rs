//! A delay of ten minutes over a million records: memory, problems and start times.

use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway::{Keyway, Record, StartAt};
use keyway_tests::benchmarks::{print_figures, producer_config};
use keyway_tests::cluster::{Cluster, send_blocking};
use keyway_tests::{count, wait};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::json;

const RECORDS: u64 = 1_000_000;
const DELAY: Duration = Duration::from_secs(600);
const BUDGET_MIB: usize = 64;

pub(crate) fn run() {
    let cluster = Cluster::start();
    let topic = cluster.unique("delay");
    cluster.create_topic(&topic, 4, &[]);
    let producer: BaseProducer = producer_config(cluster)
        .set("queue.buffering.max.messages", "10000")
        .create()
        .expect("a producer");
    for key in (0..RECORDS).map(|n| (n % 10_000).to_be_bytes()) {
        send_blocking(
            &producer,
            BaseRecord::to(&topic).key(&key).payload(&[b'v'; 500]),
        );
        producer.poll(Duration::ZERO);
    }
    producer.flush(DELAY).expect("delivered");

    let min_age = Arc::new(AtomicI64::new(i64::MAX));
    let for_handler = Arc::clone(&min_age);
    let builder = Keyway::builder(cluster.client())
        .group(cluster.unique("group"))
        .topics([&topic])
        .start_at(StartAt::Earliest);
    let builder = builder
        .memory_budget(BUDGET_MIB << 20)
        .delay(DELAY)
        .handler(move |record: &Record| {
            let now = SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .expect("after 1970")
                .as_millis() as i64;
            for_handler.fetch_min(now - record.timestamp().expect("a timestamp"), Relaxed);
        });
    let engine = builder
        .build()
        .expect("a valid configuration")
        .start()
        .expect("the engine starts");
    let (mut problems, mut waiting, mut time_lag) = (0, 0, Duration::ZERO);
    wait::until("the first record", 2 * DELAY, || {
        let status = engine.status();
        if status.completed > 0 {
            return Some(());
        }
        problems = status.troubles.len().max(problems);
        time_lag = status.late().unwrap_or_default().max(time_lag);
        waiting = status.buffered.max(waiting);
        None
    });
    wait::until("all records", DELAY, || {
        count::exactly(engine.status().completed, RECORDS).then_some(())
    });
    engine.stop(DELAY);
    engine.wait().expect("a graceful shutdown");
    let process = fs::read_to_string("/proc/self/status").expect("Linux");
    let peak = process
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .expect("the peak RSS")
        .trim();
    let figures = json!({
        "min_age_ms": min_age.load(Relaxed),
        "max_buffered": waiting,
        "peak_memory": peak,
        "max_problems": problems,
        "max_time_lag_s": time_lag.as_secs_f64(),
    });
    print_figures("delay", &figures);
}
