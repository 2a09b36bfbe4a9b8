//! An output that is too large, in a member with transactions. The records behind it exceed the member's buffers.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use keyway::{Builder, DeadLetters, Exhausted, Retry};

use super::*;
use crate::transactions::{Pipeline, drain_and_wait, start};

const QUESTIONS: usize = 3_000;
const KEYS: usize = 50;
/// The question whose output is too large. It is in partition 0, with all others of its key.
const BIG: usize = 20;
/// The number of answers, which each name one of the first questions of partition 0 as their cause.
const ANSWERS: usize = 100;
const BACKOFF: Duration = Duration::from_millis(500);

/// Questions in two partitions, and answers in a third.
struct Forum {
    pipeline: Pipeline<'static>,
    calls: Arc<AtomicUsize>,
}

impl Forum {
    fn new() -> Self {
        let cluster = Cluster::start();
        let topic = cluster.unique("in");
        let (out, group) = (format!("{topic}.out"), cluster.unique("g"));
        cluster.create_topic(&topic, 3, &[]);
        cluster.create_topic(&out, 1, &[("max.message.bytes", "300000")]);
        let question = |n: usize| {
            (
                Some((n % 2) as i32),
                Some((n % KEYS).to_string()),
                format!("q{n}"),
            )
        };
        let questions = cluster.produce(&topic, (0..QUESTIONS).map(question));
        let id = cluster.topic_id(&topic);
        let answer = |n: usize| {
            let clock = clock_after(&[cause_at(id, 0, questions[2 * n].offset)]);
            Written::from((Some(2), Some(n.to_string()), format!("a{}", 2 * n)))
                .header(HEADER, Some(&clock.stamp()))
        };
        cluster.produce(&topic, (0..ANSWERS).map(answer));
        Self {
            pipeline: Pipeline {
                cluster,
                topic,
                out,
                group,
            },
            calls: Arc::default(),
        }
    }

    /// Configures a member whose outputs have their input's value as the key.
    fn builder(&self) -> Builder {
        let (to, calls) = (self.pipeline.out.clone(), Arc::clone(&self.calls));
        let big = format!("q{BIG}");
        self.pipeline
            .builder()
            .causal(Causal::default().dead_letters_settle())
            .memory_budget(16 << 20)
            .retry(Retry::every(BACKOFF))
            .property("compression.type", "none")
            .property("batch.size", "100000")
            .handler(move |record: &Record| {
                calls.fetch_add(1, Ordering::Relaxed);
                let name = record.value().unwrap_or_default();
                let bytes = if name == big.as_bytes() {
                    800_000
                } else {
                    2_000
                };
                vec![
                    Output::to(to.as_str())
                        .key(name.to_vec())
                        .value(vec![b'x'; bytes]),
                ]
            })
    }

    /// Waits for this many outputs, and returns their keys in log order.
    fn until_outputs(&self, outputs: usize) -> Vec<String> {
        let found = wait::until("the outputs", STEP_TIMEOUT, || {
            let found = self.pipeline.outputs();
            count::at_least(found.len(), outputs).then_some(found)
        });
        let key = |output: Received| String::from_utf8(output.key.expect("a key")).expect("text");
        found.into_iter().map(key).collect()
    }

    /// Waits for all outputs that don't depend on the big one, and checks that no other is written.
    fn until_unrelated_outputs(&self) {
        let is_blocked = |n: &usize| n % KEYS == BIG;
        let questions = (0..QUESTIONS).filter(|n| !is_blocked(n));
        let answers = (0..BIG).step_by(2);
        let expected = names(questions, answers);
        assert_in_order(&self.until_outputs(expected.len()), expected);
    }

    fn raise_limit(&self) {
        let Pipeline { cluster, out, .. } = &self.pipeline;
        cluster.replace_topic_config(out, &[("max.message.bytes", "2000000")]);
    }
}

fn names(
    questions: impl Iterator<Item = usize>,
    answers: impl Iterator<Item = usize>,
) -> Vec<String> {
    let questions = questions.map(|n| format!("q{n}"));
    questions.chain(answers.map(|n| format!("a{n}"))).collect()
}

fn all_names() -> Vec<String> {
    names(0..QUESTIONS, (0..2 * ANSWERS).step_by(2))
}

/// Checks that each expected output appears once, after those of its key and its causes.
#[track_caller]
fn assert_in_order(outputs: &[String], mut expected: Vec<String>) {
    let mut sorted = outputs.to_vec();
    sorted.sort();
    expected.sort();
    assert_eq!(sorted, expected);
    let positions: BTreeMap<&str, usize> = outputs.iter().map(String::as_str).zip(0..).collect();
    let assert_before = |first: String, second: String| {
        if let Some(second_at) = positions.get(second.as_str()) {
            assert!(
                positions.get(first.as_str()) < Some(second_at),
                "{second} has passed {first}"
            );
        }
    };
    for n in KEYS..QUESTIONS {
        assert_before(format!("q{}", n - KEYS), format!("q{n}"));
    }
    for answer in (0..2 * ANSWERS).step_by(2) {
        for cause in (0..=answer).step_by(2) {
            assert_before(format!("q{cause}"), format!("a{answer}"));
        }
    }
}

#[test]
fn member_recovers_once_the_output_fits() {
    let forum = Forum::new();
    let engine = start(forum.builder());
    forum.until_unrelated_outputs();
    forum.raise_limit();
    assert_in_order(&forum.until_outputs(QUESTIONS + ANSWERS), all_names());
    drain_and_wait(&engine);
    // Each rejection repeats the calls of the record's key. Only the first repeats those of its effects.
    let of_key = QUESTIONS / KEYS * engine.status().sends_failed as usize;
    assert!(forum.calls.load(Ordering::Relaxed) <= QUESTIONS + 2 * ANSWERS + of_key);
}

#[test]
fn restart_keeps_effects_behind_the_output() {
    let forum = Forum::new();
    let first = start(forum.builder());
    forum.until_unrelated_outputs();
    first.stop(STEP_TIMEOUT);
    first.wait().expect("a graceful shutdown");

    let second = start(forum.builder());
    wait::until("another rejection", STEP_TIMEOUT, || {
        (second.status().sends_failed > 0).then_some(())
    });
    forum.until_unrelated_outputs();
    forum.raise_limit();
    assert_in_order(&forum.until_outputs(QUESTIONS + ANSWERS), all_names());
    drain_and_wait(&second);
}

#[test]
fn limited_attempts_give_up_only_the_output() {
    let forum = Forum::new();
    let Pipeline { cluster, topic, .. } = &forum.pipeline;
    let dead = format!("{topic}.dead");
    cluster.create_topic(&dead, 1, &[]);
    let engine = start(
        forum
            .builder()
            .retry(Retry::every(BACKOFF).attempts(3, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers(&dead)),
    );
    let big = format!("q{BIG}");
    let mut expected = all_names();
    expected.retain(|name| *name != big);
    assert_in_order(&forum.until_outputs(expected.len()), expected);
    drain_and_wait(&engine);
    let letters = Vec::from_iter(cluster.read(&dead).into_iter().map(|letter| letter.value));
    assert_eq!(letters, [Some(big.into_bytes())]);
}
