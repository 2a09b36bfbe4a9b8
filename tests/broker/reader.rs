//! Reading a topic without joining a group, while a real transaction is open in it.

mod checksums;

use std::ops::ControlFlow;
use std::thread;
use std::time::Duration;

use keyway::TopicPartition;
use keyway::group::{Group, GroupError, OpenTransactions};
use keyway_tests::cluster::{Cluster, send_blocking};
use keyway_tests::command::run_json;
use keyway_tests::wait;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::json;

use crate::STEP_TIMEOUT;

/// A producer with an open transaction whose records are already on the broker.
pub(crate) struct OpenTransaction(BaseProducer);

impl OpenTransaction {
    /// Begins a transaction and writes one value into the first partition.
    pub(crate) fn begin(cluster: &Cluster, topic: &str, value: &str) -> Self {
        let producer: BaseProducer = cluster
            .client()
            .set("transactional.id", cluster.unique("open"))
            // The broker must not abort it, however slow the test is.
            .set("transaction.timeout.ms", "600000")
            .create()
            .expect("a producer");
        producer
            .init_transactions(STEP_TIMEOUT)
            .expect("transactions are initialized");
        producer.begin_transaction().expect("a transaction begins");
        let record = BaseRecord::<str, str>::to(topic)
            .partition(0)
            .key(value)
            .payload(value);
        send_blocking(&producer, record);
        producer.flush(STEP_TIMEOUT).expect("acknowledged");
        Self(producer)
    }

    pub(crate) fn commit(self) {
        self.0.commit_transaction(STEP_TIMEOUT).expect("committed");
    }

    pub(crate) fn abort(self) {
        self.0.abort_transaction(STEP_TIMEOUT).expect("aborted");
    }
}

fn group(cluster: &Cluster, transactions: OpenTransactions) -> Group {
    let mut client = cluster.client();
    client.set("group.id", cluster.unique("g"));
    Group::open(&client, STEP_TIMEOUT, transactions).expect("valid properties")
}

/// Reads both partitions. Returns the sorted values and the result of the read.
fn read_values(group: &Group, topic: &str) -> (Vec<String>, Result<(), GroupError>) {
    let from = [0, 1].map(|partition| (TopicPartition::new(topic, partition), 0));
    let mut values = Vec::new();
    let done = group.read(&from, |record| {
        let value = record.value().unwrap_or_default();
        values.push(String::from_utf8_lossy(value).into_owned());
        ControlFlow::Continue(())
    });
    values.sort();
    (values, done)
}

// A reader that mistook the last stable offset for the log end would return only `a` and `d`, and report success.
#[test]
fn read_waits_for_open_transaction() {
    for transactions in [OpenTransactions::WaitFor, OpenTransactions::LookPast] {
        let cluster = Cluster::start();
        let topic = cluster.unique("t");
        cluster.create_topic(&topic, 2, &[]);
        cluster.produce(&topic, [(Some(0), None::<&str>, "a")]);
        OpenTransaction::begin(cluster, &topic, "aborted").abort();
        let open = OpenTransaction::begin(cluster, &topic, "b");
        let behind = [(Some(0), None::<&str>, "c"), (Some(1), None, "d")];
        cluster.produce(&topic, behind);

        let group = group(cluster, transactions);
        let (values, done) = thread::scope(|scope| {
            let reader = scope.spawn(|| read_values(&group, &topic));
            let too_early = wait::try_until(Duration::from_secs(2), || {
                reader.is_finished().then_some(())
            });
            assert!(too_early.is_none(), "{:?}", reader.join());
            open.commit();
            reader.join().expect("the reader does not panic")
        });
        assert_eq!((values.join(""), done), ("abcd".to_owned(), Ok(())));
    }
}

#[test]
fn read_reports_transaction_that_stays_open() {
    let cluster = Cluster::start();
    let topic = cluster.unique("t");
    cluster.create_topic(&topic, 2, &[]);
    cluster.produce(&topic, [(Some(0), None::<&str>, "a")]);
    let open = OpenTransaction::begin(cluster, &topic, "b");
    let behind = [(Some(0), None::<&str>, "c"), (Some(1), None, "d")];
    cluster.produce(&topic, behind);

    let within = Duration::from_millis(300);
    let group = group(cluster, OpenTransactions::WaitFor).wait_for_transactions(within);
    let (values, done) = read_values(&group, &topic);
    let from = vec![(TopicPartition::new(&*topic, 0), 1)];
    assert_eq!(done, Err(GroupError::Hidden { from, within }));
    assert_eq!(values.join(""), "ad");

    // The command lists the visible records, and reports that others are hidden.
    let brokers = ["--brokers", cluster.bootstrap()];
    let wait = ["--wait", "300ms"];
    let of_topic = ["--topic", topic.as_str()];
    let list = [&["dead-letters", "list"][..], &brokers, &of_topic].concat();
    let listed = run_json(&[&list[..], &wait].concat());
    let hidden = json!([{"partition": 0, "offset": 1}]);
    assert_eq!((listed.code, &listed.json["hidden"]), (1, &hidden));
    assert_eq!(listed.json["others"].as_array().map(Vec::len), Some(2));
    assert!(listed.stderr.contains("transaction"), "{}", listed.stderr);
    open.commit();
    let listed = run_json(&list);
    assert_eq!((listed.code, &listed.json["hidden"]), (0, &json!([])));
    assert_eq!(listed.json["others"].as_array().map(Vec::len), Some(4));
}
