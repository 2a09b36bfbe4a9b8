//! Adds remediation hints to librdkafka's error messages.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rdkafka::ClientConfig;
use rdkafka_sys::rd_kafka_resp_err_t as Rd;

use super::config::is_session_lowered;
use super::native::Failure;

/// Group errors that a property fixes, each with the hint to append.
const PROPERTY_HINTS: &[(Rd, &str)] = &[
    (
        Rd::RD_KAFKA_RESP_ERR_INCONSISTENT_GROUP_PROTOCOL,
        "the members of the group have no assignment strategy in common. Set `partition.assignment.strategy` to the \
         value of the others: `cooperative-sticky`, or `range`, which is Java's default too. If they are not \
         consumers, such as Kafka Connect workers, use another `group.id`",
    ),
    (
        Rd::RD_KAFKA_RESP_ERR_INVALID_SESSION_TIMEOUT,
        "`session.timeout.ms` has to be between the broker's group.min.session.timeout.ms and group.max.session.timeout.ms, \
         by default 6000 and 1800000",
    ),
];

/// The remedy for a live classic group that the brokers can't convert to KIP-848.
pub(super) const NO_ONLINE_UPGRADE: &str = "the brokers can't convert a live group to `group.protocol=consumer` if it uses \
    librdkafka's `cooperative-sticky`, or if their group.consumer.migration.policy forbids it: stop all members first, or keep the \
    classic protocol";

const NO_CONSUMER_PROTOCOL: &str = "`group.protocol=consumer` needs Kafka 4.0 or later, with that protocol enabled. Remove \
    the property, and for a new group set `partition.assignment.strategy=cooperative-sticky`";

/// Fatal errors of a KIP-848 heartbeat, each with the hint to append.
const HEARTBEAT_HINTS: &[(Rd, &str)] = &[
    (
        Rd::RD_KAFKA_RESP_ERR_UNSUPPORTED_VERSION,
        NO_CONSUMER_PROTOCOL,
    ),
    (
        Rd::RD_KAFKA_RESP_ERR__UNSUPPORTED_FEATURE,
        NO_CONSUMER_PROTOCOL,
    ),
];

/// Returns true if a KIP-848 heartbeat has failed with this code. All fatal errors are reported with one code, so the cause is found
/// by its description.
pub(super) fn is_fatal_heartbeat(text: &str, code: Rd) -> bool {
    text.split_once("ConsumerGroupHeartbeat fatal error: ")
        .is_some_and(|(_, cause)| cause == Failure::of_code(code as i32).text)
}

fn heartbeat_hint(text: &str) -> Option<&'static (Rd, &'static str)> {
    let mut hints = HEARTBEAT_HINTS.iter();
    hints.find(|(code, _)| is_fatal_heartbeat(text, *code))
}

/// Appends the property to set, if one fixes the error.
pub(super) fn with_property_hint(code: i32, text: String) -> String {
    let known = PROPERTY_HINTS
        .iter()
        .find(|(known, _)| *known as i32 == code);
    match known.or_else(|| heartbeat_hint(&text)) {
        Some((_, advice)) => format!("{text}: {advice}"),
        None => text,
    }
}

/// Facts about a client's configuration and connections, used to add hints to its error messages.
pub(super) struct Advice {
    /// The configured bootstrap addresses. All others were advertised by brokers, and the user may not recognize them.
    bootstrap: Vec<String>,
    /// True once an advertised address was reached. The advertised listeners are then correct, and a broker that
    /// refuses a connection is down.
    has_reached_advertised: AtomicBool,
    is_session_lowered: bool,
    /// The brokers, each as `host:port`, whose latest certificate did not name their host.
    wrong_names: Mutex<BTreeSet<String>>,
}

/// How librdkafka continues its error about any certificate that OpenSSL rejects.
const UNVERIFIED_CERTIFICATE: &str = "broker certificate could not be verified";

const DEFAULT_PORT: &str = ":9092";

impl Advice {
    pub(super) fn of(config: &ClientConfig) -> Self {
        let list = config.get("bootstrap.servers").unwrap_or_default();
        let bootstrap = list.split(',').map(|broker| {
            let has_port = broker
                .rsplit_once(':')
                .is_some_and(|(_, port)| !port.ends_with(']'));
            let port = if has_port { "" } else { DEFAULT_PORT };
            format!("{}{port}", broker.trim().to_ascii_lowercase())
        });
        Self {
            bootstrap: bootstrap.collect(),
            has_reached_advertised: AtomicBool::new(false),
            is_session_lowered: is_session_lowered(config),
            wrong_names: Mutex::default(),
        }
    }

    fn is_bootstrap(&self, address: &str) -> bool {
        self.bootstrap.contains(&address.to_ascii_lowercase())
    }

    /// Records that this broker was reached.
    pub(super) fn record_reached(&self, host: &str, port: i32) {
        if !self.is_bootstrap(&format!("{host}:{port}")) {
            self.has_reached_advertised.store(true, Ordering::Relaxed);
        }
    }

    /// Appends where an unreachable address came from, if it is not in the application's configuration.
    pub(super) fn with_listener_hint(&self, code: i32, text: String) -> String {
        let is_refused =
            code == Rd::RD_KAFKA_RESP_ERR__TRANSPORT as i32 && text.contains("Connect to ");
        let may_be_wrong = code == Rd::RD_KAFKA_RESP_ERR__RESOLVE as i32
            || (is_refused && !self.has_reached_advertised.load(Ordering::Relaxed));
        match advertised_address(&text).filter(|_| may_be_wrong) {
            Some(address) if !self.is_bootstrap(address) => format!(
                "{text}. The brokers named {address} (their advertised.listeners); it is not in \
                 `bootstrap.servers`: set advertised.listeners to an address that this client can reach"
            ),
            _ => text,
        }
    }

    fn wrong_names(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.wrong_names
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the result of a check of this broker's certificate.
    pub(super) fn record_certificate(&self, broker: String, is_wrong_name: bool) {
        if is_wrong_name {
            self.wrong_names().insert(broker);
        } else {
            self.wrong_names().remove(&broker);
        }
    }

    /// Replaces librdkafka's advice about the CA, if the certificate was rejected for its name.
    pub(super) fn with_name_hint(&self, text: String) -> String {
        let Some((error, _)) = text.split_once(UNVERIFIED_CERTIFICATE) else {
            return text;
        };
        let brokers = self.wrong_names();
        let broker = error
            .split(['/', ' '])
            .map(|word| word.trim_end_matches(':'))
            .find(|word| brokers.contains(*word));
        match broker.and_then(|broker| broker.rsplit_once(':')) {
            Some((host, _)) => format!(
                "{error}the broker's certificate is not issued for {host}. Connect by a name in its subjectAltName, or reissue \
                 it with this one there: a name in its CN alone does not count. \
                 `ssl.endpoint.identification.algorithm=none` turns the check off, so that any certificate of the CA can pose as \
                 the broker"
            ),
            None => text,
        }
    }

    /// Appends the property that made the session timeout too short for the broker, if that is the error.
    pub(super) fn with_session_hint(&self, code: i32, text: String) -> String {
        if code != Rd::RD_KAFKA_RESP_ERR_INVALID_SESSION_TIMEOUT as i32 || !self.is_session_lowered
        {
            return text;
        }
        format!(
            "{text}. The session timeout was lowered to match `max.poll.interval.ms`: raise \
             `max.poll.interval.ms`"
        )
    }
}

/// Appends the property that reads a batch with a wrong checksum, if that is the error.
pub(super) fn with_checksum_hint(code: i32, text: String) -> String {
    if code != Rd::RD_KAFKA_RESP_ERR__BAD_MSG as i32 || !text.contains("failed CRC32") {
        return text;
    }
    if text.contains("(original 0x0 ") {
        return format!(
            "{text}. A mock broker, such as librdkafka's, writes transaction markers without a checksum: set \
             `check.crcs=false` for it"
        );
    }
    format!("{text}. With `check.crcs=false` its records are read as they are")
}

/// Returns the advertised broker address in an error message. librdkafka's message begins with `host:port/7: ` for
/// broker 7, and with `GroupCoordinator: host:port: ` for a coordinator.
fn advertised_address(text: &str) -> Option<&str> {
    let (name, rest) = text.split_once(": ")?;
    if name.ends_with("Coordinator") {
        let (address, _) = rest.split_once(": ")?;
        return Some(address);
    }
    let (address, id) = name.rsplit_once('/')?;
    id.parse::<i32>().ok()?;
    Some(
        address
            .rsplit_once("://")
            .map_or(address, |(_, address)| address),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_hint_follows_the_latest_certificate() {
        let advice = Advice::of(&ClientConfig::new());
        let error = |broker| {
            format!("{broker}: SSL handshake failed: {UNVERIFIED_CERTIFICATE}, verify the CA")
        };
        let has_hint = |broker| {
            advice
                .with_name_hint(error(broker))
                .contains("not issued for kafka.")
        };
        advice.record_certificate("kafka:9093".to_owned(), true);
        assert!(has_hint("ssl://kafka:9093/1") && has_hint("GroupCoordinator: kafka:9093"));
        assert!(!has_hint("ssl://old-kafka:9093/2") && !has_hint("ssl://kafka:9094/3"));
        advice.record_certificate("kafka:9093".to_owned(), false);
        assert!(!has_hint("ssl://kafka:9093/1"));
    }

    #[test]
    fn hint_names_advertised_address() {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", "localhost:9092,Near");
        let advice = Advice::of(&config);
        let (transport, resolve) = (
            Rd::RD_KAFKA_RESP_ERR__TRANSPORT as i32,
            Rd::RD_KAFKA_RESP_ERR__RESOLVE as i32,
        );
        let hinted = |code, text: &str| advice.with_listener_hint(code, text.to_owned());
        let refused =
            "Connect to ipv4#10.0.0.1:9092 failed: Connection refused (after 0ms in state CONNECT)";
        let unknown = "Failed to resolve 'kafka:9092': Name or service not known (after 1ms in state CONNECT)";
        for (code, text) in [
            (resolve, format!("kafka:9092/1: {unknown}")),
            (transport, format!("sasl_ssl://kafka:9092/1: {refused}")),
            (
                transport,
                format!("GroupCoordinator: kafka:9092: {refused}"),
            ),
        ] {
            let hinted = hinted(code, &text);
            assert!(hinted.starts_with(&text), "{hinted}");
            assert!(
                hinted.contains("named kafka:9092 (their advertised.listeners)"),
                "{hinted}"
            );
        }
        for (code, text) in [
            (resolve, format!("kafka:9092/bootstrap: {unknown}")),
            (transport, format!("localhost:9092/1: {refused}")),
            (transport, format!("near:9092/2: {refused}")),
            (
                transport,
                "kafka:9092/1: Disconnected (after 5ms in state UP)".to_owned(),
            ),
            (
                Rd::RD_KAFKA_RESP_ERR__ALL_BROKERS_DOWN as i32,
                "1/1 brokers are down".to_owned(),
            ),
        ] {
            assert_eq!(hinted(code, &text), text);
        }
        // Reaching `localhost`, a bootstrap address, proves nothing about the advertised listeners. Reaching `kafka-2`
        // shows that they are correct, so the broker at `kafka` is just restarting.
        let unreachable = format!("kafka:9092/1: {refused}");
        advice.record_reached("LOCALHOST", 9092);
        assert_ne!(hinted(transport, &unreachable), unreachable);
        advice.record_reached("kafka-2", 9092);
        assert_eq!(hinted(transport, &unreachable), unreachable);
        let unknown = format!("kafka:9092/1: {unknown}");
        assert_ne!(hinted(resolve, &unknown), unknown);
    }
}
