//! Measures the latency from an input's producer to its output's reader, which both run in this process, and the
//! contender's CPU time, at a steady rate.

use std::cell::RefCell;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::{Duration, Instant};

use keyway_tests::benchmarks;
use keyway_tests::cluster::{Cluster, send_blocking};
use keyway_tests::proxy::{PRODUCE, Proxy};
use rdkafka::producer::{BaseProducer, BaseRecord};

use crate::contender::{Measurement, ProduceCosts, Task, percentiles};
use crate::entrant::Process;
use crate::topics::{key_of, value_of};
use crate::verify::read_outputs;

/// The seconds of records in a run. The first is a warm-up.
pub(crate) const SECONDS: u64 = 5;

/// The records that are sent at once. The rest follow when their outputs show that the contender has started.
const FIRST_RECORDS: u64 = 100;

const KEYS: u64 = 10_000;

/// Feeds a running contender until each record has its output.
pub(crate) fn measure(
    cluster: &Cluster,
    task: &Task,
    process: Process,
) -> Result<Measurement, String> {
    let output = task
        .output
        .as_deref()
        .ok_or("the contender has no outputs")?;
    let per_second = task.records / SECONDS;
    let (started, has_started) = mpsc::channel();
    let (mut arrivals, mut warm_cpu) = (Vec::new(), Duration::ZERO);
    let process = RefCell::new(process);
    let (sent, read) = thread::scope(|scope| {
        let sender = scope.spawn(move || send(cluster, task, per_second, &has_started));
        let (arrivals, warm_cpu, process) = (&mut arrivals, &mut warm_cpu, &process);
        let has_ended = || process.borrow_mut().check_running().is_err();
        let read = read_outputs(cluster.client(), output, task, has_ended, move |number| {
            arrivals.push((number, Instant::now()));
            if arrivals.len() as u64 == FIRST_RECORDS {
                let _ = started.send(());
            }
            if arrivals.len() as u64 == per_second {
                *warm_cpu = process.borrow().cpu_time();
            }
        });
        (sender.join().expect("no panic"), read)
    });
    read?;
    let process = process.into_inner();
    let cpu = process.cpu_time().saturating_sub(warm_cpu);
    arrivals.retain(|(number, _)| *number >= per_second);
    let micros = |&(number, at): &(u64, Instant)| (at - sent[number as usize]).as_secs_f64() * 1e6;
    let (_, end) = arrivals.last().ok_or("too few records: raise --records")?;
    Ok(Measurement {
        records: arrivals.len() as u64,
        nanos: (*end - sent[per_second as usize]).as_nanos() as u64,
        cpu_nanos: cpu.as_nanos() as u64,
        peak_bytes: process.peak_memory(),
        since_produced: percentiles(arrivals.iter().map(micros)),
        ..Measurement::default()
    })
}

/// Like [`measure`], for a contender behind this proxy. Adds what its outputs cost the broker.
pub(crate) fn measure_costs(
    cluster: &Cluster,
    task: &Task,
    process: Process,
    proxy: &Proxy,
) -> Result<Measurement, String> {
    let measured = measure(cluster, task, process)?;
    let requests: usize = proxy.responses(PRODUCE).iter().sum();
    // A broker serves batches as it has stored them.
    let (reader, mut client) = (Proxy::start(cluster), cluster.client());
    client.set("bootstrap.servers", reader.address());
    read_outputs(
        client,
        task.output.as_deref().unwrap_or_default(),
        task,
        || false,
        drop,
    )?;
    Ok(Measurement {
        produce: Some(ProduceCosts {
            requests_per_second: requests as f64 / SECONDS as f64,
            stored_bytes_per_record: reader.fetched_bytes() as f64 / task.records as f64,
        }),
        ..measured
    })
}

/// Produces the records, and returns when each was sent. Stops early if the contender never starts.
fn send(
    cluster: &Cluster,
    task: &Task,
    per_second: u64,
    has_started: &Receiver<()>,
) -> Vec<Instant> {
    let producer = benchmarks::producer_config(cluster)
        .set("linger.ms", "1")
        .create();
    let producer: BaseProducer = producer.expect("a producer");
    let (mut sent, mut start) = (Vec::new(), Instant::now());
    for number in 0..task.records {
        if number == FIRST_RECORDS {
            if has_started.recv().is_err() {
                return sent;
            }
            start = Instant::now();
        }
        let due = Duration::from_secs_f64(
            number.saturating_sub(FIRST_RECORDS) as f64 / per_second as f64,
        );
        if due > start.elapsed() {
            producer.poll(Duration::ZERO);
            thread::sleep(Duration::from_millis(1));
        }
        let (key, value) = (key_of(number, KEYS), value_of(number));
        sent.push(Instant::now());
        send_blocking(
            &producer,
            BaseRecord::to(&task.topic).key(&key).payload(&value),
        );
    }
    crate::topics::flush(&producer);
    sent
}
