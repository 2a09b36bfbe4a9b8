//! A member that runs a fold, and kills itself at one of [`Point::OF_FOLDS`].
//!
//! The member talks to its test by files in the folder `marks`. It makes `restoring` in a restore, `working` with its first record, and
//! `dying`. Restores stand still while the test's file `gate` is there.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};
use std::thread;

use keyway::{ClientConfig, DeadLetters, Exhausted, Observer, Record, Retry, TopicPartition};
use keyway_stages::store::{Batch, Shared, Store, StoreError, Stores};
use keyway_stages::{
    Application, Fjall, Json, Memory, Message, Running, Stage, State, Step, Topic, Utf8, json,
};
use keyway_tests::doom::Point;
use keyway_tests::wait;
use rdkafka::config::RDKafkaLogLevel;
use tracing_subscriber::layer::{Context, Layer};

use crate::{Fate, LIFE, die, sum};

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

/// Watches the engine, its log and its stores for the points.
#[derive(Clone)]
pub(crate) struct Watcher {
    pub(crate) fate: Arc<Fate>,
    pub(crate) marks: PathBuf,
}

impl Watcher {
    /// Starts the application `name`, with its state in memory or in this folder.
    pub(crate) fn start(
        self,
        name: &str,
        folder: Option<&Path>,
        mut client: ClientConfig,
    ) -> Running {
        if self
            .fate
            .doom
            .is_some_and(|doom| doom.at == Point::WithinSends)
        {
            client
                .set("debug", "msg")
                .set_log_level(RDKafkaLogLevel::Debug);
        }
        let stores: Box<dyn Stores> = match folder {
            Some(folder) => Box::new(Fjall::open(folder).expect("a folder for the store")),
            None => Box::new(Memory),
        };
        let (watcher, dead, prefix) = (self.clone(), format!("{name}.dead"), name.to_owned());
        let stage = Stage::named("sum")
            .fold(NUMBERS, STATE, add)
            .sink(SUMS)
            .configure(move |builder| {
                builder
                    .concurrency(32)
                    .retry(Retry::default().then(Exhausted::DeadLetter))
                    .dead_letters(DeadLetters::headers(&dead))
                    .observer(watcher.clone())
            });
        let application = Application::named(name)
            .stage(stage)
            .stores(Watched(stores, self));
        let application = application.topic_names(move |topic| format!("{prefix}.{topic}"));
        application.start(&client).expect("a member")
    }

    fn mark(&self, name: &str) {
        fs::write(self.marks.join(name), "").expect("a folder for marks");
    }

    fn come_to(&self, point: Point) {
        if self.fate.is_due(point) {
            self.mark("dying");
            die();
        }
    }
}

impl Observer for Watcher {
    fn done(&self, _: &Record) {
        static FIRST: Once = Once::new();
        FIRST.call_once(|| self.mark("working"));
        self.come_to(Point::AfterHandler);
    }

    /// A transaction tells of its dead letters between its offsets and its commit.
    fn dead(&self, _: &Record) {
        self.come_to(Point::AfterOffsets);
    }

    /// Comes before `stored`, at which the store is written.
    fn committed(&self, _: &TopicPartition, _: i64, _: &str) {
        self.come_to(Point::AfterCommit);
    }
}

impl<S: tracing::Subscriber> Layer<S> for Watcher {
    /// librdkafka logs a batch that a broker has taken before it tells the engine.
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let line = format!("{event:?}");
        if line.contains("MessageSet with") && line.contains("delivered") {
            self.come_to(Point::WithinSends);
        }
    }
}

struct Watched<T>(T, Watcher);

impl Stores for Watched<Box<dyn Stores>> {
    fn open(&self, changelog: &TopicPartition) -> Result<Box<dyn Store>, StoreError> {
        Ok(Box::new(Watched(self.0.open(changelog)?, self.1.clone())))
    }

    fn is_durable(&self) -> bool {
        self.0.is_durable()
    }
}

impl Store for Watched<Box<dyn Store>> {
    fn write(&self, batch: &Batch) -> Result<(), StoreError> {
        let Self(store, watcher) = self;
        let restores = thread::current().name() == Some("keyway-prepare");
        if !restores && watcher.fate.is_due(Point::WithinStore) {
            watcher.mark("dying");
            thread::spawn(die);
            // Again and again, so that the signal finds it inside.
            loop {
                store.write(batch)?;
            }
        }
        store.write(batch)?;
        if restores {
            watcher.mark("restoring");
            watcher.come_to(Point::WithinRestore);
            wait::until("the gate", LIFE, || {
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
