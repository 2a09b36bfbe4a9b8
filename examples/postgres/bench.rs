//! Measures what receipts cost, with and without stored outputs. The peers are the same handler without them, and a loop
//! that stores each partition's offset.
//!
//! `cargo run --release -p keyway-postgres --example receipts_bench [-- --rounds N --single-rounds N --records N]`
//!
//! It starts its own broker and database, as the tests do. CPU time is read from Linux's `/proc`. It prints a line of
//! JSON for each batch size and round trip.

#![allow(clippy::unwrap_used)]

#[path = "sqlx/payments.rs"]
mod payments;
#[path = "tests/plain.rs"]
mod plain;
#[allow(dead_code)]
#[path = "tests/proxy.rs"]
mod proxy;
#[allow(dead_code)]
#[path = "tests/schema.rs"]
mod schema;
#[path = "tests/service.rs"]
mod service;

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use keyway::{CommitMode, Keyway};
use keyway_postgres::{database, ledger};
use keyway_tests::benchmarks::{numeric_options, print_figures};
use keyway_tests::cluster::Cluster;
use keyway_tests::cpu_time;
use keyway_tests::postgres::Postgres;
use rdkafka::consumer::{Consumer as _, StreamConsumer};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::proxy::Proxy;
use crate::schema::{RUNTIME, Schema};
use crate::service::{Service, Variant};

const TIMEOUT: Duration = Duration::from_secs(60);
const PARTITIONS: i32 = 4;
const ACCOUNTS: u64 = 10_000;
const BATCH_CONCURRENCY: u32 = 8;
const WARM_UP: Duration = Duration::from_secs(1);
/// Long enough for two prunes.
const WINDOW: Duration = Duration::from_secs(2);

/// The records that the current contender has booked.
static BOOKED: AtomicU64 = AtomicU64::new(0);

/// Each contender's name in the results, and its handler. The loop has none.
const CONTENDERS: [(&str, Option<Variant>); 4] = [
    ("receipts", Some(Variant::Ledger)),
    ("outbox", Some(Variant::Outbox)),
    ("plain", Some(Variant::Plain)),
    ("loop", None),
];

/// A contender's sums over all rounds.
#[derive(Default)]
struct Totals {
    records: u64,
    time: Duration,
    process_cpu: Duration,
    machine_cpu: Duration,
}

impl Totals {
    async fn measure(&mut self) {
        let first = keyway_examples::until("the first record", || BOOKED.load(Relaxed) > 0);
        first.await.unwrap();
        sleep(WARM_UP).await;
        let (records, start) = (BOOKED.load(Relaxed), Instant::now());
        let (process, machine) = (cpu_time::of_process(), machine_cpu());
        sleep(WINDOW).await;
        self.records += BOOKED.load(Relaxed) - records;
        self.time += start.elapsed();
        self.process_cpu += cpu_time::of_process() - process;
        self.machine_cpu += machine_cpu() - machine;
    }

    fn figures(&self) -> Value {
        let micros = |cpu: Duration| cpu.as_secs_f64() * 1e6 / self.records as f64;
        json!({
            "records_per_s": self.records as f64 / self.time.as_secs_f64(),
            "machine_cpu_us": micros(self.machine_cpu),
            "process_cpu_us": micros(self.process_cpu),
        })
    }
}

/// User, nice, system and interrupt time.
fn machine_cpu() -> Duration {
    let text = fs::read_to_string("/proc/stat").expect("Linux");
    let fields = Vec::from_iter(text.split_whitespace());
    let ticks =
        [1, 2, 3, 6, 7].map(|index: usize| fields[index].parse::<f64>().expect("a tick count"));
    cpu_time::CLOCK_TICK.mul_f64(ticks.iter().sum::<f64>())
}

#[derive(Clone)]
struct Run {
    cluster: &'static Cluster,
    topic: String,
    events: String,
    url: String,
    batch: usize,
}

impl Run {
    async fn engine(self, variant: Variant, totals: &mut Totals) {
        let group = self.cluster.unique("bench");
        let service = Service::new(variant, &self.url, &group, &self.events);
        let mut builder = database::configure(Keyway::builder(self.cluster.client()))
            .group(&group)
            .topics([&self.topic]);
        if self.batch > 1 {
            builder = builder.concurrency(BATCH_CONCURRENCY);
        }
        if variant == Variant::Outbox {
            builder = builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100)));
        }
        let builder = service.handle(
            builder,
            self.batch,
            || (),
            |booked| _ = BOOKED.fetch_add(booked.unwrap_or(0) as u64, Relaxed),
        );
        let engine = builder.build().unwrap().start().unwrap();
        tokio::select! {
            report = engine.run_until(totals.measure(), TIMEOUT) => assert_eq!(report.unwrap().failed, 0),
            never = service.prune_forever(&engine), if variant != Variant::Plain => match never {},
        }
    }

    async fn loops(self, totals: &mut Totals) {
        let mut loops = JoinSet::from_iter((0..PARTITIONS).map(|it| self.clone().consume(it)));
        totals.measure().await;
        assert!(loops.try_join_next().is_none(), "a loop has failed");
        loops.shutdown().await;
    }

    async fn consume(self, partition: i32) {
        let mut config = self.cluster.client();
        config
            .set("group.id", &self.topic)
            .set("enable.auto.commit", "false");
        let consumer: StreamConsumer = config.create().unwrap();
        let mut assignment = TopicPartitionList::new();
        assignment
            .add_partition_offset(&self.topic, partition, Offset::Beginning)
            .unwrap();
        consumer.assign(&assignment).unwrap();

        let pool = database::pool(self.url.parse().unwrap()).unwrap();
        let mut client = pool.get().await.unwrap();
        let store = "INSERT INTO floors VALUES ($1, $2) ON CONFLICT (log) DO UPDATE SET floor = $2";
        let (store, log) = (client.prepare(store).await.unwrap(), partition.to_string());
        let mut batches = consumer.stream().ready_chunks(self.batch);
        while let Some(batch) = batches.next().await {
            let batch = Vec::from_iter(batch.into_iter().map(Result::unwrap));
            let next = batch.last().unwrap().offset() + 1;
            let tx = client.transaction().await.unwrap();
            tx.execute(&store, &[&log, &next]).await.unwrap();
            let payments = Vec::from_iter(batch.iter().map(|it| (it.key(), it.payload())));
            ledger::add_and_commit(tx, payments).await.unwrap();
            BOOKED.fetch_add(batch.len() as u64, Relaxed);
        }
    }
}

fn main() {
    let options = numeric_options([("rounds", 3), ("single-rounds", 9), ("records", 400_000)]);
    let (cluster, server) = (Cluster::start(), Postgres::dedicated());
    let topic = cluster.unique("payments");
    cluster.create_topic(&topic, PARTITIONS, &[]);
    let events = cluster.unique("booked");
    cluster.create_topic(&events, PARTITIONS, &[]);
    let payment = |number: u64| (None, Some((number % ACCOUNTS).to_string()), "1");
    cluster.produce(&topic, (0..options["records"]).map(payment));

    for (batch, millis) in [(1, 0), (1, 5), (100, 0), (100, 5)] {
        let port = match millis {
            0 => server.port(),
            _ => Proxy::start(server.port(), Duration::from_millis(millis)).port,
        };
        let mut results = CONTENDERS.map(|it| (it, Totals::default()));
        // The rates of single records vary more.
        let rounds = match batch {
            1 => options["single-rounds"],
            _ => options["rounds"],
        };
        for _ in 0..rounds {
            results.rotate_left(1);
            for ((contender, variant), totals) in &mut results {
                let schema = Schema::create(&server);
                let run = Run {
                    cluster,
                    topic: topic.clone(),
                    events: events.clone(),
                    url: schema.url(port),
                    batch,
                };
                match variant {
                    Some(variant) => RUNTIME.block_on(run.engine(*variant, totals)),
                    None => RUNTIME.block_on(run.loops(totals)),
                }
                let booked = BOOKED.swap(0, Relaxed);
                assert!(
                    booked < options["records"],
                    "{contender:?} ran out of records: raise --records"
                );
            }
        }
        print_figures(
            &format!("postgres-{batch}-{millis}ms"),
            &Value::from_iter(results.map(|((name, _), totals)| (name, totals.figures()))),
        );
    }
}
