//! `Causal::per_key`: which records an output names as its ancestors.

use keyway::{
    Builder, Causal, DeadLetters, Failure, KeySelector, Ordering, Outcome, Output, Record,
    RiderState, Update,
};

use super::causal::{base_builder, handle};
use super::causal_lineage::{MODES, ancestors, answer, feed_questions};
use super::cluster::{TestEngine, TestRecord};
use super::world::{SECOND, engine};

fn sender() -> Builder {
    let causal = Causal::default().per_key().dead_letters_settle();
    base_builder().causal(causal).handler(handle)
}

fn last_ancestors(engine: &mut TestEngine) -> String {
    let output = engine.advance(2 * SECOND).outputs().last();
    let all = ancestors(&output.expect("an output").headers);
    all.expect("a lineage").join(" ")
}

#[test]
fn output_names_its_keys_earlier_records() {
    for mode in MODES {
        let mut engine = engine(sender().commit_mode(mode));
        feed_questions(&mut engine, 4, |_| false);
        engine.assign("answers", 0).run();
        // The key `2` has had a question, and an answer without outputs that descends from another question.
        engine.feed_record(answer(2, 0, 3));
        engine.feed("answers", 0, "other", "done");
        engine.feed("answers", 0, "2", "send");
        let expected = "answers@0 answers@2 questions@0 questions@2";
        assert_eq!(last_ancestors(&mut engine), expected, "{mode:?}");
    }
}

#[test]
fn failed_attempt_is_in_the_history() {
    let mut engine = engine(sender());
    engine
        .assign("answers", 0)
        .feed("questions", 0, "k", "stuck")
        .run();
    engine.feed("answers", 0, "k", "send");
    assert_eq!(last_ancestors(&mut engine), "answers@0 questions@0");
}

#[test]
fn key_is_what_orders_the_route() {
    let by_header = |it: Builder| it.order_by(KeySelector::Header("shop".into()));
    let by_function = |it: Builder| it.lane_by(|record: &Record| record.offset() as u64 / 2);
    for (builder, expected) in [
        (sender(), "answers@0 answers@3"),
        (
            sender().ordering(Ordering::Unordered).concurrency(1),
            "answers@0 answers@3",
        ),
        (by_header(sender()), "answers@1 answers@3"),
        (by_function(sender()), "answers@2 answers@3"),
        (
            sender().ordering(Ordering::Partition),
            "answers@0 answers@1 answers@2 answers@3",
        ),
    ] {
        let mut engine = engine(builder);
        for (key, shop, value) in [
            ("a", "1", ""),
            ("b", "2", ""),
            ("c", "3", ""),
            ("a", "2", "send"),
        ] {
            let record = TestRecord::new("answers", 0).key(key).value(value);
            engine.feed_record(record.header("shop", shop)).run();
        }
        assert_eq!(last_ancestors(&mut engine), expected);
    }
}

#[test]
fn restart_inherits_all_histories() {
    let mut engine = engine(sender());
    engine.feed_all("answers", 0, [("a", "done"), ("b", "stuck"), ("c", "done")]);
    engine
        .advance(SECOND)
        .crash()
        .feed("answers", 0, "c", "send");
    assert_eq!(last_ancestors(&mut engine), "answers@..2 answers@3");
}

#[test]
fn forgotten_key_is_covered_by_a_prefix() {
    let mut engine = engine(sender());
    feed_questions(&mut engine, 5_000, |_| false);
    engine.run().feed("questions", 0, "7", "send");
    let ancestors = last_ancestors(&mut engine);
    let floor = ancestors.strip_prefix("questions@..").expect("a prefix");
    let floor = floor.strip_suffix(" questions@5000").expect("its input");
    assert!(
        (7..4_096).contains(&floor.parse().expect("an offset")),
        "{floor}"
    );
}

#[test]
fn dead_letter_names_the_history() {
    let builder = sender().dead_letters(DeadLetters::headers("dead"));
    let mut engine = engine(builder.handler(|record: &Record| match record.offset() {
        2 => Outcome::Failed(Failure::dead_letter("no")),
        _ => Outcome::Done,
    }));
    engine.feed_all("answers", 0, [("a", ""), ("b", ""), ("a", "")]);
    let letter = &engine.advance(SECOND).dead_letters()[0];
    assert_eq!(
        ancestors(&letter.headers).expect("a lineage"),
        ["answers@0", "answers@2"]
    );
}

#[test]
fn rider_update_keeps_the_whole_stamp() {
    #[derive(Clone)]
    struct Count(u8);
    impl RiderState for Count {
        type Update = u8;

        fn apply(&mut self, update: &u8) {
            self.0 += update;
        }

        fn encode(&self, _: usize) -> Option<Vec<u8>> {
            Some(vec![self.0])
        }
    }
    let builder = sender().rider_state(|_| Count(0));
    let mut engine = engine(builder.handler(|record: &Record| match record.offset() {
        0 => Outcome::SendWith(vec![Output::to("out")], Update::new(1_u8)),
        _ => Outcome::Send(vec![Output::to("out")]),
    }));
    engine.feed_all("answers", 0, [("a", ""), ("a", "")]);
    assert_eq!(last_ancestors(&mut engine), "answers@0 answers@1");
    assert_eq!(ancestors(&engine.outputs()[0].headers), None);
}

#[test]
fn standalone_send_keeps_the_whole_stamp() {
    let mut engine = engine(sender());
    engine.feed("questions", 0, "q", "done").run();
    let _receipt = engine.send([Output::to("out")]);
    assert_eq!(ancestors(&engine.run().outputs()[0].headers), None);
}
