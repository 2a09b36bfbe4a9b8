//! The broker properties that all nodes share, in containers and in plain processes.

use std::collections::BTreeMap;

use super::Config;

/// The listener names: for clients, between brokers, and for controllers. The client listener keeps this name even with
/// TLS: if the name mentions TLS, the official image requires certificate files with fixed names.
pub(super) const CLIENT_LISTENER: &str = "PLAINTEXT";
pub(super) const INTER_BROKER_LISTENER: &str = "BROKER";
pub(super) const CONTROLLER_LISTENER: &str = "CONTROLLER";

/// The number of partitions of `__transaction_state`.
pub const TRANSACTION_LOG_PARTITIONS: usize = 4;

/// A single node that a test kills and starts again. It can register only after its previous broker session has expired.
pub const RESTARTABLE: Config<'static> = Config {
    nodes: 1,
    properties: &[("broker.session.timeout.ms", "3000")],
    client: &[],
};

/// Returns the properties that are the same on all nodes. Addresses are set elsewhere.
///
/// Tests start many groups, so there are few internal partitions and no rebalance delay. Some wait for sessions to
/// expire, so the minimum timeouts are short. With three nodes, all internal topics have three replicas, and a dead
/// broker is detected within six seconds.
pub(super) fn common(config: &Config<'_>) -> BTreeMap<String, String> {
    let replicas = config.nodes.to_string();
    // The controller fences a broker whose heartbeats are late, as they are on a busy machine. All its partitions
    // and coordinators then fail over, in the middle of unrelated tests. A single node gains nothing from that.
    let broker_session_millis = if config.nodes == 1 { "600000" } else { "6000" };
    let mut properties: BTreeMap<String, String> = [
        ("process.roles", "broker,controller"),
        ("controller.listener.names", CONTROLLER_LISTENER),
        ("inter.broker.listener.name", INTER_BROKER_LISTENER),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("default.replication.factor", &replicas),
        ("offsets.topic.replication.factor", &replicas),
        ("offsets.topic.num.partitions", "4"),
        ("transaction.state.log.replication.factor", &replicas),
        ("transaction.state.log.min.isr", "1"),
        (
            "transaction.state.log.num.partitions",
            &TRANSACTION_LOG_PARTITIONS.to_string(),
        ),
        (
            "share.coordinator.state.topic.replication.factor",
            &replicas,
        ),
        ("share.coordinator.state.topic.min.isr", "1"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.min.session.timeout.ms", "1000"),
        ("group.consumer.min.session.timeout.ms", "1000"),
        ("group.consumer.session.timeout.ms", "6000"),
        // This is also librdkafka's timeout for a heartbeat, and a member that misses its new epoch is fenced.
        ("group.consumer.min.heartbeat.interval.ms", "1000"),
        ("group.consumer.heartbeat.interval.ms", "1000"),
        ("log.cleaner.backoff.ms", "500"),
        // The default takes a quarter of the heap.
        ("log.cleaner.dedupe.buffer.size", "8388608"),
        ("broker.session.timeout.ms", broker_session_millis),
        ("broker.heartbeat.interval.ms", "500"),
        // Tests write timestamps that are years old.
        ("log.retention.ms", "-1"),
        ("log.retention.check.interval.ms", "1000"),
    ]
    .into_iter()
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .collect();
    properties.extend(
        config
            .properties
            .iter()
            .map(|&(name, value)| (name.to_owned(), value.to_owned())),
    );
    properties
}

/// Returns the controllers as `1@host:port,2@host:port,...`.
pub(super) fn voters(addresses: impl IntoIterator<Item = String>) -> String {
    let voters: Vec<String> = (1..)
        .zip(addresses)
        .map(|(id, address): (usize, _)| format!("{id}@{address}"))
        .collect();
    voters.join(",")
}
