//! Event-time window counts that survive `kill -9`, with every record counted once.
//!
//! ```sh
//! cargo run --release --example windowed_counter                              # with an in-process broker
//! cargo run --release --example windowed_counter -- --brokers localhost:9092  # on a real cluster
//! ```
//!
//! A member of a group counts records by windows of ten seconds, concurrently. The windows that are still open are
//! stored in the *rider* of each commit. The core changes this state with each completion, so it always matches the
//! commit's offset and hole map. Halfway through, the member is killed. Another one starts with the windows of the last
//! commit, and every record is counted exactly once: those that run again were not in these windows.
//!
//! Each member is a child process of this program. A window is emitted once a commit in which it is final has been
//! acknowledged. After a crash some windows are emitted again, with the same count.
//!
//! Exits with 1 if the windows do not add up to the records.

use std::collections::{BTreeMap, HashMap};
use std::error::Error;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use keyway::offsets::{DEFAULT_MAX_WINDOW, Offset};
use keyway::rider::read;
use keyway::{Assigned, ClientConfig, Keyway, Observer, Outcome, Record, Rider, TopicPartition};
use keyway_examples::{Cluster, Seen, Windows};
use tokio::time::sleep;

const RECORDS: u64 = 20_000;
const KEYS: u64 = 200;
const PARTITIONS: i32 = 4;
const CONCURRENCY: u32 = 100;

/// The number of windows that the first member emits before it is killed.
const WINDOWS_BEFORE_KILL: usize = 12;

/// A member counts as finished after being idle for this long.
const IDLE_TIME: Duration = Duration::from_secs(2);

/// The first argument of a process that is a member.
const MEMBER_FLAG: &str = "--member";

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let runtime = tokio::runtime::Runtime::new()?;
    match arguments.as_slice() {
        [first, properties @ ..] if first == MEMBER_FLAG => {
            runtime.block_on(count(properties))?;
            Ok(ExitCode::SUCCESS)
        }
        _ => runtime.block_on(kill_and_add_up()),
    }
}

// ---- a member ----

/// Counts records until no more come.
async fn count(properties: &[String]) -> Result<(), Box<dyn Error>> {
    let [topic, properties @ ..] = properties else {
        return Err("--member is internal, and needs a topic and client properties".into());
    };
    let mut client = ClientConfig::new();
    for property in properties {
        let (name, value) = property
            .split_once('=')
            .ok_or("a property must be NAME=VALUE")?;
        client.set(name, value);
    }
    let emitted = Emitter::default();
    let so_far = emitted.clone();
    let engine = Keyway::builder(client)
        .topics([topic])
        .concurrency(CONCURRENCY)
        .commit_interval(Duration::from_millis(50))
        .rider_state(|assigned: &Assigned| {
            Windows::restore(&assigned.rider).expect("this group's riders contain window state")
        })
        .async_handler(move |record: Record| {
            let emitted = so_far.first_unemitted(record.partition());
            async move {
                let slow = record.offset() % 40 == 0;
                sleep(Duration::from_millis(if slow { 100 } else { 5 })).await;
                Outcome::done_with(Seen {
                    time: record.timestamp().unwrap_or_default(),
                    offset: record.offset(),
                    emitted,
                })
            }
        })
        .observer(emitted)
        .build()?
        .start()?;
    while engine.status().idle_for.is_none_or(|idle| idle < IDLE_TIME) && engine.ended().is_none() {
        sleep(Duration::from_millis(50)).await;
    }
    engine.drain(Duration::from_secs(10));
    engine.finished().await?;
    Ok(())
}

/// Emits each window once a commit makes it final.
#[derive(Clone, Default)]
struct Emitter(Arc<Mutex<HashMap<i32, i64>>>);

impl Emitter {
    /// Returns the number of the partition's first window that has not been emitted yet.
    fn first_unemitted(&self, partition: i32) -> i64 {
        let first_unemitted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        first_unemitted.get(&partition).copied().unwrap_or(i64::MIN)
    }
}

impl Observer for Emitter {
    fn committed(&self, partition: &TopicPartition, offset: i64, metadata: &str) {
        let Some(windows) = windows_of(offset, metadata) else {
            println!("lost {}", partition.partition);
            return;
        };
        let before = self.first_unemitted(partition.partition);
        for window in windows
            .closed(offset)
            .filter(|window| window.number >= before)
        {
            println!(
                "window {} {} {}",
                partition.partition, window.number, window.count
            );
            let mut first_unemitted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            first_unemitted.insert(partition.partition, window.number + 1);
        }
        // Report the records in open windows, for the parent process's total.
        let open = windows
            .iter()
            .filter(|window| window.number >= self.first_unemitted(partition.partition));
        let open: u64 = open.map(|window| u64::from(window.count)).sum();
        println!("open {} {offset} {open}", partition.partition);
        let _ = std::io::stdout().flush();
    }
}

/// Decodes the windows from a commit's metadata.
fn windows_of(offset: i64, metadata: &str) -> Option<Windows> {
    let rider: Rider = read(
        Offset::new(offset)?,
        metadata.as_bytes(),
        DEFAULT_MAX_WINDOW,
    )
    .rider;
    Windows::restore(&rider).ok()
}

// ---- the parent process ----

async fn kill_and_add_up() -> Result<ExitCode, Box<dyn Error>> {
    let cluster = Cluster::from_arguments("windowed-counter", PARTITIONS).await?;
    cluster.produce(RECORDS, KEYS)?;
    println!("{RECORDS} records in {PARTITIONS} partitions, on {cluster}.");
    let mut sums = WindowTotals::default();

    let mut first = start(&cluster)?;
    sums.read(&mut first, |sums| sums.windows.len() >= WINDOWS_BEFORE_KILL)?;
    first.kill()?;
    // Read the remaining lines that the member wrote before it was killed.
    sums.read(&mut first, |_| false)?;
    first.wait()?;
    println!("First member: killed after {} windows.", sums.windows.len());

    println!(
        "Waiting up to {:.0?} for the first member's session to time out ...",
        cluster.takeover_time()
    );
    let mut second = start(&cluster)?;
    sums.read(&mut second, |_| false)?;
    let status = second.wait()?;
    cluster.clean_up().await?;
    if !status.success() {
        return Err(format!("the second member ended with {status}").into());
    }

    let records_counted = sums.records_counted();
    println!(
        "Second member: reached {} windows in total; {} were emitted again, with the same count.",
        sums.windows.len(),
        sums.duplicates
    );
    println!("Records counted: {records_counted} of {RECORDS}.");
    for violation in &sums.violations {
        println!("{violation}");
    }
    Ok(
        if records_counted == RECORDS && sums.violations.is_empty() {
            println!("Every record counted once.");
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        },
    )
}

fn start(cluster: &Cluster) -> Result<Child, Box<dyn Error>> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([MEMBER_FLAG, cluster.topic()]);
    command.arg(format!("group.id={}", cluster.group()));
    for (name, value) in cluster.client().config_map() {
        command.arg(format!("{name}={value}"));
    }
    Ok(command.stdout(Stdio::piped()).spawn()?)
}

/// The totals of the windows that the members have emitted.
#[derive(Default)]
struct WindowTotals {
    /// The counts by partition and window.
    windows: BTreeMap<(i32, i64), u64>,
    /// The records in windows that were open at the latest commit, by partition.
    open: BTreeMap<i32, u64>,
    /// The number of windows that were emitted twice.
    duplicates: u64,
    violations: Vec<String>,
}

impl WindowTotals {
    /// Reads the lines of a member until `enough` is true, or until it ends.
    fn read(
        &mut self,
        member: &mut Child,
        enough: impl Fn(&Self) -> bool,
    ) -> Result<(), Box<dyn Error>> {
        let stdout = member.stdout.as_mut().ok_or("a member's stdout is piped")?;
        // No read-ahead, so the next call continues where this one stops.
        let mut lines = BufReader::with_capacity(1, stdout);
        let mut line = String::new();
        while !enough(self) {
            line.clear();
            if lines.read_line(&mut line)? == 0 {
                return Ok(());
            }
            // A line that was truncated by the kill is ignored.
            if line.ends_with('\n') {
                self.parse_line(&line);
            }
        }
        Ok(())
    }

    fn parse_line(&mut self, line: &str) {
        let mut words = line.split_whitespace();
        let kind = words.next();
        let numbers: Vec<i64> = words.filter_map(|word| word.parse().ok()).collect();
        match (kind, numbers.as_slice()) {
            (Some("window"), &[partition, number, count]) => {
                let (position, count) = ((partition as i32, number), count as u64);
                if let Some(before) = self.windows.insert(position, count) {
                    self.duplicates += 1;
                    if before != count {
                        self.violations
                            .push(format!("(partition, window) {position:?} was emitted with count {before}, then with {count}"));
                    }
                }
            }
            (Some("open"), &[partition, _, open]) => {
                self.open.insert(partition as i32, open as u64);
            }
            _ => self.violations.push(line.trim().to_owned()),
        }
    }

    fn records_counted(&self) -> u64 {
        self.windows.values().sum::<u64>() + self.open.values().sum::<u64>()
    }
}
