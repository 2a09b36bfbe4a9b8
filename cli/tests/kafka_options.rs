//! Options and properties known from Kafka's own tools, kcat and the Java clients. Those with the same meaning are
//! accepted. For the others, the error says what to use instead.

use std::collections::BTreeSet;
use std::io::Write;

use keyway::ClientConfig;
use keyway::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use keyway::rdkafka::{Offset, TopicPartitionList};
use keyway::testing::MockBroker;
use tempfile::NamedTempFile;

use crate::common::{Run, count_events, output, run_stderr, unresponsive_port};

fn temp_file(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

/// `--help` at the end keeps the commands from running.
#[test]
fn accepts_option_aliases() {
    let (_port, address) = unresponsive_port();
    for line in [
        "run -b ADDRESS -G g -t orders --from-beginning --max-messages 10",
        "run --bootstrap-server ADDRESS --group g --topic orders payments --until-idle 1s",
        "run --bootstrap-servers ADDRESS --group g --topic orders --consumer.config f --consumer-property a=b",
        "run -F f --property a=b --handler noop",
        "run --consumer-config f",
        "run --command-config f",
        "group inspect --bootstrap-server ADDRESS --group g --command-config f",
        "group describe -b ADDRESS -G g -F f",
        "group scrub -b ADDRESS -G g -t orders -t payments",
        "group complete -b ADDRESS -G g -t orders --partition 0 --offset 1",
        "dead-letters list -b ADDRESS -t dead",
    ] {
        let line = line.replace("ADDRESS", &address);
        let output = output(&format!("{line} --help"));
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{line}: {stderr}");
    }
}

#[test]
fn aliases_keep_their_meaning() {
    let run = Run::start("-t a b -G g --from-beginning --max-messages 10 --generate 30,30,10");
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 10);
    let assigned = events.iter().filter(|event| event.is("assigned"));
    let topics: BTreeSet<_> = assigned.map(|event| event.partition().0).collect();
    assert_eq!(topics, ["a", "b"].map(str::to_owned).into());
}

/// Subcommands of other Kafka tools get specific advice. clap's own suggestion must not be shown, since it is `scrub`,
/// which rewrites commits.
#[test]
fn foreign_subcommands_get_advice() {
    let (_port, address) = unresponsive_port();
    for (line, expected) in [
        ("group ls", "--brokers is missing"),
        (
            "group reset-offsets -G g --to-earliest --execute",
            "--brokers is missing",
        ),
        ("group delete -G g", "--delete"),
        ("group scrub -b ADDRESS g", "--group"),
        ("run -b ADDRESS -G g orders", "--topic"),
    ] {
        let (code, text) = run_stderr(&line.replace("ADDRESS", &address), &[]);
        assert_eq!(code, Some(2), "{line}: {text}");
        assert!(text.contains(expected), "{line}: {text}");
    }
}

/// Properties of a Java consumer, as found in its documentation and its startup log.
const JAVA_PROPERTIES: &str = "\
key.deserializer=org.apache.kafka.common.serialization.StringDeserializer
value.deserializer=io.confluent.kafka.serializers.KafkaAvroDeserializer
schema.registry.url=http://ADDRESS
default.api.timeout.ms=60000
fetch.max.wait.ms=250
receive.buffer.bytes=65536
send.buffer.bytes=-1
interceptor.classes=
max.poll.records=500
enable.auto.commit=false
metric.reporters=
partition.assignment.strategy=org.apache.kafka.clients.consumer.CooperativeStickyAssignor
";

#[test]
fn accepts_java_properties_and_logs_one_line() {
    let (_port, address) = unresponsive_port();
    let file = temp_file(&JAVA_PROPERTIES.replace("ADDRESS", &address));
    let config = file.path().to_str().unwrap();
    let line = "run --brokers mock --generate 10,10,10 --records 10 --consumer.config";
    let (code, text) = run_stderr(line, &[config]);
    assert_eq!(code, Some(0), "{text}");
    let mentions: Vec<_> = text
        .lines()
        .filter(|line| line.contains("`key.deserializer`"))
        .collect();
    assert_eq!(mentions.len(), 1, "{text}");
    for expected in [
        "`default.api.timeout.ms`",
        "`fetch.max.wait.ms` is treated as `fetch.wait.max.ms`",
    ] {
        assert!(mentions[0].contains(expected), "{text}");
    }
}

/// If the missing option were reported first, the invalid name in the file would seem valid.
#[test]
fn invalid_property_is_reported_first() {
    let (_port, address) = unresponsive_port();
    for name in ["spring.kafka.bootstrap-servers", "KAFKA_BOOTSTRAP_SERVERS"] {
        let file = temp_file(&format!("{name}={address}\n"));
        let config = file.path().to_str().unwrap();
        for line in [
            "run --topic t --group g --config",
            "group inspect --group g --config",
        ] {
            let (code, text) = run_stderr(line, &[config]);
            assert_eq!(code, Some(2), "{text}");
            let expected = format!("`{name}`: use `bootstrap.servers`");
            assert!(text.contains(&expected), "{line}: {text}");
        }
    }
    let (_, text) = run_stderr("run --topic t --group g", &[]);
    assert!(text.contains("--brokers is missing"), "{text}");
}

/// A name with an unexpanded variable is rejected. Accepting it would select a group without commits, and all records
/// would be reprocessed.
#[test]
fn rejects_unexpanded_variables() {
    let (_port, address) = unresponsive_port();
    let file = temp_file("group.id=${GROUP_ID:orders}\n");
    let config = file.path().to_str().unwrap();
    for words in [
        &["--topic", "t", "--config", config][..],
        &["--topic", "t", "--group", "$(GROUP_ID)"],
        &["--topic", "${TOPIC}", "--group", "g"],
        &["--topic", "^${ENV}-.*", "--group", "g"],
        &["--topic", "t", "--group", "g", "--output", "${OUTPUT}"],
        &[
            "--topic",
            "t",
            "--group",
            "g",
            "-X",
            "group.instance.id=${HOSTNAME}",
        ],
    ] {
        let mut all = vec![
            "--handler=noop",
            "--until-idle",
            "0s",
            "--brokers",
            &address,
        ];
        all.extend(words);
        let (code, text) = run_stderr("run", &all);
        assert_eq!(code, Some(2), "{words:?}: {text}");
        assert!(text.contains("expand"), "{words:?}: {text}");
    }
}

/// Commits these offsets of `orders`, as an earlier member of the group would have.
fn commit(broker: &MockBroker, group: &str, offsets: &[i64]) {
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", broker.bootstrap());
    let member: BaseConsumer = client.set("group.id", group).create().unwrap();
    let mut list = TopicPartitionList::new();
    for (partition, offset) in (0..).zip(offsets) {
        let offset = Offset::Offset(*offset);
        list.add_partition_offset("orders", partition, offset)
            .unwrap();
    }
    if !offsets.is_empty() {
        member.commit(&list, CommitMode::Sync).unwrap();
    }
}

#[test]
fn ineffective_start_suggests_reset_offsets() {
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("orders", 2).unwrap();
    for partition in 0..2 {
        broker.produce_numbered("orders", partition, 0, 5).unwrap();
    }
    for (committed, option, is_hinted) in [
        (&[][..], "--start earliest", false),
        (&[5], "--start earliest", false),
        (&[5, 5], "", false),
        (&[5, 5], "--start earliest", true),
        (&[5, 3], "--from-beginning", true),
        (&[5, 3], "--start latest --records 1", true),
    ] {
        // One group per case: the mock broker delays joins for a while after a member has left.
        let group = format!("{committed:?}{option}").replace([' ', ','], "-");
        commit(&broker, &group, committed);
        let mut line = format!(
            "run -b {} -t orders --handler noop {option}",
            broker.bootstrap()
        );
        if !option.contains("--records") {
            line.push_str(" --until-idle 1s");
        }
        let (code, text) = run_stderr(&line, &["--group", &group]);
        assert_eq!(code, Some(0), "{text}");
        let hints = text.matches("keyway group reset").count();
        assert_eq!(hints, usize::from(is_hinted), "{group}: {text}");
    }
}

#[test]
fn retry_count_and_dead_letter_shorthands() {
    let run = Run::start("--handler fail:1 --retry 2 --until-idle 2s --generate 3,3,10");
    let (_, _, events) = run.wait_for_exit();
    assert_eq!(count_events(&events, "failed"), 6);
    let output = output("run --brokers mock --generate 3,3,10 --records 3 --dead-letter dead");
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

#[test]
fn handler_accepts_url_and_hints_at_prefix() {
    let (_port, address) = unresponsive_port();
    let url = format!("http://{address}/x");
    let (code, text) = run_stderr("run --help --handler", &[&url]);
    assert_eq!(code, Some(0), "{text}");
    for (handler, expected) in [
        (format!("http:{address}/x"), "http://"),
        ("python3 h2.py".to_owned(), "exec:"),
        ("./h2.sh".to_owned(), "exec:"),
    ] {
        let (code, text) = run_stderr("run --brokers mock --handler", &[&handler]);
        assert_eq!(code, Some(2), "{text}");
        let reason = text.split("for '--handler").nth(1).unwrap_or_default();
        assert!(reason.contains(expected), "{text}");
    }
}

#[test]
fn missing_topic_suggests_similar_name() {
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("orders", 1).unwrap();
    broker.create_topic("payments", 1).unwrap();
    let line = format!(
        "run -b {} -G g -t order --handler noop --until-idle 0s",
        broker.bootstrap()
    );
    let (code, text) = run_stderr(&line, &[]);
    assert_eq!(code, Some(1), "{text}");
    let last = text.lines().last().unwrap_or_default();
    assert!(
        last.contains("`orders`") && !last.contains("payments"),
        "{text}"
    );
}
