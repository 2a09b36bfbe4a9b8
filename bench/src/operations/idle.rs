//! The traffic of an idle member with many partitions, beside a plain consumer with default settings.
//!
//! Fetching less often would save traffic, so the latency of a later record is measured too. Timers set both, so the two
//! contenders run at the same time.

use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use keyway::{Keyway, Record, StartAt};
use keyway_tests::proxy::Proxy;
use keyway_tests::{cluster, wait};
use rdkafka::consumer::{BaseConsumer, Consumer as _};

use super::run::{Round, Run, RunResult, Sample, TIMEOUT, millis};
use crate::quartiles::Quartiles;

/// The time from the last record until the traffic is measured.
const SETTLE_TIME: Duration = Duration::from_secs(5);
const MEASURED_TIME: Duration = Duration::from_secs(10);

/// The idle time before each probe record. They differ, so that the probes arrive at different times of a fetch's wait.
const PROBE_PAUSES_MILLIS: [u64; 5] = [0, 1_100, 1_200, 1_300, 1_400];

/// `--quick` divides all these times by this.
const QUICK_DIVISOR: u32 = 20;

/// What is seen of a contender.
struct Member {
    proxy: Proxy,
    /// The time at which it received each record.
    arrivals: Receiver<Instant>,
}

pub(super) fn measure(run: &Run<'_>) -> RunResult<Vec<Round>> {
    let topic = run.topic(run.size, &[]);
    produce(run, &topic.name, 0..run.size);
    (0..run.rounds).map(|_| round(run, &topic.name)).collect()
}

fn produce(run: &Run<'_>, topic: &str, partitions: impl IntoIterator<Item = usize>) {
    let record = |partition: usize| (Some(partition as i32), Some("key"), "value");
    run.cluster
        .produce(topic, partitions.into_iter().map(record));
}

fn round(run: &Run<'_>, topic: &str) -> RunResult<Round> {
    let connect = || {
        let (proxy, (sender, arrivals)) = (run.proxy(), mpsc::channel());
        let mut client = cluster::client(&proxy.address());
        client.set("group.id", run.cluster.unique("idle"));
        (client, sender, Member { proxy, arrivals })
    };
    let (client, sender, keyway) = connect();
    let engine = Keyway::builder(client)
        .topics([topic])
        .start_at(StartAt::Earliest)
        .handler(move |_: &Record| _ = sender.send(Instant::now()))
        .build()?
        .start()?;
    let (mut client, sender, plain) = connect();
    let consumer: BaseConsumer = client.set("auto.offset.reset", "earliest").create()?;
    consumer.subscribe(&[topic])?;
    let observed = thread::scope(|scope| {
        // Dropping this ends the thread, also after a panic.
        let (_running, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                if matches!(consumer.poll(Duration::from_millis(100)), Some(Ok(_))) {
                    let _ = sender.send(Instant::now());
                }
            }
        });
        observe(run, topic, [&keyway, &plain])
    });
    engine.stop(TIMEOUT);
    wait::until_ended(&engine, TIMEOUT)
        .map_err(|reason| format!("the engine failed: {reason:?}"))?;
    observed
}

/// Waits until Keyway and the plain consumer have read the topic, and measures both.
fn observe(run: &Run<'_>, topic: &str, members: [&Member; 2]) -> RunResult<Round> {
    let sleep = |time: Duration| thread::sleep(time / if run.is_quick { QUICK_DIVISOR } else { 1 });
    let records: i64 = run.cluster.end_offsets(topic).iter().sum();
    for member in members {
        (0..records).try_for_each(|_| member.next_arrival().map(drop))?;
    }
    sleep(SETTLE_TIME);
    let bytes = || members.map(|it| it.proxy.forwarded_bytes());
    let (before, start) = (bytes(), Instant::now());
    sleep(MEASURED_TIME);
    let (after, time) = (bytes(), start.elapsed());

    let mut latencies = [Vec::new(), Vec::new()];
    for (probe, pause) in PROBE_PAUSES_MILLIS.into_iter().enumerate() {
        sleep(Duration::from_millis(pause));
        let sent = Instant::now();
        produce(run, topic, [probe * run.size / PROBE_PAUSES_MILLIS.len()]);
        for (member, latencies) in members.iter().zip(&mut latencies) {
            let latency = member.next_arrival()?.checked_duration_since(sent);
            latencies.push(millis(latency.ok_or("a record was delivered twice")?));
        }
    }
    let [keyway, plain] = [0, 1].map(|index: usize| Sample {
        values: vec![
            (after[index] - before[index]) as f64 / 1_000.0 / time.as_secs_f64(),
            Quartiles::of(latencies[index].iter().copied()).map_or(f64::NAN, |it| it.median),
        ],
        connections: members[index].proxy.connections(),
    });
    Ok(Round { keyway, plain })
}

impl Member {
    fn next_arrival(&self) -> RunResult<Instant> {
        let arrival = self.arrivals.recv_timeout(TIMEOUT);
        Ok(arrival.map_err(|error| format!("a record did not arrive: {error}"))?)
    }
}
