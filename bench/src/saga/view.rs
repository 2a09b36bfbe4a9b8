//! The group that reads all topics of the saga. It records each effect's delay, and checks that its cause was done.

use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use keyway::{Causal, Engine, Keyway, Record};

use super::services::Services;
use super::{CONCURRENCY, Step, micros_since, start_pair, stop_all};

/// The seed of the view's call times. The services have lower ones.
const GROUP: u64 = 3;

/// The time after which a replay's rate is measured.
const WARM_UP: Duration = Duration::from_secs(1);

pub(super) struct View {
    engines: [Engine; 2],
    journal: Arc<Mutex<Journal>>,
    is_causal: bool,
}

#[derive(Default)]
struct Journal {
    done: HashSet<u64>,
    /// In seconds, in the order of the starts.
    delays: Vec<f64>,
    early_starts: u64,
}

impl View {
    pub(super) fn start(services: &Services<'_>, is_causal: bool) -> Self {
        let (cluster, saga, started_at) = (services.cluster, services.saga, services.started_at);
        let journal = Arc::new(Mutex::new(Journal::default()));
        let shared = Arc::clone(&journal);
        let mut builder = Keyway::builder(cluster.client())
            .group(cluster.unique("view"))
            .topics(&services.topics)
            .concurrency(CONCURRENCY)
            .async_handler(move |record: Record| {
                let (step, journal) = (Step::decode(record.value()), Arc::clone(&shared));
                if step.is_effect() {
                    let mut journal = lock(&journal);
                    let micros = micros_since(started_at) - step.sent_at;
                    journal.delays.push(micros as f64 / 1e6);
                    journal.early_starts += u64::from(!journal.done.contains(&(step.number - 1)));
                }
                async move {
                    tokio::time::sleep(saga.call_time(GROUP, step.number)).await;
                    lock(&journal).done.insert(step.number);
                }
            });
        if is_causal {
            builder = builder.causal(Causal::default());
        }
        Self {
            engines: start_pair(builder, services.topics.len()),
            journal,
            is_causal,
        }
    }

    /// Returns the verdict of a member's status page.
    pub(super) fn status(&self) -> String {
        let page = self.engines[0].answer("GET", "/status").body;
        let page: serde_json::Value = serde_json::from_str(&page).expect("JSON");
        let text = |field: &str| page["verdict"][field].as_str().unwrap_or_default();
        format!("{}. {}", text("headline"), text("explanation"))
    }

    fn done(&self) -> u64 {
        lock(&self.journal).done.len() as u64
    }

    /// Waits until this many records are done, or this time has passed.
    pub(super) fn wait_for(&self, records: u64, within: Duration) {
        let deadline = Instant::now() + within;
        while self.done() < records && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Returns the records a second, until nine tenths of the backlog are done or this time has passed.
    pub(super) fn rate(self, backlog: u64, within: Duration) -> Result<f64, String> {
        self.wait_for(backlog / 10, WARM_UP);
        let (before, since) = (self.done(), Instant::now());
        self.wait_for(backlog / 10 * 9, within);
        let rate = (self.done() - before) as f64 / since.elapsed().as_secs_f64();
        self.stop().map(|_| rate)
    }

    /// Returns the effects' delays, and the number of records that are done.
    pub(super) fn stop(self) -> Result<(Vec<f64>, u64), String> {
        stop_all(&self.engines);
        let journal = std::mem::take(&mut *lock(&self.journal));
        match journal.early_starts {
            early @ 1.. if self.is_causal => {
                Err(format!("{early} effects started before their causes"))
            }
            _ => Ok((journal.delays, journal.done.len() as u64)),
        }
    }
}

fn lock(journal: &Mutex<Journal>) -> MutexGuard<'_, Journal> {
    journal.lock().expect("no panic")
}
