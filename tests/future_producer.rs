//! `tests/outside` builds this in a crate that has rdkafka only through Keyway.

use keyway::rdkafka::producer::{FutureProducer, FutureRecord};

#[tokio::main]
async fn main() {
    let mut config = keyway::ClientConfig::new();
    config.set("test.mock.num.brokers", "1");
    let producer: FutureProducer = config.create().expect("a producer");
    let record = FutureRecord::to("t").key("k").payload("v");
    let delivery = producer.send(record, None).await.expect("a delivery");
    assert_eq!(delivery.offset, 0);
}
