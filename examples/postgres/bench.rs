//! Measures what receipts cost, beside the same handler without them and a loop that stores each partition's offset.
//!
//! `cargo run --release -p keyway-postgres --example receipts_bench [-- --rounds N --records N]`
//!
//! It starts its own broker and database, as the tests do. CPU time is read from Linux's `/proc`. It prints a line of
//! JSON for each batch size and round trip.

#![allow(clippy::unwrap_used)]

#[path = "tests/plain.rs"]
mod plain;
#[allow(dead_code)]
#[path = "tests/proxy.rs"]
mod proxy;
#[allow(dead_code)]
#[path = "tests/schema.rs"]
mod schema;

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use deadpool_postgres::Pool;
use futures_util::StreamExt as _;
use keyway::{Keyway, Record, StartAt};
use keyway_postgres::receipts::Receipts;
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

const TIMEOUT: Duration = Duration::from_secs(60);
const PARTITIONS: i32 = 4;
const ACCOUNTS: u64 = 10_000;
const BATCH_CONCURRENCY: u32 = 8;
const WARM_UP: Duration = Duration::from_secs(1);
/// Long enough for two prunes.
const WINDOW: Duration = Duration::from_secs(2);

/// The records that the current contender has booked.
static BOOKED: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Contender {
    Receipts,
    Plain,
    Loop,
}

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
    pool: Pool,
    batch: usize,
}

impl Run {
    async fn engine(self, has_receipts: bool, totals: &mut Totals) {
        let group = self.cluster.unique("bench");
        let receipts = Receipts::new(&group);
        let state = (self.pool.clone(), receipts.clone());
        let book = move |(pool, receipts), batch: Vec<Record>| async move {
            let count = batch.len() as u64;
            let result = match has_receipts {
                true => ledger::book((pool, receipts), batch).await,
                false => plain::book(pool, batch).await,
            };
            result.map(|()| _ = BOOKED.fetch_add(count, Relaxed))
        };
        let builder = database::configure(Keyway::builder(self.cluster.client()))
            .group(&group)
            .topics([&self.topic])
            .start_at(StartAt::Earliest);
        let builder = match self.batch {
            1 => builder.async_handler_with(state, move |state, record| book(state, vec![record])),
            batch => builder
                .async_batch_handler_with(state, book)
                .batch_max(batch)
                .concurrency(BATCH_CONCURRENCY),
        };
        let engine = builder.build().unwrap().start().unwrap();
        tokio::select! {
            report = engine.run_until(totals.measure(), TIMEOUT) => assert_eq!(report.unwrap().failed, 0),
            never = receipts.prune_forever(&self.pool, &engine), if has_receipts => match never {},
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

        let mut client = self.pool.get().await.unwrap();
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
    let options = numeric_options([("rounds", 2), ("records", 400_000)]);
    let (cluster, server) = (Cluster::start(), Postgres::dedicated());
    let topic = cluster.unique("payments");
    cluster.create_topic(&topic, PARTITIONS, &[]);
    let payment = |number: u64| (None, Some((number % ACCOUNTS).to_string()), "1");
    cluster.produce(&topic, (0..options["records"]).map(payment));

    for (batch, millis) in [(1, 0), (1, 5), (100, 0), (100, 5)] {
        let port = match millis {
            0 => server.port(),
            _ => Proxy::start(server.port(), Duration::from_millis(millis)).port,
        };
        let mut results = [Contender::Receipts, Contender::Plain, Contender::Loop]
            .map(|it| (it, Totals::default()));
        for _ in 0..options["rounds"] {
            for (contender, totals) in &mut results {
                let (topic, pool) = (topic.clone(), Schema::create(&server).pool(port));
                let run = Run {
                    cluster,
                    topic,
                    pool,
                    batch,
                };
                match contender {
                    Contender::Receipts => RUNTIME.block_on(run.engine(true, totals)),
                    Contender::Plain => RUNTIME.block_on(run.engine(false, totals)),
                    Contender::Loop => RUNTIME.block_on(run.loops(totals)),
                }
                let booked = BOOKED.swap(0, Relaxed);
                assert!(
                    booked < options["records"],
                    "{contender:?} ran out of records: raise --records"
                );
            }
        }
        let [receipts, plain, loops] = results.map(|(_, totals)| totals.figures());
        print_figures(
            &format!("postgres-{batch}-{millis}ms"),
            &json!({ "receipts": receipts, "plain": plain, "loop": loops }),
        );
    }
}
