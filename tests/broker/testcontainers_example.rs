//! An integration test of a service against Kafka in a container, to copy into your own crate. It needs a Docker engine, and
//! `testcontainers` with the feature `blocking` as a dev-dependency.

use std::error::Error;
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::Duration;

use keyway::rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use keyway::{ClientConfig, Keyway, Record};
use testcontainers::core::{IntoContainerPort as _, WaitFor};
use testcontainers::runners::SyncRunner as _;
use testcontainers::{Container, GenericImage, ImageExt as _};

/// Starts a broker, which stops when the container is dropped. Returns it with its address.
fn start_kafka() -> Result<(Container<GenericImage>, String), Box<dyn Error>> {
    // The broker advertises its address, so the port is chosen before it starts.
    let address = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let container = GenericImage::new("apache/kafka", "4.4.0")
        .with_wait_for(WaitFor::message_on_stdout("Kafka Server started"))
        .with_startup_timeout(Duration::from_secs(300))
        .with_mapped_port(address.port(), 9092.tcp())
        .with_host_config_modifier(|host| {
            let ports = host
                .port_bindings
                .iter_mut()
                .flat_map(|ports| ports.values_mut());
            ports
                .flatten()
                .flatten()
                .for_each(|port| port.host_ip = Some("127.0.0.1".into()));
        })
        .with_env_var("KAFKA_NODE_ID", "1")
        .with_env_var("KAFKA_PROCESS_ROLES", "broker,controller")
        .with_env_var(
            "KAFKA_LISTENERS",
            "PLAINTEXT://:9092,INTERNAL://:9093,CONTROLLER://:9094",
        )
        .with_env_var(
            "KAFKA_ADVERTISED_LISTENERS",
            format!("PLAINTEXT://{address},INTERNAL://localhost:9093"),
        )
        .with_env_var(
            "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
            "PLAINTEXT:PLAINTEXT,INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT",
        )
        .with_env_var("KAFKA_INTER_BROKER_LISTENER_NAME", "INTERNAL")
        .with_env_var("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER")
        .with_env_var("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@localhost:9094")
        .with_env_var("KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR", "1")
        .with_env_var("KAFKA_OFFSETS_TOPIC_NUM_PARTITIONS", "1")
        .start()?;
    Ok((container, address.to_string()))
}

#[test]
#[ignore = "needs a Docker engine"]
fn orders_of_a_customer_run_in_order() -> Result<(), Box<dyn Error>> {
    let (_kafka, brokers) = start_kafka()?;
    let producer: BaseProducer = ClientConfig::new()
        .set("bootstrap.servers", &brokers)
        .set("max.in.flight", "1")
        .create()?;
    for item in ["book", "pen"] {
        let order = BaseRecord::to("orders").key("ann").payload(item);
        producer.send(order).map_err(|(error, _)| error)?;
    }
    producer.flush(Duration::from_secs(60))?;

    let (charged, items) = mpsc::channel();
    let engine = Keyway::connect(&brokers)
        .group("billing")
        .topics(["orders"])
        .handler(move |order: &Record| charged.send(order.value().unwrap_or_default().to_vec()))
        .build()?
        .start()?;
    for expected in ["book", "pen"] {
        assert_eq!(
            items.recv_timeout(Duration::from_secs(120))?,
            expected.as_bytes()
        );
    }
    engine.stop(Duration::from_secs(10));
    engine.wait()?;
    Ok(())
}
