//! The brokers' API versions, read from librdkafka's log.
//!
//! librdkafka has no call for them, and silently falls back to what a broker supports. For `TxnOffsetCommit` before version 3
//! (Kafka 2.5, KIP-447) that drops the member id and the generation, so the coordinator can't fence a member that has lost its
//! partitions. With `debug=feature` librdkafka logs each broker's `ApiVersions` response before it uses the connection.

use std::sync::atomic::{AtomicBool, Ordering};

use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;

use crate::kafka::SourceConfig;

/// The log facility of an `ApiVersions` response.
const FACILITY: &str = "APIVERSION";

/// The part of the line `ApiKey TxnOffsetCommitRequest (28) Versions 0..3` before the version range.
const TXN_OFFSET_COMMIT: &str = " (28) Versions ";

/// The first version of `TxnOffsetCommit` with a member id and a generation.
const MIN_FENCING_VERSION: i16 = 3;

/// Whether the brokers that a client has connected to support transaction fencing.
#[derive(Debug, Default)]
pub(in crate::kafka) struct ApiVersions {
    saw_fencing: AtomicBool,
    saw_no_fencing: AtomicBool,
}

/// Makes a client with these properties log the API versions. Other clients don't, since at the debug level librdkafka also
/// adds OpenSSL's source locations to TLS errors.
pub(in crate::kafka) fn enable(config: &mut ClientConfig) {
    let contexts = match config.get("debug").map(str::trim) {
        None | Some("") => "feature".to_owned(),
        Some(contexts) => format!("{contexts},feature"),
    };
    config.set("debug", contexts);
    config.set_log_level(RDKafkaLogLevel::Debug);
}

impl SourceConfig {
    /// Makes the consumer learn whether the brokers fence transactions.
    pub(crate) fn track_api_versions(&mut self) {
        enable(&mut self.client);
    }
}

impl ApiVersions {
    /// Records the `TxnOffsetCommit` version range, if this log line has it.
    pub(super) fn observe(&self, facility: &str, text: &str) {
        let max_version = || {
            let (_, range) = text.split_once(TXN_OFFSET_COMMIT)?;
            range.split_once("..")?.1.trim().parse::<i16>().ok()
        };
        match (facility == FACILITY).then(max_version).flatten() {
            Some(MIN_FENCING_VERSION..) => self.saw_fencing.store(true, Ordering::Relaxed),
            Some(_) => self.saw_no_fencing.store(true, Ordering::Relaxed),
            None => {}
        }
    }

    /// Returns whether the brokers fence transactions by group generation; `None` until one has listed `TxnOffsetCommit`.
    /// One old broker is enough for `false`, since it can become the coordinator.
    pub(in crate::kafka) fn supports_fencing(&self) -> Option<bool> {
        if self.saw_no_fencing.load(Ordering::Relaxed) {
            Some(false)
        } else {
            self.saw_fencing.load(Ordering::Relaxed).then_some(true)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(key: i16, max: i16) -> String {
        format!("[thrd:b/1]: b/1:   ApiKey SomeRequest ({key}) Versions 0..{max}")
    }

    #[test]
    fn one_old_broker_rules_out_fencing() {
        let versions = ApiVersions::default();
        versions.observe(FACILITY, &line(128, 0));
        assert_eq!(versions.supports_fencing(), None);
        for (max, expected) in [(3, true), (2, false), (5, false)] {
            versions.observe(FACILITY, &line(28, max));
            assert_eq!(versions.supports_fencing(), Some(expected));
        }
    }

    #[test]
    fn other_debug_contexts_are_kept() {
        for (given, enabled) in [("", "feature"), ("cgrp", "cgrp,feature")] {
            let mut config = ClientConfig::new();
            enable(config.set("debug", given));
            assert_eq!(config.get("debug"), Some(enabled));
        }
    }
}
