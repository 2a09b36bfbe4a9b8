//! Properties: those that are rejected, those that the engine sets, and which value wins.

use super::*;
use crate::kafka::{ConfigError, OffsetResetPolicy, Prepared};

fn config_with(properties: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("group.id", "g");
    for (property, value) in properties {
        config.set(*property, *value);
    }
    config
}

fn prepared(config: &ClientConfig) -> Result<Prepared, ConfigError> {
    prepare(config, Prefetch::default())
}

#[test]
fn unsafe_properties_are_rejected() {
    for (property, value) in [
        ("offset.store.method", "file"),
        ("offset.store.method", "none"),
    ] {
        match prepared(&config_with(&[(property, value)])) {
            Err(ConfigError::Refused {
                property: named,
                value: given,
                ..
            }) => {
                assert_eq!((named, given.as_str()), (property, value));
            }
            other => panic!("{property}={value}: {other:?}"),
        }
    }
    assert!(matches!(
        prepared(&ClientConfig::new()),
        Err(ConfigError::Missing {
            property: "group.id",
            ..
        })
    ));
}

/// The consumer configuration in rdkafka's own examples works, and the properties without effect are logged once.
#[test]
fn rdkafka_example_config_is_accepted() {
    let examples = [
        ("enable.partition.eof", "false"),
        ("session.timeout.ms", "6000"),
        ("enable.auto.commit", "true"),
        ("auto.commit.interval.ms", "5000"),
        ("enable.auto.offset.store", "false"),
        ("auto.offset.reset", "smallest"),
        ("statistics.interval.ms", "30000"),
        ("message.timeout.ms", "5000"),
    ];
    let prepared = prepared(&config_with(&examples)).expect("accepted");
    assert_eq!(prepared.start, Some(OffsetResetPolicy::Earliest));
    for (property, value) in [
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "false"),
        ("enable.partition.eof", "true"),
    ] {
        assert_eq!(prepared.client.get(property), Some(value));
    }
    let message = prepared.unused.join("; ");
    for expected in [
        "`enable.auto.commit`",
        "`auto.commit.interval.ms`",
        "`commit_interval`",
    ] {
        assert!(message.contains(expected), "{message}");
    }
    assert_eq!(prepared.unused.len(), 2, "{message}");
    let config = SourceConfig::new(prepared.client);
    assert!(Source::open(&config).is_ok());
}

#[test]
fn aliases_must_agree() {
    let both = |value| config_with(&[("linger.ms", "5"), ("queue.buffering.max.ms", value)]);
    assert!(prepared(&both("5")).is_ok());
    let error = prepared(&both("7")).expect_err("librdkafka would use either value");
    assert_eq!(
        error,
        ConfigError::TwoValues {
            property: "queue.buffering.max.ms",
            alias: "linger.ms"
        }
    );
}

/// A value that does not fit its property may be a secret in the wrong place.
#[test]
fn error_quotes_only_known_keywords() {
    for property in ["enable.auto.commit", "isolation.level", "auto.offset.reset"] {
        let error = prepared(&config_with(&[(property, "hunter2")])).expect_err("rejected");
        let message = format!("{error} {error:?}");
        assert!(!message.contains("hunter2"), "{message}");
        assert!(message.contains(property), "{message}");
    }
    let in_file = config_with(&[("offset.store.method", "file")]);
    let error = prepared(&in_file).expect_err("rejected").to_string();
    assert!(
        error.starts_with("`offset.store.method` = `file` can't be used"),
        "{error}"
    );
}

/// Deriving `Debug` would leak here: `ClientConfig`'s own `Debug` hides five known secrets, but no misspelt property.
#[test]
fn prepared_debug_hides_properties() {
    let config = config_with(&[("ssl.key.pem", "hunter2"), ("sasl.pasword", "hunter2")]);
    let shown = format!("{:?}", prepared(&config).expect("accepted so far"));
    assert!(!shown.contains("hunter2"), "{shown}");
}

/// Only vendored OpenSSL needs `ssl.ca.location=probe`: a librdkafka without TLS rejects the property, and the system's
/// OpenSSL finds its own certificates.
#[test]
fn vendored_openssl_probes_ca_location() {
    let location = |properties: &[(&str, &str)]| {
        let client = prepared(&config_with(properties)).expect("valid").client;
        client.get("ssl.ca.location").map(str::to_owned)
    };
    let has_env = ["SSL_CERT_FILE", "SSL_CERT_DIR"]
        .iter()
        .any(|name| std::env::var_os(name).is_some());
    let expected = cfg!(feature = "ssl-vendored") && !has_env;
    assert_eq!(location(&[]).as_deref(), expected.then_some("probe"));
    assert_eq!(
        location(&[("ssl.ca.location", "/ca")]).as_deref(),
        Some("/ca")
    );
    assert_eq!(location(&[("ssl.ca.pem", "-----BEGIN")]), None);
    assert_eq!(location(&[("ssl.ca.certificate.stores", "Root")]), None);
}

#[test]
fn engine_defaults_are_accepted() {
    let expected = [
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "0"),
        ("enable.partition.eof", "true"),
    ];
    assert!(prepared(&config_with(&expected)).is_ok());
}

#[test]
fn reset_policy_is_parsed_then_set_to_error() {
    let by_duration = |millis| Some(OffsetResetPolicy::ByDuration(Duration::from_millis(millis)));
    for (value, policy) in [
        (Some("none"), Some(OffsetResetPolicy::Error)),
        (Some("by_duration:PT1H"), by_duration(3_600_000)),
        (Some("by_duration:P1DT2M0.5S"), by_duration(86_520_500)),
        (Some("earliest"), Some(OffsetResetPolicy::Earliest)),
        (Some("Smallest"), Some(OffsetResetPolicy::Earliest)),
        (Some("end"), Some(OffsetResetPolicy::Latest)),
        (Some("error"), Some(OffsetResetPolicy::Error)),
        (None, None),
    ] {
        let config = config_with(
            &value
                .map(|value| ("auto.offset.reset", value))
                .into_iter()
                .collect::<Vec<_>>(),
        );
        let prepared = prepared(&config).expect("valid");
        assert_eq!(prepared.start, policy, "{value:?}");
        assert_eq!(prepared.client.get("auto.offset.reset"), Some("error"));
    }
}

#[test]
fn invalid_reset_duration_is_rejected() {
    for duration in [
        "", "P", "PT", "1H", "P1H", "P1M", "PT-1H", "PT1S1H", "PTinfH", "PT1Hx",
    ] {
        let config = config_with(&[("auto.offset.reset", &format!("by_duration:{duration}"))]);
        assert!(prepared(&config).is_err(), "{duration}");
    }
}

#[test]
fn topic_prefix_is_stripped() {
    for (property, value, expected) in [
        ("auto.offset.reset", "latest", Some("error")),
        ("auto.commit.enable", "true", None),
        ("enable.auto.commit", "true", Some("false")),
        ("partitioner", "fnv1a", Some("fnv1a")),
        ("message.timeout.ms", "9000", Some("9000")),
    ] {
        let prefixed = format!("topic.{property}");
        let client = prepared(&config_with(&[(&prefixed, value)]))
            .expect("valid")
            .client;
        assert_eq!(
            (client.get(&prefixed), client.get(property)),
            (None, expected)
        );
    }
    let both = config_with(&[("topic.partitioner", "fnv1a"), ("partitioner", "random")]);
    assert!(matches!(
        prepared(&both),
        Err(ConfigError::TwoValues { .. })
    ));
    let global = "topic.metadata.refresh.interval.ms";
    let client = prepared(&config_with(&[(global, "1000")]))
        .expect("valid")
        .client;
    assert_eq!(client.get(global), Some("1000"));
}

#[test]
fn uncommitted_reads_are_overridden() {
    let given = config_with(&[("isolation.level", "read_uncommitted")]);
    let prepared = prepared(&given).expect("valid");
    assert_eq!(
        prepared.client.get("isolation.level"),
        Some("read_committed")
    );
    assert!(prepared.unused[0].starts_with("`isolation.level`"));
}

#[test]
fn oversized_configuration_is_rejected() {
    let long_name = config_with(&[("group.id", &"g".repeat(32_768))]);
    let mut many = config_with(&[]);
    many.extend((0..50_000).map(|number| (format!("no.such.{number}"), String::new())));
    for (config, limit) in [(long_name, "32,767"), (many, "1000")] {
        let error = prepared(&config).expect_err("rejected").to_string();
        assert!(error.contains(limit) && error.len() < 300, "{limit}");
    }
}

#[test]
fn prefetch_defaults_yield_to_application() {
    let config = config_with(&[
        ("queued.min.messages", "5"),
        ("max.partition.fetch.bytes", "77777"),
    ]);
    let client = prepared(&config).expect("valid").client;
    assert_eq!(client.get("queued.min.messages"), Some("5"));
    assert_eq!(client.get("fetch.queue.backoff.ms"), Some("1"));
    assert_eq!(client.get("fetch.message.max.bytes"), None);
    assert!(client.get("queued.max.messages.kbytes").is_some());
    for (property, value) in [
        ("enable.auto.commit", "false"),
        ("enable.auto.offset.store", "false"),
        ("enable.partition.eof", "true"),
    ] {
        assert_eq!(client.get(property), Some(value));
    }
}

#[test]
fn own_fetch_sizes_follow_the_applications() {
    for (property, partition, fetch) in [
        ("fetch.min.bytes", 6_000_000, 6_000_000),
        ("max.partition.fetch.bytes", 3_000_000, 3_000_000),
        ("fetch.wait.max.ms", 262_144, 524_288),
    ] {
        let mut config = rdkafka::ClientConfig::new();
        config
            .set("bootstrap.servers", "localhost:9092")
            .set("group.id", "g")
            .set(property, "3000000");
        let prefetch = Prefetch {
            fetch_message_max_bytes: 262_144,
            fetch_max_bytes: 524_288,
            ..Prefetch::default()
        };
        let client = prepare(&config, prefetch).expect("valid").client;
        let sizes = (
            crate::kafka::config::partition_fetch_bytes(&client),
            crate::kafka::fetch_bytes(&client),
        );
        assert_eq!(sizes, (partition, fetch), "{property}");
    }
}

#[cfg(any(feature = "ssl", feature = "ssl-vendored"))]
#[test]
fn missing_ca_file_is_an_error() {
    let config = config_with(&[
        ("security.protocol", "ssl"),
        ("ssl.ca.location", "missing.pem"),
    ]);
    let client = prepared(&config).expect("valid so far").client;
    let producer = crate::kafka::Producer::open(&client, false).err();
    let consumer = Source::open(&SourceConfig::new(client)).err();
    for error in [producer, consumer] {
        let error = error.expect("no client").to_string();
        assert!(error.contains("ssl.ca.location"), "{error}");
    }
}

#[cfg(any(feature = "ssl", feature = "ssl-vendored"))]
#[test]
fn jks_gets_its_conversion() {
    let file = std::env::temp_dir().join(format!("keyway-jks-{}", std::process::id()));
    let path = &*file.to_string_lossy();
    let error = |property, value| {
        let config = config_with(&[
            ("security.protocol", "ssl"),
            ("ssl.keystore.password", "hunter2"),
            (property, value),
        ]);
        let client = prepared(&config).expect("valid so far").client;
        let error = crate::kafka::Producer::open(&client, false).err();
        error.expect("no client").to_string()
    };
    std::fs::write(&file, b"\xfe\xed\xfe\xed\0\0\0\x02").expect("a temporary file");
    for (property, value, command) in [
        ("ssl.keystore.location", path, "keytool -importkeystore"),
        ("ssl.keystore.type", "JKS", "keytool -importkeystore"),
        ("ssl.certificate.location", path, "openssl pkcs12"),
        ("ssl.truststore.location", path, "keytool -list -rfc"),
        ("ssl.ca.location", path, "keytool -list -rfc"),
    ] {
        let error = error(property, value);
        assert!(
            error.contains(property) && error.contains(command),
            "{error}"
        );
        assert!(!error.contains("hunter2"), "{error}");
    }
    std::fs::write(&file, "no keystore").expect("a temporary file");
    assert!(!error("ssl.keystore.location", path).contains("JKS"));
    std::fs::remove_file(&file).expect("a temporary file");
}
