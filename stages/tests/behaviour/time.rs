//! Timers: periodic ticks and per-key wakes.

use std::time::{Duration, UNIX_EPOCH};

use keyway::{Output, TopicPartition};
use keyway_stages::{Causal, Fault, Harness, Stage, State, Step, Tick, Utf8, Wake};

use crate::stores::DurableMemory;
use crate::words::*;

/// A fold in which a numeric word schedules a wake (timer) that many seconds after the word's timestamp.
fn schedule_wake(text: String, word: Word) -> Result<Step<String>, &'static str> {
    match word.value.parse::<u32>() {
        Ok(seconds) => Ok(Step::unchanged().wake_at(word.time + SECOND * seconds)),
        Err(_) if word.value == "cancel" => Ok(Step::unchanged().cancel_wake()),
        Err(_) => join(text, word),
    }
}

fn on_wake(text: String, wake: Wake<String>) -> Step<String> {
    Step::unchanged().send(TEXTS.send(wake.key, text + "!"))
}

fn timer_stage() -> Stage {
    Stage::named(STAGE)
        .fold_with_wakes(WORDS, STATE, schedule_wake, on_wake)
        .owns_source(WORDS)
        .sink(TEXTS)
}

#[test]
fn wake_fires_once_with_latest_state() {
    let mut test = application_of(timer_stage()).test_with_partitions(3);
    let due = test.now() + SECOND * 5;
    // Use a partition other than the key's default.
    let partition = (keyway::partition_of(b"a", 3) + 1) % 3;
    for word in ["5", "x"] {
        test.cluster().send(
            Output::to("words")
                .partition(partition)
                .key("a")
                .value(word),
        );
    }
    assert_eq!(
        test.advance(SECOND * 9)
            .crash(STAGE)
            .advance(SECOND * 9)
            .emitted_texts(),
        ["x!"]
    );
    assert_eq!(test.messages(&TEXTS)[0].time, due);
    let wake = test.cluster().records("words").remove(2);
    let millis = due
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_millis()
        .to_string();
    assert_eq!(
        (
            wake.value(),
            wake.header("keyway.wake").unwrap().unwrap().value()
        ),
        (None, Some(millis.as_bytes()))
    );
}

#[test]
fn in_flight_wake_can_be_superseded() {
    let mut test = application_of(timer_stage()).test();
    let words = [TopicPartition::new("words", 0)];
    test.send_words("a", "a 1")
        .send_words("b", "1")
        .send_words("c", "1")
        .run()
        .engine(STAGE)
        .pause(&words);
    test.run()
        .send_words("a", "5")
        .send_words("b", "cancel")
        .send_words("c", "clear")
        .advance(SECOND * 2);
    assert_eq!(test.cluster().records("words").len(), 7 + 3);
    test.engine(STAGE).resume(&words);
    assert!(test.advance(SECOND * 2).emitted_texts().is_empty());
    assert_eq!(test.advance(SECOND * 2).emitted_texts(), ["a!"]);
}

#[test]
fn wake_survives_crashes_and_duplicates() {
    for application in [
        application_of(timer_stage()),
        application_of(timer_stage()).stores(DurableMemory::default()),
    ] {
        let mut test = application.test();
        test.send_words("a", "x 2")
            .run()
            .crash(STAGE)
            .reject_outputs_to("texts")
            .advance(SECOND * 3);
        test.crash(STAGE)
            .reject_outputs_to("texts")
            .advance(SECOND)
            .reject_outputs_to("nothing")
            .advance(SECOND * 9);
        assert_eq!(test.cluster().records("words").len(), 2 + 2);
        assert_eq!(test.emitted_texts(), ["x!"]);
    }
}

#[test]
fn rejected_wake_is_resent() {
    let mut test = application_of(timer_stage()).test();
    assert!(
        test.reject_outputs_to("words")
            .send_words("a", "1")
            .advance(SECOND * 3)
            .emitted_texts()
            .is_empty()
    );
    assert_eq!(
        test.reject_outputs_to("nothing")
            .advance(SECOND * 9)
            .emitted_texts(),
        ["!"]
    );
}

#[test]
fn wake_can_reschedule_the_same_time() {
    let again = |text: String, wake: Wake<String>| match text.len() {
        3 => Step::unchanged(),
        _ => Step::to(text + "!").wake_at(wake.time),
    };
    let stage = Stage::named(STAGE).fold_with_wakes(WORDS, STATE, schedule_wake, again);
    let mut test = application_of(stage.owns_source(WORDS)).test();
    assert_eq!(
        test.send_words("a", "1").advance(SECOND).state_of("a"),
        "!!!"
    );
}

#[test]
fn harness_advances_by_months() {
    let mut test = application_of(timer_stage())
        .causal(Causal::default())
        .test();
    let due = test.now() + SECOND * 5_000_000;
    test.send_words("a", "5000000").advance(SECOND * 9_000_000);
    assert_eq!(test.messages(&TEXTS)[0].time, due);
}

#[test]
fn thousands_of_simultaneous_wakes_fire() {
    let mut test = application_of(timer_stage()).test();
    for key in 0..2_500 {
        test.send_words(&key.to_string(), "1");
    }
    assert_eq!(test.advance(SECOND).emitted_texts().len(), 2_500);
}

#[test]
fn other_stages_skip_wakes() {
    let folding = Stage::named("folding").fold(WORDS, State::new("other.state", Utf8), join);
    let mut test = application_of(timer_stage())
        .stage(folding)
        .stage(Stage::named("reading").on(WORDS, |_| ()))
        .test();
    assert_eq!(
        test.send_words("a", "1").advance(SECOND).emitted_texts(),
        ["!"]
    );
    assert_eq!(test.failures(), []);
}

#[test]
fn wake_without_handler_stops_stage() {
    let mut test = application_of(Stage::named(STAGE).fold(WORDS, STATE, schedule_wake)).test();
    assert!(matches!(
        test.send_words("a", "1").try_run().unwrap_err().fault(),
        Fault::UndeclaredWake
    ));
}

fn tick_stage(every: Duration) -> Stage {
    let emit = |tick: Tick| {
        TEXTS
            .send(tick.partition.to_string(), tick.number.to_string())
            .at(tick.time)
    };
    Stage::named("ticking")
        .ticks("ticks", every, emit)
        .sink(TEXTS)
}

fn unix_seconds(test: &Harness) -> u64 {
    test.now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

#[test]
fn owned_partitions_tick_once_per_interval() {
    let mut test = application_of(tick_stage(SECOND)).test_with_partitions(2);
    let first = unix_seconds(&test);
    test.advance(SECOND)
        .crash("ticking")
        .run()
        .engine("ticking")
        .revoke("ticks", 1);
    test.advance(SECOND * 2)
        .engine("ticking")
        .assign("ticks", 1);
    let ticks = test.run().messages(&TEXTS);
    let of = |partition: &str| {
        let own = ticks.iter().filter(|tick| tick.key == partition);
        Vec::from_iter(own.map(|tick| tick.value.parse::<u64>().unwrap() - first))
    };
    assert_eq!((of("0"), of("1")), (vec![0, 1, 2, 3], vec![0, 1, 3]));
    assert_eq!(ticks[0].time, UNIX_EPOCH + Duration::from_secs(first));
}

#[test]
fn ticks_continue_after_interval_grows() {
    let mut test = application_of(tick_stage(SECOND)).test();
    test.run()
        .redeploy(application_of(tick_stage(SECOND * 60)))
        .run();
    assert_eq!(
        test.emitted_texts()[1],
        (unix_seconds(&test) / 60).to_string()
    );
}

#[test]
fn ticks_and_wakes_work_in_causal_mode() {
    let mut test = application_of(timer_stage())
        .stage(tick_stage(SECOND))
        .causal(Causal::default())
        .test();
    assert!(
        test.send_words("a", "1")
            .advance(SECOND * 3)
            .emitted_texts()
            .contains(&"!".into())
    );
    assert_eq!(test.emitted_texts().len(), 1 + 4);
    for topic in ["words", "ticks"] {
        let last = test.cluster().records(topic).pop().unwrap();
        assert!(
            last.header(keyway::causality::HEADER).unwrap().is_some(),
            "{topic}"
        );
    }
}
