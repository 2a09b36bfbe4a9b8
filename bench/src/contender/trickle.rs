//! A steady trickle of records that carry their send time, to measure the latency from producer to handler.

use std::thread;
use std::time::Duration;

use rdkafka::producer::{BaseProducer, BaseRecord};

use super::VALUE_BYTES;
use super::latency::{EPOCH, MARKER};

/// The time between two records: 1,000 a second.
const INTERVAL: Duration = Duration::from_millis(1);

/// Starts a thread that produces to `topic` until the process ends.
pub(super) fn start(brokers: &str, topic: &str) {
    let mut client = keyway_tests::cluster::client(brokers);
    let producer = client.set("linger.ms", "0").set("acks", "1").create();
    let producer: BaseProducer = producer.expect("failed to create the producer");
    let topic = topic.to_owned();
    thread::spawn(move || {
        for number in 0..=u32::MAX {
            thread::sleep((INTERVAL * number).saturating_sub(EPOCH.elapsed()));
            let mut value = [MARKER; VALUE_BYTES];
            value[..8].copy_from_slice(&(EPOCH.elapsed().as_nanos() as u64).to_be_bytes());
            let key = number.to_be_bytes();
            let record = BaseRecord::to(&topic).key(&key).payload(&value);
            producer
                .send(record)
                .expect("the producer queue has capacity");
            producer.poll(Duration::ZERO);
        }
    });
}
