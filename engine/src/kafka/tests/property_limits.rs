//! Real clients at the min and max of every numeric librdkafka property. They have no brokers, so none connects to
//! anything.

use rdkafka::error::KafkaError;

use super::*;
use crate::kafka::Producer;
use crate::kafka::native::property_names;

/// Properties that are left out because they would change the test's own process.
const EXCLUDED_PROPERTIES: &[&str] = &[
    "enabled_events",
    "internal.termination.signal",
    "log_level",
    "test.mock.broker.rtt",
    "test.mock.num.brokers",
];

/// Expected rejections, each with the prefix of its message.
const REJECTED: &[(&str, &str, &str)] = &[
    // 1,000 bytes is too small for any broker response.
    (
        "receive.message.max.bytes",
        "1000",
        "`receive.message.max.bytes` is too small",
    ),
    // librdkafka accepts `fetch.min.bytes=0` only for members of a share group.
    (
        "fetch.min.bytes",
        "0",
        "`fetch.min.bytes` takes numbers from 1",
    ),
    (
        "fetch.min.bytes",
        "2147483647",
        "`fetch.min.bytes` takes numbers from 1",
    ),
];

/// Properties that idempotent producers reject.
const REJECTED_BY_PRODUCERS: &[(&str, &str)] = &[
    ("max.in.flight.requests.per.connection", "1000000"),
    ("message.send.max.retries", "0"),
    ("queue.buffering.backpressure.threshold", "1000000"),
];

/// Returns a property's min and max; `None` if it is not numeric.
fn min_and_max(property: &str) -> Option<[String; 2]> {
    let config = ClientConfig::from_iter([(property.to_owned(), "-2147483648".to_owned())]);
    let KafkaError::ClientConfig(_, text, ..) = config.create_native_config().err()? else {
        return None;
    };
    let (min, max) = text
        .rsplit_once("allowed range ")?
        .1
        .trim()
        .split_once("..")?;
    Some([min, max].map(|end| end.parse::<f64>().expect("a number").to_string()))
}

fn member(properties: &[(&str, &str)]) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("group.id", "g");
    for (property, value) in properties {
        config.set(*property, *value);
    }
    let prefetch = Prefetch::default();
    prepare(&config, prefetch).expect("accepted so far").client
}

/// Returns the errors from creating a consumer, a producer and a transactional producer with these properties.
fn open_errors(properties: &[(&str, &str)]) -> [Option<String>; 3] {
    let member = member(properties);
    let consumer = Source::open(&SourceConfig::new(member.clone()));
    let plain = Producer::open(&member, false);
    let transactional = Producer::transactional(&member, "t", false);
    [
        consumer.err().map(|error| error.to_string()),
        plain
            .map(Producer::close)
            .err()
            .map(|error| error.to_string()),
        transactional
            .map(Producer::close)
            .err()
            .map(|error| error.to_string()),
    ]
}

#[test]
fn clients_start_at_min_and_max_values() {
    let mut tried = 0;
    for property in property_names() {
        let Some(min_and_max) =
            min_and_max(&property).filter(|_| !EXCLUDED_PROPERTIES.contains(&property.as_str()))
        else {
            continue;
        };
        for end in &min_and_max {
            tried += 1;
            let [consumer, producers @ ..] = open_errors(&[(&property, end)]);
            let expected = REJECTED
                .iter()
                .find(|(name, value, _)| (*name, *value) == (property.as_str(), end.as_str()));
            match (expected, &consumer) {
                (None, None) => {}
                (Some((.., message)), Some(text)) if text.starts_with(message) => {}
                _ => panic!("{property}={end}: {consumer:?}"),
            }
            let by_producers = REJECTED_BY_PRODUCERS.contains(&(property.as_str(), end.as_str()));
            // The builder rejects shorter and longer transaction timeouts.
            if property != "transaction.timeout.ms" {
                for error in producers {
                    assert_eq!(error.is_some(), by_producers, "{property}={end}: {error:?}");
                }
            }
        }
    }
    assert!(tried > 60, "{tried}");
}

/// Properties that librdkafka checks against each other.
const RELATED_PROPERTIES: &[[&str; 2]] = &[
    ["session.timeout.ms", "max.poll.interval.ms"],
    ["reconnect.backoff.ms", "reconnect.backoff.max.ms"],
    ["message.max.bytes", "fetch.max.bytes"],
    ["message.max.bytes", "receive.message.max.bytes"],
    ["fetch.max.bytes", "receive.message.max.bytes"],
    ["fetch.max.bytes", "queued.max.messages.kbytes"],
    ["linger.ms", "message.timeout.ms"],
];

/// Any min and max values of two related properties either yield a client, or an error that names one of the
/// properties.
#[test]
fn conflicting_numbers_are_named() {
    let known = |property: &str| match property {
        "linger.ms" => "queue.buffering.max.ms".to_owned(),
        _ => property.to_owned(),
    };
    for pair in RELATED_PROPERTIES {
        let [low, high] = pair.map(|property| min_and_max(&known(property)).expect("a number"));
        for (first, second) in low
            .iter()
            .flat_map(|one| high.iter().map(move |two| (one, two)))
        {
            let open_errors = open_errors(&[(pair[0], first), (pair[1], second)]);
            for error in open_errors.into_iter().flatten() {
                let is_named = pair
                    .iter()
                    .any(|property| error.starts_with(&format!("`{property}` ")));
                assert!(is_named, "{pair:?} = {first}, {second}: {error}");
                let is_above = first.parse::<f64>().ok() >= second.parse::<f64>().ok();
                let is_tiny = error.contains("1512 at least");
                assert!(is_above || is_tiny, "{pair:?} = {first}, {second}: {error}");
            }
        }
    }
}

/// The engine adjusts its own values to those of the application.
#[test]
fn engine_sizes_fit_application_limits() {
    let budgets = [16 << 20, 256 << 20, 16 << 30, 1 << 40, usize::MAX];
    for budget in budgets.map(crate::config::budget::MemoryBudget) {
        for chosen in [
            &[][..],
            &[("message.max.bytes", "1000")],
            &[("message.max.bytes", "5000000")],
            &[("message.max.bytes", "1000000000")],
            &[("receive.message.max.bytes", "1512")],
            &[("receive.message.max.bytes", "1000512")],
            &[("receive.message.max.bytes", "3000000")],
            &[("fetch.max.bytes", "500000")],
            &[("fetch.max.bytes", "2147483135")],
            &[
                ("message.max.bytes", "200000000"),
                ("receive.message.max.bytes", "3000000"),
            ],
        ] {
            let mut config = ClientConfig::new();
            config.set("group.id", "g");
            for (property, value) in chosen {
                config.set(*property, *value);
            }
            let sizing = crate::config::fetch_size::FetchSizing {
                budget,
                is_causal: false,
                is_delayed: false,
            };
            let client = prepare(&config, sizing.default_prefetch())
                .expect("valid")
                .client;
            let source = Source::open(&SourceConfig::new(client));
            assert!(source.is_ok(), "{budget:?}, {chosen:?}: {:?}", source.err());
        }
    }
}

#[test]
fn java_assignor_names_are_accepted() {
    let java = "org.apache.kafka.clients.consumer";
    for (given, accepted) in [
        (
            format!("{java}.CooperativeStickyAssignor"),
            "cooperative-sticky",
        ),
        (
            format!("{java}.RangeAssignor, {java}.RoundRobinAssignor"),
            "range,roundrobin",
        ),
        ("range, roundrobin".to_owned(), "range,roundrobin"),
    ] {
        let chosen = [("partition.assignment.strategy", given.as_str())];
        let config = crate::kafka::config::consumer_config(&member(&chosen));
        assert_eq!(config.get("partition.assignment.strategy"), Some(accepted));
        let [consumer, ..] = open_errors(&chosen);
        assert_eq!(consumer, None);
    }
}

/// `keyway group` and causal delivery use an admin client, for which session properties must not matter.
#[test]
fn admin_client_accepts_member_config() {
    let broker = broker(1);
    for chosen in [
        &[
            ("group.protocol", "consumer"),
            ("max.poll.interval.ms", "30000"),
        ][..],
        &[
            ("group.protocol", "consumer"),
            ("group.remote.assignor", "uniform"),
        ],
        &[("max.poll.interval.ms", "1")],
        &[("session.timeout.ms", "3600000")],
        &[("partition.assignment.strategy", "cooperative-sticky")],
    ] {
        let mut config = ClientConfig::new();
        config
            .set("bootstrap.servers", broker.bootstrap())
            .set("group.id", "g");
        for (property, value) in chosen {
            config.set(*property, *value);
        }
        let opened = crate::kafka::AdminClient::open(&config, true).expect("valid properties");
        assert!(opened.is_ok(), "{chosen:?}: {:?}", opened.err());
    }
}

/// librdkafka would log a warning at every start for a property of the other kind of client.
#[test]
fn each_client_gets_only_its_properties() {
    let member = member(&[
        ("linger.ms", "5"),
        ("acks", "all"),
        ("compression.type", "lz4"),
        ("message.timeout.ms", "5000"),
        ("session.timeout.ms", "6000"),
        ("max.poll.records", "500"),
    ]);
    let consumer = crate::kafka::config::consumer_config(&member);
    let producer = crate::kafka::config::producer_config(&member);
    for (config, others) in [
        (
            &consumer,
            &[
                "linger.ms",
                "acks",
                "compression.type",
                "message.timeout.ms",
            ][..],
        ),
        (&producer, &["session.timeout.ms", "max.poll.records"]),
    ] {
        for other in others {
            assert_eq!(config.get(other), None, "{other}");
        }
    }
    assert_eq!(consumer.get("session.timeout.ms"), Some("6000"));
    assert_eq!(producer.get("linger.ms"), Some("5"));
}

/// The engine reads numbers as librdkafka does.
#[test]
fn hex_value_adjusts_related_property() {
    let member = member(&[("max.poll.interval.ms", "0x7530")]);
    let consumer = crate::kafka::config::consumer_config(&member);
    assert_eq!(consumer.get("session.timeout.ms"), Some("30000"));
}

/// Simulates a container network, where the bootstrap address works and the advertised address does not.
#[test]
fn unreachable_advertised_address_gets_hint() {
    let broker = MockBroker::start(2).expect("mock brokers");
    broker.create_topic(TOPIC, 4).expect("a topic");
    broker.set_coordinator("g", 2).expect("a broker");
    broker.broker_down(2).expect("a broker");
    let all = broker.bootstrap();
    let (first, second) = all.split_once(',').expect("two addresses");
    let mut config = properties(&broker);
    config.set("bootstrap.servers", first);
    let mut member = Consumer::open(&config);
    let message = format!("named {second} (their advertised.listeners)");
    member.until("an error with the hint", |member| {
        let mut errors = member.events.iter();
        errors.any(
            |event| matches!(event, SourceEvent::Error(error) if error.to_string().contains(&message)),
        )
    });
}
