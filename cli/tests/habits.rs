//! Options and properties that people know from Kafka's own tools, kcat and Java's clients. Those with the same meaning
//! work. For the others, the error says what to write instead.

use std::collections::BTreeSet;
use std::io::Write;

use keyway::ClientConfig;
use keyway::rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use keyway::rdkafka::{Offset, TopicPartitionList};
use keyway::testing::MockBroker;
use tempfile::NamedTempFile;

use crate::common::{Run, answer, count, keyway, output, said, silent};

fn file(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

/// `--help` at the end keeps the commands from running.
#[test]
fn options_are_taken_by_the_names_that_other_tools_have_for_them() {
    let (_port, address) = silent();
    for line in [
        "run -b ADDRESS -G g -t orders --from-beginning --max-messages 10",
        "run --bootstrap-server ADDRESS --group g --topic orders payments --until-idle 1s",
        "run --bootstrap-servers ADDRESS --group g --topic orders --consumer.config f --consumer-property a=b",
        "run -F f --property a=b --handler noop",
        "run --consumer-config f",
        "run --command-config f",
        "group inspect --bootstrap-server ADDRESS --group g --command-config f",
        "group describe -b ADDRESS -G g -F f",
        "group inspect -b ADDRESS g",
        "group scrub -b ADDRESS -G g -t orders -t payments",
        "group complete -b ADDRESS -G g -t orders --partition 0 --offset 1",
        "dead-letters list -b ADDRESS -t dead",
    ] {
        let line = line.replace("ADDRESS", &address);
        let output = output(&format!("{line} --help"));
        let fault = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{line}: {fault}");
    }
}

#[test]
fn they_mean_what_they_mean_there() {
    let run = Run::start("-t a b -G g --from-beginning --max-messages 10 --generate 30,30,10");
    let (summary, events) = run.success();
    assert_eq!(summary["records"], 10);
    let assigned = events.iter().filter(|event| event.is("assigned"));
    let topics: BTreeSet<_> = assigned.map(|event| event.partition().0).collect();
    assert_eq!(topics, ["a", "b"].map(str::to_owned).into());
}

/// Fails if the parser's own tip is shown: it suggests `scrub`, which rewrites commits.
#[test]
fn what_other_tools_do_to_groups_is_answered_with_who_does_it() {
    let (_port, address) = silent();
    for (line, told) in [
        ("group ls", "--brokers is missing"),
        (
            "group reset-offsets -G g --to-earliest --all-topics --execute",
            "--brokers is missing",
        ),
        ("group delete -G g", "--delete"),
        ("group scrub -b ADDRESS g", "--group"),
        ("run -b ADDRESS -G g orders", "--topic"),
    ] {
        let (code, text) = said(&line.replace("ADDRESS", &address), &[]);
        assert_eq!(code, Some(2), "{line}: {text}");
        assert!(text.contains(told), "{line}: {text}");
    }
}

#[test]
fn a_group_may_stand_without_its_option() {
    let (_port, address) = silent();
    let line = format!("group describe g1 -b {address} --timeout 500ms");
    let (code, answer) = answer(&mut keyway(&line));
    assert_eq!((code, &answer["error"]["name"]), (1, &"no_answer".into()));
}

/// The configuration of a Java consumer, as in its documentation and in the log at its start.
const OF_JAVA: &str = "\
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
fn a_file_of_a_java_consumer_is_taken_and_one_line_says_what_became_of_it() {
    let (_port, address) = silent();
    let file = file(&OF_JAVA.replace("ADDRESS", &address));
    let config = file.path().to_str().unwrap();
    let line = "run --brokers mock --generate 10,10,10 --records 10 --consumer.config";
    let (code, text) = said(line, &[config]);
    assert_eq!(code, Some(0), "{text}");
    let about: Vec<_> = text
        .lines()
        .filter(|line| line.contains("`key.deserializer`"))
        .collect();
    assert_eq!(about.len(), 1, "{text}");
    for told in [
        "`default.api.timeout.ms`",
        "`fetch.max.wait.ms` is taken as `fetch.wait.max.ms`",
    ] {
        assert!(about[0].contains(told), "{text}");
    }
}

/// Fails if the missing option is reported first: the wrong name in the file then seems to be right.
#[test]
fn a_name_that_is_refused_comes_before_what_is_missing() {
    let (_port, address) = silent();
    for name in ["spring.kafka.bootstrap-servers", "KAFKA_BOOTSTRAP_SERVERS"] {
        let file = file(&format!("{name}={address}\n"));
        let config = file.path().to_str().unwrap();
        for line in [
            "run --topic t --group g --config",
            "group inspect --group g --config",
        ] {
            let (code, text) = said(line, &[config]);
            assert_eq!(code, Some(2), "{text}");
            let told = format!("`{name}`: use `bootstrap.servers`");
            assert!(text.contains(&told), "{line}: {text}");
        }
    }
    let (_, text) = said("run --topic t --group g", &[]);
    assert!(text.contains("--brokers is missing"), "{text}");
}

/// Fails if the name is accepted: a group with that name has no commits, so all records are processed again.
#[test]
fn a_variable_that_nobody_has_replaced_is_refused() {
    let (_port, address) = silent();
    let file = file("group.id=${GROUP_ID:orders}\n");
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
        let mut all = vec!["--until-idle", "0s", "--brokers", &address];
        all.extend(words);
        let (code, text) = said("run", &all);
        assert_eq!(code, Some(2), "{words:?}: {text}");
        assert!(text.contains("replace"), "{words:?}: {text}");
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
fn a_start_that_has_no_effect_is_told_with_what_has_one() {
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("orders", 2).unwrap();
    for partition in 0..2 {
        broker.produce_numbered("orders", partition, 0, 5).unwrap();
    }
    for (committed, option, tells) in [
        (&[][..], "--start earliest", false),
        (&[5], "--start earliest", false),
        (&[5, 5], "", false),
        (&[5, 5], "--start earliest", true),
        (&[5, 3], "--from-beginning", true),
        (&[5, 3], "--start latest --records 1", true),
    ] {
        // One for each: the mock broker lets nobody in for a while where a member has left.
        let group = format!("{committed:?}{option}").replace([' ', ','], "-");
        commit(&broker, &group, committed);
        let mut line = format!("run -b {} -t orders {option}", broker.bootstrap());
        if !option.contains("--records") {
            line.push_str(" --until-idle 1s");
        }
        let (code, text) = said(&line, &["--group", &group]);
        assert_eq!(code, Some(0), "{text}");
        let told = text.matches("--reset-offsets").count();
        assert_eq!(told, usize::from(tells), "{group}: {text}");
    }
}

#[test]
fn a_retry_may_be_a_number_of_attempts_and_dead_letters_need_none() {
    let run = Run::start("--handler fail:1 --retry 2 --until-idle 2s --generate 3,3,10");
    let (_, _, events) = run.end();
    assert_eq!(count(&events, "failed"), 6);
    let output = output("run --brokers mock --generate 3,3,10 --until-idle 1s --dead-letter dead");
    assert_eq!(output.status.code(), Some(0), "{output:?}");
}

#[test]
fn a_url_is_a_handler_and_a_command_is_told_how_it_is_one() {
    let (_port, address) = silent();
    let url = format!("http://{address}/x");
    let (code, text) = said("run --help --handler", &[&url]);
    assert_eq!(code, Some(0), "{text}");
    for (handler, told) in [
        (format!("http:{address}/x"), "http://"),
        ("python3 h2.py".to_owned(), "exec:"),
        ("./h2.sh".to_owned(), "exec:"),
    ] {
        let (code, text) = said("run --brokers mock --handler", &[&handler]);
        assert_eq!(code, Some(2), "{text}");
        let reason = text.split("for '--handler").nth(1).unwrap_or_default();
        assert!(reason.contains(told), "{text}");
    }
}

#[test]
fn a_topic_that_is_missing_is_told_with_one_that_is_near() {
    let broker = MockBroker::start(1).unwrap();
    broker.create_topic("orders", 1).unwrap();
    broker.create_topic("payments", 1).unwrap();
    let line = format!(
        "run -b {} -G g -t order --until-idle 0s",
        broker.bootstrap()
    );
    let (code, text) = said(&line, &[]);
    assert_eq!(code, Some(1), "{text}");
    let last = text.lines().last().unwrap_or_default();
    assert!(
        last.contains("`orders`") && !last.contains("payments"),
        "{text}"
    );
}
