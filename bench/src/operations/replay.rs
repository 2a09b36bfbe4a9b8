//! `keyway dead-letters replay`, beside a consumer and an idempotent producer that copy the dead letters.

use std::collections::BTreeMap;
use std::time::Instant;

use keyway_tests::cluster::{self, Received, send_blocking};
use keyway_tests::proxy::{PRODUCE, Proxy};
use rdkafka::Message as _;
use rdkafka::consumer::{CommitMode, Consumer as _};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use super::run::{Round, Run, RunResult, TIMEOUT, millis, read_to_end, run_command, verify_count};

const PARTITIONS: usize = 4;

/// Each key's values, in order.
type ValuesByKey = BTreeMap<Vec<u8>, Vec<Vec<u8>>>;

struct Replay<'a> {
    run: &'a Run<'a>,
    source: &'a str,
    dead_letters: &'a str,
    expected: ValuesByKey,
}

pub(super) fn measure(run: &Run<'_>, keys: usize) -> RunResult<Vec<Round>> {
    let topics = [(); 2].map(|()| run.topic(PARTITIONS, &[]));
    let [source, dead_letters] = topics.each_ref().map(|topic| topic.name.as_str());
    let record = |number: usize| {
        let key = format!("key-{}", number % keys);
        (None::<i32>, Some(key), format!("{number:0100}"))
    };
    run.cluster.produce(source, (0..run.size).map(record));
    run_command(&format!(
        "run --brokers {} --group {} --topic {source} --start earliest --ordering unordered --handler fail:1 --retry 1 \
         --dead-letter {dead_letters} --records {}",
        run.cluster.bootstrap(),
        run.cluster.unique("failing"),
        run.size
    ))?;
    let written = run.cluster.read(dead_letters);
    verify_count("dead letters", written.len(), run.size)?;
    let replay = Replay {
        run,
        source,
        dead_letters,
        expected: values_by_key(written),
    };
    run.compare(
        |proxy| replay.verified(proxy, |group| replay.with_command(&proxy.address(), group)),
        |proxy| replay.verified(proxy, |group| replay.copy(&proxy.address(), group)),
    )
}

impl Replay<'_> {
    /// Calls `replay` with a new group, and verifies what it has appended to the source. It returns its milliseconds.
    fn verified(
        &self,
        proxy: &Proxy,
        replay: impl FnOnce(&str) -> RunResult<f64>,
    ) -> RunResult<Vec<f64>> {
        let cluster = self.run.cluster;
        let (group, ends) = (cluster.unique("replay"), cluster.end_offsets(self.source));
        let time = replay(&group)?;
        let mut replayed = cluster.read(self.source);
        replayed.retain(|it| it.offset >= ends[it.partition as usize]);
        verify_count("replayed records", replayed.len(), self.run.size)?;
        if values_by_key(replayed) != self.expected {
            return Err(
                "a key's replayed records differ from its dead letters, or are out of order".into(),
            );
        }
        let committed = self.run.committed(&group, self.dead_letters);
        verify_count("committed dead letters", committed, self.run.size)?;
        let requests: usize = proxy.responses(PRODUCE).iter().sum();
        Ok(vec![time, requests as f64])
    }

    fn with_command(&self, brokers: &str, group: &str) -> RunResult<f64> {
        let (_, time) = run_command(&format!(
            "dead-letters replay --brokers {brokers} --topic {} --progress-group {group} --yes",
            self.dead_letters
        ))?;
        Ok(time)
    }

    fn copy(&self, brokers: &str, group: &str) -> RunResult<f64> {
        let start = Instant::now();
        let producer: BaseProducer = cluster::client(brokers)
            .set("enable.idempotence", "true")
            .create()?;
        let consumer = read_to_end(brokers, group, (self.dead_letters, PARTITIONS), |record| {
            let mut copy = BaseRecord::<[u8], [u8]>::to(self.source);
            (copy.key, copy.payload) = (record.key(), record.payload());
            copy.timestamp = record.timestamp().to_millis();
            send_blocking(&producer, copy);
            Ok(())
        })?;
        producer.flush(TIMEOUT)?;
        consumer.commit_consumer_state(CommitMode::Sync)?;
        Ok(millis(start.elapsed()))
    }
}

fn values_by_key(records: Vec<Received>) -> ValuesByKey {
    let mut values = ValuesByKey::new();
    for record in records {
        let of_key = values.entry(record.key.unwrap_or_default()).or_default();
        of_key.push(record.value.unwrap_or_default());
    }
    values
}
