//! The default of `check.crcs`: on, except for the mock brokers of this process.
//!
//! librdkafka's mock broker writes transaction markers with a checksum of 0. A program gives its clients only the mock's
//! address, and the property can't change once a client is connected. So a mock is recognized by that address.

use std::sync::{Mutex, MutexGuard, PoisonError};

use rdkafka::ClientConfig;

use super::clients::set_default;

/// The value of `bootstrap.servers` for each running mock cluster.
static MOCK_CLUSTERS: Mutex<Vec<String>> = Mutex::new(Vec::new());

fn mock_clusters() -> MutexGuard<'static, Vec<String>> {
    MOCK_CLUSTERS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Marks a list of addresses as those of a mock cluster, until it is dropped.
pub(in crate::kafka) struct MockAddresses(String);

impl MockAddresses {
    pub(in crate::kafka) fn register(bootstrap: String) -> Self {
        mock_clusters().push(bootstrap.clone());
        Self(bootstrap)
    }
}

impl Drop for MockAddresses {
    fn drop(&mut self) {
        let mut clusters = mock_clusters();
        // Another mock may already have taken over the ports.
        if let Some(index) = clusters.iter().position(|it| *it == self.0) {
            clusters.swap_remove(index);
        }
    }
}

/// Sets `check.crcs`, unless the application has.
pub(super) fn set_default_check(consumer: &mut ClientConfig) {
    let brokers = consumer.get("bootstrap.servers").unwrap_or_default();
    let is_listed = |address: &str| brokers.split(',').any(|broker| broker.trim() == address);
    let is_mock = mock_clusters()
        .iter()
        .any(|cluster| cluster.split(',').any(is_listed));
    set_default(consumer, "check.crcs", &(!is_mock).to_string());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_is_on_except_for_a_running_mock() {
        let checks = |brokers: &str, given: Option<&str>| {
            let mut config = ClientConfig::new();
            config.set("bootstrap.servers", brokers);
            if let Some(given) = given {
                config.set("check.crcs", given);
            }
            set_default_check(&mut config);
            config.get("check.crcs") == Some("true")
        };
        let mock = MockAddresses::register("127.0.0.1:1,127.0.0.1:2".to_owned());
        assert!(!checks("127.0.0.1:2", None));
        assert!(checks("127.0.0.1:2", Some("true")));
        assert!(checks("127.0.0.1:21", None));
        assert!(!checks("127.0.0.1:21", Some("false")));
        drop(mock);
        assert!(checks("127.0.0.1:2", None));
    }
}
