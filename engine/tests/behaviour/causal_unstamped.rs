//! Records without a stamp: how the status shows them, and `require_stamps`.

use keyway::{Builder, Causal, DeadLetters, Exhausted, Record, Retry, TroubleKind};

use super::causal::{base_builder, handle};
use super::causal_lineage::{answer, started_answers};
use super::cluster::{TestEngine, TestRecord};
use super::world::{SECOND, engine};

fn reader(causal: Causal) -> Builder {
    base_builder().causal(causal).handler(handle)
}

fn troubles(engine: &mut TestEngine) -> Vec<TroubleKind> {
    let status = engine.advance(SECOND).status();
    Vec::from_iter(status.troubles.iter().map(|it| it.kind))
}

#[test]
fn several_topics_without_stamps_are_not_well() {
    let mut engine = engine(reader(Causal::default()));
    engine.feed_all("questions", 0, [("q", ""); 3]);
    assert_eq!(troubles(&mut engine), [], "first causes have no stamps");
    engine.feed("answers", 0, "a", "");
    assert_eq!(troubles(&mut engine), [TroubleKind::NoStamps]);
    let status = engine.answer("GET", "/status").body;
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    assert_eq!(
        status["unstamped"],
        serde_json::json!({"answers": 1, "questions": 3})
    );
    assert_eq!(status["verdict"]["level"], "warn");
    let explanation = status["verdict"]["explanation"].to_string();
    assert!(
        explanation.contains("answers, questions") && explanation.contains("stamp_outputs"),
        "{explanation}"
    );
    let metrics = engine.answer("GET", "/metrics").body;
    let mut lines = metrics
        .lines()
        .filter(|it| it.starts_with("keyway_causal_unstamped_total"));
    assert!(
        lines.any(|it| it.contains("topic=\"questions\"") && it.ends_with(" 3")),
        "{metrics}"
    );

    engine.feed_record(answer(0, 0, 0));
    assert_eq!(troubles(&mut engine), []);
}

#[test]
fn empty_list_expects_no_stamps() {
    let mut engine = engine(reader(Causal::default().require_stamps::<&str>([])));
    engine
        .feed("questions", 0, "q", "")
        .feed("answers", 0, "a", "");
    assert_eq!(troubles(&mut engine), []);
    assert_eq!(started_answers(&engine), [0]);
}

#[test]
fn unstamped_record_is_put_on_hold() {
    for is_batch in [false, true] {
        let causal = Causal::default().require_stamps(["answers"]);
        let calls = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
        let seen = std::sync::Arc::clone(&calls);
        let call = move |it: &Record| seen.lock().expect("no panic").push(it.id().to_string());
        let builder = reader(causal.dead_letters_settle())
            .retry(Retry::every(SECOND).attempts(1, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers("dead"));
        let mut engine = engine(if is_batch {
            builder.batch_handler(move |all: Vec<Record>| all.iter().for_each(&call))
        } else {
            builder.handler(call)
        });
        let replayed = TestRecord::new("answers", 0)
            .key("r")
            .header("keyway.dlq.replays", "1");
        engine
            .feed("questions", 0, "q", "")
            .feed("answers", 0, "0", "unstamped");
        engine
            .feed_record(answer(0, 0, 0))
            .feed_record(answer(1, 0, 0));
        engine.feed_record(replayed).advance(30 * SECOND);
        let called = || {
            let mut called = calls.lock().expect("no panic").clone();
            called.sort();
            called.join(" ")
        };
        assert_eq!(called(), "answers/0/2 answers/0/3 questions/0/0");
        assert_eq!(troubles(&mut engine), [TroubleKind::OnHold]);
        let error = engine.status().troubles[0].error.clone().expect("an error");
        assert!(error.contains("require_stamps"), "{error}");

        let held = engine
            .attempts()
            .into_iter()
            .find(|it| it.id.to_string() == "answers/0/0");
        engine
            .give_up(&held.expect("an attempt").id)
            .expect("given up");
        assert_eq!(troubles(&mut engine), []);
        assert!(called().starts_with("answers/0/1 "));
        assert_eq!(engine.dead_letters().len(), 1);
    }
}

#[test]
fn unread_topic_is_rejected() {
    let error = TestEngine::new(reader(Causal::default().require_stamps(["answer"])));
    let error = error.expect_err("rejected").to_string();
    assert!(
        error.contains("require_stamps") && error.contains("`answer`"),
        "{error}"
    );
}
