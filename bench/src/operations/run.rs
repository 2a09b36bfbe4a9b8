//! What the rows share: rounds, proxies, topics, and a plain reader.

use std::collections::HashSet;
use std::error::Error;
use std::time::{Duration, Instant};

use keyway_tests::cluster::{self, Cluster};
use keyway_tests::command;
use keyway_tests::proxy::Proxy;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::BorrowedMessage;
use rdkafka::{Offset, TopicPartitionList};
use serde_json::Value;

use crate::contender::tune_fetching;

/// The timeout of each wait.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) type RunResult<T = ()> = Result<T, Box<dyn Error>>;

/// A row at one size.
pub(super) struct Run<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) size: usize,
    pub(super) rounds: usize,
    pub(super) round_trip: Duration,
    pub(super) is_quick: bool,
}

/// One contender's result in one round.
pub(super) struct Sample {
    /// A value for each of the row's metrics.
    pub(super) values: Vec<f64>,
    pub(super) connections: usize,
}

pub(super) struct Round {
    pub(super) keyway: Sample,
    pub(super) plain: Sample,
}

/// A topic that is deleted when dropped, since its partitions would keep the broker busy during later rows.
pub(super) struct TempTopic<'a> {
    cluster: &'a Cluster,
    pub(super) name: String,
}

impl Drop for TempTopic<'_> {
    fn drop(&mut self) {
        self.cluster.delete_topic(&self.name);
    }
}

impl Run<'_> {
    pub(super) fn topic(&self, partitions: usize, properties: &[(&str, &str)]) -> TempTopic<'_> {
        let (cluster, name) = (self.cluster, self.cluster.unique("operations"));
        cluster.create_topic(&name, partitions as i32, properties);
        TempTopic { cluster, name }
    }

    pub(super) fn proxy(&self) -> Proxy {
        Proxy::with_round_trip(self.cluster, self.round_trip)
    }

    /// Returns the sum of a group's committed offsets in a topic.
    pub(super) fn committed(&self, group: &str, topic: &str) -> usize {
        let commits = self.cluster.committed(group, topic);
        commits.iter().map(|it| it.offset as usize).sum()
    }

    /// Runs both contenders in each round, in alternating order. Each gets a new proxy, and returns its values.
    pub(super) fn compare(
        &self,
        keyway: impl Fn(&Proxy) -> RunResult<Vec<f64>>,
        plain: impl Fn(&Proxy) -> RunResult<Vec<f64>>,
    ) -> RunResult<Vec<Round>> {
        let mut rounds = Vec::new();
        for round in 0..self.rounds {
            rounds.push(if round.is_multiple_of(2) {
                Round {
                    keyway: self.sample("Keyway", &keyway)?,
                    plain: self.sample("plain", &plain)?,
                }
            } else {
                Round {
                    plain: self.sample("plain", &plain)?,
                    keyway: self.sample("Keyway", &keyway)?,
                }
            });
        }
        Ok(rounds)
    }

    fn sample(
        &self,
        title: &str,
        contender: impl Fn(&Proxy) -> RunResult<Vec<f64>>,
    ) -> RunResult<Sample> {
        let proxy = self.proxy();
        Ok(Sample {
            values: contender(&proxy).map_err(|error| format!("{title}: {error}"))?,
            connections: proxy.connections(),
        })
    }
}

pub(super) fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1_000.0
}

pub(super) fn verify_count(what: &str, found: usize, expected: usize) -> RunResult {
    if found != expected {
        return Err(format!("expected {expected} {what}, found {found}").into());
    }
    Ok(())
}

/// Runs `keyway` with arguments that are separated by spaces. Returns its output, and its time in milliseconds.
pub(super) fn run_command(arguments: &str) -> RunResult<(Value, f64)> {
    // The first use builds the command.
    let program = command::keyway();
    let start = Instant::now();
    let output = command::run_json_with(program, &Vec::from_iter(arguments.split(' ')));
    if output.code != 0 {
        return Err(format!("`keyway {arguments}` failed: {output:?}").into());
    }
    Ok((output.json, millis(start.elapsed())))
}

/// Creates a tuned consumer, and reads a whole topic without joining the group. Returns the consumer, which can commit.
pub(super) fn read_to_end(
    brokers: &str,
    group: &str,
    (topic, partitions): (&str, usize),
    mut on_record: impl FnMut(&BorrowedMessage<'_>) -> RunResult,
) -> RunResult<BaseConsumer> {
    let consumer: BaseConsumer = tune_fetching(&mut cluster::client(brokers))
        .set("group.id", group)
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        // The end of a partition is only reported by an empty fetch.
        .set("fetch.wait.max.ms", "10")
        .create()?;
    let mut assignment = TopicPartitionList::new();
    assignment.add_partition_range(topic, 0, partitions as i32 - 1);
    assignment.set_all_offsets(Offset::Offset(0))?;
    consumer.assign(&assignment)?;
    let (mut ended, start) = (HashSet::new(), Instant::now());
    while ended.len() < partitions {
        match consumer.poll(Duration::from_millis(100)) {
            Some(Err(KafkaError::PartitionEOF(partition))) => _ = ended.insert(partition),
            Some(record) => on_record(&record?)?,
            None if start.elapsed() > TIMEOUT => {
                return Err(format!("reading {topic} timed out").into());
            }
            None => {}
        }
    }
    Ok(consumer)
}
