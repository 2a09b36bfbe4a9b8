//! A saga written by plain rdkafka producers, and a view of it while one order is stuck.
//!
//! ```sh
//! cargo run --release --example saga
//! ```
//!
//! Each request writes an order, its payment and its shipment, and then closes the order. The view shows the steps of a
//! request in that order. Each step names only its own request's earlier steps, so the stuck order blocks no other request.
//!
//! Exits with 1 if the view showed a step before the previous one.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::try_join_all;
use keyway::causality::{CausalClock, Channel, Position, TopicId};
use keyway::{Causal, ClientConfig, Engine, Keyway, Record, Retry, fetch_topic_id};
use keyway_examples::{Cluster, until};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};

// ---- the producer ----

const TIMEOUT: Duration = Duration::from_secs(10);

struct Topic {
    name: String,
    id: TopicId,
}

impl Topic {
    fn named(client: &ClientConfig, name: String) -> Result<Self, Box<dyn Error>> {
        let id = fetch_topic_id(client, &name, TIMEOUT)?.ok_or("the topic does not exist")?;
        Ok(Self { name, id })
    }
}

/// Sends a record after everything that the clock knows, and makes it a cause of the clock's later sends.
async fn send(
    producer: &FutureProducer,
    clock: &mut CausalClock,
    topic: &Topic,
    (key, value): (&str, &str),
) -> Result<(), Box<dyn Error>> {
    let mut causal: Vec<(&str, Vec<u8>)> = Vec::new();
    clock.stamp_onto(&mut causal)?;
    let mut headers = OwnedHeaders::new();
    for (key, value) in &causal {
        headers = headers.insert(Header {
            key,
            value: Some(value),
        });
    }
    let record = FutureRecord::to(&topic.name)
        .key(key)
        .payload(value)
        .headers(headers);
    let sent = producer
        .send(record, TIMEOUT)
        .await
        .map_err(|(error, _)| error)?;
    let channel = Channel::from_kafka(topic.id, sent.partition).ok_or("no partition")?;
    clock.record_sent(channel, Position::new(sent.offset).ok_or("no offset")?);
    Ok(())
}

/// Writes the steps of one request. Each value is the step's number.
async fn request(
    producer: &FutureProducer,
    [orders, payments, shipments]: &[Topic; 3],
    order: usize,
) -> Result<(), Box<dyn Error>> {
    // One clock per request, so that a step descends only from the earlier steps of its own request.
    let mut clock = CausalClock::new().with_lineage();
    for (step, topic) in [orders, payments, shipments, orders]
        .into_iter()
        .enumerate()
    {
        send(
            producer,
            &mut clock,
            topic,
            (&order.to_string(), &step.to_string()),
        )
        .await?;
    }
    Ok(())
}

// ---- the demonstration ----

const REQUESTS: usize = 100;
const STEPS: usize = 4;
const STUCK_ORDER: &str = "0";

/// The steps that a consumer has shown, by order.
#[derive(Default)]
struct View {
    steps: Mutex<BTreeMap<String, Vec<String>>>,
    is_fixed: AtomicBool,
}

impl View {
    fn start(
        self: &Arc<Self>,
        client: ClientConfig,
        topics: &[Topic; 3],
    ) -> Result<Engine, Box<dyn Error>> {
        let view = Arc::clone(self);
        let builder = Keyway::builder(client)
            .topics(topics.iter().map(|topic| topic.name.as_str()))
            .retry(Retry::every(Duration::from_millis(200)))
            .causal(Causal::default())
            .handler(move |record: &Record| view.show(record));
        Ok(builder.build()?.start()?)
    }

    fn show(&self, record: &Record) -> Result<(), &'static str> {
        let text =
            |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
        let order = text(record.key());
        if order == STUCK_ORDER && !self.is_fixed.load(Relaxed) {
            return Err("the customer is unknown");
        }
        self.lock()
            .entry(order)
            .or_default()
            .push(text(record.value()));
        Ok(())
    }

    fn finished_requests(&self) -> usize {
        self.lock()
            .values()
            .filter(|steps| steps.len() >= STEPS)
            .count()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Vec<String>>> {
        self.steps.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut cluster = Cluster::from_arguments("orders", 3).await?;
    let mut client = ClientConfig::new();
    client.set("bootstrap.servers", cluster.bootstrap());
    let topics = [
        Topic::named(&client, cluster.topic().to_owned())?,
        Topic::named(&client, cluster.extra_topic("payments").await?)?,
        Topic::named(&client, cluster.extra_topic("shipments").await?)?,
    ];
    let producer: FutureProducer = client.create()?;
    try_join_all((0..REQUESTS).map(|order| request(&producer, &topics, order))).await?;

    let view = Arc::new(View::default());
    let mut member = cluster.client();
    member.set("group.id", cluster.group());
    let engine = view.start(member, &topics)?;
    until("the other requests are shown", || {
        view.finished_requests() == REQUESTS - 1
    })
    .await?;
    println!(
        "While one of {REQUESTS} orders is stuck, {} requests are finished.",
        view.finished_requests()
    );

    view.is_fixed.store(true, Relaxed);
    until("all requests are shown", || {
        view.finished_requests() == REQUESTS
    })
    .await?;
    engine.drain(TIMEOUT);
    engine.finished().await?;
    if !view.lock().values().all(|steps| steps.is_sorted()) {
        return Err("a step was shown before the previous one".into());
    }
    println!("The view has shown every request in order.");
    cluster.clean_up().await
}
