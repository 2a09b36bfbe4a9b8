//! The order of emissions: by source partition, by timestamp across sources, and the races that a seed exposes.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use keyway::{Output, TopicPartition};
use keyway_stages::{Emission, Harness, Message, Stage, Topic, Utf8};

use crate::words::{SECOND, TEXTS, WORDS, Word, WordsHarness, application_of, joining_stage};

const OTHERS: Topic<Utf8, Utf8> = Topic::new("others", Utf8, Utf8);
const IDLE_WAIT: Duration = Duration::from_millis(500);

/// Emits each value under one key. The value `fail` fails.
fn rekey(word: Word) -> Result<Emission, &'static str> {
    (word.value != "fail")
        .then(|| TEXTS.forward(word.map(|_, value| ("all".into(), value))))
        .ok_or("it fails")
}

fn rekeying() -> Stage {
    Stage::named("s")
        .on(WORDS, rekey)
        .sink(TEXTS)
        .configure(|engine| engine.concurrency(4))
}

fn merging() -> Stage {
    rekeying().on(OTHERS, rekey).in_timestamp_order(IDLE_WAIT)
}

fn values(test: &Harness) -> Vec<String> {
    test.messages(&TEXTS)
        .into_iter()
        .map(|text| text.value)
        .collect()
}

/// Sends a record whose value is its timestamp, in seconds from now.
fn send_at(test: &mut Harness, topic: Topic<Utf8, Utf8>, second: u32) {
    let time = test.now() + second * SECOND;
    test.send(
        topic
            .send(format!("key-{}", second % 3), second.to_string())
            .at(time),
    );
}

/// Runs 300 records of random keys, of which the 100th fails. Returns the emissions, and those that partition order gives.
fn run_rekeyed(stage: Stage, seed: u64) -> (Vec<String>, Vec<String>) {
    let (mut test, mut random) = (application_of(stage).test(), fastrand::Rng::with_seed(seed));
    test.shuffle(seed);
    let (mut expected, mut blocked_key) = (Vec::new(), None);
    for number in 0..300 {
        let key = random.u8(..12);
        let value = if number == 100 {
            "fail".to_owned()
        } else {
            number.to_string()
        };
        blocked_key = blocked_key.or((number == 100).then_some(key));
        expected.extend((blocked_key != Some(key)).then(|| value.clone()));
        test.send(WORDS.send(key.to_string(), value));
        match random.u8(..100) {
            0 => test.run(),
            1 => test.run_uncommitted().crash("s"),
            _ => &mut test,
        };
    }
    (values(test.run()), expected)
}

#[test]
fn rekeying_keeps_order_around_a_failed_key() {
    for seed in 0..20 {
        let (emitted, expected) = run_rekeyed(rekeying(), seed);
        assert_eq!(emitted, expected, "seed {seed}");
    }
}

#[test]
fn other_keys_keep_their_order_while_a_stuck_key_is_deferred() {
    let mut test = application_of(
        rekeying().configure(|engine| engine.defer_keys(true).partition_buffer(100)),
    )
    .test();
    test.send(WORDS.send("stuck".into(), "fail".into()));
    for number in 0..1_000 {
        test.send(WORDS.send("stuck".into(), "blocked".into()));
        test.send(WORDS.send((number % 7).to_string(), number.to_string()));
    }
    assert_eq!(
        values(test.advance(SECOND * 60)),
        Vec::from_iter((0..1_000).map(|number| number.to_string()))
    );
}

#[test]
fn stage_without_defer_keys_honours_key_offsets() {
    static DEFERS: AtomicBool = AtomicBool::new(true);
    let stage = rekeying().configure(|engine| {
        if DEFERS.load(Relaxed) {
            engine.defer_keys(true).partition_buffer(100)
        } else {
            engine
        }
    });
    let mut test = application_of(stage).test();
    for _ in 0..300 {
        test.send(WORDS.send("stuck".into(), "fail".into()));
    }
    test.send(WORDS.send("other".into(), "before".into()));
    assert_eq!(values(test.advance(SECOND * 60)), ["before"]);

    DEFERS.store(false, Relaxed);
    test.crash("s");
    test.send(WORDS.send("other".into(), "after".into()));
    assert_eq!(values(test.advance(SECOND * 60)), ["before", "after"]);
}

#[test]
fn seed_exposes_the_race_of_parallel_keys() {
    let single_worker = || {
        rekeying()
            .parallel_keys()
            .configure(|engine| engine.concurrency(1))
    };
    let (mut emitted, mut expected) = run_rekeyed(single_worker(), 1);
    assert_eq!(emitted, run_rekeyed(single_worker(), 1).0);
    assert_ne!(emitted, expected);
    emitted.sort();
    expected.sort();
    assert_eq!(emitted, expected);
}

#[test]
fn seed_interleaves_sources_unless_they_are_merged() {
    let orders = |stage: Stage| {
        let order_of = |seed| {
            let mut test = application_of(stage.clone()).test();
            for second in 0..10 {
                send_at(
                    &mut test,
                    if second % 2 == 0 { WORDS } else { OTHERS },
                    second,
                );
            }
            values(test.shuffle(seed).advance(IDLE_WAIT)).concat()
        };
        std::collections::BTreeSet::from_iter((0..10).map(order_of))
    };
    assert!(orders(rekeying().on(OTHERS, rekey)).len() > 1);
    assert_eq!(Vec::from_iter(orders(merging())), ["0123456789"]);
}

#[test]
fn merge_waits_for_an_idle_source_until_the_idle_wait_ends() {
    let mut test = application_of(merging()).test();
    test.advance(SECOND * 60);
    send_at(&mut test, OTHERS, 2);
    assert!(values(test.advance(IDLE_WAIT / 2)).is_empty());
    send_at(&mut test, WORDS, 1);
    assert_eq!(values(test.run()), ["1"]);
    assert_eq!(values(test.advance(IDLE_WAIT / 2)), ["1", "2"]);
}

#[test]
fn equal_timestamps_go_by_declared_source() {
    let mut test = application_of(merging()).test();
    test.send(OTHERS.send("a".into(), "second".into()))
        .send(WORDS.send("a".into(), "first".into()));
    assert_eq!(values(test.advance(IDLE_WAIT)), ["first", "second"]);
}

#[test]
fn merge_is_complete_with_buffers_smaller_than_the_backlog() {
    let mut test = application_of(merging().configure(|engine| engine.partition_buffer(20))).test();
    for second in 0..1_000 {
        send_at(
            &mut test,
            if second % 300 < 200 { OTHERS } else { WORDS },
            second,
        );
    }
    assert_eq!(
        values(test.advance(SECOND * 30)),
        Vec::from_iter((0..1_000).map(|second| second.to_string()))
    );
}

#[test]
fn merge_waits_for_paused_and_missing_sources() {
    let mut test = application_of(merging()).test();
    let others = [TopicPartition::new("others", 0)];
    test.run().engine("s").pause(&others).run();
    send_at(&mut test, WORDS, 2);
    send_at(&mut test, OTHERS, 1);
    assert!(values(test.advance(SECOND * 120)).is_empty());
    test.engine("s").resume(&others);
    assert_eq!(values(test.advance(SECOND)), ["1", "2"]);

    test.engine("s").revoke("others", 0);
    send_at(&mut test, WORDS, 3);
    assert_eq!(values(test.advance(SECOND * 59)).len(), 2);
    assert_eq!(values(test.advance(SECOND * 3)).len(), 3);
    assert!(
        test.engine("s")
            .answer("GET", "/status")
            .body
            .contains("others-0 has not been assigned to this member for 60s")
    );
}

#[test]
#[should_panic(
    expected = "remove the property `partition.assignment.strategy`, or set it to `range`"
)]
fn merge_rejects_another_assignor() {
    let stage = merging()
        .configure(|engine| engine.property("partition.assignment.strategy", "cooperative-sticky"));
    application_of(stage).test();
}

#[test]
fn copartitioned_stage_needs_no_assignor() {
    let mut test = application_of(joining_stage())
        .causal(keyway::Causal::default().copartitioned())
        .test();
    assert_eq!(test.send_words("a", "X").advance(SECOND).state_of("a"), "X");
}

#[test]
#[should_panic(expected = "needs partitions with equal numbers on one member")]
fn copartitioned_stage_rejects_another_assignor() {
    let stage = joining_stage()
        .configure(|engine| engine.property("partition.assignment.strategy", "cooperative-sticky"));
    application_of(stage)
        .causal(keyway::Causal::default().copartitioned())
        .test();
}

#[test]
fn forward_keeps_time_and_headers() {
    let mut test = application_of(rekeying()).test();
    let record = Output::to("words")
        .key("a")
        .value("x")
        .timestamp(1_234)
        .header("origin", "old")
        .header("origin", "shop")
        .null_header("null");
    test.cluster().send(record);
    let [copy]: [Message<_, _>; 1] = test.run().messages(&TEXTS).try_into().unwrap();
    let original = test.messages(&WORDS).remove(0);
    assert_eq!(
        (copy.time, &copy.headers),
        (original.time, &original.headers)
    );
    assert_eq!(
        (
            copy.headers.len(),
            copy.header("origin"),
            copy.header("null")
        ),
        (3, Some(&b"shop"[..]), None)
    );
}

#[test]
fn forward_drops_the_schema_id_of_new_bytes() {
    const KEY: &str = "__key_schema_id";
    const VALUE: &str = "__value_schema_id";
    type Change = fn(Word) -> Word;
    let cases: [(Change, [bool; 2]); 4] = [
        (|word| word, [true, true]),
        (|word| word.map(|key, _| (key, "new".into())), [true, false]),
        (
            |word| word.map(|_, value| ("new".into(), value)),
            [false, true],
        ),
        (
            |mut word| {
                word.value.push('!');
                word
            },
            [true, false],
        ),
    ];
    for (change, expected) in cases {
        let stage = Stage::named("s").on(WORDS, move |word| TEXTS.forward(change(word)));
        let mut test = application_of(stage.sink(TEXTS)).test();
        test.send(
            WORDS
                .send("k".into(), "v".into())
                .header(KEY, "1")
                .header(VALUE, "2"),
        );
        let copy = test.run().messages(&TEXTS).remove(0);
        assert_eq!(
            [KEY, VALUE].map(|name| copy.header(name).is_some()),
            expected
        );
    }
}
