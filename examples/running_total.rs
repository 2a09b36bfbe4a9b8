//! A total and a watermark for each partition, kept in its commit, with every record counted once.
//!
//! ```sh
//! cargo run --release --example running_total                              # with an in-process broker
//! cargo run --release --example running_total -- --brokers localhost:9092  # on a real cluster
//! ```
//!
//! The service adds up payments, and counts those that arrive behind the watermark. Its members are child processes:
//!
//! 1. A member of version 1 is killed, and another takes over.
//! 2. A canary of version 2, whose state has another field, joins and takes some partitions.
//! 3. The canary leaves. The member of version 1 meets the newer state and stops, without changing it.
//! 4. Version 2 is deployed, and upgrades the other partitions.
//!
//! Exits with 1 if the total is not the sum of the payments.

use std::error::Error;
use std::io;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

use keyway::{
    Builder, ClientConfig, Failure, Keyway, OldState, Outcome, Record, Rider, RiderContext,
    RiderError, SerdeState, StopReason,
};
use keyway_examples::{Cluster, until};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

// ---- the service ----

/// The state of one partition.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Statistics {
    watermark: Option<i64>,
    total: u64,
    late: u64,
}

struct Payment {
    cents: u64,
    is_late: bool,
}

impl SerdeState for Statistics {
    const VERSION: u32 = 2;
    type Update = Payment;

    fn apply(&mut self, payment: &Payment) {
        self.total += payment.cents;
        self.late += u64::from(payment.is_late);
    }

    fn on_commit(&mut self, commit: &RiderContext) {
        self.watermark = self.watermark.max(stream_time(commit));
    }

    fn upgrade(old: OldState<'_>) -> Option<Self> {
        match old.version() {
            1 => old.decode().map(|StatisticsV1 { watermark, total }| Self {
                watermark,
                total,
                late: 0,
            }),
            _ => None,
        }
    }
}

/// Ignores a time in the future: one record from a wrong clock would make all later ones late.
fn stream_time(commit: &RiderContext) -> Option<i64> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64;
    commit.timestamp.filter(|time| *time <= now)
}

/// The state of version 1.
#[derive(Clone, Default, Serialize, Deserialize)]
struct StatisticsV1 {
    watermark: Option<i64>,
    total: u64,
}

async fn handle(record: Record) -> Result<Outcome, Failure> {
    let cents: u64 = record.json()?;
    let watermark = Statistics::from_rider(&record.rider())?.watermark;
    let is_late = record.timestamp() < watermark;
    // As if for a web service, so that records complete out of order.
    let is_slow = record.offset() % 40 == 0;
    sleep(Duration::from_millis(if is_slow { 200 } else { 20 })).await;
    Ok(Outcome::done_with(Payment { cents, is_late }))
}

fn service<S: SerdeState<Update = Payment>>(builder: Builder) -> Builder {
    builder
        .concurrency(50)
        .commit_interval(Duration::from_millis(50))
        .serde_state::<S>()
        .async_handler(handle)
}

// ---- the demonstration ----

const PARTITIONS: i32 = 4;
const KEYS: u64 = 200;

/// In each round, every key pays 0 cents, then 1 cent, and so on.
const PAYMENTS_PER_KEY: u64 = 10;

const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The first argument of a process that is a member.
const MEMBER_FLAG: &str = "--member";

/// The exit code of a member that can't continue a partition's state.
const STATE_EXIT_CODE: u8 = 3;

impl SerdeState for StatisticsV1 {
    const VERSION: u32 = 1;
    type Update = Payment;

    fn apply(&mut self, payment: &Payment) {
        self.total += payment.cents;
    }

    fn on_commit(&mut self, commit: &RiderContext) {
        self.watermark = self.watermark.max(stream_time(commit));
    }
}

#[tokio::main]
async fn main() -> Result<ExitCode, Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.as_slice() {
        [flag, version, topic, properties @ ..] if flag == MEMBER_FLAG => {
            run_member(version, topic, properties).await
        }
        _ => demonstrate().await.map(|()| ExitCode::SUCCESS),
    }
}

/// Runs a member until its stdin is closed.
async fn run_member(
    version: &str,
    topic: &str,
    properties: &[String],
) -> Result<ExitCode, Box<dyn Error>> {
    let mut client = ClientConfig::new();
    for (name, value) in properties.iter().filter_map(|it| it.split_once('=')) {
        client.set(name, value);
    }
    let builder = Keyway::builder(client).topics([topic]);
    let builder = match version {
        "1" => service::<StatisticsV1>(builder),
        _ => service::<Statistics>(builder),
    };
    let engine = builder.build()?.start()?;
    let stdin = std::thread::spawn(|| io::copy(&mut io::stdin(), &mut io::sink()));
    while !stdin.is_finished() && engine.ended().is_none() {
        sleep(POLL_INTERVAL).await;
    }
    engine.drain(Duration::from_secs(10));
    match engine.finished().await {
        Ok(_) => Ok(ExitCode::SUCCESS),
        Err(reason @ StopReason::RiderState { .. }) => {
            println!("Version {version} stops: {reason}");
            Ok(ExitCode::from(STATE_EXIT_CODE))
        }
        Err(reason) => Err(reason.into()),
    }
}

async fn demonstrate() -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::from_arguments("running-total", PARTITIONS).await?;
    println!("Payments in {PARTITIONS} partitions, on {cluster}.");
    let mut traffic = Traffic {
        cluster: &cluster,
        paid: 0,
    };

    let mut first = start(&cluster, "1")?;
    let killed = traffic
        .feed_until(|it| it.total > 0 && it.total < it.paid)
        .await?;
    first.kill()?;
    first.wait()?;
    println!(
        "Version 1: killed at {} of {} cents.",
        killed.total, killed.paid
    );
    println!(
        "Waiting up to {:.0?} for its session to time out ...",
        cluster.takeover_time()
    );
    let mut second = start(&cluster, "1")?;
    traffic.feed_until(|it| it.total >= it.paid).await?;

    let mut canary = start(&cluster, "2")?;
    traffic.feed_until(|it| !it.upgraded.is_empty()).await?;
    // `wait` closes the member's stdin.
    canary.wait()?;
    let upgraded = traffic.committed()?.upgraded;
    println!("Canary: upgraded {} partitions, and left.", upgraded.len());
    until("version 1 to stop", || {
        !matches!(second.try_wait(), Ok(None))
    })
    .await?;
    let status = second.wait()?;
    if status.code() != Some(STATE_EXIT_CODE.into()) || traffic.committed()?.upgraded != upgraded {
        return Err(format!(
            "version 1 must stop and keep the newer states. It ended with {status}"
        )
        .into());
    }

    let mut deployed = start(&cluster, "2")?;
    traffic
        .feed_until(|it| {
            it.late > 0 && it.upgraded.len() == PARTITIONS as usize && it.total >= it.paid
        })
        .await?;
    deployed.wait()?;
    let Committed {
        paid, total, late, ..
    } = traffic.committed()?;
    cluster.clean_up().await?;
    println!("Version 2: {total} of {paid} cents, and {late} late payments.");
    if total != paid {
        return Err("a payment was lost or counted twice".into());
    }
    println!("Every payment counted once.");
    Ok(())
}

fn start(cluster: &Cluster, version: &str) -> io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([MEMBER_FLAG, version, cluster.topic()]);
    command.arg(format!("group.id={}", cluster.group()));
    for (name, value) in cluster.client().config_map() {
        command.arg(format!("{name}={value}"));
    }
    command.stdin(Stdio::piped()).spawn()
}

/// What the group's commits add up to.
#[derive(Default)]
struct Committed {
    /// The sum of the payments that were produced.
    paid: u64,
    total: u64,
    late: u64,
    /// The riders that have version 2.
    upgraded: Vec<(i32, Rider)>,
}

/// Produces payments in rounds. Each round repeats the first one's timestamps, so its payments are late.
struct Traffic<'c> {
    cluster: &'c Cluster,
    paid: u64,
}

impl Traffic<'_> {
    fn committed(&self) -> Result<Committed, Box<dyn Error>> {
        let mut all = Committed {
            paid: self.paid,
            ..Committed::default()
        };
        for (partition, rider) in self.cluster.committed_riders()? {
            let statistics = Statistics::from_rider(&rider)?;
            all.total += statistics.total;
            all.late += statistics.late;
            if matches!(
                StatisticsV1::from_rider(&rider),
                Err(RiderError::Newer { .. })
            ) {
                all.upgraded.push((partition, rider));
            }
        }
        all.upgraded.sort_by_key(|(partition, _)| *partition);
        Ok(all)
    }

    /// Keeps the members busy until the commits meet the condition.
    async fn feed_until(
        &mut self,
        condition: impl Fn(&Committed) -> bool,
    ) -> Result<Committed, Box<dyn Error>> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        loop {
            let committed = self.committed()?;
            if condition(&committed) {
                return Ok(committed);
            }
            if Instant::now() > deadline {
                return Err(
                    format!("timed out at {} of {} cents", committed.total, self.paid).into(),
                );
            }
            if committed.total >= self.paid {
                self.cluster.produce(KEYS * PAYMENTS_PER_KEY, KEYS)?;
                self.paid += KEYS * (0..PAYMENTS_PER_KEY).sum::<u64>();
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
