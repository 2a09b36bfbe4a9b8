//! Each partitioner keeps the order, and puts a key where librdkafka's own producer does.

use std::collections::BTreeMap;

use keyway::Record;
use keyway_tests::cluster::{self, send_blocking};
use keyway_tests::random::Random;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use super::scene::{Scene, output};
use super::{CLUSTER, for_each_case};

const HASHING: [&str; 6] = [
    "consistent",
    "consistent_random",
    "murmur2",
    "murmur2_random",
    "fnv1a",
    "fnv1a_random",
];

#[test]
#[ignore = "long"]
fn each_keeps_key_order() {
    for_each_case(HASHING.into_iter().chain(["random"]), |partitioner| {
        let mut scene = Scene::new(*CLUSTER);
        scene.feed();
        let member = match partitioner {
            // A retry could land behind later outputs that went to another partition than its first attempt.
            "random" => scene.member_with("only", output),
            _ => scene.member("only"),
        };
        scene.finish(member.property("partitioner", partitioner).start());
        assert!(scene.failed().is_subset(&scene.bad));
    });
}

/// Returns the keys that the partitioner does not place at random.
fn hashed_keys(partitioner: &str) -> Vec<Option<Vec<u8>>> {
    let mut random = Random::of(1);
    let mut key = |length| Vec::from_iter((0..length).map(|_| random.below(0..256) as u8));
    let mut keys = Vec::from_iter((0..300).map(|n| Some(key(n % 30 + 1))));
    keys.extend((partitioner != "consistent_random").then_some(Some(Vec::new())));
    keys.extend((!partitioner.ends_with("_random")).then_some(None));
    keys
}

#[test]
#[ignore = "long"]
fn each_places_keys_like_librdkafka() {
    let configured = HASHING.map(Some).into_iter();
    for_each_case(configured.chain([None]), |configured| {
        let partitioner = configured.unwrap_or("murmur2_random");
        let keys = hashed_keys(partitioner);
        let topics = ["keyway", "librdkafka"].map(|name| CLUSTER.unique(name));
        for topic in &topics {
            CLUSTER.create_topic_with_replicas(topic, 7, 1, &[]);
        }

        let mut client = CLUSTER.client();
        let producer = client.set("partitioner", partitioner).create();
        let producer: BaseProducer = producer.expect("a producer");
        for key in &keys {
            let mut record = BaseRecord::<[u8], str>::to(&topics[1]).payload("value");
            record.key = key.as_deref();
            send_blocking(&producer, record);
        }
        producer.flush(WAIT_TIMEOUT).expect("all are acknowledged");

        let world = World::on(*CLUSTER, 1, &[]);
        let record = |key: &Option<Vec<u8>>| cluster::Record::from((Some(0), key.clone(), "value"));
        world.produce(keys.iter().map(record));
        let (out, mut member) = (topics[0].clone(), world.member("only"));
        if configured.is_some() {
            member = member.property("partitioner", partitioner);
        }
        let member = member.with(|builder| builder.handler(move |it: &Record| output(&out, it)));
        let member = member.start();
        member.until_completed(keys.len());
        member.end();

        let [found, expected] = topics.map(|topic| {
            let records = CLUSTER.read(&topic);
            assert_eq!(records.len(), keys.len());
            BTreeMap::from_iter(records.into_iter().map(|it| (it.key, it.partition)))
        });
        assert_eq!(found, expected);
    });
}
