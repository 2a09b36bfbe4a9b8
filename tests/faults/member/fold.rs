//! A member that runs a fold, and kills itself at one of [`Point::OF_FOLDS`].
//!
//! The member signals its test with files in the directory `marks`: `restoring` during a restore, `working` after its
//! first record, and `dying` before it crashes. Restores block while the test's file `gate` exists.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::thread;

use keyway::{ClientConfig, DeadLetters, Exhausted, Observer, Record, Retry, TopicPartition};
use keyway_stages::store::{Batch, Shared, Store, StoreError, Stores};
use keyway_stages::{
    Application, Fjall, Json, Memory, Message, Running, Stage, State, Step, Topic, Utf8, json,
};
use keyway_tests::crash_point::Point;
use keyway_tests::wait;
use rdkafka::config::RDKafkaLogLevel;
use tracing_subscriber::layer::{Context, Layer};

use crate::{CrashTrigger, MAX_LIFETIME, bad_keys, crash, sum};

const NUMBERS: Topic<Utf8, Json<u64>> = Topic::new("numbers", Utf8, json());
const SUMS: Topic<Utf8, Json<u64>> = Topic::new("sums", Utf8, json());
const STATE: State<Json<u64>> = State::new("state", json());

fn add(sum: u64, number: Message<String, u64>) -> Result<Step<u64>, &'static str> {
    let effect = sum::add(sum, number.value).ok_or("a bad number")?;
    let step = effect.state.map_or_else(Step::clear, Step::to);
    Ok(match effect.output {
        Some(output) => step.send(SUMS.send(number.key, output)),
        None => step,
    })
}

/// Detects the crash points by observing the engine, its log and its stores.
#[derive(Clone)]
pub(crate) struct CrashPointWatcher {
    pub(crate) trigger: Arc<CrashTrigger>,
    pub(crate) marks: PathBuf,
}

impl CrashPointWatcher {
    /// Starts the application `name`, with its state in `folder` or else in memory.
    pub(crate) fn start(
        self,
        name: &str,
        folder: Option<&Path>,
        defers_keys: bool,
        mut client: ClientConfig,
    ) -> Running {
        if self
            .trigger
            .crash_at
            .is_some_and(|crash_at| crash_at.at == Point::WithinSends)
        {
            client
                .set("debug", "msg")
                .set_log_level(RDKafkaLogLevel::Debug);
        }
        let stores: Box<dyn Stores> = match folder {
            Some(folder) => Box::new(Fjall::open(folder).expect("the store opens")),
            None => Box::new(Memory),
        };
        let (watcher, dead, prefix) = (self.clone(), format!("{name}.dead"), name.to_owned());
        let stage = Stage::named("sum")
            .fold(NUMBERS, STATE, move |sum, number: Message<String, u64>| {
                if defers_keys {
                    bad_keys::delay(&number.key);
                }
                add(sum, number)
            })
            .sink(SUMS)
            .configure(move |builder| {
                let builder = if defers_keys {
                    bad_keys::defer_early(builder)
                } else {
                    builder
                };
                builder
                    .concurrency(32)
                    .retry(Retry::default().then(Exhausted::DeadLetter))
                    .dead_letters(DeadLetters::headers(&dead))
                    .observer(watcher.clone())
            });
        // Only where keys run in parallel does a slow one fall behind the others.
        let stage = if defers_keys {
            stage.parallel_keys()
        } else {
            stage
        };
        let application = Application::named(name)
            .stage(stage)
            .stores(WatchedStore(stores, self));
        let application = application.topic_names(move |topic| format!("{prefix}.{topic}"));
        application.start(&client).expect("the application starts")
    }

    fn create_marker(&self, name: &str) {
        fs::write(self.marks.join(name), "").expect("the marker file is created");
    }

    fn crash_if_due(&self, point: Point) {
        if self.trigger.is_due(point) {
            self.create_marker("dying");
            crash();
        }
    }
}

impl Observer for CrashPointWatcher {
    fn done(&self, _: &Record) {
        static FIRST: Once = Once::new();
        FIRST.call_once(|| self.create_marker("working"));
        self.crash_if_due(Point::AfterHandler);
    }

    /// A transaction reports its dead letters after sending its offsets and before committing.
    fn dead(&self, _: &Record) {
        self.crash_if_due(Point::AfterOffsets);
    }

    /// Called before the `stored` hook, which writes the store.
    fn committed(&self, _: &TopicPartition, _: i64, _: &str) {
        self.crash_if_due(Point::AfterCommit);
    }
}

impl<S: tracing::Subscriber> Layer<S> for CrashPointWatcher {
    /// librdkafka logs an acknowledged batch before it reports the delivery to the engine.
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let line = format!("{event:?}");
        if line.contains("MessageSet with") && line.contains("delivered") {
            self.crash_if_due(Point::WithinSends);
        }
    }
}

struct WatchedStore<T>(T, CrashPointWatcher);

impl Stores for WatchedStore<Box<dyn Stores>> {
    fn open(&self, changelog: &TopicPartition) -> Result<Box<dyn Store>, StoreError> {
        Ok(Box::new(WatchedStore(
            self.0.open(changelog)?,
            self.1.clone(),
        )))
    }

    fn is_durable(&self) -> bool {
        self.0.is_durable()
    }
}

impl Store for WatchedStore<Box<dyn Store>> {
    fn write(&self, batch: &Batch) -> Result<(), StoreError> {
        let Self(store, watcher) = self;
        let restores = thread::current().name() == Some("keyway-prepare");
        if !restores && watcher.trigger.is_due(Point::WithinStore) {
            watcher.create_marker("dying");
            thread::spawn(crash);
            // Write in a loop, so that SIGKILL arrives in the middle of a write.
            loop {
                store.write(batch)?;
            }
        }
        store.write(batch)?;
        if restores {
            watcher.create_marker("restoring");
            watcher.crash_if_due(Point::WithinRestore);
            wait::until("the gate opens", MAX_LIFETIME, || {
                (!watcher.marks.join("gate").exists()).then_some(())
            });
        }
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Shared>, StoreError> {
        self.0.get(key)
    }

    fn checkpoint(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.0.checkpoint()
    }

    fn wakes(&self) -> Result<Vec<(Shared, i64)>, StoreError> {
        self.0.wakes()
    }

    fn clear(&mut self) -> Result<(), StoreError> {
        self.0.clear()
    }
}
