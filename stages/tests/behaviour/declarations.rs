//! Applications that are refused, and the names of their topics.

use keyway_stages::{Application, ClientConfig, Fault, Stage, State, Utf8};

use crate::words::*;

#[test]
fn a_declaration_that_can_not_work_is_refused_before_any_broker_is_asked() {
    let other = || Stage::named("other");
    for (application, words) in [
        (Application::named("test"), "no stage to run"),
        (
            Application::named("").stage(joining()),
            "name the application",
        ),
        (alone(Stage::named("a.b")), "no name for a stage"),
        (alone(other()), "reads nothing"),
        (alone(joining()).stage(joining()), "two stages"),
        (
            alone(joining()).only(["joinin"]),
            "the stages are {\"joining\"}",
        ),
        (alone(joining().on(WORDS, |_| ())), "`words` twice"),
        (
            alone(other().fold(WORDS, State::new("words", Utf8), join)),
            "`words` twice",
        ),
        (
            alone(joining()).stage(other().fold(TEXTS, STATE, join)),
            "two writers",
        ),
        (
            alone(joining().ticks("texts", SECOND, |_| ())),
            "two writers",
        ),
        (
            alone(other().ticks("ticks", SECOND / 100, |_| ())),
            "at least 100ms",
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
fn topics_get_their_names_in_the_cluster() {
    let mut test = alone(joining())
        .topic_names(|name| format!("eu.{name}"))
        .test();
    assert_eq!(test.say("a", "X").run().text("a"), "X");
    for topic in ["eu.words", "eu.texts", "eu.joining.state"] {
        assert_eq!(test.cluster().records(topic).len(), 1, "{topic}");
    }
}

#[test]
fn a_stage_runs_alone_and_may_have_several_folds() {
    const SECOND_STATE: State<Utf8> = State::new("second.state", Utf8);
    let both = joining().fold(TEXTS, SECOND_STATE, |all, text| {
        keyway_stages::Step::to(all + &text.value)
    });
    let failing = Stage::named("failing").on(WORDS, |_| Err::<(), _>("it has run"));
    let mut test = alone(failing).stage(both).only([STAGE]).test();
    test.say("a", "X").run().crash(STAGE).say("a", "Y").run();
    assert_eq!(test.state(&SECOND_STATE, "a").unwrap(), "XXY");
    assert_eq!(test.failures(), []);
}

#[test]
fn an_emission_keeps_its_headers_and_its_time() {
    let marked = || TEXTS.send("a".into(), "x".into()).header("by", "me");
    let stage = Stage::named(STAGE).on(WORDS, move |word| marked().at(word.time + SECOND));
    let mut test = alone(stage.sink(TEXTS)).test();
    assert_eq!(test.say("a", "x").run().emissions(&TEXTS), [marked()]);
    assert_eq!(test.messages(&TEXTS)[0].time, test.now() + SECOND);
}
