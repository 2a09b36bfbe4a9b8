//! A program with its own rdkafka, rustls, metrics and exporter. `tests/outside` adds them with `cargo add`, and runs it.

use std::time::{Duration, Instant};

use keyway::testing::MockBroker;
use keyway::{Keyway, Record, StartAt};
use metrics_exporter_prometheus::PrometheusBuilder;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rustls::crypto::CryptoProvider;

const TIMEOUT: Duration = Duration::from_secs(60);

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let broker = MockBroker::start(1)?;
    broker.create_topic("orders", 1)?;
    let mut config = rdkafka::ClientConfig::new();
    config.set("bootstrap.servers", broker.bootstrap());

    keyway_registry::Registry::from_properties(
        config
            .clone()
            .set("schema.registry.url", "http://127.0.0.1:1"),
    )?;
    assert!(
        CryptoProvider::get_default().is_none(),
        "the choice is the program's"
    );
    // This panics if Keyway's crates bring a second provider.
    let tls =
        rustls::ClientConfig::builder().with_root_certificates(rustls::RootCertStore::empty());
    rustls::ClientConnection::new(tls.with_no_client_auth().into(), "localhost".try_into()?)?;

    let producer: BaseProducer = config.create()?;
    let record = BaseRecord::to("orders").key("key").payload("value");
    producer.send(record).map_err(|(error, _)| error)?;
    producer.flush(TIMEOUT)?;

    let exporter = PrometheusBuilder::new().install_recorder()?;
    let engine = Keyway::builder(config)
        .group("billing")
        .topics(["orders"])
        .start_at(StartAt::Earliest)
        .handler(|record: &Record| {
            metrics::counter!("bytes").increment(record.value().map_or(0, <[u8]>::len) as u64)
        })
        .build()?
        .start()?;
    let started = Instant::now();
    while !["keyway_records_completed_total 1", "bytes 5"]
        .iter()
        .all(|series| exporter.render().lines().any(|line| line == *series))
    {
        assert!(started.elapsed() < TIMEOUT, "{}", exporter.render());
        std::thread::sleep(Duration::from_millis(50));
    }
    engine.stop(TIMEOUT);
    engine.wait()?;
    Ok(())
}
