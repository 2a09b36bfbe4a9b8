//! The broker properties that all nodes share, in containers and in plain processes.

use std::collections::BTreeMap;

use super::Config;

/// The names of the listeners: for clients, between brokers, and for controllers. The clients' listener has this name
/// even if it speaks TLS: for a listener that is named after TLS, the official image wants certificate files with names
/// of its own choice.
pub(super) const CLIENTS: &str = "PLAINTEXT";
pub(super) const BETWEEN_NODES: &str = "BROKER";
pub(super) const CONTROLLERS: &str = "CONTROLLER";

/// Returns the properties that are the same on all nodes. Addresses are set elsewhere.
///
/// Tests start many groups, so there are few internal partitions and no rebalance delay. They also wait for members to
/// expire, so the minimal timeouts are short. With three nodes, all internal topics have three replicas, and a dead
/// broker is noticed within six seconds.
pub(super) fn common(config: &Config<'_>) -> BTreeMap<String, String> {
    let replicas = config.nodes.to_string();
    // A killed node that comes back waits until its former life has expired, alone or not.
    let noticed = if config.nodes == 1 { "3000" } else { "6000" };
    let mut properties: BTreeMap<String, String> = [
        ("process.roles", "broker,controller"),
        ("controller.listener.names", CONTROLLERS),
        ("inter.broker.listener.name", BETWEEN_NODES),
        (
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,BROKER:PLAINTEXT,CONTROLLER:PLAINTEXT",
        ),
        ("default.replication.factor", &replicas),
        ("offsets.topic.replication.factor", &replicas),
        ("offsets.topic.num.partitions", "4"),
        ("transaction.state.log.replication.factor", &replicas),
        ("transaction.state.log.min.isr", "1"),
        ("transaction.state.log.num.partitions", "4"),
        (
            "share.coordinator.state.topic.replication.factor",
            &replicas,
        ),
        ("share.coordinator.state.topic.min.isr", "1"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("group.min.session.timeout.ms", "1000"),
        ("group.consumer.min.session.timeout.ms", "1000"),
        ("group.consumer.min.heartbeat.interval.ms", "100"),
        ("group.consumer.session.timeout.ms", "6000"),
        ("group.consumer.heartbeat.interval.ms", "300"),
        ("log.cleaner.backoff.ms", "500"),
        ("broker.session.timeout.ms", noticed),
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
