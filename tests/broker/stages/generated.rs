//! A generated program gives the same outputs and states on the harness and on a broker. `KEYWAY_STAGE_PROGRAM` is its seed.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use keyway_stages::Emission;
use keyway_stages::changelog::Entry;

use super::*;

const PARTITIONS: u32 = 3;
const TOPICS: [&str; 6] = ["t0", "t1", "t2", "t3", "t4", "t5"];
const STATES: [&str; 5] = ["s1", "s2", "s3", "s4", "s5"];

fn mix(of: impl Hash) -> usize {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish() as usize
}

fn topic(index: usize) -> Topic<Utf8, Utf8> {
    Topic::new(TOPICS[index], Utf8, Utf8)
}

/// Returns up to two emissions. Keys are split and never merged, so the order within each is decided.
fn emit(sink: usize, key: &str, dice: usize) -> Vec<Emission> {
    let one = |n| {
        topic(sink).send(
            format!("{key}{}", mix((dice, n)) % 2),
            mix((n, dice)).to_string(),
        )
    };
    (0..dice % 3).map(one).collect()
}

/// Adds a tree of folds and handlers. Each decision is a hash of all that the logic gets, so any difference spreads.
fn program(seed: &str, application: Application) -> Application {
    (1..TOPICS.len()).fold(application, |application, index| {
        let salt = mix((seed, index));
        let (stage, source) = (
            Stage::named(format!("n{index}")).sink(topic(index)),
            topic(salt % index),
        );
        if index == 2 + mix(seed) % 4 {
            return application.stage(stage.on(source, move |word| {
                emit(index, &word.key, mix((salt, &word.value)))
            }));
        }
        application.stage(stage.fold(
            source,
            State::new(STATES[index - 1], Utf8),
            move |state, word| {
                let dice = mix((salt, state, word.value, word.partition));
                let step = match dice % 11 {
                    0 => Step::clear(),
                    1 | 2 => Step::unchanged(),
                    _ => Step::to(dice.to_string()),
                };
                step.send_all(emit(index, &word.key, dice))
            },
        ))
    })
}

type Bytes = Option<Vec<u8>>;

/// Returns the values of each key in each partition; of a changelog only the last state. Offsets differ by a broker's markers.
fn content(
    name: &str,
    records: impl Iterator<Item = (i32, Bytes, Bytes)>,
) -> BTreeMap<(i32, Bytes), Vec<Bytes>> {
    let mut content = BTreeMap::<_, Vec<_>>::new();
    for (partition, key, value) in records {
        let values = content.entry((partition, key)).or_default();
        match STATES.contains(&name) {
            true => {
                *values =
                    vec![value.map(|value| Entry::read(&value).expect("an entry").state.to_vec())];
            }
            false => values.push(value),
        }
    }
    content
}

#[test]
fn outputs_and_states_are_equal_on_the_harness_and_on_a_broker() {
    let seed = std::env::var("KEYWAY_STAGE_PROGRAM").unwrap_or_default();
    let site = Site::empty();
    TOPICS
        .iter()
        .for_each(|name| site.create(name, PARTITIONS as i32, &[]));
    STATES
        .iter()
        .for_each(|name| site.create(name, PARTITIONS as i32, &[COMPACT]));
    let application = program(&seed, site.application());
    let mut test = application.clone().test_with_partitions(PARTITIONS);

    // On the broker the second half runs on restored state.
    for half in [0..1_000, 1_000..2_000] {
        let input = half.map(|number| {
            (
                format!("{:02}", mix((&seed, number)) % 30),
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
        site.cluster.produce(&site.topic(TOPICS[0]), records);
        let running = application
            .clone()
            .start(&site.cluster.client())
            .expect("it starts");
        for name in TOPICS.into_iter().chain(STATES) {
            let records = test.cluster().records(&site.topic(name));
            assert!(records.len() > 500 || STATES.contains(&name));
            let parts = |record: &keyway::Record| {
                (
                    record.partition(),
                    record.key().map(Vec::from),
                    record.value().map(Vec::from),
                )
            };
            let expected = content(name, records.iter().map(parts));
            wait::until(&format!("`{name}` is as on the harness"), PATIENCE, || {
                let records = site.read(&running, name, 0).into_iter();
                (content(
                    name,
                    records.map(|record| (record.partition, record.key, record.value)),
                ) == expected)
                    .then_some(())
            });
        }
        stop(running);
    }
}
