//! Back-pressure, with more records than fit in the buffers: limits hold, no partition starves, and all records
//! complete.
//!
//! Needs the wall clock: pausing and resuming act on librdkafka's fetch queues.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering as Atomic};
use std::time::Duration;

use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use keyway::{Outcome, Record, TopicPartition};
use keyway_tests::count;

use crate::world::{Gate, OpenOnDrop, WAIT_TIMEOUT, World};

/// Regression test: if the hot partition were never paused, the test would time out. If it were never resumed, only
/// some records would complete (mutant `NeverResumed`). `core/tests/order.rs` shows that buffered records
/// of the other partition are scheduled fairly.
#[test]
fn hot_partition_is_paused_and_starves_none() {
    const HOT: u64 = 150_000;
    let world = World::of(2);
    world.produce_to(
        "t",
        (0..HOT).map(|n| (0, Some((n % 500).to_string()), String::new())),
    );
    let gate = Gate::default();
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder
            .partition_buffer(5_000)
            .concurrency(8)
            .handler(move |record: &Record| {
                if record.partition() == 0 && !handler_gate.is_open() {
                    std::thread::sleep(Duration::from_millis(2));
                }
            })
    });
    run.until_status("the pause", |status| {
        status.partitions.iter().any(|part| part.paused)
    });
    world.produce_to(
        "t",
        (0..1_000).map(|n| (1, Some(n.to_string()), String::new())),
    );
    let cold = |run: &crate::world::Run| {
        run.seen
            .done()
            .iter()
            .filter(|id| id.partition == 1)
            .count()
    };
    let mut max = 0;
    keyway_tests::wait::until("the other partition", WAIT_TIMEOUT, || {
        let status = run.status();
        let hot = status
            .partitions
            .iter()
            .find(|part| part.partition.partition == 0);
        max = max.max(hot.map_or(0, |part| part.buffered));
        count::exactly(cold(&run), 1_000).then_some(())
    });
    assert!(
        (1_000..=7_000).contains(&max),
        "{max} records were buffered, but the limit may be exceeded by at most one poll"
    );
    let hot = run.seen.done().len() - 1_000;
    assert!(
        hot < HOT as usize / 2,
        "the hot partition should be far from done: {hot}"
    );
    gate.open();
    run.until_done(HOT as usize + 1_000);
    let seen = run.seen.clone();
    assert!(run.stop().all_committed);
    seen.assert_each_done_once(HOT as usize + 1_000);
    assert_eq!(world.committed(0), Some((HOT as i64, String::new())));
}

/// Regression test: if the engine kept polling while its buffers are full, it would far exceed its memory budget.
#[test]
fn full_buffers_pause_and_resume_fetching() {
    let world = World::of(8);
    world.produce(60_000, 2_000);
    let gate = Gate::default();
    let _open = OpenOnDrop(gate.clone());
    let handler_gate = gate.clone();
    let run = world.start(|builder| {
        builder
            .memory_budget(16 << 20)
            .handler(move |_: &Record| handler_gate.pass())
    });
    // Wait until the reserve (extra buffer capacity for partitions that are not stuck) has opened and filled up too.
    run.until_status(
        "the buffers and the reserve capacity to fill up",
        |status| status.reserve_open && status.partitions.iter().all(|part| part.paused),
    );
    let status = run.status();
    let bytes = status.buffered_bytes;
    assert!(
        bytes <= (3 << 20) + (1 << 20),
        "expected at most 3/16 of the budget plus one poll: {bytes}"
    );
    gate.open();
    run.until_done(60_000);
    let seen = run.seen.clone();
    assert!(run.stop().all_committed);
    seen.assert_each_done_once(60_000);
}

/// One compressed fetch can fill the buffers before other partitions are fetched at all, which a user pause stands for here.
/// If their backlogs were unknown until then, each would be paused on its own, and discard a fetch.
#[test]
fn unfetched_backlog_is_paused_with_the_others() {
    let world = World::of(6);
    for (partition, records) in (0..).zip([8_000, 8_000, 8_000, 3_000, 5, 0]) {
        let records = (0..records).map(|n| (partition, Some(n.to_string()), String::new()));
        world.produce_to("t", records);
    }
    let run = world.start(|builder| {
        builder
            .memory_budget(16 << 20)
            .concurrency(1)
            .handler(|_: &Record| std::thread::sleep(Duration::from_millis(20)))
    });
    run.engine
        .pause(&[2, 3, 4, 5].map(|partition| TopicPartition::new("t", partition)));
    run.until_status(
        "the pause of all backlogs and no other partition",
        |status| {
            let mut parts = status.partitions.iter();
            status.reserve_open && parts.all(|part| part.paused == (part.partition.partition < 4))
        },
    );
    assert!(run.stop().all_committed);
}

/// Two of four partitions are stuck, and each has more records than the total buffer holds. The member then restarts on
/// the remaining backlog, and the user pauses it for a while.
///
/// Regression test: if the engine buffered everything that a poll returns, it would exceed the limit. If the reserve capacity
/// for the healthy partitions never opened, the test would time out.
#[test]
fn stuck_large_backlogs_block_no_other_partition() {
    const LARGE: u64 = 200;
    const BYTES: usize = 64 << 10;
    const GOOD: u64 = 4_000;
    let world = World::of(4).with_short_sessions();
    let value = "p".repeat(BYTES);
    // The records compress to almost nothing, so one fetch returns more than the buffers hold.
    let producer: BaseProducer = world
        .client()
        .set("compression.type", "lz4")
        .set("linger.ms", "50")
        // The mock broker returns one batch per partition in each fetch.
        .set("batch.size", "33554432")
        .set("message.max.bytes", "33554432")
        .create()
        .expect("a producer");
    for n in 0..2 * LARGE {
        let record = BaseRecord::to("t").partition(1 + (n % 2) as i32);
        let sent = producer.send(record.key("stuck").payload(&value));
        sent.expect("the producer queue has capacity");
    }
    producer.flush(WAIT_TIMEOUT).expect("delivered");
    world.produce_to(
        "t",
        (0..2 * GOOD).map(|n| {
            (
                3 * (n % 2) as i32,
                Some((n % 50).to_string()),
                n.to_string(),
            )
        }),
    );
    let recovered = Arc::new(AtomicBool::new(false));
    let start = || {
        let recovered_flag = Arc::clone(&recovered);
        world.start(|builder| {
            builder
                .memory_budget(16 << 20)
                .retry_delay(Duration::from_millis(50))
                .handler(move |record: &Record| {
                    if record.key() == Some(b"stuck") && !recovered_flag.load(Atomic::Relaxed) {
                        Outcome::Failed("again".into())
                    } else {
                        Outcome::Done
                    }
                })
        })
    };
    let first = start();
    first.until_done(GOOD as usize / 2);
    let before = first.seen.clone();
    assert!(first.stop().all_committed);

    let run = start();
    let rest = 2 * GOOD as usize - before.done().len();
    let mut max = 0;
    keyway_tests::wait::until("the remaining good records", WAIT_TIMEOUT, || {
        max = max.max(run.status().buffered_bytes);
        count::at_least(run.seen.done().len(), rest).then_some(())
    });
    let stuck = |status: &keyway::Status| {
        let parts = status.partitions.iter();
        parts
            .filter(|part| part.paused && part.buffered > 1)
            .count()
            == 2
    };
    run.until_status("both stuck partitions to be paused", stuck);
    assert!(
        max <= (3 << 20) + 4 * (BYTES + 1_024),
        "expected at most 3/16 of the budget plus one record per partition: {max}"
    );
    run.engine.pause_all();
    run.until_status("the pause", |status| {
        status.partitions.iter().all(|part| part.paused_by_user)
    });
    recovered.store(true, Atomic::Relaxed);
    run.engine.resume_all();
    run.until_done(rest + 2 * LARGE as usize);
    let seen = run.seen.clone();
    assert!(run.stop().all_committed);
    seen.assert_each_done_once(rest + 2 * LARGE as usize);
    seen.assert_key_order();
    for (partition, end) in [(0, GOOD), (1, LARGE), (2, LARGE), (3, GOOD)] {
        assert_eq!(
            world.committed(partition),
            Some((end as i64, String::new()))
        );
    }
}

/// Hashes a number with the finalizer of SplitMix64.
fn hash(number: u64) -> u64 {
    let mut mixed = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Regression test: if the hole map's size threshold had no effect, the partition would never block and the test would
/// time out.
#[test]
fn stuck_key_blocks_others_at_map_limit() {
    const RECORDS: u64 = 20_000;
    // A limit of 800 characters holds 1,500 bytes in the dense text encoding.
    const LIMIT: usize = 800;
    let world = World::of(1);
    // The stuck key's offsets are pseudo-random, so that the hole map is long.
    world.produce_to(
        "t",
        (0..RECORDS).map(|n| {
            let key = if hash(n) % 8 < 3 {
                "stuck".to_owned()
            } else {
                (n % 100).to_string()
            };
            (0, Some(key), n.to_string())
        }),
    );
    let recovered = Arc::new(AtomicBool::new(false));
    let recovered_flag = Arc::clone(&recovered);
    let run = world.start(|builder| {
        builder
            .metadata_limit(LIMIT)
            .retry_delay(Duration::from_millis(50))
            // The handler returns at once, so that workers are sent thousands of records at a time.
            .handler(move |record: &Record| {
                if record.key() == Some(b"stuck") && !recovered_flag.load(Atomic::Relaxed) {
                    Outcome::Failed("again".into())
                } else {
                    Outcome::Done
                }
            })
    });
    run.until_status("a partition blocked by its hole map", |status| {
        status.partitions.iter().any(|part| part.blocked_by_map)
    });
    let mut last = None;
    let stored = keyway_tests::wait::try_until(WAIT_TIMEOUT / 4, || {
        last = world.committed(0);
        last.clone()
            .filter(|(_, metadata)| metadata.chars().count() > LIMIT / 2)
    });
    let Some((_, metadata)) = stored else {
        panic!(
            "no hole map of the expected size was committed, only {last:?}: {:?}",
            run.status()
        );
    };
    assert!(metadata.chars().count() <= LIMIT, "{metadata}");
    let before = run.seen.done().len();
    assert!(
        before > 10 && before < RECORDS as usize / 2,
        "some but not all records should be done: {before}"
    );
    recovered.store(true, Atomic::Relaxed);
    run.until_done(RECORDS as usize);
    let seen = run.seen.clone();
    assert!(run.stop().all_committed);
    seen.assert_each_done_once(RECORDS as usize);
    seen.assert_key_order();
    world.until_committed(RECORDS as i64);
}
