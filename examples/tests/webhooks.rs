//! Tests the webhook dispatcher with a server in this process.

use std::time::Duration;

use keyway::{Engine, Exhausted, Retry};
use keyway_examples::{Cluster, Delivery, Receiver, Reply};

use self::example::{Customers, DeliveryCounts, dispatcher, run};
use crate::count;

#[path = "../webhooks.rs"]
#[allow(dead_code, reason = "the example's `main` is not called here")]
mod example;

const TIMEOUT: Duration = Duration::from_secs(60);

/// A retry policy with three attempts in total.
const THREE_ATTEMPTS: Retry =
    Retry::exponential(Duration::from_millis(100)).attempts(3, Exhausted::DeadLetter);

/// A dispatcher with a topic, and the server of all its customers.
struct Fixture {
    cluster: Cluster,
    dead: String,
    receiver: Receiver,
    engine: Engine,
}

impl Fixture {
    /// Starts a dispatcher and waits until all events are complete. Each customer's events are numbered from 0.
    async fn with(
        customers: &[(&str, usize)],
        respond: impl Fn(&Delivery) -> Reply + Send + Sync + 'static,
    ) -> Self {
        let mut cluster = Cluster::in_process("events", 2).unwrap();
        let dead = cluster.extra_topic("dead").await.unwrap();
        let receiver = Receiver::start(respond).unwrap();
        let url = |&(customer, _): &(&str, usize)| {
            let url = receiver.url(&format!("/{customer}"));
            (customer.to_owned(), url.parse().unwrap())
        };
        let urls: Customers = customers.iter().map(url).collect();
        for (customer, events) in customers {
            let events = (0..*events).map(|event| (customer, event.to_string()));
            cluster.produce_all(events).unwrap();
        }
        let mut client = cluster.client();
        client.set("group.id", cluster.group());
        let engine = dispatcher(client, (cluster.topic(), &dead), urls)
            .retry(THREE_ATTEMPTS)
            .build()
            .unwrap()
            .start()
            .unwrap();
        let world = Self {
            cluster,
            dead,
            receiver,
            engine,
        };
        world
            .until_complete(customers.iter().map(|(_, events)| *events as u64).sum())
            .await;
        world
    }

    async fn until_complete(&self, events: u64) {
        let mut timeout = count::Timeout::start(TIMEOUT);
        while !timeout.poll(|| count::at_least(self.engine.status().completed, events)) {
            assert!(!timeout.is_expired(), "{:?}", self.engine.status());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    fn posted_to(&self, customer: &str) -> Vec<Delivery> {
        let mut deliveries = self.receiver.deliveries();
        deliveries.retain(|delivery| delivery.path == format!("/{customer}"));
        deliveries
    }

    /// Returns key, value, number of attempts and error of each dead letter.
    fn dead_letters(&self) -> Vec<[String; 4]> {
        let text = |bytes: Option<&[u8]>| String::from_utf8(bytes.unwrap().to_vec()).unwrap();
        let mut letters = Vec::new();
        self.cluster
            .read(&self.dead, |letter| {
                let header = |name| text(letter.header(name).unwrap().unwrap().value());
                letters.push([
                    text(letter.key()),
                    text(letter.value()),
                    header("keyway.dlq.attempts"),
                    header("keyway.dlq.error"),
                ]);
            })
            .unwrap();
        letters.sort();
        letters
    }
}

/// Returns the event and the status of each delivery.
fn statuses(deliveries: &[Delivery]) -> Vec<(&str, u16)> {
    let statuses = deliveries.iter();
    statuses
        .map(|delivery| (delivery.body.as_str(), delivery.status))
        .collect()
}

/// If the policy's own delay were used instead of the customer's `Retry-After`, the second attempt would come after 0.1
/// s.
#[tokio::test(flavor = "multi_thread")]
async fn retry_after_delays_only_that_customer() {
    let world = Fixture::with(&[("busy", 3), ("calm", 3)], |delivery| {
        match (delivery.path.as_str(), delivery.body.as_str()) {
            ("/busy", "1") if delivery.earlier == 0 => Reply::retry_after(2),
            _ => Reply::status(200),
        }
    })
    .await;
    let busy = world.posted_to("busy");
    let expected = [("0", 200), ("1", 503), ("1", 200), ("2", 200)];
    assert_eq!(statuses(&busy), expected);
    let waited = busy[2].at - busy[1].at;
    assert!(waited >= Duration::from_secs(2), "{waited:?}");
    assert_eq!(busy[1].idempotency_key, busy[2].idempotency_key);
    assert_ne!(busy[2].idempotency_key, busy[3].idempotency_key);
    // Other customers are not delayed.
    let calm = world.posted_to("calm");
    assert_eq!(statuses(&calm), [("0", 200), ("1", 200), ("2", 200)]);
    assert!(calm[2].at < busy[2].at);
    assert_eq!(world.dead_letters(), <[[String; 4]; 0]>::default());
}

/// If 4xx were retried like 5xx, event 1 would be posted three times.
#[tokio::test(flavor = "multi_thread")]
async fn rejected_or_exhausted_event_is_dead_lettered() {
    let world = Fixture::with(&[("strict", 3), ("down", 2)], |delivery| {
        match (delivery.path.as_str(), delivery.body.as_str()) {
            ("/strict", "1") => Reply::status(400),
            ("/down", "0") => Reply::status(500),
            _ => Reply::status(200),
        }
    })
    .await;
    let strict = world.posted_to("strict");
    assert_eq!(statuses(&strict), [("0", 200), ("1", 400), ("2", 200)]);
    let down = world.posted_to("down");
    let expected = [("0", 500), ("0", 500), ("0", 500), ("1", 200)];
    assert_eq!(statuses(&down), expected);
    // Backoffs of 100 ms and 200 ms, each with up to 20 % jitter.
    assert!(down[1].at - down[0].at >= Duration::from_millis(80));
    assert!(down[2].at - down[1].at >= Duration::from_millis(160));
    let letter = |customer: &str, event: &str, attempts: &str, status: &str| {
        let error = format!("the customer's server: {status}");
        [customer, event, attempts, &error].map(str::to_owned)
    };
    assert_eq!(
        world.dead_letters(),
        [
            letter("down", "0", "3", "500 Internal Server Error"),
            letter("strict", "1", "1", "400 Bad Request"),
        ]
    );
}

/// If the tenant's rate limit were ignored, all events would arrive within a tenth of a second.
#[tokio::test(flavor = "multi_thread")]
async fn each_customer_is_rate_limited() {
    let world = Fixture::with(&[("calm", 40)], |_| Reply::status(200)).await;
    let posted = world.posted_to("calm");
    assert_eq!(posted.len(), 40);
    // 40 events at 20 per second take two seconds. Assert only one second, since the first event may have arrived late.
    let took = posted[39].at - posted[0].at;
    assert!(took >= Duration::from_secs(1), "{took:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_event_is_delivered_or_dead_lettered() {
    let cluster = Cluster::in_process("events", 4).unwrap();
    let all_counts = run(cluster).await.unwrap();
    let counts = |customer, delivered, dead_letters, retries| DeliveryCounts {
        customer,
        retries,
        delivered,
        dead_letters,
    };
    // That customer's failures before its breaker opens, and its probes, depend on the timing.
    let expected = [
        counts("calm", 24, 0, 0),
        counts("busy", 24, 0, 2),
        counts("strict", 23, 1, 0),
        counts("down", 24, 0, all_counts[3].retries.max(5)),
    ];
    assert_eq!(all_counts, expected);
}
