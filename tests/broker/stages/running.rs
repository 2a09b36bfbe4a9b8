//! Running stages: startup validation, outputs that the broker rejects, real threads and the wall clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use keyway::{DeadLetters, Exhausted, Observer, Record, Retry};
use keyway_stages::{Fault, Partitioner, QueryError};
use keyway_tests::command;

use super::*;

#[test]
fn start_rejects_missing_or_unfit_topics() {
    let fixture = Fixture::empty();
    let rejection = |stage| fixture.start(stage).expect_err("the start is rejected");
    let error = rejection(concatenating_stage());
    let all = ["state", "texts", "words"].map(|name| fixture.topic(name));
    assert!(
        matches!(error.fault(), Fault::MissingTopics(topics) if *topics == all),
        "{error}"
    );

    fixture.create("words", 2, &[COMPACT]);
    fixture.create("state", 1, &[COMPACT]);
    fixture.create("plain", 2, &[]);
    let error = rejection(Stage::named("s").fold(WORDS, STATE, join));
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
    fixture.create("both", 2, &[("cleanup.policy", "compact,delete")]);
    for changelog in ["plain", "both"] {
        let error = rejection(Stage::named("s").fold(WORDS, State::new(changelog, Utf8), join));
        assert!(matches!(error.fault(), Fault::NotCompacted(_)), "{error}");
    }
    let waking = Stage::named("s").fold_with_wakes(WORDS, STATE, join, |_, _| Step::clear());
    let error = rejection(waking.owns_source(WORDS));
    assert!(error.to_string().contains("a wake would delete"), "{error}");
}

#[test]
fn oversized_output_rolls_back_state() {
    const SMALL: Topic<Utf8, Utf8> = Topic::new("small", Utf8, Utf8);
    let fixture = Fixture::new(&[COMPACT]);
    fixture.create("small", 1, &[("max.message.bytes", "1000")]);
    fixture.create("dead", 1, &[]);
    let dead = fixture.topic("dead");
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
    fixture.produce_words(&["x", "large", "quiet", "y"].map(|word| ("a", word)));
    let running = fixture.start(stage).expect("the application starts");
    assert_eq!(fixture.wait_for_texts(&running, 2), ["x", "x-y"]);
    assert_eq!(fixture.read(&running, "dead", 1).len(), 1);
    stop(running);
}

#[test]
fn parallel_keys_step_concurrently() {
    let fixture = Fixture::new(&[COMPACT]);
    let inside = AtomicUsize::new(0);
    let meet = move |text, word| {
        inside.fetch_add(1, Ordering::SeqCst);
        wait::until("the other step", WAIT_TIMEOUT, || {
            (inside.load(Ordering::SeqCst) > 1).then_some(())
        });
        join(text, word)
    };
    fixture.produce_words(&[("a", "x"), ("b", "x")]);
    let stage = Stage::named("s")
        .fold(WORDS, STATE, meet)
        .sink(TEXTS)
        .parallel_keys();
    let running = fixture
        .start(stage.configure(|engine| engine.concurrency(2)))
        .expect("the application starts");
    assert_eq!(fixture.wait_for_texts(&running, 2), ["x", "x"]);
    stop(running);
}

/// Blocks each record just before its handler.
#[derive(Clone, Default)]
struct HandlerBlocker {
    is_reached: Arc<AtomicBool>,
    is_released: Arc<AtomicBool>,
}

fn until_set(flag: &AtomicBool) {
    wait::until("the flag is set", WAIT_TIMEOUT, || {
        flag.load(Ordering::SeqCst).then_some(())
    });
}

impl Observer for HandlerBlocker {
    fn started(&self, _: &Record) {
        self.is_reached.store(true, Ordering::SeqCst);
        until_set(&self.is_released);
    }
}

#[test]
fn stale_handler_cannot_change_new_state() {
    let fixture = Fixture::new(&[COMPACT]);
    // The `range` assignor gives the only partition to the member whose id sorts first. No assignor of the consumer
    // protocol guarantees that.
    let member = |name: &'static str| {
        concatenating_stage().configure(move |engine| {
            let properties = [
                ("client.id", name),
                ("group.protocol", "classic"),
                ("partition.assignment.strategy", "range"),
                ("heartbeat.interval.ms", "300"),
            ];
            engine
                .properties(properties)
                .revoke_wait(Duration::from_secs(1))
        })
    };
    let delay = HandlerBlocker::default();
    let observer = delay.clone();
    // After a tombstone, no changelog entry shows that the first record was applied.
    fixture.produce_words(&[("a", "x"), ("a", "clear")]);
    let slow = fixture
        .start(member("b").configure(move |engine| engine.observer(observer.clone())))
        .expect("the application starts");
    until_set(&delay.is_reached);
    let other = fixture.start(member("a")).expect("the application starts");
    assert_eq!(fixture.wait_for_texts(&other, 2), ["x", ""]);
    stop(other);
    wait::until("the partition is reassigned", WAIT_TIMEOUT, || {
        slow.restores().first()?.is_done.then_some(())
    });
    delay.is_released.store(true, Ordering::SeqCst);
    fixture.produce_words(&[("a", "y")]);
    assert_eq!(fixture.wait_for_texts(&slow, 3), ["x", "", "y"]);
    stop(slow);
}

#[test]
fn ticks_and_timers_fire_in_causal_mode() {
    let fixture = Fixture::new(&[COMPACT]);
    fixture.create("ticks", 1, &[]);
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
    let application = fixture
        .application()
        .stage(ticking.sink(WORDS))
        .stage(waking.owns_source(WORDS).sink(TEXTS));
    let mut client = fixture.cluster.client();
    client.set("transactional.id", &fixture.name);
    let running = application
        .causal(Default::default())
        .start(&client)
        .expect("the application starts");
    assert_eq!(fixture.wait_for_texts(&running, 3)[..3], ["x"; 3]);
    stop(running);
}

#[test]
fn forum_example_orders_each_thread() {
    let stdout = command::example("stages_forum", &["--brokers", Cluster::start().bootstrap()]);
    assert!(stdout.contains("Each of 100 threads"), "{stdout}");
}

#[test]
fn admin_api_is_below_each_stage() {
    const TOKEN: &str = "0123456789abcdef";
    let fixture = Fixture::new(&[COMPACT]);
    let running = fixture
        .start(concatenating_stage())
        .expect("the application starts");
    let (name, _) = running.engines().next().expect("a stage");
    let admin = keyway::AdminApi::new(TOKEN).expect("a token");
    for (path, token, status) in [
        ("/stop".to_owned(), TOKEN, 405),
        (format!("/{name}/stop"), "wrong", 401),
        (format!("/{name}/stop"), TOKEN, 200),
    ] {
        let request = keyway::http::Request::post(path)
            .header("authorization", format!("Bearer {token}"))
            .body("")
            .expect("a request");
        assert_eq!(running.answer_admin(&admin, &request).status, status);
    }
    let end = wait::until("all stages to stop", WAIT_TIMEOUT, || running.ended());
    end.expect("a graceful shutdown");
}

#[test]
fn one_endpoint_serves_all_stages() {
    let fixture = Fixture::new(&[COMPACT]);
    fixture.produce_words(&[("a", "x")]);
    let running = fixture
        .start(concatenating_stage())
        .expect("the application starts");
    fixture.wait_for_texts(&running, 1);
    let (name, engine) = running.engines().next().expect("a stage");
    assert!(
        running
            .answer("GET", "/metrics")
            .body
            .contains("keyway_ready{stage=")
    );
    assert_eq!(running.answer("GET", "/live").status, 200);
    assert!(
        running
            .answer("GET", &format!("/{name}/status"))
            .body
            .contains("verdict")
    );
    assert_eq!(running.answer("GET", "/other").status, 404);
    // A metric is described once, however many engines have it.
    let twice = keyway::Engine::combined_metrics([engine, engine]).body;
    assert_eq!(
        (
            twice.matches("# TYPE keyway_ready ").count(),
            twice.matches("\nkeyway_ready{").count()
        ),
        (1, 2)
    );
    stop(running);
}

#[test]
fn created_topics_match_their_sources() {
    let fixture = Fixture::empty();
    fixture.create("words", 2, &[]);
    let others = Topic::new("others", Utf8, Utf8);
    let stage = concatenating_stage()
        .on(others, |_| ())
        .ticks("ticks", Duration::from_secs(60), |_| ())
        .in_timestamp_order(Duration::ZERO);
    let (application, client) = (fixture.application().stage(stage), fixture.cluster.client());
    let expected = [("others", 2), ("state", 2), ("texts", 5), ("ticks", 1)];
    assert_eq!(
        application
            .create_topics(&client, 5)
            .expect("the topics are created"),
        expected.map(|(name, _)| fixture.topic(name))
    );
    assert_eq!(
        application
            .create_topics(&client, 7)
            .expect("the topics exist"),
        [""; 0]
    );
    // The start checks that the changelog is compacted.
    stop(application.start(&client).expect("the application starts"));
    for (name, partitions) in expected {
        assert_eq!(
            fixture.cluster.partitions(&fixture.topic(name)),
            partitions,
            "{name}"
        );
    }

    let unequal = Stage::named("s")
        .on(WORDS, |_| ())
        .on(TEXTS, |_| ())
        .in_timestamp_order(Duration::ZERO);
    let error = fixture.start(unequal).expect_err("the start is rejected");
    assert!(error.to_string().contains("needs equal counts"), "{error}");
    let invalid = Stage::named("s").on(Topic::new("no spaces", Utf8, Utf8), |_| ());
    let error = fixture
        .application()
        .stage(invalid)
        .create_topics(&client, 1)
        .expect_err("the name is invalid");
    assert!(
        matches!(error.fault(), Fault::TopicNotCreated { .. }),
        "{error}"
    );
}

#[test]
fn each_sink_has_its_own_partitioner() {
    const CRC32: Topic<Utf8, Utf8> =
        Topic::new("crc32", Utf8, Utf8).partitioner(Partitioner::Crc32);
    let fixture = Fixture::empty();
    for (topic, partitions) in [("words", 1), ("texts", 12), ("crc32", 12)] {
        fixture.create(topic, partitions, &[]);
    }
    fixture.produce_words(&[("foobar", "x")]);
    let copy = |word: Word| vec![CRC32.forward(word.clone()), TEXTS.forward(word)];
    let stage = Stage::named("s").on(WORDS, copy).sink(CRC32).sink(TEXTS);
    let running = fixture.start(stage).expect("the application starts");
    let partitions = ["crc32", "texts"].map(|sink| fixture.read(&running, sink, 1)[0].partition);
    // The CRC32 of `foobar` is 0x9ef61f95. Murmur2 chooses partition 6.
    assert_eq!(partitions, [(0x9ef6_1f95_u32 % 12) as i32, 6]);
    stop(running);
}

#[test]
fn only_the_owner_answers_queries() {
    let fixture = Fixture::new(&[COMPACT]);
    fixture.produce_words(&[("foobar", "x")]);
    let start = || {
        fixture
            .start(concatenating_stage())
            .expect("the application starts")
    };
    let (owner, query) = (start(), |running: &Running, key| {
        running.state(&STATE, key, Partitioner::Murmur2)
    });

    wait::until("the state", WAIT_TIMEOUT, || {
        (query(&owner, "foobar") == Ok(Some("x".into()))).then_some(())
    });
    assert_eq!(query(&owner, "other"), Ok(None));
    assert_eq!(
        owner.state(&State::new("other", Utf8), "foobar", Partitioner::Murmur2),
        Err(QueryError::UnknownState("other"))
    );
    let second = start();
    wait::until("one owner", WAIT_TIMEOUT, || {
        let answers = [&owner, &second].map(|running| query(running, "foobar"));
        (answers.contains(&Ok(Some("x".into())))
            && answers.contains(&Err(QueryError::NotAssigned { partition: 0 })))
        .then_some(())
    });
    stop(second);
    stop(owner);
}
