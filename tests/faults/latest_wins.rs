//! SIGKILLs of `keyway run --latest-wins`: every key ends with its newest value.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use keyway_tests::command::Running;
use keyway_tests::random::{Random, number, seed};
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, http_service, wait};

const KEYS: usize = 40;
const BATCH: usize = 2_000;

#[derive(Default)]
struct Store {
    values: BTreeMap<usize, usize>,
    writes: usize,
}

#[test]
#[ignore = "faults"]
fn newest_value_survives_kills() {
    let (seed, kills) = (
        seed("KEYWAY_FAULT_SEED"),
        5 * number("KEYWAY_FAULT_ROUNDS").unwrap_or(1) as usize,
    );
    println!("KEYWAY_FAULT_SEED={seed}");
    let (world, mut random) = (World::new(2), Random::of(seed));
    let shared = Arc::new(Mutex::new(Store::default()));
    let (for_service, store) = (Arc::clone(&shared), || shared.lock().expect("not poisoned"));
    let url = http_service::start(move |request| {
        let value: usize = request.body.parse().expect("a number");
        let mut store = for_service.lock().expect("not poisoned");
        store.values.insert(value % KEYS, value);
        store.writes += 1;
        drop(store);
        // The work, during which superseded records are committed.
        thread::sleep(Duration::from_millis(20));
        "200 OK"
    });
    // A static member takes its partitions back without waiting for a session to expire.
    let command = format!(
        "run --brokers {} --group {} --topic {} --handler {url}/ --content-type text/plain --latest-wins --concurrency 2 --commit-interval 0s --start earliest \
         -X group.protocol=classic -X group.instance.id=only",
        world.cluster.bootstrap(),
        world.group,
        world.topic
    );
    let arguments: Vec<_> = command.split(' ').collect();

    for round in 0..kills {
        let record = |n: usize| {
            (
                Some((n % 2) as i32),
                Some(format!("key-{}", n % KEYS)),
                n.to_string(),
            )
        };
        world.produce((round * BATCH..(round + 1) * BATCH).map(record));
        let target = store().writes + random.below(1..KEYS as u64 / 2) as usize;
        let member = Running::start(&arguments);
        wait::until("some writes", WAIT_TIMEOUT, || {
            count::at_least(store().writes, target).then_some(())
        });
        member.kill();
    }
    let records = kills * BATCH;
    let _member = Running::start(&arguments);
    wait::until("commits of all records", WAIT_TIMEOUT, || {
        let offsets = world
            .committed()
            .into_iter()
            .map(|commit| commit.offset as usize);
        count::exactly(offsets.sum::<usize>(), records).then_some(())
    });
    let newest: BTreeMap<_, _> = (records - KEYS..records)
        .map(|value| (value % KEYS, value))
        .collect();
    let store = store();
    assert_eq!(store.values, newest);
    println!(
        "{} writes for {records} records, with {kills} kills",
        store.writes
    );
    assert!(store.writes < records / 2);
}
