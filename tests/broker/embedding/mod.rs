//! What real consumers need of the broker's side. `examples/embedding` has whole programs.

mod offset_reset;
mod other_cluster;
mod until_end;
mod waits;

use std::sync::mpsc;

use keyway::group::{Group, OpenTransactions};
use keyway::{Builder, ClientConfig, Engine, Keyway, Record, StartAt};
use keyway_tests::cluster::{Cluster, Committed};
use keyway_tests::command::{JsonOutput, run_json};
use keyway_tests::wait;
use keyway_tests::world::WAIT_TIMEOUT;

/// The key whose records fail.
const BAD: &str = "bad";

/// A topic, and a group with its name.
struct Fixture {
    cluster: &'static Cluster,
    name: String,
}

impl Fixture {
    fn new(partitions: i32) -> Self {
        let cluster = Cluster::start();
        let name = cluster.unique("embedding");
        cluster.create_topic(&name, partitions, &[]);
        Self { cluster, name }
    }

    /// Produces records that have these keys in turn.
    fn fill(&self, partition: i32, count: usize, keys: &[&'static str]) {
        let keys = keys.iter().cycle().take(count);
        self.cluster.produce(
            &self.name,
            keys.map(|key| (Some(partition), Some(*key), "v")),
        );
    }

    fn client(&self) -> ClientConfig {
        let mut client = self.cluster.client();
        client.set("group.id", &self.name);
        client
    }

    fn builder(&self) -> Builder {
        let handler = |record: &Record| {
            if record.key() == Some(BAD.as_bytes()) {
                Err("stuck")
            } else {
                Ok(())
            }
        };
        Keyway::builder(self.client())
            .topics([&self.name])
            .handler(handler)
    }

    fn group(&self) -> Group {
        Group::open(&self.client(), WAIT_TIMEOUT, OpenTransactions::LookPast).expect("a client")
    }

    fn record(&self, offset: i64) -> keyway::RecordId {
        keyway::RecordId {
            topic: self.name.clone(),
            partition: 0,
            offset,
        }
    }

    #[track_caller]
    fn until_done(&self, offset: i64) {
        assert_eq!(
            self.group()
                .wait_for_record(&self.record(offset), WAIT_TIMEOUT),
            Ok(())
        );
    }

    fn commits(&self) -> Vec<Committed> {
        self.cluster.committed(&self.name, &self.name)
    }

    fn offsets(&self) -> Vec<i64> {
        self.commits().iter().map(|commit| commit.offset).collect()
    }

    #[track_caller]
    fn until_committed(&self, offsets: &[i64]) {
        wait::until("the commits", WAIT_TIMEOUT, || {
            (self.offsets() == offsets).then_some(())
        });
    }

    fn arguments<'a>(&'a self, words: &'a str) -> Vec<&'a str> {
        let target = ["--brokers", self.cluster.bootstrap(), "--group", &self.name];
        words.split_whitespace().chain(target).collect()
    }

    fn command(&self, words: &str) -> JsonOutput {
        run_json(&self.arguments(words))
    }
}

fn start(builder: Builder) -> Engine {
    builder
        .build()
        .expect("valid settings")
        .start()
        .expect("an engine")
}

/// Returns the number of completed records.
fn stop(engine: &Engine) -> u64 {
    engine.stop(WAIT_TIMEOUT);
    wait::until_ended(engine, WAIT_TIMEOUT)
        .expect("a graceful stop")
        .records
}

#[test]
fn statistics_outlast_a_panic() {
    let fixture = Fixture::new(1);
    let error = fixture
        .builder()
        .on_statistics(|_| ())
        .build()
        .expect_err("no interval");
    assert!(error.to_string().contains("statistics.interval.ms"));
    let (sender, reports) = mpsc::channel();
    let engine = start(
        fixture
            .builder()
            .property("statistics.interval.ms", "200")
            .on_statistics(move |json| {
                sender.send(json.to_owned()).expect("the test waits");
                std::panic::resume_unwind(Box::new("on purpose"));
            }),
    );
    for _ in 0..2 {
        let json = reports.recv_timeout(WAIT_TIMEOUT).expect("statistics");
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&json).expect("JSON")["type"],
            "consumer"
        );
    }
    stop(&engine);
}

#[test]
fn abandon_wakes_a_waiting_record() {
    let fixture = Fixture::new(1);
    fixture.fill(0, 1, &["k"]);
    let (builder, mut records) = fixture.builder().start_at(StartAt::Earliest).stream();
    let engine = start(builder);
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let scenario = async {
        let (record, _ack) = records.recv().await.expect("a record");
        let cancelled = tokio::spawn(record.until_cancelled());
        engine.abandon();
        cancelled.await.expect("no panic");
        record.cancelled()
    };
    assert_eq!(
        runtime.block_on(async { tokio::time::timeout(WAIT_TIMEOUT, scenario).await }),
        Ok(true)
    );
}
