//! Each of Kafka's compression codecs, for records compressed by producers or by a real broker, and for outputs.

use std::time::Duration;

use keyway::group::{Group, OpenTransactions};
use keyway::{
    CommitMode, DeadLetters, Exhausted, Failure, Keyway, Outcome, Output, Record, Retry, StartAt,
};
use keyway_tests::cluster::{Cluster, Produced, send_blocking};
use keyway_tests::world::{CLEAN, WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

const CODECS: [&str; 4] = ["gzip", "snappy", "lz4", "zstd"];
const RECORDS: usize = 20;

/// The value of each record. It exceeds these topics' `max.message.bytes`, so only compressed batches fit.
static VALUE: [u8; 20_000] = [b'x'; 20_000];
const MAX_MESSAGE_BYTES: &str = "5000";

fn produce_compressed(cluster: &Cluster, topic: &str, codec: &str) {
    let producer: BaseProducer = cluster
        .client()
        .set("compression.type", codec)
        .set("batch.num.messages", "1")
        .create()
        .unwrap_or_else(|error| panic!("no producer for {codec}: {error}"));
    for n in 0..RECORDS {
        let key = n.to_string();
        send_blocking(
            &producer,
            BaseRecord::to(topic).key(&key).payload(&VALUE[..]),
        );
    }
    producer.flush(WAIT_TIMEOUT).expect("acknowledged");
}

/// This test needs the feature `zstd`. A build without it can't consume zstd topics, and times out here.
#[test]
fn consumes_every_codec() {
    for codec in CODECS {
        // If the topic's codec differs from the producer's, the broker recompresses with Java's libraries, whose frames
        // differ from librdkafka's.
        let other = if codec == "gzip" { "lz4" } else { "gzip" };
        for (topic_codec, producer_codec) in [("producer", codec), (codec, other)] {
            let config = [
                ("compression.type", topic_codec),
                ("max.message.bytes", MAX_MESSAGE_BYTES),
            ];
            let world = World::with_topic(1, &config);
            produce_compressed(world.cluster, &world.topic, producer_codec);
            assert_eq!(
                world.cluster.end_offsets(&world.topic),
                [RECORDS as i64],
                "{config:?} {producer_codec}"
            );
            let placed = |offset| Produced {
                partition: 0,
                offset,
            };
            world.remember(&(0..RECORDS as i64).map(placed).collect::<Vec<_>>());
            let member = world.member("m").start();
            world.until_finished(RECORDS);
            member.end();
            world.verify(&CLEAN);
        }
    }
}

/// Creates a topic that accepts [`VALUE`] only if it is compressed.
fn small_topic(cluster: &Cluster) -> String {
    let topic = cluster.unique("small");
    cluster.create_topic(&topic, 1, &[("max.message.bytes", MAX_MESSAGE_BYTES)]);
    topic
}

#[test]
fn outputs_and_dead_letters_are_compressed() {
    let cluster = Cluster::start();
    let source = small_topic(cluster);
    produce_compressed(cluster, &source, "lz4");
    let interval = Duration::from_millis(100);
    for mode in [CommitMode::Periodic, CommitMode::Transactional] {
        let (out, dead) = (small_topic(cluster), small_topic(cluster));
        let to = out.clone();
        let builder = Keyway::builder(cluster.client())
            .group(cluster.unique("g"))
            .topics([&source])
            .start_at(StartAt::Earliest)
            .commit_mode(mode(interval))
            .retry(Retry::every(interval).attempts(1, Exhausted::DeadLetter))
            .dead_letters(DeadLetters::headers(&dead))
            .handler(move |record: &Record| match record.offset() % 2 {
                0 => Outcome::Send(vec![Output::to(&*to).value(VALUE)]),
                _ => Outcome::Failed(Failure::give_up("odd")),
            });
        let engine = builder
            .build()
            .expect("a valid configuration")
            .start()
            .expect("the engine starts");
        wait::until("all outputs and dead letters", WAIT_TIMEOUT, || {
            let copies = [&out, &dead].map(|topic| cluster.read(topic).len());
            count::each_exactly(copies, &[RECORDS / 2; 2]).then_some(())
        });
        engine.stop(WAIT_TIMEOUT);
        engine.wait().expect("a graceful shutdown");
    }
}

/// `group park` and `dead-letters replay` produce with this sender.
#[test]
fn group_sender_compresses() {
    let cluster = Cluster::start();
    let (topic, mut client) = (small_topic(cluster), cluster.client());
    client.set("group.id", cluster.unique("g"));
    let group = Group::open(&client, WAIT_TIMEOUT, OpenTransactions::LookPast).expect("a client");
    let mut sender = group.sender().expect("a producer");
    sender
        .send(&Output::to(&*topic).value(VALUE))
        .expect("queued");
    sender.flush().expect("the compressed record fits");
    assert_eq!(cluster.read(&topic)[0].value.as_deref(), Some(&VALUE[..]));
}
