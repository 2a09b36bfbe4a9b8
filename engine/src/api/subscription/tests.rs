use super::*;

fn subscription_of(topics: &[&str]) -> Subscription {
    Subscription::of(topics.iter().copied()).expect("a subscription")
}

#[track_caller]
fn rejection_message(topic: &str) -> String {
    let invalid = Subscription::of([topic]);
    invalid.expect_err("an invalid name").to_string()
}

const TOPICS: [&str; 14] = [
    "__consumer_offsets",
    "__mine",
    "__transaction_state",
    "com.acme.orders",
    "com.acme.payments",
    "orders",
    "orders-",
    "orders-1",
    "orders-22",
    "orders-dead",
    "payments",
    "payments-dead",
    "ORDERS",
    "x-orders",
];

/// Each pattern is listed with the entries of `TOPICS` that it matches.
#[test]
fn patterns_match_the_whole_name() {
    let table: &[(&str, &[&str])] = &[
        ("^orders$", &["orders"]),
        ("^orders|payments$", &["orders", "payments"]),
        ("^orders|payments", &["orders", "payments"]),
        ("^(orders|payments)", &["orders", "payments"]),
        (r"^orders-\d", &["orders-1"]),
        (r"^orders-\d+", &["orders-1", "orders-22"]),
        ("^orders-[[:digit:]]{1,3}$", &["orders-1", "orders-22"]),
        ("^(?:orders)", &["orders"]),
        ("^(?i)orders", &["orders", "ORDERS"]),
        ("^.*-dead", &["orders-dead", "payments-dead"]),
        ("^__.*", &["__mine"]),
        ("^.*_state", &[]),
        // Patterns without regex operators match as prefixes.
        (
            "^orders-",
            &["orders-", "orders-1", "orders-22", "orders-dead"],
        ),
        ("^com.acme.", &["com.acme.orders", "com.acme.payments"]),
        (r"^com\.acme\.", &["com.acme.orders", "com.acme.payments"]),
        ("^orders-$", &["orders-"]),
        ("^__", &["__mine"]),
    ];
    for (pattern, expected) in table {
        let subscription = subscription_of(&[pattern]);
        let read = TOPICS.iter().filter(|topic| subscription.reads(topic));
        let read: Vec<_> = read.copied().collect();
        assert_eq!(&read, expected, "{pattern}");
    }
    for all in ["^", "^.*", "^.+$"] {
        let read = TOPICS
            .iter()
            .filter(|topic| subscription_of(&[all]).reads(topic));
        assert_eq!(
            read.count(),
            TOPICS.len() - 2,
            "{all}: all but the internal topics"
        );
    }
}

#[test]
fn internal_topics_are_read_only_by_name() {
    let subscription = subscription_of(&["__consumer_offsets", "^.*"]);
    assert!(subscription.reads("__consumer_offsets"));
    assert!(!subscription.reads("__transaction_state"));
}

#[test]
fn many_names_are_deduplicated() {
    const DISTINCT: usize = 200_000;
    let names = Vec::from_iter((0..2 * DISTINCT).map(|index| format!("t{}", index % DISTINCT)));
    let all = Subscription::of(names.iter().map(String::as_str)).expect("valid names");
    assert_eq!(all.names().len(), DISTINCT);
    assert!(names.iter().all(|name| all.is_named(name)));
}

#[test]
fn unmatched_pattern_gives_a_hint() {
    let topics = TOPICS.map(str::to_owned);
    let advice = |pattern: &str| match &subscription_of(&[pattern]).matches(&topics)[..] {
        [Match::Nothing(advice)] => advice.clone(),
        other => panic!("{pattern}: {other:?}"),
    };
    for (pattern, wider) in [
        ("^payment$", "`^payment.*`"),
        ("^orders-[0-9]-?d", ""),
        ("^com[.]acme", "`^com[.]acme.*`"),
        ("^com[.]acme.or*", "`^com[.]acme.or.*`"),
        ("^payment|x-", "`^(payment|x-).*`"),
        ("^(payment|x-)", "`^(payment|x-).*`"),
        ("^(payment|x)-?", "`^(payment|x)-?.*`"),
    ] {
        let advice = advice(pattern);
        match wider {
            "" => assert!(advice.contains("no broker"), "{pattern}: {advice}"),
            _ => assert!(advice.contains(wider), "{pattern}: {advice}"),
        }
    }
    assert!(advice("^__consumer.*").contains("Kafka's own"));
    let [Match::Topics(found)] = &subscription_of(&[r"^orders-\d+"]).matches(&topics)[..] else {
        panic!("the pattern matches no topic");
    };
    assert_eq!(found.len(), 2);
}

/// Under the classic protocol, librdkafka would match the pattern against part of a name, and so consume `orders-10`
/// too.
#[test]
fn partial_matches_give_a_hint() {
    let topics = ["orders-1", "orders-10", "payments"].map(str::to_owned);
    let advice = |pattern: &str| subscription_of(&[pattern]).partial_match_hint(0, &topics);
    let left_out = advice("^orders-[0-9]").expect("orders-10 is left out");
    assert!(
        left_out.contains("`orders-10`") && left_out.contains("`^orders-[0-9].*`"),
        "{left_out}"
    );
    for pattern in ["^orders-[0-9]$", "^orders-[0-9]+", "^orders-", "^orders-.*"] {
        assert_eq!(advice(pattern), None, "{pattern}");
    }
}

#[test]
fn invalid_names_are_rejected_with_a_hint() {
    for (topic, advice) in [
        ("", "is a variable not set"),
        (" ", "is a variable not set"),
        ("a,b", "each topic by itself, `a`, `b`"),
        ("a, b,", "each topic by itself, `a`, `b`"),
        ("orders ", "write `orders`"),
        ("\torders\r\n", "write `orders`"),
        ("orders.*", "write `^orders.*`"),
        ("orders-*", "write `^orders-.*`"),
        ("orders-?", "write `^orders-.`"),
        ("*", "write `^.*`"),
        ("orders-[0-9]+", "write `^orders-[0-9]+`"),
        ("orders|payments", "write `^orders|payments`"),
        ("orders-(", "begins with `^`"),
        ("http://host/orders", "the character `:`"),
        ("my orders", "the character ` `"),
        ("bestellungen-größe", "the character `ö`"),
        (".", "reject this name"),
        ("..", "reject this name"),
        ("^orders ", "write `orders`"),
        ("^orders $", "write `orders`"),
        ("^$", "can't be empty"),
        ("^orders-(", "not a regular expression"),
        ("^a)(b", "not a regular expression"),
    ] {
        let message = rejection_message(topic);
        assert!(message.contains(advice), "{topic:?}: {message}");
    }
    assert!(rejection_message(&"x".repeat(250)).contains("250 characters"));
    assert!(Subscription::of(["x".repeat(249).as_str()]).is_ok());
    assert!(matches!(Subscription::of([]), Err(BuildError::NoTopic)));
}

/// Regression test: if topics were routed only by name, all but the two named ones would get the default route.
#[test]
fn names_win_over_patterns_in_order() {
    let own = ["orders-1", "^orders-.*", "^.*-dead", "^pay"];
    let default = ["orders-22", "^payments.*"];
    let subscription = subscription_of(&[&own[..], &default].concat());
    let own = own.iter().map(|topic| (*topic).to_owned()).zip(1..);
    let routes = ByTopic::new(&subscription, own);
    for (topic, route) in [
        ("orders-1", Some(1)),
        ("orders-22", None),
        ("orders-3", Some(2)),
        ("orders-dead", Some(2)),
        ("x-dead", Some(3)),
        ("payments", Some(4)),
        ("__consumer_offsets", None),
    ] {
        assert_eq!(routes.get(topic), route, "{topic}");
    }
    assert_eq!(routes.topic_of(&3), Some("^.*-dead"));
    assert_eq!(routes.topic_of(&9), None);
}
