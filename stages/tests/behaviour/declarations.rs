//! Invalid declarations, and topic name mapping.

use keyway_stages::{Application, ClientConfig, Fault, Stage, State, Step, Utf8};

use crate::words::*;

#[test]
fn invalid_declarations_fail_offline() {
    let other = || Stage::named("other");
    let waking = || other().fold_with_wakes(WORDS, STATE, join, |_, _| Step::clear());
    for (application, words) in [
        (Application::named("test"), "no stage to run"),
        (
            Application::named("").stage(joining_stage()),
            "name the application",
        ),
        (
            application_of(Stage::named("a.b")),
            "not a valid stage name",
        ),
        (application_of(other()), "reads nothing"),
        (
            application_of(joining_stage()).stage(joining_stage()),
            "two stages",
        ),
        (
            application_of(joining_stage()).only(["joinin"]),
            "the stages are {\"joining\"}",
        ),
        (
            application_of(joining_stage().on(WORDS, |_| ())),
            "`words` twice",
        ),
        (
            application_of(other().fold(WORDS, State::new("words", Utf8), join)),
            "`words` twice",
        ),
        (
            application_of(joining_stage()).stage(other().fold(TEXTS, STATE, join)),
            "two writers",
        ),
        (
            application_of(joining_stage().ticks("texts", SECOND, |_| ())),
            "two writers",
        ),
        (
            application_of(other().ticks("ticks", SECOND / 100, |_| ())),
            "at least 100ms",
        ),
        (application_of(waking()), "`Stage::owns_source`"),
        (
            application_of(waking().owns_source(TEXTS)),
            "its wakes to `words`",
        ),
    ] {
        let error = application.start(&ClientConfig::new()).unwrap_err();
        assert!(
            matches!(error.fault(), Fault::Declaration(text) if text.contains(words)),
            "{error}"
        );
    }
}

#[test]
fn topic_names_are_mapped() {
    let mut test = application_of(joining_stage())
        .topic_names(|name| format!("eu.{name}"))
        .test();
    assert_eq!(test.send_words("a", "X").run().state_of("a"), "X");
    for topic in ["eu.words", "eu.texts", "eu.joining.state"] {
        assert_eq!(test.cluster().records(topic).len(), 1, "{topic}");
    }
}

#[test]
fn only_runs_one_stage_with_two_folds() {
    const SECOND_STATE: State<Utf8> = State::new("second.state", Utf8);
    let both = joining_stage().fold(TEXTS, SECOND_STATE, |all, text| {
        keyway_stages::Step::to(all + &text.value)
    });
    let failing = Stage::named("failing").on(WORDS, |_| Err::<(), _>("it has run"));
    let mut test = application_of(failing).stage(both).only([STAGE]).test();
    test.send_words("a", "X")
        .run()
        .crash(STAGE)
        .send_words("a", "Y")
        .run();
    assert_eq!(test.state(&SECOND_STATE, "a").unwrap(), "XXY");
    assert_eq!(test.failures(), []);
}

#[test]
fn emission_keeps_headers_and_timestamp() {
    let marked = || TEXTS.send("a".into(), "x".into()).header("by", "me");
    let stage = Stage::named(STAGE).on(WORDS, move |word| marked().at(word.time + SECOND));
    let mut test = application_of(stage.sink(TEXTS)).test();
    assert_eq!(
        test.send_words("a", "x").run().emissions(&TEXTS),
        [marked()]
    );
    assert_eq!(test.messages(&TEXTS)[0].time, test.now() + SECOND);
}
