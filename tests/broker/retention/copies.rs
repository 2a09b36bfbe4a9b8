//! `keyway run --output` stops before it writes a copy that its topic would delete unread.

use std::fs;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use keyway_tests::cluster::{Cluster, Received, Record};
use keyway_tests::command::{self, JsonOutput, Running};
use keyway_tests::proxy::Proxy;
use keyway_tests::wait;
use keyway_tests::world::WAIT_TIMEOUT;

use crate::in_parallel;

type Configs<'a> = &'a [(&'a str, &'a str)];

const DESCRIBE_CONFIGS: i16 = 32;

const HOUR: (&str, &str) = ("retention.ms", "3600000");
const WEEK: (&str, &str) = ("retention.ms", "604800000");
const WEEK_AND_HOUR: (&str, &str) = ("retention.ms", "608400000");
const MONTH: (&str, &str) = ("retention.ms", "2592000000");
const FOR_EVER: (&str, &str) = ("retention.ms", "-1");
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");
const APPEND_TIME: (&str, &str) = ("message.timestamp.type", "LogAppendTime");

/// A source with a new record and an old one of the same key, and an empty output topic.
struct Topics {
    cluster: &'static Cluster,
    source: String,
    output: String,
}

impl Topics {
    fn new(source: Configs<'_>, output: Configs<'_>, age_in_hours: u64) -> Self {
        let cluster = Cluster::start();
        let [source, output] = [source, output].map(|configs| {
            let topic = cluster.unique("copies");
            cluster.create_topic(&topic, 1, configs);
            topic
        });
        let record = |hours| {
            let time = SystemTime::now() - Duration::from_hours(hours);
            let time = time.duration_since(UNIX_EPOCH).expect("after 1970");
            Record {
                timestamp: Some(time.as_millis() as i64),
                ..(Some(0), Some("key"), "value").into()
            }
        };
        // The new record keeps the source's segment.
        cluster.produce(&source, [0, age_in_hours].map(record));
        Self {
            cluster,
            source,
            output,
        }
    }

    /// A source with only the old record, and the name of a missing topic.
    fn without_output() -> Self {
        let topics = Self::new(&[WEEK], &[], 2);
        topics.cluster.delete_records(&topics.source, 0, 1);
        Self {
            output: topics.cluster.unique("missing"),
            ..topics
        }
    }

    fn command_line(&self, brokers: &str, options: &str) -> String {
        let Self { source, output, .. } = self;
        format!(
            "run --brokers {brokers} --group {source} --topic {source} --output {output} --start earliest --until-end {options}"
        )
    }

    fn copy(&self, options: &str) -> JsonOutput {
        let line = self.command_line(self.cluster.bootstrap(), options);
        command::run_json(&Vec::from_iter(line.split_whitespace()))
    }

    /// Returns the number of outputs that are over an hour old.
    fn old_copies(&self) -> usize {
        let limit = SystemTime::now() - Duration::from_hours(1);
        let is_old = |copy: &&Received| {
            let millis = copy.timestamp.expect("a timestamp").unsigned_abs();
            UNIX_EPOCH + Duration::from_millis(millis) < limit
        };
        self.cluster
            .read(&self.output)
            .iter()
            .filter(is_old)
            .count()
    }
}

#[test]
fn run_stops_before_the_output_topic_deletes_a_copy() {
    let cases: [(Configs<'_>, _, _, _); 4] = [
        (&[WEEK], HOUR, 2, "--handler sleep:1ms"),
        (&[MONTH], WEEK, 31 * 24, "--batch 2"),
        // Only the new record keeps it in its source, and their copies may go to different partitions.
        (&[MONTH], WEEK, 3_650 * 24, ""),
        (&[WEEK, COMPACT], WEEK, 30 * 24, "--exactly-once"),
    ];
    in_parallel(cases, |(source, output, age, options)| {
        let topics = Topics::new(source, &[output], age);
        let stopped = topics.copy(options);
        assert_eq!(stopped.code, 1, "{options}: {stopped:?}");
        assert!(stopped.stderr.contains("retention.ms=-1"), "{stopped:?}");
        assert_eq!(topics.old_copies(), 0, "{options}");

        topics
            .cluster
            .replace_topic_config(&topics.output, &[FOR_EVER]);
        let resumed = topics.copy(options);
        assert_eq!(resumed.code, 0, "{options}: {resumed:?}");
        assert_eq!(topics.old_copies(), 1, "{options}");
    });
}

#[test]
fn old_record_waits_for_the_topics_settings() {
    let topics = Topics::new(&[WEEK], &[HOUR], 2);
    let proxy = Proxy::start(topics.cluster);
    proxy.allow_overtaking();
    proxy.hold(Some(DESCRIBE_CONFIGS));
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let logged = || fs::read_to_string(log.path()).expect("the log");
    let line = topics.command_line(&proxy.address(), "");
    let arguments = Vec::from_iter(line.split_whitespace());
    let mut run = Running::logged(&arguments, log.reopen().expect("the log"));
    wait::until("the request times out", WAIT_TIMEOUT, || {
        assert_eq!(run.ended(), None, "{}", logged());
        logged().contains("can't check the retention").then_some(())
    });

    proxy.hold(None);
    assert_eq!(run.join(WAIT_TIMEOUT).code(), Some(1), "{}", logged());
    assert!(logged().contains("retention.ms=-1"), "{}", logged());
    assert_eq!(topics.old_copies(), 0);
}

#[test]
fn old_record_lets_the_broker_create_the_topic() {
    let topics = Topics::without_output();
    let copied = topics.copy("");
    assert_eq!((copied.code, topics.old_copies()), (0, 1), "{copied:?}");
    assert!(!copied.stderr.contains("does not exist"), "{copied:?}");
}

#[test]
fn old_record_waits_for_a_missing_topic() {
    let topics = Topics::without_output();
    let log = tempfile::NamedTempFile::new().expect("a temporary file");
    let logged = || fs::read_to_string(log.path()).expect("the log");
    let line = topics.command_line(
        topics.cluster.bootstrap(),
        "-X allow.auto.create.topics=false",
    );
    let arguments = Vec::from_iter(line.split_whitespace());
    let run = Running::logged(&arguments, log.reopen().expect("the log"));
    wait::until("the topic is missed", WAIT_TIMEOUT, || {
        logged().contains("it does not exist").then_some(())
    });

    topics.cluster.create_topic(&topics.output, 1, &[HOUR]);
    assert_eq!(run.join(WAIT_TIMEOUT).code(), Some(1), "{}", logged());
    assert_eq!(topics.old_copies(), 0);
}

#[test]
fn copy_that_lasts_stops_nothing() {
    let cases: [(_, Configs<'_>, _, _); 7] = [
        (WEEK, &[WEEK], 160, ""),
        (WEEK_AND_HOUR, &[WEEK], 160, ""),
        (FOR_EVER, &[WEEK], 6 * 24, ""),
        (FOR_EVER, &[WEEK, COMPACT], 30 * 24, ""),
        (FOR_EVER, &[WEEK, APPEND_TIME], 30 * 24, ""),
        (WEEK, &[WEEK], 3_650 * 24, ""),
        // The commit marker keeps the segment.
        (WEEK, &[HOUR], 2, "--exactly-once"),
    ];
    in_parallel(cases, |(source, output, age, options)| {
        let topics = Topics::new(&[source], output, age);
        let copied = topics.copy(options);
        assert_eq!(copied.code, 0, "{source:?} {output:?}: {copied:?}");
        assert_eq!(topics.cluster.read(&topics.output).len(), 2);
    });
}
