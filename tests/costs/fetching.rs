//! Compares bytes fetched with bytes processed when handlers are slower than the broker. Each pause discards its
//! partition's prefetched records.

use std::cell::Cell;
use std::time::Duration;

use keyway_tests::cluster::Cluster;
use keyway_tests::count;

use crate::{MIB, WAIT_TIMEOUT, backlog, member};

const PARTITIONS: i32 = 12;

/// Records per partition. The total is 180 MB, four times what the engine may buffer.
const RECORDS: u64 = 15_000;

/// librdkafka's `statistics.interval.ms`, at which it reports the bytes fetched.
const STATISTICS_INTERVAL: Duration = Duration::from_millis(200);

#[test]
fn back_pressure_causes_little_refetching() {
    let cluster = Cluster::start();
    let topic = backlog::topic(cluster, PARTITIONS, RECORDS);
    let records = PARTITIONS as u64 * RECORDS;
    let more = [
        "budget=256".to_owned(),
        "concurrency=64".to_owned(),
        "work=2500".to_owned(),
        // Discarded fetches only show in librdkafka's statistics.
        format!(
            "property.statistics.interval.ms={}",
            STATISTICS_INTERVAL.as_millis()
        ),
    ];
    let mut member = member(cluster, &topic, &more);
    let pressure_samples = Cell::new(0);
    member.until("the whole backlog", WAIT_TIMEOUT, |status| {
        let has_pressure = status["full"] == true || status["paused"].as_u64() > Some(0);
        pressure_samples.set(pressure_samples.get() + u32::from(has_pressure));
        let idle = status["idle_millis"].as_u64().unwrap_or_default();
        count::exactly(&status["completed"], records)
            && idle > STATISTICS_INTERVAL.as_millis() as u64 * 5
    });
    let report = member.stop();
    let [fetched, processed] =
        ["fetched_bytes", "processed_bytes"].map(|name| report[name].as_u64().expect("a number"));
    let ratio = fetched as f64 / processed as f64;
    println!(
        "fetched / processed: {ratio:.3} ({fetched} and {processed} bytes); back-pressure in {} samples",
        pressure_samples.get()
    );
    assert!(pressure_samples.get() > 0, "there was no back-pressure");
    assert!(processed >= records * 1_000, "{report}");
    // Each refill brings about 18 MB, and discards part of a prefetch (2 MiB) and a fetch (4 MB uncompressed).
    assert!(ratio <= 1.2, "{report}");
}

/// The memory budget bounds how much is fetched beyond the completed records, however long those took.
#[test]
fn compressed_backlog_is_not_refetched() {
    const BUDGET_MIB: u64 = 64;
    const RECORDS_PER_PARTITION: u64 = 4_000;
    const COMPLETED: u64 = 3_000;
    let cluster = Cluster::start();
    // The number of random bytes per value, for compression ratios of about 20 and 130.
    let topics = [90, 10].map(|random| {
        (
            random,
            backlog::zstd_topic(cluster, PARTITIONS, RECORDS_PER_PARTITION, random),
        )
    });
    for (random, topic) in topics {
        let more = [
            format!("budget={BUDGET_MIB}"),
            "concurrency=16".to_owned(),
            "work=50000".to_owned(),
            format!(
                "property.statistics.interval.ms={}",
                STATISTICS_INTERVAL.as_millis()
            ),
        ];
        let mut member = member(cluster, &topic, &more);
        member.until("part of the backlog", WAIT_TIMEOUT, |status| {
            count::at_least(&status["completed"], COMPLETED)
        });
        let report = member.stop();
        let [fetched, processed] = ["fetched_bytes", "processed_bytes"]
            .map(|name| report[name].as_u64().expect("a number"));
        println!("{random} random bytes: fetched {fetched}, processed {processed}");
        assert!(
            fetched <= processed * 3 / 2 + BUDGET_MIB * MIB,
            "{random}: {report}"
        );
    }
}
