//! The hole map and a rider across a crash, an effect that waits for its cause, and a stuck key that stalls no other.
//!
//! ```sh
//! cargo run --release --example quickstart                              # with an in-process broker
//! cargo run --release --example quickstart -- --brokers localhost:9092  # on a real cluster
//! ```
//!
//! A first member of the group processes records with a handler that waits, as if for a database or a web service.
//! Halfway through, it is killed without a shutdown, as by a power cut. A second member resumes from the first one's
//! commits, which have a hole map and a count of records as their rider. Then an answer waits for its question, and at last
//! one key fails until all others are done.
//!
//! Exits with 1 if a key's order was violated, a record was lost, a committed record ran again or was counted twice, or an
//! effect ran before its cause.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use keyway::causality::{CausalClock, Channel, HEADER, Position};
use keyway::offsets::{HoleMap, picture};
use keyway::{Assigned, Causal, Engine, Keyway, Outcome, Record, Rider, RiderState};
use keyway_examples::{Cluster, Journal, Member, until};
use tokio::time::sleep;

const RECORDS: u64 = 6_000;
const KEYS: u64 = 300;
const PARTITIONS: i32 = 4;
const CONCURRENCY: u32 = 100;

/// Handles a record by waiting for 20 ms, and now and then ten times as long.
async fn handle(record: Record) -> Outcome {
    let slow = record.offset() % 40 == 0;
    sleep(Duration::from_millis(if slow { 200 } else { 20 })).await;
    Outcome::done_with(1_u64)
}

/// The rider of a partition: the number of its records that are done.
#[derive(Clone)]
struct Count(u64);

impl Count {
    /// An error stops the member, and leaves the commit as it is.
    fn of(rider: &Rider) -> Result<Self, Box<dyn Error>> {
        match rider {
            Rider::None => Ok(Self(0)),
            Rider::Present(bytes) => Ok(Self(u64::from_be_bytes(bytes[..].try_into()?))),
            _ => Err("the count is lost".into()),
        }
    }
}

impl RiderState for Count {
    type Update = u64;

    fn apply(&mut self, records: &u64) {
        self.0 += records;
    }

    fn encode(&self, _max_bytes: usize) -> Option<Vec<u8>> {
        Some(self.0.to_be_bytes().to_vec())
    }
}

/// Returns the count in each partition's rider, as the broker has it.
fn committed_counts(cluster: &Cluster) -> Result<BTreeMap<i32, u64>, Box<dyn Error>> {
    let riders = cluster.committed_riders()?.into_iter();
    riders
        .map(|(partition, rider)| Count::of(&rider).map(|count| (partition, count.0)))
        .collect()
}

/// Describes a partition's commit: a diagram of all its offsets, and the counts.
fn describe_commit(map: &HoleMap) -> String {
    const DIAGRAM_WIDTH: u32 = 60;
    let line = picture(map, 0..RECORDS / PARTITIONS as u64, DIAGRAM_WIDTH);
    let above = map.span() - map.hole_count();
    format!("{line}  {} done below, {above} above", map.base())
}

/// Starts an engine that runs `handle` and reports its events to `member`.
fn start(cluster: &Cluster, member: Member) -> Result<Engine, Box<dyn Error>> {
    let engine = Keyway::builder(cluster.client())
        .group(cluster.group())
        .topics([cluster.topic()])
        .concurrency(CONCURRENCY)
        .commit_interval(Duration::from_millis(50))
        .defer_keys(true)
        .async_handler(handle)
        .rider_state(|assigned: &Assigned| Count::of(&assigned.rider))
        .observer(member)
        .build()?
        .start()?;
    Ok(engine)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    crash_and_recover().await?;
    wait_for_a_cause().await?;
    isolate_a_stuck_key().await
}

async fn crash_and_recover() -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::from_arguments("quickstart", PARTITIONS).await?;
    cluster.produce(RECORDS, KEYS)?;
    println!("{RECORDS} records under {KEYS} keys in {PARTITIONS} partitions, on {cluster}.\n");
    let journal = Journal::default();

    // The first member processes half of the records.
    let first = start(&cluster, journal.first_member())?;
    journal
        .wait_until("half of the records are done", |progress| {
            progress.done >= RECORDS / 2
        })
        .await?;
    first.abandon();
    // Wait for the engine to stop, since until then it may still finish and commit records. Its result only says that
    // it was abandoned.
    let _ = first.finished().await;
    let crash = journal.crash();
    println!(
        "First member: {} records done in {:.1?}, {} at once.",
        crash.done, crash.time, crash.max_running
    );
    println!(
        "Crashed without a final commit and without leaving the group. The broker has these hole maps and riders:\n"
    );
    let counts = committed_counts(&cluster)?;
    for (partition, map) in &crash.committed {
        let count = counts.get(partition).unwrap_or(&0);
        println!(
            "  partition {partition}  {}; rider: {count}",
            describe_commit(map)
        );
    }
    println!(
        "\n  # done   + some of it done   . still to do   | the committed offset: all below is done\n"
    );

    // The second member processes the rest.
    println!(
        "Waiting up to {:.0?} for the first member's session to time out ...",
        cluster.takeover_time()
    );
    let waiting = Instant::now();
    let second = start(&cluster, journal.second_member())?;
    journal
        .wait_until("the second member has work", |progress| progress.taken_over)
        .await?;
    println!("Second member: took over after {:.1?}.", waiting.elapsed());
    journal
        .wait_until("all records are done", |progress| progress.done == RECORDS)
        .await?;
    second.drain(Duration::from_secs(10));
    second.finished().await?;
    let counted: u64 = committed_counts(&cluster)?.values().sum();
    cluster.clean_up().await?;

    let total = journal.verify()?;
    println!("\nEvery record was done, and every key stayed in order.");
    println!(
        "Ran twice: {} records, which were running or not yet committed at the crash.",
        total.ran_twice
    );
    println!(
        "With the committed offset alone it would have been {}.",
        crash.done_above_offsets + crash.running
    );
    if counted != RECORDS {
        return Err(format!("the riders count {counted} of {RECORDS} records").into());
    }
    println!("The riders survived the crash, and count each of the {counted} records once.");
    Ok(())
}

async fn wait_for_a_cause() -> Result<(), Box<dyn Error>> {
    const OTHERS: u64 = 100;
    static IS_RELEASED: AtomicBool = AtomicBool::new(false);
    static DONE: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let done = || DONE.lock().map(|done| done.clone()).unwrap_or_default();

    // The producer names the question, which is the first record of its topic, as the cause of the answer.
    let mut cluster = Cluster::from_arguments("questions", 1).await?;
    let answers = cluster.extra_topic("answers").await?;
    cluster.send(cluster.topic(), ["question"], &[])?;
    let question = Channel::new(cluster.topic_id()?, 0).zip(Position::new(0));
    let (channel, position) = question.ok_or("no such record")?;
    let mut clock = CausalClock::default();
    clock.record_sent(channel, position);
    cluster.send(&answers, ["answer"], &[(HEADER, &clock.stamp())])?;
    cluster.send(
        &answers,
        (0..OTHERS).map(|other| format!("other-{other}")),
        &[],
    )?;

    println!("\nNow an answer comes first in its topic, while its question is slow in another.");
    let engine = Keyway::builder(cluster.client())
        .group(cluster.group())
        .topics([cluster.topic(), &answers])
        .causal(Causal::default())
        .async_handler(move |record: Record| async move {
            let key = String::from_utf8_lossy(record.key().unwrap_or_default()).into_owned();
            while key == "question" && !IS_RELEASED.load(Ordering::Relaxed) {
                sleep(Duration::from_millis(10)).await;
            }
            DONE.lock()
                .map(|mut done| done.push(key))
                .map_err(|_| "poisoned")
        })
        .build()?
        .start()?;
    let waiting = || {
        engine
            .status()
            .causal
            .as_ref()
            .map_or(0, |causal| causal.held)
    };
    until("the other keys are done", || {
        done().len() as u64 >= OTHERS && waiting() == 1
    })
    .await?;
    println!("The answer waits for its cause. The {OTHERS} records behind it are done.");

    IS_RELEASED.store(true, Ordering::Relaxed);
    until("the answer is done", || done().len() as u64 == OTHERS + 2).await?;
    engine.drain(Duration::from_secs(10));
    engine.finished().await?;
    cluster.clean_up().await?;
    if done()[OTHERS as usize..] != ["question", "answer"] {
        return Err("the answer ran before its question".into());
    }
    println!("It ran as soon as the question was done.");
    Ok(())
}

async fn isolate_a_stuck_key() -> Result<(), Box<dyn Error>> {
    /// With so few keys, the stuck one alone has several buffers of records.
    const FEW_KEYS: u64 = 6;
    const BUFFER: usize = 200;
    static IS_FIXED: AtomicBool = AtomicBool::new(false);

    let cluster = Cluster::from_arguments("stuck-key", 1).await?;
    cluster.produce(RECORDS, FEW_KEYS)?;
    let (stuck, journal) = (RECORDS / FEW_KEYS, Journal::default());
    println!(
        "\nNow a key with {stuck} of {RECORDS} records fails, in a partition that buffers {BUFFER}."
    );
    let engine = Keyway::builder(cluster.client())
        .group(cluster.group())
        .topics([cluster.topic()])
        .partition_buffer(BUFFER)
        .retry_delay(Duration::from_millis(100))
        .defer_keys(true)
        .handler(|record: &Record| match record.key() {
            Some(b"key-0") if !IS_FIXED.load(Ordering::Relaxed) => Err("no such customer"),
            _ => Ok(()),
        })
        .observer(journal.first_member())
        .build()?
        .start()?;
    journal
        .wait_until("the other keys are done", |_| {
            engine.status().completed >= RECORDS - stuck
        })
        .await?;
    let status = engine.status();
    println!(
        "All other keys are done. The stuck key is deferred: {} of its {} remaining records are in memory.",
        status.buffered,
        status.lag()
    );

    IS_FIXED.store(true, Ordering::Relaxed);
    journal
        .wait_until("the key has caught up", |progress| progress.done == RECORDS)
        .await?;
    engine.drain(Duration::from_secs(10));
    engine.finished().await?;
    cluster.clean_up().await?;
    journal.verify()?;
    println!("After the fix its records were read from Kafka again, and ran in order.");
    Ok(())
}
