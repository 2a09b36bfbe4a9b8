//! A randomly generated application gives the same outputs and states on the test harness and on a real broker.
//! `KEYWAY_STAGE_PROGRAM` is its seed.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use keyway_stages::Emission;
use keyway_stages::changelog::Entry;

use super::*;

const PARTITIONS: u32 = 3;
const TOPICS: [&str; 6] = ["t0", "t1", "t2", "t3", "t4", "t5"];
const CHANGELOGS: [&str; 5] = ["s1", "s2", "s3", "s4", "s5"];

fn hash_of(of: impl Hash) -> usize {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish() as usize
}

fn topic(index: usize) -> Topic<Utf8, Utf8> {
    Topic::new(TOPICS[index], Utf8, Utf8)
}

/// Returns up to two emissions. Keys are split and never merged, so the order within each key is deterministic.
fn emit(sink: usize, key: &str, hash: usize) -> Vec<Emission> {
    let one = |n| {
        topic(sink).send(
            format!("{key}{}", hash_of((hash, n)) % 2),
            hash_of((n, hash)).to_string(),
        )
    };
    (0..hash % 3).map(one).collect()
}

/// Adds a tree of folds and handlers. Each decision is a hash of all its inputs, so any divergence propagates.
fn random_application(seed: &str, application: Application) -> Application {
    (1..TOPICS.len()).fold(application, |application, index| {
        let salt = hash_of((seed, index));
        let (stage, source) = (
            Stage::named(format!("n{index}")).sink(topic(index)),
            topic(salt % index),
        );
        if index == 2 + hash_of(seed) % 4 {
            return application.stage(stage.on(source, move |word| {
                emit(index, &word.key, hash_of((salt, &word.value)))
            }));
        }
        application.stage(stage.fold(
            source,
            State::new(CHANGELOGS[index - 1], Utf8),
            move |state, word| {
                let hash = hash_of((salt, state, word.value, word.partition));
                let step = match hash % 11 {
                    0 => Step::clear(),
                    1 | 2 => Step::unchanged(),
                    _ => Step::to(hash.to_string()),
                };
                step.send_all(emit(index, &word.key, hash))
            },
        ))
    })
}

type Bytes = Option<Vec<u8>>;

/// Returns the values of each key in each partition, or only the last state for a changelog. Offsets are ignored, since
/// a broker's transaction markers shift them.
fn values_by_key(
    name: &str,
    records: impl Iterator<Item = (i32, Bytes, Bytes)>,
) -> BTreeMap<(i32, Bytes), Vec<Bytes>> {
    let mut content = BTreeMap::<_, Vec<_>>::new();
    for (partition, key, value) in records {
        let values = content.entry((partition, key)).or_default();
        if CHANGELOGS.contains(&name) {
            *values = vec![value.map(|value| {
                Entry::read(&value)
                    .expect("a valid changelog entry")
                    .state
                    .to_vec()
            })];
        } else {
            values.push(value);
        }
    }
    content
}

#[test]
fn harness_and_broker_agree() {
    let seed = std::env::var("KEYWAY_STAGE_PROGRAM").unwrap_or_default();
    let fixture = Fixture::empty();
    TOPICS
        .iter()
        .for_each(|name| fixture.create(name, PARTITIONS as i32, &[]));
    CHANGELOGS
        .iter()
        .for_each(|name| fixture.create(name, PARTITIONS as i32, &[COMPACT]));
    let application = random_application(&seed, fixture.application());
    let mut test = application.clone().test_with_partitions(PARTITIONS);

    // On the broker the second half runs on restored state.
    for half in [0..1_000, 1_000..2_000] {
        let input = half.map(|number| {
            (
                format!("{:02}", hash_of((&seed, number)) % 30),
                number.to_string(),
            )
        });
        for (key, value) in input.clone() {
            test.send(topic(0).send(key, value));
        }
        test.run();
        let records = input.map(|(key, value)| {
            (
                Some(keyway::partition_of(key.as_bytes(), PARTITIONS)),
                Some(key),
                value,
            )
        });
        fixture.cluster.produce(&fixture.topic(TOPICS[0]), records);
        let running = application
            .clone()
            .start(&fixture.cluster.client())
            .expect("the application starts");
        for name in TOPICS.into_iter().chain(CHANGELOGS) {
            let records = test.cluster().records(&fixture.topic(name));
            assert!(records.len() > 500 || CHANGELOGS.contains(&name));
            let parts = |record: &keyway::Record| {
                (
                    record.partition(),
                    record.key().map(Vec::from),
                    record.value().map(Vec::from),
                )
            };
            let expected = values_by_key(name, records.iter().map(parts));
            // How many entries a changelog gets depends on the commits.
            let min_records = if CHANGELOGS.contains(&name) {
                0
            } else {
                records.len()
            };
            wait::until(
                &format!("`{name}` matches the harness"),
                WAIT_TIMEOUT,
                || {
                    let records = fixture.read(&running, name, min_records).into_iter();
                    (values_by_key(
                        name,
                        records.map(|record| (record.partition, record.key, record.value)),
                    ) == expected)
                        .then_some(())
                },
            );
        }
        stop(running);
    }
}
