//! Starts that are refused, real refusals of outputs, real threads and the real clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use keyway::{DeadLetters, Exhausted, Observer, Record, Retry};
use keyway_stages::Fault;
use keyway_tests::command;

use super::*;

#[test]
fn topics_that_are_missing_or_unfit_are_refused_at_the_start() {
    let site = Site::empty();
    let refusal = |stage| site.start(stage).expect_err("it is refused");
    let error = refusal(joining());
    let all = ["state", "texts", "words"].map(|name| site.topic(name));
    assert!(
        matches!(error.fault(), Fault::MissingTopics(topics) if *topics == all),
        "{error}"
    );

    site.create("words", 2, &[COMPACT]);
    site.create("state", 1, &[COMPACT]);
    site.create("plain", 2, &[]);
    let error = refusal(Stage::named("s").fold(WORDS, STATE, join));
    assert!(
        matches!(
            error.fault(),
            Fault::ChangelogPartitions {
                has: 1,
                needs: 2,
                ..
            }
        ),
        "{error}"
    );
    site.create("both", 2, &[("cleanup.policy", "compact,delete")]);
    for changelog in ["plain", "both"] {
        let error = refusal(Stage::named("s").fold(WORDS, State::new(changelog, Utf8), join));
        assert!(matches!(error.fault(), Fault::NotCompacted(_)), "{error}");
    }
    let error =
        refusal(Stage::named("s").fold_with_wakes(WORDS, STATE, join, |_, _| Step::clear()));
    assert!(error.to_string().contains("a wake would delete"), "{error}");
}

#[test]
fn a_record_whose_output_is_too_large_leaves_the_state() {
    const SMALL: Topic<Utf8, Utf8> = Topic::new("small", Utf8, Utf8);
    let site = Site::new(&[COMPACT]);
    site.create("small", 1, &[("max.message.bytes", "1000")]);
    site.create("dead", 1, &[]);
    let dead = site.topic("dead");
    let step = |text: String, word: Word| match &*word.value {
        "large" => join(text, word)
            .send(SMALL.send(String::new(), (0..5_000).map(|n| n.to_string()).collect())),
        "quiet" => Step::to(text + "-"),
        _ => join(text, word),
    };
    let stage = Stage::named("s")
        .fold(WORDS, STATE, step)
        .sink(TEXTS)
        .sink(SMALL)
        .configure(move |engine| {
            let retry = Retry::every(Duration::from_millis(10)).attempts(2, Exhausted::DeadLetter);
            engine
                .retry(retry)
                .dead_letters(DeadLetters::headers(&dead))
        });
    site.say(&["x", "large", "quiet", "y"].map(|word| ("a", word)));
    let running = site.start(stage).expect("it starts");
    assert_eq!(site.texts(&running, 2), ["x", "x-y"]);
    assert_eq!(site.read(&running, "dead", 1).len(), 1);
    stop(running);
}

#[test]
fn steps_of_different_keys_of_a_partition_overlap() {
    let site = Site::new(&[COMPACT]);
    let inside = AtomicUsize::new(0);
    let meet = move |text, word| {
        inside.fetch_add(1, Ordering::SeqCst);
        wait::until("the other step", PATIENCE, || {
            (inside.load(Ordering::SeqCst) > 1).then_some(())
        });
        join(text, word)
    };
    site.say(&[("a", "x"), ("b", "x")]);
    let stage = Stage::named("s").fold(WORDS, STATE, meet).sink(TEXTS);
    let running = site
        .start(stage.configure(|engine| engine.concurrency(2)))
        .expect("it starts");
    assert_eq!(site.texts(&running, 2), ["x", "x"]);
    stop(running);
}

/// Holds calls up just before their handler.
#[derive(Clone, Default)]
struct Delay {
    is_reached: Arc<AtomicBool>,
    is_over: Arc<AtomicBool>,
}

fn until_set(flag: &AtomicBool) {
    wait::until("the flag is set", PATIENCE, || {
        flag.load(Ordering::SeqCst).then_some(())
    });
}

impl Observer for Delay {
    fn started(&self, _: &Record) {
        self.is_reached.store(true, Ordering::SeqCst);
        until_set(&self.is_over);
    }
}

#[test]
fn a_call_that_outlives_its_assignment_leaves_the_state_of_the_next_alone() {
    let site = Site::new(&[COMPACT]);
    // `range` gives the one partition to the member whose name sorts first.
    let member = |name: &'static str| {
        joining().configure(move |engine| {
            let properties = [
                ("client.id", name),
                ("partition.assignment.strategy", "range"),
                ("heartbeat.interval.ms", "300"),
            ];
            engine
                .properties(properties)
                .revoke_wait(Duration::from_secs(1))
        })
    };
    let delay = Delay::default();
    let observer = delay.clone();
    // After a tombstone, no entry tells that the first record has counted.
    site.say(&[("a", "x"), ("a", "clear")]);
    let slow = site
        .start(member("b").configure(move |engine| engine.observer(observer.clone())))
        .expect("it starts");
    until_set(&delay.is_reached);
    let other = site.start(member("a")).expect("it starts");
    assert_eq!(site.texts(&other, 2), ["x", ""]);
    stop(other);
    wait::until("the partition is back", PATIENCE, || {
        slow.restores().first()?.is_done.then_some(())
    });
    delay.is_over.store(true, Ordering::SeqCst);
    site.say(&[("a", "y")]);
    assert_eq!(site.texts(&slow, 3), ["x", "", "y"]);
    stop(slow);
}

#[test]
fn ticks_and_wakes_come_by_the_real_clock_in_causal_mode() {
    let site = Site::new(&[COMPACT]);
    site.create("ticks", 1, &[]);
    let every = Duration::from_millis(200);
    let ticking = Stage::named("ticking").ticks("ticks", every, |tick| {
        WORDS.send(tick.number.to_string(), "x".into())
    });
    let waking = Stage::named("waking").fold_with_wakes(
        WORDS,
        STATE,
        move |_, word| Step::to(word.value).wake_at(word.time + every),
        |text, wake| Step::clear().send(TEXTS.send(wake.key, text)),
    );
    let application = site
        .application()
        .stage(ticking.sink(WORDS))
        .stage(waking.sink(TEXTS));
    let mut client = site.cluster.client();
    client.set("transactional.id", &site.name);
    let running = application
        .causal(Default::default())
        .start(&client)
        .expect("it starts");
    assert_eq!(site.texts(&running, 3)[..3], ["x"; 3]);
    stop(running);
}

#[test]
fn the_forum_example_has_each_thread_in_order() {
    let said = command::example("stages_forum", &["--brokers", Cluster::start().bootstrap()]);
    assert!(said.contains("Each of 100 threads"), "{said}");
}
