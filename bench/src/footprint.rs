//! What an idle member costs its cluster, beside a plain consumer with librdkafka's defaults.

use std::error::Error;
use std::time::{Duration, Instant};

use clap::{Parser, value_parser};
use keyway::{Keyway, Record, StartAt};
use keyway_tests::cluster::Cluster;
use keyway_tests::proxy::FETCH;
use keyway_tests::proxy::simulated::{SimulatedCluster, Usage};
use keyway_tests::world::{Protocol, World};
use rdkafka::consumer::{BaseConsumer, Consumer};

/// The arguments of `footprint`.
#[derive(Debug, Parser)]
pub struct Footprint {
    /// Simulated brokers.
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u8).range(1..=i64::from(SimulatedCluster::MAX_BROKERS)))]
    brokers: u8,
    /// Partitions, which the brokers lead in turn.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(1..=1_000))]
    partitions: u16,
    /// The group protocol: range, cooperative or consumer.
    #[arg(long, default_value_t = Protocol::Consumer)]
    protocol: Protocol,
    /// Seconds from the start to the measurement.
    #[arg(long, default_value_t = 120, value_name = "SECONDS")]
    settle: u16,
    /// Seconds to measure.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
}

impl Footprint {
    /// Measures all consumers at the same time, and returns a Markdown table.
    ///
    /// # Errors
    /// If a consumer does not start, or has not read its partitions when the measurement begins.
    pub fn run(&self, cluster: &Cluster) -> Result<String, Box<dyn Error>> {
        const NAMES: [&str; 3] = [
            "plain consumer",
            "Keyway",
            "Keyway, `fetch.wait.max.ms=500`",
        ];
        let world = World::on(cluster, self.partitions.into(), &[]);
        let records = world
            .fill(self.partitions.into(), self.partitions.into())
            .len() as u64;
        let views = NAMES.map(|_| SimulatedCluster::start(cluster, self.brokers));
        let [mut plain, default, mut long_wait] = views.each_ref().map(|view| {
            let (mut client, group) = (rdkafka::ClientConfig::new(), cluster.unique("footprint"));
            keyway_tests::cluster::use_default_group_timeouts(&cluster.client(), &group);
            self.protocol.set(
                client
                    .set("bootstrap.servers", view.address())
                    .set("group.id", group),
            );
            client
        });
        long_wait.set("fetch.wait.max.ms", "500");
        let plain: BaseConsumer = plain.set("auto.offset.reset", "earliest").create()?;
        plain.subscribe(&[&world.topic])?;
        let mut engines = Vec::new();
        for client in [default, long_wait] {
            let builder = Keyway::builder(client)
                .topics([&world.topic])
                .start_at(StartAt::Earliest);
            engines.push(builder.handler(|_: &Record| ()).build()?.start()?);
        }

        if poll_for(&plain, self.settle) < records
            || engines.iter().any(|it| it.status().completed < records)
        {
            return Err("a consumer has not read its partitions yet: raise --settle".into());
        }
        let before = views.each_ref().map(SimulatedCluster::usage);
        poll_for(&plain, self.seconds);
        let mut table = "| consumer | peak connections | open | newly opened | fetches/s | other requests/s | kB/s |\n\
                         |---|---:|---:|---:|---:|---:|---:|".to_owned();
        for ((name, view), before) in NAMES.iter().zip(&views).zip(&before) {
            table += &format!("\n| {name} | {} |", self.row(before, &view.usage()));
        }
        Ok(table)
    }

    fn row(&self, before: &Usage, after: &Usage) -> String {
        let rate =
            |of: fn(&Usage) -> usize| (of(after) - of(before)) as f64 / f64::from(self.seconds);
        let fetches = rate(|it| it.requests_of(FETCH));
        format!(
            "{} | {} | {} | {fetches:.0} | {:.2} | {:.1}",
            after.peak,
            after.open,
            after.opened - before.opened,
            rate(|it| it.requests.values().sum()) - fetches,
            rate(|it| it.bytes) / 1_000.0
        )
    }
}

/// Polls for this long, and returns the number of records.
fn poll_for(consumer: &BaseConsumer, seconds: u16) -> u64 {
    let deadline = Instant::now() + Duration::from_secs(seconds.into());
    let mut records = 0;
    while let Some(remaining) = deadline.checked_duration_since(Instant::now()) {
        records += u64::from(matches!(consumer.poll(remaining), Some(Ok(_))));
    }
    records
}
