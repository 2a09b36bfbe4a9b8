//! Ticks and wakes.

use std::time::{Duration, UNIX_EPOCH};

use keyway::{Output, TopicPartition};
use keyway_stages::{Causal, Fault, Harness, Stage, State, Step, Tick, Utf8, Wake};

use crate::stores::Lasting;
use crate::words::*;

/// A number asks for a wake so many seconds after its record.
fn ask(text: String, word: Word) -> Result<Step<String>, &'static str> {
    match word.value.parse::<u32>() {
        Ok(seconds) => Ok(Step::unchanged().wake_at(word.time + SECOND * seconds)),
        Err(_) if word.value == "cancel" => Ok(Step::unchanged().cancel_wake()),
        Err(_) => join(text, word),
    }
}

fn woken(text: String, wake: Wake<String>) -> Step<String> {
    Step::unchanged().send(TEXTS.send(wake.key, text + "!"))
}

fn waking() -> Stage {
    Stage::named(STAGE)
        .fold_with_wakes(WORDS, STATE, ask, woken)
        .sink(TEXTS)
}

#[test]
fn a_wake_comes_once_at_its_time_with_the_latest_state() {
    let mut test = alone(waking()).test_with_partitions(3);
    let due = test.now() + SECOND * 5;
    // Not the partition of its key's hash.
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
            .texts(),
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
fn a_wake_is_moved_cancelled_or_cleared_even_if_it_is_under_way() {
    let mut test = alone(waking()).test();
    let words = [TopicPartition::new("words", 0)];
    test.say("a", "a 1")
        .say("b", "1")
        .say("c", "1")
        .run()
        .engine(STAGE)
        .pause(&words);
    test.run()
        .say("a", "5")
        .say("b", "cancel")
        .say("c", "clear")
        .advance(SECOND * 2);
    assert_eq!(test.cluster().records("words").len(), 7 + 3);
    test.engine(STAGE).resume(&words);
    assert!(test.advance(SECOND * 2).texts().is_empty());
    assert_eq!(test.advance(SECOND * 2).texts(), ["a!"]);
}

#[test]
fn a_wake_survives_crashes_and_counts_once_if_it_is_sent_twice() {
    for application in [alone(waking()), alone(waking()).stores(Lasting::default())] {
        let mut test = application.test();
        test.say("a", "x 2")
            .run()
            .crash(STAGE)
            .refuse("texts")
            .advance(SECOND * 3);
        test.crash(STAGE)
            .refuse("texts")
            .advance(SECOND)
            .refuse("nothing")
            .advance(SECOND * 9);
        assert_eq!(test.cluster().records("words").len(), 2 + 2);
        assert_eq!(test.texts(), ["x!"]);
    }
}

#[test]
fn a_wake_that_can_not_be_written_is_sent_again() {
    let mut test = alone(waking()).test();
    assert!(
        test.refuse("words")
            .say("a", "1")
            .advance(SECOND * 3)
            .texts()
            .is_empty()
    );
    assert_eq!(test.refuse("nothing").advance(SECOND * 9).texts(), ["!"]);
}

#[test]
fn a_wake_may_ask_for_its_own_time_again() {
    let again = |text: String, wake: Wake<String>| match text.len() {
        3 => Step::unchanged(),
        _ => Step::to(text + "!").wake_at(wake.time),
    };
    let mut test = alone(Stage::named(STAGE).fold_with_wakes(WORDS, STATE, ask, again)).test();
    assert_eq!(test.say("a", "1").advance(SECOND).text("a"), "!!!");
}

#[test]
fn a_test_gets_through_months() {
    let mut test = alone(waking()).causal(Causal::default()).test();
    let due = test.now() + SECOND * 5_000_000;
    test.say("a", "5000000").advance(SECOND * 9_000_000);
    assert_eq!(test.messages(&TEXTS)[0].time, due);
}

#[test]
fn thousands_of_wakes_of_one_moment_all_come() {
    let mut test = alone(waking()).test();
    for key in 0..2_500 {
        test.say(&key.to_string(), "1");
    }
    assert_eq!(test.advance(SECOND).texts().len(), 2_500);
}

#[test]
fn other_stages_pass_wakes_over() {
    let folding = Stage::named("folding").fold(WORDS, State::new("other.state", Utf8), join);
    let mut test = alone(waking())
        .stage(folding)
        .stage(Stage::named("reading").on(WORDS, |_| ()))
        .test();
    assert_eq!(test.say("a", "1").advance(SECOND).texts(), ["!"]);
    assert_eq!(test.failures(), []);
}

#[test]
fn a_wake_without_a_function_stops_the_stage() {
    let mut test = alone(Stage::named(STAGE).fold(WORDS, STATE, ask)).test();
    assert!(matches!(
        test.say("a", "1").try_run().unwrap_err().fault(),
        Fault::UndeclaredWake
    ));
}

fn ticking(every: Duration) -> Stage {
    let tell = |tick: Tick| {
        TEXTS
            .send(tick.partition.to_string(), tick.number.to_string())
            .at(tick.time)
    };
    Stage::named("ticking")
        .ticks("ticks", every, tell)
        .sink(TEXTS)
}

fn seconds(test: &Harness) -> u64 {
    test.now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

#[test]
fn each_partition_ticks_once_in_each_interval_in_which_it_has_an_owner() {
    let mut test = alone(ticking(SECOND)).test_with_partitions(2);
    let first = seconds(&test);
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
fn ticks_go_on_with_a_longer_interval_whose_numbers_are_lower() {
    let mut test = alone(ticking(SECOND)).test();
    test.run().redeploy(alone(ticking(SECOND * 60))).run();
    assert_eq!(test.texts()[1], (seconds(&test) / 60).to_string());
}

#[test]
fn in_causal_mode_ticks_and_wakes_are_stamped_and_delivered() {
    let mut test = alone(waking())
        .stage(ticking(SECOND))
        .causal(Causal::default())
        .test();
    assert!(
        test.say("a", "1")
            .advance(SECOND * 3)
            .texts()
            .contains(&"!".into())
    );
    assert_eq!(test.texts().len(), 1 + 4);
    for topic in ["words", "ticks"] {
        let last = test.cluster().records(topic).pop().unwrap();
        assert!(
            last.header(keyway::causality::HEADER).unwrap().is_some(),
            "{topic}"
        );
    }
}
