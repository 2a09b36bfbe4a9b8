//! Exactly-once while responses are lost, connections are reset and outputs are rejected, all in one transaction.
//!
//! A broker has stored a batch whose response is lost. If the abort purges that batch, librdkafka reuses its sequence
//! numbers, and the broker drops the next batch as a duplicate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use keyway::{CommitMode, Engine, Output, Record};
use keyway_stages::{Application, Message, Partitioner, Stage, State, Step, Topic, Utf8};
use keyway_tests::proxy::{
    ADD_OFFSETS_TO_TXN, ADD_PARTITIONS_TO_TXN, Direction, END_TXN, PRODUCE, Proxy,
    TXN_OFFSET_COMMIT,
};
use keyway_tests::random::{self, Random};
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

const ROUNDS: usize = 8;
const MAX_KEYS: u64 = 30;
const COMMIT_INTERVAL: Duration = Duration::from_millis(300);

/// The key whose outputs go to the topic `small`.
const REJECTED_KEY: &str = "rejected";
const SMALL_TOPIC_BYTES: usize = 1_000;

/// Makes a reset act as in a larger cluster, where the client has other connections.
const NO_REBOOTSTRAP: (&str, &str) = ("metadata.recovery.strategy", "none");

struct Case {
    world: World<'static>,
    proxy: Proxy,
    /// True if the next output to the topic `small` is too large for it.
    is_oversized: Arc<AtomicBool>,
}

fn small_topic_value(is_oversized: &AtomicBool) -> String {
    if !is_oversized.swap(false, Ordering::Relaxed) {
        return String::new();
    }
    "x".repeat(2 * SMALL_TOPIC_BYTES)
}

impl Case {
    fn new() -> Self {
        let world = World::new(1);
        let case = Self {
            // With a round trip, the batches of all topics are in flight together.
            proxy: Proxy::with_round_trip(world.cluster, Duration::from_millis(10)),
            world,
            is_oversized: Arc::default(),
        };
        let create = |name, config| {
            case.world
                .cluster
                .create_topic(&case.topic(name), 1, config);
        };
        let max_bytes = SMALL_TOPIC_BYTES.to_string();
        let small = [("max.message.bytes", &*max_bytes)];
        create("out", &[]);
        create("state", &[("cleanup.policy", "compact")]);
        create("small", &small);
        case
    }

    fn topic(&self, name: &str) -> String {
        format!("{}.{name}", self.world.topic)
    }

    /// Runs the rounds, each of which loses a response for one of `topics`. A record's value is its number within its
    /// key. Returns the number of records of each key.
    fn run(&self, engine: &Engine, topics: &[&str]) -> BTreeMap<String, usize> {
        let seed = random::seed("KEYWAY_FAULT_SEED");
        println!("KEYWAY_FAULT_SEED={seed}");
        let (mut random, mut counts) = (Random::of(seed), BTreeMap::new());
        for round in 0..ROUNDS {
            let topic = self.topic(random.pick(topics));
            match round % 2 {
                0 => {
                    // The rejection comes one retry late, while the stored batch waits for another.
                    self.proxy.reject_writes(&self.topic("small"), 1);
                    self.proxy.fail_acks(&topic, 3);
                }
                _ => self
                    .proxy
                    .reset_at(Direction::Responses, PRODUCE, Some(&topic)),
            }
            if round >= ROUNDS / 2 {
                let direction = random.pick(&[Direction::Requests, Direction::Responses]);
                let api_key = random.pick(&[
                    ADD_PARTITIONS_TO_TXN,
                    PRODUCE,
                    ADD_OFFSETS_TO_TXN,
                    TXN_OFFSET_COMMIT,
                    END_TXN,
                ]);
                self.proxy.reset_at(direction, api_key, None);
            }
            self.is_oversized.store(true, Ordering::Relaxed);
            let mut keys =
                Vec::from_iter((0..random.below(1..MAX_KEYS)).map(|key| key.to_string()));
            let at = random.below(0..keys.len() as u64 + 1);
            keys.insert(at as usize, REJECTED_KEY.to_owned());
            self.world.produce(keys.into_iter().map(|key| {
                let count = counts.entry(key.clone()).or_insert(0);
                *count += 1;
                (Some(0), Some(key), count.to_string())
            }));
            let end = self.world.produced().len() as u64;
            wait::until("the round's commit", WAIT_TIMEOUT, || {
                assert_eq!(engine.ended(), None);
                count::exactly(engine.status().completed, end).then_some(())
            });
            assert!(!self.proxy.has_pending_faults());
        }
        assert!(engine.status().failed > 0, "no output was rejected");
        counts.remove(REJECTED_KEY);
        counts
    }

    fn assert_each_output_once(&self, counts: &BTreeMap<String, usize>) {
        let text =
            |bytes: Option<Vec<u8>>| String::from_utf8(bytes.expect("not null")).expect("text");
        let mut outputs = BTreeMap::<_, Vec<_>>::new();
        for output in self.world.cluster.read(&self.topic("out")) {
            let values = outputs.entry(text(output.key)).or_default();
            values.push(text(output.value));
        }
        for (key, count) in counts {
            let expected = Vec::from_iter((1..=*count).map(|number| number.to_string()));
            assert_eq!(outputs.get(key), Some(&expected), "key {key}");
        }
        assert_eq!(self.world.cluster.read(&self.topic("small")).len(), ROUNDS);
    }
}

#[test]
fn handler_loses_no_output() {
    let case = Case::new();
    let (out, small) = (case.topic("out"), case.topic("small"));
    let is_oversized = Arc::clone(&case.is_oversized);
    let handler = move |record: &Record| {
        if record.key() == Some(REJECTED_KEY.as_bytes()) {
            Ok(Output::to(small.as_str()).value(small_topic_value(&is_oversized)))
        } else {
            Output::copy_of(record, out.as_str())
        }
    };
    let member = case
        .world
        .member("only")
        .property("bootstrap.servers", &case.proxy.address())
        .property("compression.type", "none")
        .property(NO_REBOOTSTRAP.0, NO_REBOOTSTRAP.1)
        .with(|builder| {
            builder
                .commit_mode(CommitMode::Transactional(COMMIT_INTERVAL))
                .handler(handler)
        })
        .start();
    let counts = case.run(&member, &["out"]);
    member.end();
    case.assert_each_output_once(&counts);
}

#[test]
fn fold_loses_no_output_or_state() {
    const INPUT: Topic<Utf8, Utf8> = Topic::new("", Utf8, Utf8);
    const OUT: Topic<Utf8, Utf8> = Topic::new(".out", Utf8, Utf8);
    const SMALL: Topic<Utf8, Utf8> = Topic::new(".small", Utf8, Utf8);
    // One character for each record of the key.
    const STATE: State<Utf8> = State::new(".state", Utf8);

    let case = Case::new();
    let start = || {
        let is_oversized = Arc::clone(&case.is_oversized);
        let count = move |state: String, message: Message<String, String>| {
            if message.key == REJECTED_KEY {
                let value = small_topic_value(&is_oversized);
                return Step::unchanged().send(SMALL.send(message.key, value));
            }
            let output = OUT.send(message.key, (state.len() + 1).to_string());
            Step::to(state + "x").send(output)
        };
        let stage = Stage::named("count")
            .fold(INPUT, STATE, count)
            .sink(OUT)
            .sink(SMALL)
            .commit_interval(COMMIT_INTERVAL);
        let (mut client, prefix) = (case.world.client(), case.world.topic.clone());
        client
            .set("bootstrap.servers", case.proxy.address())
            .set("compression.type", "none")
            .set(NO_REBOOTSTRAP.0, NO_REBOOTSTRAP.1);
        Application::named(&case.world.group)
            .topic_names(move |name| format!("{prefix}{name}"))
            .stage(stage)
            .start(&client)
            .expect("the application starts")
    };
    let first = start();
    let counts = case.run(first.engine("count").expect("a stage"), &["out", "state"]);
    first.stop(WAIT_TIMEOUT);
    first.wait().expect("no stage has failed");
    case.assert_each_output_once(&counts);

    let second = start();
    for (key, count) in &counts {
        let state = wait::until("the restore", WAIT_TIMEOUT, || {
            second
                .state(&STATE, key.as_str(), Partitioner::Murmur2)
                .ok()
        });
        assert_eq!(state, Some("x".repeat(*count)), "key {key}");
    }
}
