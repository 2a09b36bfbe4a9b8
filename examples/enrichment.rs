//! Orders with their customers' names, exactly once.
//!
//! ```sh
//! cargo run --release --example enrichment                              # with a broker inside the process
//! cargo run --release --example enrichment -- --brokers localhost:9092  # on a real cluster, with a crash in the middle
//! ```
//!
//! Each order is copied to another topic together with the name of its customer. The name comes from a directory, which
//! takes its time. Outputs and the offsets of their orders are stored in one transaction, ten times a second. So after a
//! crash, either both are there for an order or neither. No handler holds a transaction open, and hundreds of them run at
//! a time.
//!
//! - **Readers of the enriched orders** have to set `isolation.level=read_committed`. It is librdkafka's default, but not
//!   that of Java's consumer. Without it, a reader sees an order twice if its transaction was aborted in between.
//! - **`transactional.id`** names a member in its transactions. A member that takes over an id ends what the id's former
//!   owner has left open. So give each member an id of its own that it keeps over restarts (`orders-0` on pod 0). Two
//!   members with the same id throw each other out. Without an id, Keyway makes one of the group and
//!   `group.instance.id`, or a new one for each start. With a new one, a transaction that a crash has left open delays the
//!   readers of the topic, and the member that takes over, until `transaction.timeout.ms` (10 s) is over.
//! - **The directory** is asked again after a crash: only what is written to Kafka happens exactly once.
//!
//! Exits with 1 if an order came out twice, not at all, or before an earlier one of its customer.

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use keyway::{
    Builder, ClientConfig, CommitMode, DeadLetters, Engine, Exhausted, Failure, Keyway, Output,
    Record, Retry, StartAt,
};
use keyway_examples::{Cluster, until};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

// ---- the service ----

/// The time between two transactions. If it is longer, each order costs less, and readers see it later.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// The orders that are looked up at once.
const CONCURRENCY: u32 = 200;

/// The longest time for a lookup. After that it has failed.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for which a name is remembered.
const NAME_LIFETIME: Duration = Duration::from_secs(60);

/// The most names that are remembered.
const NAMES: usize = 10_000;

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
    let names = Arc::new(Names::of(directory));
    Keyway::builder(client)
        .topics([orders])
        .start_at(StartAt::Earliest)
        .commit_mode(CommitMode::Transactional(COMMIT_INTERVAL))
        .concurrency(CONCURRENCY)
        .timeout(LOOKUP_TIMEOUT)
        // Without a limit of attempts, in case the directory is down. What is not an order becomes a dead letter at
        // once.
        .retry(Retry::default().then(Exhausted::DeadLetter))
        .dead_letters(DeadLetters::headers(dead))
        .async_handler_with((names, enriched.into()), enrich)
}

async fn enrich((names, to): (Arc<Names>, Arc<str>), record: Record) -> Result<Output, Failure> {
    let order: Order = record.json()?;
    let unknown = || Failure::dead_letter(format!("no customer {}", order.customer));
    let customer_name = names.find(&order.customer).await?.ok_or_else(unknown)?;
    let enriched = EnrichedOrder {
        number: order.number,
        customer: order.customer,
        customer_name,
        cents: order.cents,
    };
    // The copy has the record's key, so the orders of a customer stay in order. It also has its headers and its time.
    let copy = Output::copy_of(&record, to).map_err(Failure::give_up)?;
    Ok(copy.json(&enriched)?)
}

/// The answer of a directory: a future with the name, or with `None` if there is no such customer.
pub(crate) type Answer = Pin<Box<dyn Future<Output = Result<Option<String>, String>> + Send>>;

/// A directory, which knows the customers' names.
pub(crate) trait Directory: Fn(&str) -> Answer + Send + Sync + 'static {}

impl<F: Fn(&str) -> Answer + Send + Sync + 'static> Directory for F {}

/// The names that were looked up lately. Two orders of one customer never run at once, so no name is looked up twice at the
/// same time.
struct Names {
    directory: Box<dyn Directory>,
    known: Mutex<HashMap<String, (String, Instant)>>,
}

impl Names {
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
            if known.len() >= NAMES {
                // This costs one more lookup for each name, but needs no bookkeeping.
                known.clear();
            }
            known.insert(customer.to_owned(), (name.clone(), Instant::now()));
        }
        Ok(found)
    }

    fn known(&self, customer: &str) -> Option<String> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let (name, since) = known.get(customer)?;
        (since.elapsed() < NAME_LIFETIME).then(|| name.clone())
    }
}

// ---- the demonstration ----

const ORDERS: u64 = 20_000;
const CUSTOMERS: u64 = 2_000;
const PARTITIONS: i32 = 4;

/// One record in this many is not an order.
const BAD: u64 = 100;

/// The time without a record after which a member counts as finished.
const IDLE: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::from_arguments("orders", PARTITIONS).await?;
    let read = run(cluster).await?;
    println!("{read}");
    Ok(())
}

/// Enriches orders, and returns what a reader finds.
pub(crate) async fn run(mut cluster: Cluster) -> Result<Read, Box<dyn Error>> {
    let enriched = cluster.topic_beside("enriched").await?;
    let dead = cluster.topic_beside("dead").await?;
    cluster.produce_all((0..ORDERS).map(|number| {
        let customer = format!("c-{}", number % CUSTOMERS);
        let order = match number % BAD {
            0 => "an order in words".to_owned(),
            _ => format!(r#"{{"number":{number},"customer":"{customer}","cents":{number}}}"#),
        };
        (customer, order)
    }))?;
    println!("{ORDERS} orders of {CUSTOMERS} customers, on {cluster}.");
    let start = || -> Result<Engine, Box<dyn Error>> {
        let mut client = cluster.client();
        client.set("group.id", cluster.group());
        // The same id for both: they are one member, before and after its crash.
        client.set("transactional.id", format!("{}-0", cluster.group()));
        let topics = (cluster.topic(), enriched.as_str(), dead.as_str());
        Ok(pipeline(client, topics, slow_directory).build()?.start()?)
    };

    let mut member = start()?;
    if cluster.is_in_process() {
        // This broker accepts transactions but forgets their offsets, so a second member would start from the
        // beginning.
        println!("No crash: the broker inside the process can't go on from a transaction.");
    } else {
        until("half of it is enriched", || {
            let status = member.status();
            status.completed + status.staged as u64 >= ORDERS / 2
        })
        .await?;
        member.abandon();
        let status = member.status();
        println!(
            "Broken off: {} orders are in transactions, {} are enriched and in none.",
            status.completed, status.staged
        );
        member = start()?;
    }
    until("all of it is done", || {
        let status = member.status();
        status.staged == 0 && status.idle_for.is_some_and(|idle| idle >= IDLE)
    })
    .await?;
    member.drain(Duration::from_secs(10));
    member.finished().await?;

    let mut read = Read::default();
    cluster.read(&enriched, |record| read.order(record))?;
    cluster.read(&dead, |_| read.dead_letters += 1)?;
    cluster.clean_up().await?;
    read.verdict()?;
    Ok(read)
}

/// Answers as slowly as a service that is far away.
fn slow_directory(customer: &str) -> Answer {
    let name = format!("Customer {customer}");
    Box::pin(async move {
        sleep(Duration::from_millis(20)).await;
        Ok(Some(name))
    })
}

/// The orders and dead letters that a reader of committed data has found.
#[derive(Default)]
pub(crate) struct Read {
    pub(crate) orders: u64,
    pub(crate) dead_letters: u64,
    /// The number of the last order, by customer.
    last: BTreeMap<String, u64>,
    faults: Vec<String>,
}

impl Read {
    fn order(&mut self, record: &Record) {
        let value = record.value().unwrap_or_default();
        let order: EnrichedOrder = match serde_json::from_slice(value) {
            Ok(order) => order,
            Err(error) => return self.faults.push(format!("{}: {error}", record.id())),
        };
        self.orders += 1;
        if order.customer_name != format!("Customer {}", order.customer) {
            self.faults.push(format!("{}: another's name", record.id()));
        }
        // This finds duplicates as well: they have the same number.
        let before = self.last.insert(order.customer, order.number);
        if before.is_some_and(|before| before >= order.number) {
            self.faults
                .push(format!("order {} after {before:?}", order.number));
        }
    }

    fn verdict(&self) -> Result<(), String> {
        let bad = ORDERS / BAD;
        match self.faults.first() {
            Some(fault) => Err(fault.clone()),
            None if (self.orders, self.dead_letters) == (ORDERS - bad, bad) => Ok(()),
            None => Err(self.to_string()),
        }
    }
}

impl fmt::Display for Read {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Read: {} orders with their customers' names, each once and in order; {} dead letters.",
            self.orders, self.dead_letters
        )
    }
}
