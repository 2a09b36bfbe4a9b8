//! Rollouts of `deploy/kubernetes.yml` under load, and the protocol changes that `docs/deployment.md` describes.

mod deployment;
mod kept_partitions;
mod protocol_changes;
mod slow_calls;

use std::collections::BTreeMap;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use keyway_tests::count;
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{http_service, wait};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};

use self::deployment::{Deployment, Pause, Pod, replicas};

/// Longer than a revoke waits for writes, and shorter than the manifest's handler timeout.
const SLOW_CALL: Duration = Duration::from_secs(16);

/// One record in this many is slow.
const SLOW_EVERY: i32 = 100;

/// At this rate each member nearly always has slow calls in flight.
const RECORD_INTERVAL: Duration = Duration::from_millis(20);

/// A longer gap between a partition's calls is a pause. Each partition gets several records a second.
const MIN_PAUSE: Duration = Duration::from_secs(8);

const MANIFEST: &[&str] = &[];
const EAGER: &[&str] = &["-Xgroup.protocol=classic"];

/// What a rollout did to its group.
struct Rollout {
    /// The length of each period in which all partitions were being handed over.
    group_stops: Vec<Duration>,
    /// The pauses of partitions that stayed on their pod.
    pauses: Vec<Pause>,
    /// The max number of warnings about eager rebalancing in one pod's log.
    eager_warnings: usize,
    /// The group's protocol afterwards.
    protocol: String,
}

/// Replaces the pods of a group under load. Asserts that the handler gets each record once.
fn roll_out(partitions: i32, from: &[&str], to: &[&str]) -> Rollout {
    let world = World::new(partitions);
    let calls = Arc::new(Mutex::new(BTreeMap::<i32, u32>::new()));
    let counted = Arc::clone(&calls);
    let url = http_service::start(move |request| {
        let number = request.body.parse().expect("a number");
        *counted
            .lock()
            .expect("an unpoisoned lock")
            .entry(number)
            .or_default() += 1;
        if number % SLOW_EVERY == 0 {
            thread::sleep(SLOW_CALL);
        }
        "200 OK"
    });
    let until_balanced = |pods: &[Pod]| {
        wait::until("a balanced group", WAIT_TIMEOUT, || {
            let share = partitions as usize / pods.len();
            count::each_exactly(pods.iter().map(Pod::partitions), &vec![share; pods.len()])
                .then_some(())
        });
    };
    let until_called = |records| {
        wait::until(&format!("{records} calls"), WAIT_TIMEOUT, || {
            count::at_least(
                calls.lock().expect("an unpoisoned lock").len(),
                records as usize,
            )
            .then_some(())
        });
    };

    let deployment = Deployment::new(&world, &url);
    let mut old = Vec::from_iter((0..replicas()).map(|_| deployment.start(from)));
    until_balanced(&old);
    let (mut new, produced) = produce_during(&world, || {
        until_called(SLOW_EVERY * replicas());
        let new = deployment.roll_out(&mut old, to);
        until_balanced(&new);
        new
    });
    until_called(produced);
    let protocol = world.cluster.group_type(&world.group).expect("a group");
    new.iter_mut().for_each(Pod::terminate);

    let mut repeated = calls.lock().expect("an unpoisoned lock").clone();
    repeated.retain(|_, calls| *calls > 1);
    let pods = Vec::from_iter(old.into_iter().chain(new));
    let logs = Vec::from_iter(pods.iter().map(|pod| pod.http.log()));
    assert!(
        repeated.is_empty(),
        "repeated: {repeated:?}\n{}",
        logs.join("\n")
    );
    let committed = world.committed().into_iter().map(|commit| commit.offset);
    assert_eq!(committed.sum::<i64>(), i64::from(produced));
    let group_stops = group_stops(&pods);
    let pauses = Vec::from_iter(pods.iter().flat_map(|pod| pod.pauses(MIN_PAUSE)));
    eprintln!(
        "{partitions} partitions, {from:?} to {to:?}: {produced} records, group stops: {group_stops:?}, pauses: {pauses:?}"
    );
    let warnings = logs
        .iter()
        .map(|log| log.matches("eager-rebalance").count());
    Rollout {
        group_stops,
        pauses,
        eager_warnings: warnings.max().unwrap_or(0),
        protocol,
    }
}

/// Produces numbered records while `work` runs. Returns its result and their count.
fn produce_during<T: Send>(world: &World<'_>, work: impl FnOnce() -> T + Send) -> (T, i32) {
    let partitions = world.cluster.partitions(&world.topic);
    let producer: ThreadedProducer<DefaultProducerContext> = world
        .client()
        .set("enable.idempotence", "true")
        .create()
        .expect("a producer");
    thread::scope(|scope| {
        let worker = scope.spawn(work);
        let mut count = 0;
        while !worker.is_finished() {
            let text = count.to_string();
            // Slow records take turns among the partitions, like the others.
            let partition = (count / SLOW_EVERY + count % SLOW_EVERY) % partitions;
            let record = BaseRecord::to(&world.topic)
                .partition(partition)
                .key(&text)
                .payload(&text);
            producer.send(record).expect("capacity in the queue");
            count += 1;
            thread::sleep(RECORD_INTERVAL);
        }
        producer.flush(WAIT_TIMEOUT).expect("acks");
        (
            worker.join().unwrap_or_else(|panic| resume_unwind(panic)),
            count,
        )
    })
}

/// Returns the gaps that no assignment's calls span.
fn group_stops(pods: &[Pod]) -> Vec<Duration> {
    let mut spans = Vec::from_iter(pods.iter().flat_map(Pod::active_spans));
    spans.sort_by_key(|span| span.start);
    let (mut stops, mut active_until) = (Vec::new(), spans[0].end);
    for span in spans {
        if span.start > active_until {
            stops.push(Duration::from_nanos(span.start - active_until));
        }
        active_until = active_until.max(span.end);
    }
    stops
}

/// Each new pod has to become ready without a partition.
#[test]
#[ignore = "brokers"]
fn one_partition_per_pod() {
    let rollout = roll_out(replicas(), MANIFEST, MANIFEST);
    assert_eq!((rollout.group_stops, rollout.eager_warnings), (vec![], 0));
    assert_eq!(rollout.pauses, []);
}

/// Each new pod takes partitions that have slow calls in flight. Their old pod's other partitions pause meanwhile.
#[test]
#[ignore = "brokers"]
fn revokes_wait_for_slow_calls() {
    let rollout = roll_out(replicas() * 4, MANIFEST, MANIFEST);
    assert_eq!((rollout.group_stops, rollout.eager_warnings), (vec![], 0));
    assert!(rollout.pauses.iter().all(|pause| pause.has_revoke));
}

#[test]
#[ignore = "brokers"]
fn eager_group_upgrades_online() {
    let rollout = roll_out(replicas() * 4, EAGER, MANIFEST);
    assert_eq!(
        (&*rollout.protocol, rollout.eager_warnings),
        ("consumer", 1)
    );
}

#[test]
#[ignore = "brokers"]
fn upgrade_rolls_back_online() {
    let rollout = roll_out(replicas() * 4, MANIFEST, EAGER);
    assert_eq!(rollout.protocol, "classic");
}
