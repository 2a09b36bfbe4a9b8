//! A fold's restore of many small partitions, beside a consumer that reads the changelog into a map.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use keyway_stages::{Application, Bytes, Message, Partitioner, Running, Stage, State, Step, Topic};
use keyway_tests::{cluster, wait};
use rdkafka::Message as _;

use super::run::{Round, Run, RunResult, TIMEOUT, millis, read_to_end, verify_count};
use crate::contender::STAGE;
use crate::topics::COMPACTED;

const KEYS_PER_PARTITION: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

const SOURCE: Topic<Bytes, Bytes> = Topic::new("source", Bytes, Bytes);
const STATE: State<Bytes> = State::new("state", Bytes);

/// A fold that keeps the latest value of each key.
struct Fold {
    name: String,
    source: String,
    changelog: String,
    partitions: usize,
    /// The keys and values of the source.
    records: Vec<(String, String)>,
}

pub(super) fn measure(run: &Run<'_>) -> RunResult<Vec<Round>> {
    let (source, changelog) = (run.topic(run.size, &[]), run.topic(run.size, COMPACTED));
    let record = |number: usize| (format!("key-{number}"), format!("{number:0100}"));
    let fold = Fold {
        name: run.cluster.unique("fold"),
        source: source.name.clone(),
        changelog: changelog.name.clone(),
        partitions: run.size,
        records: (0..run.size * KEYS_PER_PARTITION).map(record).collect(),
    };
    fold.fill_changelog(run)?;
    run.compare(
        |proxy| fold.restore(&proxy.address()),
        |proxy| fold.read_into_map(&proxy.address()),
    )
}

impl Fold {
    fn start(&self, brokers: &str) -> RunResult<Running> {
        let keep = |_: Vec<u8>, message: Message<Vec<u8>, Vec<u8>>| Step::to(message.value);
        let (source, changelog) = (self.source.clone(), self.changelog.clone());
        let application = Application::named(&self.name)
            .stage(Stage::named(STAGE).fold(SOURCE, STATE, keep))
            .topic_names(move |name| match name {
                "source" => source.clone(),
                _ => changelog.clone(),
            });
        Ok(application.start(&cluster::client(brokers))?)
    }

    /// Runs the fold itself, so that the changelog has real entries and transaction markers.
    fn fill_changelog(&self, run: &Run<'_>) -> RunResult {
        let records = self.records.iter().cloned();
        run.cluster.produce(
            &self.source,
            records.map(|(key, value)| (None::<i32>, Some(key), value)),
        );
        let running = self.start(run.cluster.bootstrap())?;
        let group = format!("{}.{STAGE}", self.name);
        wait_until(&running, || {
            run.committed(&group, &self.source) == self.records.len()
        })?;
        stop(&running)
    }

    fn restore(&self, brokers: &str) -> RunResult<Vec<f64>> {
        let running = self.start(brokers)?;
        wait_until(&running, || !running.restores().is_empty())?;
        let assigned = Instant::now();
        wait_until(&running, || {
            running.restores().iter().filter(|it| it.is_done).count() == self.partitions
        })?;
        let time = assigned.elapsed();

        let entries = running
            .restores()
            .iter()
            .map(|it| it.entries as usize)
            .sum();
        verify_count("restored entries", entries, self.records.len())?;
        for (key, value) in &self.records {
            // The source was produced with librdkafka's default partitioner.
            let query = || running.state(&STATE, key, Partitioner::Crc32);
            wait_until(&running, || query().is_ok())?;
            if query()?.as_deref() != Some(value.as_bytes()) {
                return Err(format!("{key} has the wrong state").into());
            }
        }
        stop(&running)?;
        Ok(vec![millis(time)])
    }

    fn read_into_map(&self, brokers: &str) -> RunResult<Vec<f64>> {
        let (mut entries, start) = (HashMap::new(), Instant::now());
        let changelog = (self.changelog.as_str(), self.partitions);
        // Closing the consumer is not timed.
        let _consumer = read_to_end(brokers, &self.name, changelog, |entry| {
            let [key, value] =
                [entry.key(), entry.payload()].map(|it| it.unwrap_or_default().to_vec());
            entries.insert(key, value);
            Ok(())
        })?;
        let time = start.elapsed();

        // An entry has its state at the end.
        let correct = self.records.iter().filter(|(key, value)| {
            entries
                .get(key.as_bytes())
                .is_some_and(|entry| entry.ends_with(value.as_bytes()))
        });
        verify_count("correct entries", correct.count(), self.records.len())?;
        Ok(vec![millis(time)])
    }
}

fn wait_until(running: &Running, condition: impl Fn() -> bool) -> RunResult {
    let poll = || match running.ended() {
        Some(end) => Some(Err(format!("the stage stopped unexpectedly: {end:?}"))),
        None => condition().then_some(Ok(())),
    };
    let result = wait::try_until_every(POLL_INTERVAL, TIMEOUT, poll);
    Ok(result.ok_or("waiting for the fold timed out")??)
}

fn stop(running: &Running) -> RunResult {
    running.stop(TIMEOUT);
    Ok(running.wait()?)
}
