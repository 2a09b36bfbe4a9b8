//! Outputs without a record, and outputs that are the records of another engine.

use keyway::hooks::SendError;
use keyway::testing::TestCluster;
use keyway::{Builder, Causal, ClientConfig, CommitMode, Keyway, Output, Record, TopicPartition};

use crate::world::{SECOND, echo, engine, values, wish};

fn tick(value: impl Into<Vec<u8>>) -> [Output; 1] {
    [Output::to("ticks").value(value)]
}

fn group(name: &str, topics: &[&str]) -> Builder {
    let builder = Keyway::builder(ClientConfig::new()).group(name);
    builder.topics(topics.iter().copied())
}

#[test]
fn a_receipt_tells_what_became_of_the_outputs() {
    let mut engine = engine(
        wish()
            .commit_mode(CommitMode::Transactional(SECOND))
            .handler(echo),
    );
    let written = engine.send(tick("1"));
    assert_eq!(written.wait(SECOND / 1_000), Err(SendError::TimedOut));
    let refused = engine
        .run()
        .refuse_outputs(true)
        .send(tick(vec![0; 16 << 20]));
    assert_eq!(engine.send(tick("")).result(), Some(Err(SendError::Full)));
    let last = engine.run().refuse_outputs(false).send(tick("2"));
    engine.stop(SECOND).expect("an orderly end");
    assert_eq!((written.wait(SECOND), last.wait(SECOND)), (Ok(()), Ok(())));
    assert!(
        matches!(refused.wait(SECOND), Err(SendError::Refused { topic, .. }) if topic == "ticks")
    );
    assert_eq!(engine.send(tick("3")).result(), Some(Err(SendError::Ended)));
    assert_eq!(values(&engine), ["1", "2"]);
}

/// Fails if either kind of output has no stamp: it then runs while its cause is paused.
#[test]
fn outputs_with_and_without_a_record_wait_for_their_causes_in_another_group() {
    let mut cluster = TestCluster::new();
    let reader = group("reader", &["t", "out", "ticks"]).causal(Causal::default());
    let causes = [TopicPartition::new("t", 0)];
    cluster
        .start(reader.handler(|_: &Record| ()))
        .expect("right")
        .pause(&causes);
    let writer = cluster.start(wish().causal(Causal::default()).handler(echo));
    let early = writer.expect("right").send(tick("before the assignment"));
    cluster
        .run()
        .send(Output::to("t").key("k").value("v"))
        .run();
    cluster.engine("g").send(tick("after the record"));
    assert_eq!(cluster.run().engine("reader").attempts().len(), 1);
    assert_eq!(early.result(), Some(Ok(())));
    let attempts = cluster.engine("reader").resume(&causes).run().attempts();
    assert_eq!((attempts.len(), attempts[1].id.topic.as_str()), (4, "t"));
}

#[test]
fn engines_of_a_cluster_have_one_clock() {
    let slowly = |from, to: &'static str, seconds: u32| {
        group(from, &[from]).async_handler(move |record: Record| async move {
            tokio::time::sleep(seconds * SECOND).await;
            Output::to(to).key_of(&record)
        })
    };
    let mut cluster = TestCluster::new();
    cluster.advance(SECOND).create_topic("c", 12);
    cluster.start(slowly("b", "a", 20)).expect("right");
    cluster.start(slowly("a", "c", 300)).expect("right");
    cluster
        .send(Output::to("b").key("foobar"))
        .advance(1_000_000 * SECOND);
    let last = &cluster.records("c")[0];
    assert_eq!((last.partition(), last.timestamp()), (6, Some(321_001)));
}

#[test]
fn a_new_engine_of_a_group_repeats_what_was_not_committed() {
    let copying = || {
        wish()
            .commit_mode(CommitMode::Transactional(SECOND))
            .handler(echo)
    };
    let mut cluster = TestCluster::new();
    cluster.start(copying()).expect("right");
    cluster.send(Output::to("t").key("k")).run_uncommitted();
    assert_eq!(cluster.records("out").len(), 0);
    cluster.start(copying()).expect("right");
    assert_eq!(cluster.run().records("out").len(), 1);
    assert_eq!(cluster.engine("g").order_of("k"), [0, 0]);
}
