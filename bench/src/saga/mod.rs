//! A live saga whose services are real engines, and a causal view of it.
//!
//! ```text
//!   customers --> orders --[payment]--> payments --[shipping]--> shipments --[closing]--.
//!                   ^-------------------------------------------------------------------'
//!   the view reads all three topics
//! ```
//!
//! Each group has two members, which all run in this process. Afterwards, new views replay the logs with and without gating.

mod services;
mod view;

use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use keyway::{Builder, Engine};
use keyway_tests::cluster::Cluster;
use keyway_tests::wait;
use serde::Serialize;

use self::services::Services;
use self::view::View;
use crate::topics::PARTITIONS;

/// The calls in flight of each member.
const CONCURRENCY: u32 = 12;

/// How long a group may take to start, and a service to finish its records.
const TIMEOUT: Duration = Duration::from_secs(600);

/// How long the view may take for its remaining records.
const DRAIN_TIME: Duration = Duration::from_secs(5);

/// The max time for which a replay is measured.
const MAX_REPLAY_TIME: Duration = Duration::from_secs(60);

/// What the services write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Senders {
    /// No stamps. The view is not causal either.
    Plain,
    /// `stamp_outputs`.
    StampOutputs,
    /// `Causal::default().per_key()`.
    PerKey,
    /// `Causal::default()`.
    WholeStamps,
}

/// The arguments of `saga`.
#[derive(Debug, Clone, Copy, Parser, Serialize)]
pub struct Saga {
    /// What the services write.
    #[arg(long, value_enum, default_value = "stamp-outputs")]
    senders: Senders,
    /// The records a second in all topics together.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(4..=100_000))]
    rate: u32,
    /// For how long requests arrive.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=3_600))]
    seconds: u32,
    /// The percentage of calls that take 500 ms. The others take 5 to 20 ms.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(..=100))]
    slow_percent: u8,
    /// Leaves the closing service out, so that causes flow one way.
    #[arg(long)]
    one_way: bool,
}

/// The figures of a run. Delays are in seconds, from an effect's production until the view starts it.
#[derive(Debug, Serialize)]
pub struct Figures {
    #[serde(flatten)]
    saga: Saga,
    median_delay: f64,
    max_delay: f64,
    /// The median delay of the last tenth of the effects that have started.
    last_delay: f64,
    /// The share of the records that the view has finished.
    finished: f64,
    /// What the status of a member of the view said when the last request arrived.
    status: String,
    /// The records a second of a new view, and of one without causal delivery.
    replay_rate: f64,
    ungated_rate: f64,
}

impl Saga {
    /// Runs the saga and its replays, and prints the figures.
    ///
    /// # Errors
    /// If a causal view has started an effect before its cause was done.
    pub fn run(self, cluster: &Cluster) -> Result<Figures, String> {
        let services = Services::start(cluster, self);
        let is_causal = self.senders != Senders::Plain;
        let view = View::start(&services, is_causal);
        let records = services.send_requests();
        let status = view.status();
        view.wait_for(records, DRAIN_TIME);
        let (delays, finished) = view.stop()?;
        let written = services.stop(DRAIN_TIME);
        let replay_time = Duration::from_secs(self.seconds.into()).min(MAX_REPLAY_TIME);
        let replay = |is_causal| View::start(&services, is_causal).rate(written, replay_time);
        let figures = Figures {
            saga: self,
            median_delay: median(&delays),
            max_delay: delays.iter().copied().fold(0.0, f64::max),
            last_delay: median(&delays[delays.len() / 10 * 9..]),
            finished: finished as f64 / records as f64,
            status,
            replay_rate: replay(is_causal)?,
            ungated_rate: replay(false)?,
        };
        for topic in &services.topics {
            cluster.delete_topic(topic);
        }
        println!("{}", serde_json::json!(figures));
        Ok(figures)
    }

    /// Returns the number of records of one request.
    fn steps(self) -> u64 {
        if self.one_way { 3 } else { 4 }
    }

    /// Returns the duration of a group's call for the record with this number.
    fn call_time(self, group: u64, number: u64) -> Duration {
        let mut random = fastrand::Rng::with_seed(number << 3 | group);
        Duration::from_millis(if random.u8(..100) < self.slow_percent {
            500
        } else {
            random.u64(5..=20)
        })
    }
}

/// Lets services with whole stamps write at least this many records. Returns the names of their topics, separated by commas.
pub(crate) fn write_backlog(cluster: &Cluster, one_way: bool, records: u64) -> String {
    const RATE: u32 = 500;
    let saga = Saga {
        senders: Senders::WholeStamps,
        rate: RATE,
        seconds: records.div_ceil(RATE.into()) as u32,
        slow_percent: 1,
        one_way,
    };
    let services = Services::start(cluster, saga);
    services.send_requests();
    services.stop(TIMEOUT);
    services.topics.join(",")
}

/// Starts two members, which handle no record until each has half of the partitions of their topics.
pub(crate) fn start_pair(builder: Builder, topics: usize) -> [Engine; 2] {
    let builder = builder.property("heartbeat.interval.ms", "300");
    let keyway = builder.build().expect("the configuration is valid");
    let pair = [keyway.clone(), keyway].map(|keyway| {
        let engine = keyway.start().expect("started");
        engine.pause_all();
        engine
    });
    let has_half =
        |engine: &Engine| engine.status().partitions.len() == topics * PARTITIONS as usize / 2;
    wait::until("an even assignment", TIMEOUT, || {
        pair.iter().all(has_half).then_some(())
    });
    pair.iter().for_each(Engine::resume_all);
    pair
}

fn stop_all<'e>(engines: impl IntoIterator<Item = &'e Engine> + Clone) {
    for engine in engines.clone() {
        engine.stop(DRAIN_TIME);
    }
    for engine in engines {
        wait::until_ended(engine, TIMEOUT).expect("the member stops without an error");
    }
}

fn median(values: &[f64]) -> f64 {
    let percentiles = crate::contender::percentiles(values.iter().copied());
    percentiles.map_or(f64::NAN, |[median, ..]| median)
}

/// A record's value.
#[derive(Clone, Copy)]
struct Step {
    /// Four times its request's number, plus its place in the request.
    number: u64,
    customer: u64,
    /// When it was sent, in microseconds since its services started.
    sent_at: u64,
}

impl Step {
    fn encode(self) -> Vec<u8> {
        let fields = [self.number, self.customer, self.sent_at];
        fields.map(u64::to_be_bytes).concat()
    }

    fn decode(value: Option<&[u8]>) -> Self {
        let fields = value.unwrap_or_default().as_chunks().0;
        let [number, customer, sent_at] = [0, 1, 2].map(|at| u64::from_be_bytes(fields[at]));
        Self {
            number,
            customer,
            sent_at,
        }
    }

    fn is_effect(self) -> bool {
        !self.number.is_multiple_of(4)
    }
}

fn micros_since(start: Instant) -> u64 {
    start.elapsed().as_micros() as u64
}
