//! Webhooks: each event is posted to the URL of its customer, in the order of its subject's events.
//!
//! A key is `customer/subject`, such as `acme/order-17`. Each customer is a tenant, with its own lanes, rate limit and circuit
//! breaker. So one customer's import or outage delays no other.
//!
//! ```sh
//! cargo run --release --example webhooks                              # with an in-process broker
//! cargo run --release --example webhooks -- --brokers localhost:9092  # on a real cluster
//! ```
//!
//! The response of the customer's server decides what happens to an event:
//!
//! | response | the event |
//! |---|---|
//! | 2xx | is delivered |
//! | 429, or 503 with `Retry-After` | is posted again later, and uses no attempt. The later events of its lane wait for it |
//! | a refused connection | is posted again, and uses no attempt. It becomes a dead letter after a day |
//! | no response, 3xx, 5xx, or a 4xx that may pass, such as 401 or 404 | is retried with exponential backoff and jitter. After the last attempt it becomes a dead letter, unless all of the customer's events fail: they then wait for a probe to succeed, and become dead letters after a day |
//! | anything else | becomes a dead letter at once, because the same request would get the same response |
//!
//! An event may be posted twice: a response can be lost, and a process can die before its commit. Each attempt has the
//! same `idempotency-key`, by which the customer recognises it. When the customer has repaired their server, `keyway
//! dead-letters replay` sends the dead letters back to the topic.
//!
//! The demonstration has a server in this process that plays four customers: one accepts everything, one is busy at
//! times, one rejects an event, and one is down until the others have their events. Exits with 1 if an event was lost or reordered.

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderMap, RETRY_AFTER};
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use keyway::{
    Builder, Circuit, ClientConfig, DeadLetters, Exhausted, Failure, KeySelector, Keyway, Rate,
    Record, Retry, Tenants, TroubleKind,
};
use keyway_examples::{Cluster, Delivery, Receiver, Reply};
use tokio::time::sleep;

// ---- the service ----

/// Max number of in-flight requests.
const CONCURRENCY: u32 = 500;

/// The timeout for a response from a customer's server.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The rate limit per customer, including retries.
const RATE_PER_CUSTOMER: Rate = Rate::per_second(20);

/// Exponential backoff from half a second to five minutes, with up to 50 % jitter so that events that failed together
/// are not retried together. Twelve attempts take a quarter of an hour.
const RETRY: Retry = Retry::exponential(Duration::from_millis(500))
    .up_to(Duration::from_secs(300))
    .jitter(0.5)
    .attempts(12, Exhausted::DeadLetter);

/// The age at which an event becomes a dead letter. It bounds the backlog of a customer that is gone.
const MAX_AGE: Duration = Duration::from_secs(86_400);

/// Max bytes read from a response body. A connection can only be reused if the body was read completely.
const MAX_BODY_BYTES: usize = 64 * 1024;

/// The URL of each customer.
pub(crate) type Customers = HashMap<String, Uri>;

/// Returns the engine that posts the records of `events`. Those that can't be delivered go to `dead`.
pub(crate) fn dispatcher(
    client: ClientConfig,
    (events, dead): (&str, &str),
    customers: Customers,
) -> Builder {
    let post = WebhookSender {
        // For `https`, use the connector of hyper-rustls.
        client: Client::builder(TokioExecutor::new()).build_http(),
        customers,
    };
    Keyway::builder(client)
        .topics([events])
        .concurrency(CONCURRENCY)
        .timeout(RESPONSE_TIMEOUT)
        .tenants(Tenants::by(KeySelector::KeyPrefix("/".into())).rate(RATE_PER_CUSTOMER))
        .expire_after(MAX_AGE, Exhausted::DeadLetter)
        .retry(RETRY)
        // If all customers seem to be down, the cause is our own network. This breaker also protects those with few events.
        .circuit(Circuit::default())
        .dead_letters(DeadLetters::headers(dead))
        .async_handler_with(Arc::new(post), WebhookSender::deliver)
}

struct WebhookSender {
    client: Client<HttpConnector, Full<Bytes>>,
    customers: Customers,
}

impl WebhookSender {
    async fn deliver(self: Arc<Self>, record: Record) -> Result<(), Failure> {
        let customer = customer_of(record.key());
        let Some(url) = self.customers.get(&customer) else {
            return Err(Failure::dead_letter(format!("no customer {customer:?}")));
        };
        let event = Bytes::copy_from_slice(record.value().unwrap_or_default());
        let request = Request::post(url)
            .header(CONTENT_TYPE, "application/json")
            // The id is the same for each attempt, on each member.
            .header("idempotency-key", record.origin().id.to_string())
            .body(Full::new(event))
            .map_err(Failure::give_up)?;
        let response = self.client.request(request).await;
        check(response.map_err(|error| Failure::connection(error.is_connect(), error))?).await
    }
}

fn customer_of(key: Option<&[u8]>) -> String {
    let key = String::from_utf8_lossy(key.unwrap_or_default());
    key.split('/').next().unwrap_or_default().to_owned()
}

async fn check(response: Response<Incoming>) -> Result<(), Failure> {
    let (head, body) = response.into_parts();
    // The status determines the outcome. The body is only read so that the connection can be reused.
    let _ = Limited::new(body, MAX_BODY_BYTES).collect().await;
    if head.status.is_success() {
        return Ok(());
    }
    let error = format!("the customer's server: {}", head.status);
    Err(Failure::http_status(
        head.status.as_u16(),
        retry_after(&head.headers),
        error,
    ))
}

/// Returns the delay of `Retry-After`. Dates are not supported.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds))
}

// ---- the demonstration ----

/// Each customer's events, and the subjects that they are about.
const EVENTS: usize = 24;
const SUBJECTS: usize = 12;
const PARTITIONS: i32 = 4;
const CUSTOMERS: [&str; 4] = ["calm", "busy", "strict", "down"];

/// A faster retry policy for the demonstration: four attempts within two seconds.
const DEMO_RETRY: Retry = Retry::exponential(Duration::from_millis(250))
    .jitter(0.5)
    .attempts(4, Exhausted::DeadLetter);

/// The timeout after which the example fails.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Simulates the responses of the customers' servers.
fn respond(delivery: &Delivery, is_repaired: bool) -> Reply {
    let event: usize = delivery.body.parse().unwrap_or_default();
    match delivery.path.as_str() {
        "/busy" if event.is_multiple_of(12) && delivery.earlier == 0 => Reply::retry_after(1),
        "/strict" if event == 3 => Reply::status(400),
        "/down" if !is_repaired => Reply::status(500),
        _ => Reply::status(204),
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::from_arguments("events", PARTITIONS).await?;
    println!("{EVENTS} events for each of 4 customers, on {cluster}.\n");
    for counts in run(cluster).await? {
        println!("{counts}");
    }
    println!("\nEvery event was delivered or dead-lettered, and none was reordered.");
    Ok(())
}

/// Dispatches events, and returns what each customer received.
pub(crate) async fn run(mut cluster: Cluster) -> Result<Vec<DeliveryCounts>, Box<dyn Error>> {
    let dead = cluster.extra_topic("dead").await?;
    cluster.produce_all((0..EVENTS).flat_map(|event| {
        let of_each = CUSTOMERS.into_iter();
        of_each.map(move |customer| {
            (
                format!("{customer}/{}", event % SUBJECTS),
                event.to_string(),
            )
        })
    }))?;

    let is_repaired = Arc::new(AtomicBool::new(false));
    let receiver = Receiver::start({
        let is_repaired = Arc::clone(&is_repaired);
        move |delivery| respond(delivery, is_repaired.load(Ordering::Relaxed))
    })?;
    let mut customers = Customers::new();
    for customer in CUSTOMERS {
        let url = receiver.url(&format!("/{customer}"));
        customers.insert(customer.to_owned(), url.parse()?);
    }
    let mut client = cluster.client();
    client.set("group.id", cluster.group());
    let engine = dispatcher(client, (cluster.topic(), &dead), customers)
        .retry(DEMO_RETRY)
        .build()?
        .start()?;
    let start_time = Instant::now();
    while engine.status().completed < (EVENTS * CUSTOMERS.len()) as u64 {
        if start_time.elapsed() > TIMEOUT {
            return Err(format!("the events were not all delivered within {TIMEOUT:?}").into());
        }
        let status = engine.status();
        let mut troubles = status.troubles.iter();
        let has_outage = troubles.any(|trouble| trouble.kind == TroubleKind::TenantOutage);
        if has_outage && status.completed >= (EVENTS * (CUSTOMERS.len() - 1)) as u64 {
            is_repaired.store(true, Ordering::Relaxed);
        }
        sleep(Duration::from_millis(10)).await;
    }
    engine.drain(Duration::from_secs(10));
    engine.finished().await?;

    let mut letters: BTreeMap<String, usize> = BTreeMap::new();
    cluster.read(&dead, |letter| {
        *letters.entry(customer_of(letter.key())).or_default() += 1;
    })?;
    cluster.clean_up().await?;
    let deliveries = receiver.deliveries();
    let counts = |customer| DeliveryCounts::of(customer, &deliveries, &letters);
    Ok(CUSTOMERS
        .into_iter()
        .map(counts)
        .collect::<Result<_, _>>()?)
}

/// The delivery counts of one customer.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DeliveryCounts {
    pub(crate) customer: &'static str,
    /// The number of retries.
    pub(crate) retries: usize,
    pub(crate) delivered: usize,
    pub(crate) dead_letters: usize,
}

impl DeliveryCounts {
    fn of(
        customer: &'static str,
        deliveries: &[Delivery],
        letters: &BTreeMap<String, usize>,
    ) -> Result<Self, String> {
        let path = format!("/{customer}");
        let posted = deliveries.iter().filter(|delivery| delivery.path == path);
        let (first, retries): (Vec<_>, Vec<_>) =
            posted.clone().partition(|delivery| delivery.earlier == 0);
        let delivered = posted.filter(|delivery| delivery.status < 300).count();
        let dead_letters = letters.get(customer).copied().unwrap_or(0);
        if delivered + dead_letters != EVENTS {
            return Err(format!("{customer}: an event was lost"));
        }
        let events = first
            .iter()
            .filter_map(|delivery| delivery.body.parse().ok());
        let of_subject = |subject| {
            events
                .clone()
                .filter(move |event: &usize| event % SUBJECTS == subject)
        };
        if !(0..SUBJECTS).all(|subject| of_subject(subject).is_sorted()) {
            return Err(format!("{customer}: events were reordered"));
        }
        Ok(Self {
            customer,
            retries: retries.len(),
            delivered,
            dead_letters,
        })
    }
}

impl fmt::Display for DeliveryCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:6}  {:2} delivered, {:2} dead letters, {:2} further attempts",
            self.customer, self.delivered, self.dead_letters, self.retries
        )
    }
}
