//! Enriches orders with their customers' names, exactly once.
//!
//! ```sh
//! cargo run --release --example enrichment                              # with an in-process broker
//! cargo run --release --example enrichment -- --brokers localhost:9092  # on a real cluster, with a crash in the middle
//! ```
//!
//! Each order is copied to another topic together with its customer's name, which comes from a slow directory service.
//! Outputs and the offsets of their orders are committed in one transaction, ten times a second, so after a crash an
//! order has either both or neither. No handler holds a transaction open, and hundreds run concurrently.
//!
//! - **Readers of the enriched orders** have to set `isolation.level=read_committed`. It is librdkafka's default, but not
//!   that of Java's consumer. Without it, a reader sees an order twice if its transaction was aborted in between.
//! - **`transactional.id`** identifies a member's transactions. A member that takes over an id aborts the previous
//!   owner's open transaction. So give each member its own id that is stable across restarts (`orders-0` on pod 0). Two
//!   members with the same id fence each other. Without an id, Keyway derives one from the group and
//!   `group.instance.id`, or generates a new one at each start. With a new one, a transaction left open by a crash
//!   delays the topic's readers, and the member that takes over, until `transaction.timeout.ms` (10 s) expires.
//! - **The directory** is queried again after a crash: only writes to Kafka happen exactly once.
//!
//! Exits with 1 if an order was duplicated, lost, or out of order for its customer.

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use keyway::{
    Builder, ClientConfig, CommitMode, DeadLetters, Engine, Exhausted, Failure, Keyway, Output,
    Record, Retry,
};
use keyway_examples::{Cluster, until};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

// ---- the service ----

/// The transaction interval. A longer one lowers the cost per order, and raises the latency for readers.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// Max number of concurrent lookups.
const CONCURRENCY: u32 = 200;

/// The timeout of a lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a name stays in the cache.
const CACHE_TTL: Duration = Duration::from_secs(60);

/// Max number of cached names.
const CACHE_CAPACITY: usize = 10_000;

#[derive(Deserialize)]
struct Order {
    number: u64,
    customer: String,
    cents: u64,
}

#[derive(Serialize, Deserialize)]
struct EnrichedOrder {
    number: u64,
    customer: String,
    customer_name: String,
    cents: u64,
}

/// Returns the engine that reads `orders` and writes the enriched ones to `enriched`. Orders that can't be enriched go
/// to `dead`.
pub(crate) fn pipeline(
    client: ClientConfig,
    (orders, enriched, dead): (&str, &str, &str),
    directory: impl Directory,
) -> Builder {
    let names = Arc::new(NameCache::of(directory));
    Keyway::builder(client)
        .topics([orders])
        .commit_mode(CommitMode::Transactional(COMMIT_INTERVAL))
        .concurrency(CONCURRENCY)
        .timeout(LOOKUP_TIMEOUT)
        // Retry without limit, in case the directory is down. A record that is not an order is dead-lettered
        // immediately.
        .retry(Retry::default().then(Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(dead))
        .async_handler_with((names, enriched.into()), enrich)
}

async fn enrich(
    (names, to): (Arc<NameCache>, Arc<str>),
    record: Record,
) -> Result<Output, Failure> {
    let order: Order = record.json()?;
    let unknown = || Failure::dead_letter(format!("no customer {}", order.customer));
    let customer_name = names.find(&order.customer).await?.ok_or_else(unknown)?;
    let enriched = EnrichedOrder {
        number: order.number,
        customer: order.customer,
        customer_name,
        cents: order.cents,
    };
    // The copy has the record's key, so the orders of a customer stay in order. It also has its headers and timestamp.
    let copy = Output::copy_of(&record, to).map_err(Failure::give_up)?;
    Ok(copy.json(&enriched)?)
}

/// A directory lookup: a future of the name, or of `None` if there is no such customer.
pub(crate) type Lookup = Pin<Box<dyn Future<Output = Result<Option<String>, String>> + Send>>;

/// A service that looks up customers' names.
pub(crate) trait Directory: Fn(&str) -> Lookup + Send + Sync + 'static {}

impl<F: Fn(&str) -> Lookup + Send + Sync + 'static> Directory for F {}

/// A cache of recently looked-up names. Two orders of one customer never run concurrently, so no name is looked up
/// twice at the same time.
struct NameCache {
    directory: Box<dyn Directory>,
    known: Mutex<HashMap<String, (String, Instant)>>,
}

impl NameCache {
    fn of(directory: impl Directory) -> Self {
        Self {
            directory: Box::new(directory),
            known: Mutex::default(),
        }
    }

    async fn find(&self, customer: &str) -> Result<Option<String>, String> {
        if let Some(name) = self.known(customer) {
            return Ok(Some(name));
        }
        let found = (self.directory)(customer).await?;
        if let Some(name) = &found {
            let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
            if known.len() >= CACHE_CAPACITY {
                // Clearing the whole cache costs one more lookup per name, but needs no bookkeeping.
                known.clear();
            }
            known.insert(customer.to_owned(), (name.clone(), Instant::now()));
        }
        Ok(found)
    }

    fn known(&self, customer: &str) -> Option<String> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let (name, since) = known.get(customer)?;
        (since.elapsed() < CACHE_TTL).then(|| name.clone())
    }
}

// ---- the demonstration ----

const ORDERS: u64 = 20_000;
const CUSTOMERS: u64 = 2_000;
const PARTITIONS: i32 = 4;

/// One record in this many is not an order.
const INVALID_EVERY: u64 = 100;

/// A member counts as finished after being idle for this long.
const IDLE_TIME: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::from_arguments("orders", PARTITIONS).await?;
    let read = run(cluster).await?;
    println!("{read}");
    Ok(())
}

/// Enriches orders, and returns what a reader finds.
pub(crate) async fn run(mut cluster: Cluster) -> Result<ReadBack, Box<dyn Error>> {
    let enriched = cluster.extra_topic("enriched").await?;
    let dead = cluster.extra_topic("dead").await?;
    cluster.produce_all((0..ORDERS).map(|number| {
        let customer = format!("c-{}", number % CUSTOMERS);
        let order = match number % INVALID_EVERY {
            0 => "an order that is not JSON".to_owned(),
            _ => format!(r#"{{"number":{number},"customer":"{customer}","cents":{number}}}"#),
        };
        (customer, order)
    }))?;
    println!("{ORDERS} orders of {CUSTOMERS} customers, on {cluster}.");
    let start = || -> Result<Engine, Box<dyn Error>> {
        let mut client = cluster.client();
        client.set("group.id", cluster.group());
        // Both engines use the same id: they are one member, before and after its crash.
        client.set("transactional.id", format!("{}-0", cluster.group()));
        let topics = (cluster.topic(), enriched.as_str(), dead.as_str());
        Ok(pipeline(client, topics, slow_directory).build()?.start()?)
    };

    let mut member = start()?;
    if cluster.is_in_process() {
        // The mock broker accepts transactions but drops their offsets, so a second member would start from the
        // beginning.
        println!("No crash: the in-process broker can't resume from a transaction.");
    } else {
        until("half of the orders are enriched", || {
            let status = member.status();
            status.completed + status.staged as u64 >= ORDERS / 2
        })
        .await?;
        member.abandon();
        let status = member.status();
        println!(
            "Crashed: {} orders are in transactions, {} are enriched but not yet in one.",
            status.completed, status.staged
        );
        member = start()?;
    }
    until("all orders are processed", || {
        let status = member.status();
        status.staged == 0 && status.idle_for.is_some_and(|idle| idle >= IDLE_TIME)
    })
    .await?;
    member.drain(Duration::from_secs(10));
    member.finished().await?;

    let mut read = ReadBack::default();
    cluster.read(&enriched, |record| read.order(record))?;
    cluster.read(&dead, |_| read.dead_letters += 1)?;
    cluster.clean_up().await?;
    read.verify()?;
    Ok(read)
}

/// Simulates a remote service's latency.
fn slow_directory(customer: &str) -> Lookup {
    let name = format!("Customer {customer}");
    Box::pin(async move {
        sleep(Duration::from_millis(20)).await;
        Ok(Some(name))
    })
}

/// The orders and dead letters that a `read_committed` consumer has found.
#[derive(Default)]
pub(crate) struct ReadBack {
    pub(crate) orders: u64,
    pub(crate) dead_letters: u64,
    /// The number of the last order, by customer.
    last: BTreeMap<String, u64>,
    violations: Vec<String>,
}

impl ReadBack {
    fn order(&mut self, record: &Record) {
        let value = record.value().unwrap_or_default();
        let order: EnrichedOrder = match serde_json::from_slice(value) {
            Ok(order) => order,
            Err(error) => return self.violations.push(format!("{}: {error}", record.id())),
        };
        self.orders += 1;
        if order.customer_name != format!("Customer {}", order.customer) {
            self.violations
                .push(format!("{}: wrong customer name", record.id()));
        }
        // This finds duplicates as well: they have the same number.
        let before = self.last.insert(order.customer, order.number);
        if before.is_some_and(|before| before >= order.number) {
            self.violations.push(format!(
                "order {} is a duplicate or out of order: it follows {before:?}",
                order.number
            ));
        }
    }

    fn verify(&self) -> Result<(), String> {
        let bad = ORDERS / INVALID_EVERY;
        match self.violations.first() {
            Some(violation) => Err(format!("{violation} ({} orders were read)", self.orders)),
            None if (self.orders, self.dead_letters) == (ORDERS - bad, bad) => Ok(()),
            None => Err(self.to_string()),
        }
    }
}

impl fmt::Display for ReadBack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Read: {} orders with their customers' names, each once and in order; {} dead letters.",
            self.orders, self.dead_letters
        )
    }
}
