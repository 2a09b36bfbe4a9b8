// A program on rdkafka 0.40. `tests/outside` appends `for_keyway` from `docs/building.md`, and runs it.

use std::time::Duration;

use keyway::testing::MockBroker;
use keyway::{Keyway, Record, StartAt};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};

const TIMEOUT: Duration = Duration::from_secs(60);

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let broker = MockBroker::start(1)?;
    broker.create_topic("orders", 1)?;
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", broker.bootstrap());
    let with_password = for_keyway(config.clone().set("sasl.password", "secret"));
    assert_eq!(with_password.get("sasl.password"), Some("secret"));

    let producer: BaseProducer = config.create()?;
    let record = BaseRecord::to("orders").key("key").payload("value");
    producer.send(record).map_err(|(error, _)| error)?;
    producer.flush(TIMEOUT)?;

    let (handled, values) = std::sync::mpsc::channel();
    let engine = Keyway::builder(for_keyway(&config))
        .group("billing")
        .topics(["orders"])
        .start_at(StartAt::Earliest)
        .handler(move |record: &Record| _ = handled.send(record.value().map(<[u8]>::to_vec)))
        .build()?
        .start()?;
    assert_eq!(values.recv_timeout(TIMEOUT)?, Some(b"value".to_vec()));
    engine.stop(TIMEOUT);
    engine.wait()?;
    Ok(())
}
