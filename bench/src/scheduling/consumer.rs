//! A contender's process. It prints a [`Report`] as a line of JSON at intervals, until its stdin ends.

use std::sync::Mutex;
use std::thread;
use std::time::Duration;

use keyway::{ClientConfig, Engine, Keyway, Record, Route, StartAt};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::load::number_of;
use super::plain;
use super::results::{Call, unix_seconds};
use super::rows::{self, BATCH_MAX, BATCH_WAIT, Metric, Row};
use crate::contender::exit_at_eof;

const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// The calls that have ended since the last report.
static CALLS: Mutex<Vec<Call>> = Mutex::new(Vec::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Kind {
    /// rdkafka with a queue for each key.
    Plain,
    /// Keyway with default settings.
    Keyway,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) calls: Vec<Call>,
    /// The status's remedy for the reason that most records wait for.
    pub(super) remedy: Option<String>,
}

/// The arguments of a contender's process.
#[derive(Debug, clap::Args)]
pub struct Consumer {
    kind: Kind,
    row: String,
    brokers: String,
    group: String,
    /// 0 for no delay.
    delay_millis: u64,
    /// Each has its own workers.
    topics: Vec<String>,
}

impl Consumer {
    /// Consumes until the process ends.
    ///
    /// # Errors
    /// If this build does not know the row.
    pub fn run(&self) -> Result<(), String> {
        thread::spawn(exit_at_eof);
        let row = rows::all().into_iter().find(|row| row.name == self.row);
        let row = row.ok_or_else(|| {
            format!(
                "this build has no row {:?}: leave it out with --only",
                self.row
            )
        })?;
        let mut client = keyway_tests::cluster::client(&self.brokers);
        client.set("group.id", &self.group);
        let delay = (self.delay_millis > 0).then(|| Duration::from_millis(self.delay_millis));
        let engine = match self.kind {
            Kind::Keyway => Some(start_keyway(client, &self.topics, row, delay)),
            Kind::Plain => {
                plain::start(client, self.topics.clone(), row, delay);
                None
            }
        };
        loop {
            thread::sleep(REPORT_INTERVAL);
            let calls = std::mem::take(&mut *CALLS.lock().expect("the lock is not poisoned"));
            let remedy = engine
                .as_ref()
                .filter(|_| row.metric == Metric::Remedy)
                .and_then(remedy);
            let line = serde_json::to_string(&Report { calls, remedy });
            println!("{}", line.expect("reports serialize to JSON"));
        }
    }
}

/// The handler of all contenders.
pub(super) async fn handle(records: Vec<usize>, time: Duration) {
    let start = unix_seconds();
    tokio::time::sleep(time).await;
    let call = Call {
        records,
        start,
        end: unix_seconds(),
    };
    CALLS.lock().expect("the lock is not poisoned").push(call);
}

fn start_keyway(
    client: ClientConfig,
    topics: &[String],
    row: Row,
    delay: Option<Duration>,
) -> Engine {
    let mut builder = Keyway::builder(client).start_at(StartAt::Earliest);
    let number = |record: &Record| number_of(record.value());
    for topic in topics {
        let mut route = match row.metric {
            Metric::Batches { same_lane } => {
                Route::async_batch_handler(move |batch: Vec<Record>| {
                    handle(batch.iter().map(number).collect(), row.call)
                })
                .batch_max(BATCH_MAX)
                .batch_wait(BATCH_WAIT)
                .batch_same_lane(same_lane)
            }
            _ => {
                Route::async_handler(move |record: Record| handle(vec![number(&record)], row.call))
            }
        };
        if let Some(delay) = delay {
            route = route.delay(delay);
        }
        builder = builder.topic(topic, route.concurrency(row.workers));
    }
    let keyway = builder.build().expect("the configuration is valid");
    keyway.start().expect("started")
}

fn remedy(engine: &Engine) -> Option<String> {
    let status: Value = serde_json::from_str(&engine.answer("GET", "/status").body).ok()?;
    Some(status["waits"][0]["remedy"].as_str()?.to_owned())
}
