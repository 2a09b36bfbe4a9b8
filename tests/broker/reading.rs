//! Reads a topic without joining a group, while transactions are open in it.

use std::ops::ControlFlow;
use std::thread;
use std::time::Duration;

use keyway::TopicPartition;
use keyway::group::{Group, GroupError, OpenTransactions};
use keyway_tests::cluster::{Cluster, until_taken};
use keyway_tests::command::answer;
use keyway_tests::wait;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::json;

use crate::SOON;
use crate::group::built_before_time_counts;

/// A producer with an open transaction, whose records are on the broker.
pub(crate) struct OpenTransaction(BaseProducer);

impl OpenTransaction {
    /// Begins a transaction and writes one value into the first partition.
    pub(crate) fn begin(cluster: &Cluster, topic: &str, value: &str) -> Self {
        let producer: BaseProducer = cluster
            .client()
            .set("transactional.id", cluster.unique("open"))
            .create()
            .expect("a producer needs no network to be created");
        producer
            .init_transactions(SOON)
            .expect("an id of our own is free");
        producer.begin_transaction().expect("it is initialised");
        let record = BaseRecord::<str, str>::to(topic)
            .partition(0)
            .key(value)
            .payload(value);
        until_taken(&producer, record);
        producer.flush(SOON).expect("acknowledged");
        Self(producer)
    }

    pub(crate) fn commit(self) {
        self.0.commit_transaction(SOON).expect("committed");
    }

    pub(crate) fn abort(self) {
        self.0.abort_transaction(SOON).expect("aborted");
    }
}

fn group(cluster: &Cluster, transactions: OpenTransactions) -> Group {
    let mut client = cluster.client();
    client.set("group.id", cluster.unique("g"));
    Group::open(&client, SOON, transactions).expect("properties that can be used")
}

/// Returns the values of two partitions, in order.
fn values(group: &Group, topic: &str) -> (Vec<String>, Result<(), GroupError>) {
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

// Where the last stable offset is taken for the end it reads `a` and `d` alone, and says that this is all.
#[test]
fn a_transaction_that_is_open_at_the_call_is_waited_for() {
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
            let reader = scope.spawn(|| values(&group, &topic));
            let too_early = wait::try_until(Duration::from_secs(2), || {
                reader.is_finished().then_some(())
            });
            assert!(too_early.is_none(), "{:?}", reader.join());
            open.commit();
            reader.join().expect("it does not panic")
        });
        assert_eq!((values.join(""), done), ("abcd".to_owned(), Ok(())));
    }
}

#[test]
fn one_that_does_not_end_in_time_is_named_and_all_else_is_read() {
    // The broker aborts a transaction that is open for a minute.
    built_before_time_counts();
    let cluster = Cluster::start();
    let topic = cluster.unique("t");
    cluster.create_topic(&topic, 2, &[]);
    cluster.produce(&topic, [(Some(0), None::<&str>, "a")]);
    let open = OpenTransaction::begin(cluster, &topic, "b");
    let behind = [(Some(0), None::<&str>, "c"), (Some(1), None, "d")];
    cluster.produce(&topic, behind);

    let within = Duration::from_millis(300);
    let group = group(cluster, OpenTransactions::WaitFor).wait_for_transactions(within);
    let (values, done) = values(&group, &topic);
    let from = vec![(TopicPartition::new(&*topic, 0), 1)];
    assert_eq!(done, Err(GroupError::Hidden { from, within }));
    assert_eq!(values.join(""), "ad");

    // The command shows what there is, and says that this is not all.
    let brokers = ["--brokers", cluster.bootstrap()];
    let wait = ["--wait", "300ms"];
    let of_topic = ["--topic", topic.as_str()];
    let list = [&["dead-letters", "list"][..], &brokers, &of_topic].concat();
    let listed = answer(&[&list[..], &wait].concat());
    let hidden = json!([{"partition": 0, "offset": 1}]);
    assert_eq!((listed.code, &listed.json["hidden"]), (1, &hidden));
    assert_eq!(listed.json["others"].as_array().map(Vec::len), Some(2));
    assert!(listed.said.contains("transaction"), "{}", listed.said);
    open.commit();
    let listed = answer(&list);
    assert_eq!((listed.code, &listed.json["hidden"]), (0, &json!([])));
    assert_eq!(listed.json["others"].as_array().map(Vec::len), Some(4));
}
