//! Outputs. A record is complete when its outputs are acknowledged, and outputs follow the order of their records.

use std::sync::Arc;

use keyway::testing::AttemptOutcome;
use keyway::{
    Assigned, Builder, DeadLetters, Exhausted, Outcome, Output, Record, Retry, Rider, RiderState,
    Update,
};

use super::cluster::{TestRecord, topic};
use super::world::{SECOND, committed_offset, echo, engine, output_values};

fn base_builder() -> Builder {
    super::world::base_builder().retry(Retry::every(SECOND))
}

#[test]
fn output_keeps_all_fields() {
    let other: Arc<str> = topic("other").into();
    let mut engine = engine(base_builder().handler(move |record: &Record| {
        let copy = echo(record).header("copied", "yes");
        let own = Output::to(Arc::clone(&other))
            .partition(0)
            .timestamp(42)
            .null_header("n");
        vec![copy, own]
    }));
    engine.feed_record(TestRecord::new("t", 0).key("k").value("v").header("b", "1"));
    engine.run();
    let mut outputs = engine.outputs().to_vec();
    outputs.sort_by_key(|output| output.topic == "other");
    let [copy, own] = &outputs[..] else {
        panic!("{outputs:?}");
    };
    assert_eq!(copy.topic, "out");
    assert_eq!(copy.key.as_deref(), Some(b"k".as_slice()));
    assert_eq!(copy.value.as_deref(), Some(b"v".as_slice()));
    let headers = [("b", "1"), ("copied", "yes")];
    let headers = headers.map(|(name, value)| (name.into(), Some(value.into())));
    assert_eq!(copy.headers, headers);
    assert_eq!((own.topic.as_str(), own.partition), ("other", Some(0)));
    assert_eq!(
        (&own.key, &own.value, own.timestamp),
        (&None, &None, Some(42))
    );
    assert_eq!(own.headers, [(b"n".to_vec(), None)]);
}

#[cfg(not(on_broker))] // In-memory only: a consumer can't tell whether the partition was set explicitly.
#[test]
fn output_partition_is_left_to_partitioner() {
    let mut engine = engine(base_builder().handler(echo));
    engine.feed("t", 3, "k", "v").run();
    assert_eq!(engine.outputs()[0].partition, None);
}

#[cfg(not(on_broker))] // In-memory only: the test makes the cluster reject writes.
#[test]
fn failed_output_blocks_only_its_key() {
    let mut engine = engine(base_builder().handler(echo));
    engine.refuse_outputs(true);
    engine.feed("t", 0, "a", "a0").feed("t", 0, "a", "a1");
    engine.run();
    assert_eq!(engine.outputs(), []);
    assert_eq!(engine.order_of("a"), [0], "the key is blocked");
    assert_eq!(
        committed_offset(&engine, 0).unwrap_or(0),
        0,
        "nothing is complete"
    );
    assert!(matches!(
        engine.attempts()[0].outcome,
        Some(AttemptOutcome::Failed(_))
    ));
    engine.refuse_outputs(false).feed("t", 0, "b", "b0");
    engine.run();
    assert_eq!(output_values(&engine), ["b0"]);
    engine.advance(SECOND);
    assert_eq!(output_values(&engine), ["b0", "a0", "a1"]);
    engine.advance(SECOND);
    assert_eq!(committed_offset(&engine, 0), Some(3));
}

#[cfg(not(on_broker))] // In-memory only: the test makes the cluster reject writes.
#[test]
fn failed_send_follows_retry_policy() {
    let mut engine = engine(
        base_builder()
            .handler(echo)
            .retry(Retry::every(SECOND).attempts(2, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers(topic("t.dead"))),
    );
    engine.refuse_outputs(true).feed("t", 0, "a", "bad");
    engine.run();
    assert_eq!(engine.dead_letters().len(), 0);
    engine.advance(SECOND);
    let [dead_letter] = engine.dead_letters() else {
        panic!("{:?}", engine.dead_letters());
    };
    assert_eq!(dead_letter.header("keyway.dlq.attempts"), Some("2"));
    assert_eq!(dead_letter.value.as_deref(), Some(b"bad".as_slice()));
}

/// A rider state that collects one byte from each complete record.
#[derive(Clone, Debug, Default)]
struct ByteLog(Vec<u8>);

impl RiderState for ByteLog {
    type Update = u8;

    fn apply(&mut self, update: &u8) {
        self.0.push(*update);
    }

    fn encode(&self, _max_bytes: usize) -> Option<Vec<u8>> {
        Some(self.0.clone())
    }
}

/// Regression test: if updates were applied as soon as the handler returns, the rider state would include a record that
/// the commit marks incomplete.
#[cfg(not(on_broker))] // In-memory only: the test makes the cluster reject writes.
#[test]
fn rider_state_updates_after_output_ack() {
    let builder = base_builder()
        .rider_state(|_: &Assigned| ByteLog::default())
        .handler(|record: &Record| {
            let update = Update::new(record.value().map_or(0, |value| value[0]));
            Outcome::SendWith(vec![echo(record)], update)
        });
    let mut engine = engine(builder);
    engine.feed("t", 0, "a", "1");
    engine.run().refuse_outputs(true);
    engine.feed("t", 0, "b", "2");
    engine.advance(SECOND);
    let commit = engine.committed("t", 0).expect("a commit");
    assert_eq!(
        (commit.offset, commit.rider),
        (1, Rider::Present(b"1".to_vec()))
    );
    engine.refuse_outputs(false).advance(2 * SECOND);
    let commit = engine.committed("t", 0).expect("a commit");
    assert_eq!(
        (commit.offset, commit.rider),
        (2, Rider::Present(b"12".to_vec()))
    );
}

#[test]
fn all_handlers_can_send_outputs() {
    let each = |records: Vec<Record>| -> Vec<Outcome> {
        records.iter().map(|record| echo(record).into()).collect()
    };
    for builder in [
        base_builder().handler(|record: &Record| Ok::<_, String>(echo(record))),
        base_builder().async_handler(|record: Record| async move { vec![echo(&record)] }),
        base_builder().batch_handler(each),
    ] {
        let mut engine = engine(builder);
        engine.feed("t", 0, "a", "1").feed("t", 0, "b", "2");
        engine.run().advance(SECOND);
        let mut values = output_values(&engine);
        values.sort_unstable();
        assert_eq!(values, ["1", "2"]);
        assert_eq!(committed_offset(&engine, 0), Some(2));
    }
    let mut engine = engine(base_builder().handler(|_: &Record| Vec::<Output>::new()));
    engine.feed("t", 0, "a", "1");
    engine.run().advance(SECOND);
    assert_eq!(
        (engine.outputs().len(), committed_offset(&engine, 0)),
        (0, Some(1))
    );
}

#[test]
fn crash_resends_uncommitted_outputs() {
    let mut engine = engine(base_builder().commit_interval(10 * SECOND).handler(echo));
    engine.feed("t", 0, "a", "1");
    engine.run().advance(11 * SECOND);
    engine.feed("t", 0, "a", "2");
    engine.run().crash().run();
    assert_eq!(output_values(&engine), ["1", "2", "2"]);
}

// It needs no broker: the outputs are built from the record alone.
#[cfg(not(on_broker))]
#[test]
fn schema_id_header_stays_only_with_its_bytes() {
    const KEY: &str = "__key_schema_id";
    const VALUE: &str = "__value_schema_id";
    type Make = fn(&Record) -> Result<Output, keyway::UnreadableHeaders>;
    let cases: [(Make, &[&str]); 7] = [
        (|it| Output::copy_of(it, "out"), &[KEY, "other", VALUE]),
        (
            |it| Ok(Output::copy_of(it, "out")?.value("new")),
            &[KEY, "other"],
        ),
        (
            |it| Ok(Output::copy_of(it, "out")?.key("new")),
            &["other", VALUE],
        ),
        (
            |it| Output::to("out").key_of(it).value("new").headers_of(it),
            &[KEY, "other"],
        ),
        (
            |it| Ok(Output::to("out").headers_of(it)?.key_of(it).value("v")),
            &[KEY, "other", VALUE],
        ),
        (|it| Output::to("out").headers_of(it), &["other"]),
        (
            |it| {
                Output::to("out")
                    .value("new")
                    .header(VALUE, "own")
                    .headers_of(it)
            },
            &[VALUE, "other"],
        ),
    ];
    for (make, expected) in cases {
        let mut engine = engine(base_builder().handler(make));
        let record = TestRecord::new("t", 0).key("k").value("v");
        engine.feed_record(
            record
                .header(KEY, "1")
                .header("other", "")
                .header(VALUE, "2"),
        );
        let headers = engine.run().outputs()[0].headers.iter();
        assert_eq!(
            Vec::from_iter(headers.map(|(name, _)| String::from_utf8_lossy(name))),
            expected
        );
    }
}
