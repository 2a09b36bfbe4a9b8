//! Two clusters with equal topic names.

use keyway::{DeadLetters, Failure, Outcome, Output, Record, StartAt};
use keyway_tests::cluster::{self, Cluster};
use keyway_tests::command::run_json;

use super::{BAD, Fixture, WAIT_TIMEOUT, start};

#[test]
fn all_writes_go_to_the_other_cluster() {
    for format in [
        |topic: &str| DeadLetters::headers(topic),
        |topic: &str| DeadLetters::envelope(topic),
    ] {
        let (fixture, other) = (Fixture::new(1), Cluster::strict());
        let (topic, dead) = (fixture.name.as_str(), &format!("{}.dead", fixture.name));
        for (cluster, name) in [(other, topic), (other, dead), (fixture.cluster, dead)] {
            cluster.create_topic(name, 1, &[]);
        }
        fixture.fill(0, 2, &["k", BAD]);
        let builder = fixture
            .builder()
            .start_at(StartAt::Earliest)
            .write_to(cluster::client(other.bootstrap()));
        let engine = start(
            builder
                .allow_output_loops()
                .dead_letters(format(dead))
                .handler(|record: &Record| match record.offset() {
                    0 => Output::to(record.topic()).into(),
                    _ => Outcome::Failed(Failure::dead_letter("bad")),
                }),
        );
        engine
            .send([Output::to(topic)])
            .wait(WAIT_TIMEOUT)
            .expect("a receipt");
        fixture.until_committed(&[2]);
        let ends = |cluster: &Cluster| [topic, dead].map(|name| cluster.end_offsets(name)[0]);
        assert_eq!((ends(fixture.cluster), ends(other)), ([2, 0], [2, 1]));

        let replay = [
            "dead-letters",
            "replay",
            "--brokers",
            other.bootstrap(),
            "--topic",
            dead,
            "--yes",
            "--timeout",
            "60s",
            "-Xauto.offset.reset=error",
        ];
        assert_eq!(run_json(&replay).json["error"]["name"], "other_cluster");
        assert_eq!(run_json(&[&replay[..], &["--to", topic]].concat()).code, 0);
        assert_eq!(ends(other), [3, 1]);
    }
}

#[test]
fn bad_login_fails_the_start() {
    let fixture = Fixture::new(1);
    let mut other = cluster::client(fixture.cluster.bootstrap());
    other
        .set("security.protocol", "sasl_plaintext")
        .set("sasl.mechanism", "PLAIN")
        .set("sasl.password", "secret");
    let error = fixture
        .builder()
        .write_to(other)
        .build()
        .expect("valid settings")
        .start()
        .expect_err("no user")
        .to_string();
    assert!(
        error.contains("sasl.username") && !error.contains("secret"),
        "{error}"
    );
}
