//! Stages on a real cluster: behaviour that their test harness can't simulate, and agreement with that harness.

// check: consumer-protocol
mod deploys;
mod generated;
mod joins;
mod lost_state;
mod many_partitions;
mod old_timestamps;
mod restores;
mod running;
mod wakes;

use std::time::Duration;

use keyway_stages::{Application, Message, Running, Stage, StageError, State, Step, Topic, Utf8};
use keyway_tests::cluster::{Cluster, Received};
use keyway_tests::{count, wait};

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");

const WORDS: Topic<Utf8, Utf8> = Topic::new("words", Utf8, Utf8);
const TEXTS: Topic<Utf8, Utf8> = Topic::new("texts", Utf8, Utf8);
const STATE: State<Utf8> = State::new("state", Utf8);

type Word = Message<String, String>;

/// Appends a word to its key's text, or clears the text, and emits the result.
fn join(text: String, word: Word) -> Step<String> {
    if word.value == "clear" {
        return Step::clear().send(TEXTS.send(word.key, String::new()));
    }
    let text = text + &word.value;
    Step::to(text.clone()).send(TEXTS.send(word.key, text))
}

fn concatenating_stage() -> Stage {
    Stage::named("joining").fold(WORDS, STATE, join).sink(TEXTS)
}

/// A namespace for the groups and topics of one test.
struct Namespace<'c> {
    cluster: &'c Cluster,
    name: String,
}

/// A namespace on a shared cluster.
type Fixture = Namespace<'static>;

impl<'c> Namespace<'c> {
    fn empty() -> Self {
        Self::on(Cluster::start())
    }

    fn on(cluster: &'c Cluster) -> Self {
        Self {
            cluster,
            name: cluster.unique("stages"),
        }
    }

    fn new(changelog: &[(&str, &str)]) -> Self {
        Self::empty().with_topics(changelog)
    }

    /// Creates the topics of [`concatenating_stage`], with these settings for the changelog.
    fn with_topics(self, changelog: &[(&str, &str)]) -> Self {
        self.create("words", 1, &[]);
        self.create("texts", 1, &[]);
        self.create("state", 1, changelog);
        self
    }

    fn topic(&self, name: &str) -> String {
        format!("{}.{name}", self.name)
    }

    fn create(&self, name: &str, partitions: i32, settings: &[(&str, &str)]) {
        self.cluster
            .create_topic(&self.topic(name), partitions, settings);
    }

    fn application(&self) -> Application {
        let prefix = self.topic("");
        Application::named(&self.name).topic_names(move |name| format!("{prefix}{name}"))
    }

    fn start(&self, stage: Stage) -> Result<Running, StageError> {
        self.application()
            .stage(stage)
            .start(&self.cluster.client())
    }

    fn produce_words(&self, words: &[(&str, &str)]) {
        let records = words.iter().map(|(key, word)| (Some(0), Some(*key), *word));
        self.cluster.produce(&self.topic("words"), records);
    }

    /// Waits until a topic has at least `count` committed records, and returns them.
    fn read(&self, running: &Running, name: &str, count: usize) -> Vec<Received> {
        wait::until(
            &format!("{count} records in `{name}`"),
            WAIT_TIMEOUT,
            || {
                assert!(running.ended().is_none(), "{:?}", running.ended());
                Some(self.cluster.read(&self.topic(name)))
                    .filter(|records| count::at_least(records.len(), count))
            },
        )
    }

    fn wait_for_texts(&self, running: &Running, count: usize) -> Vec<String> {
        let values = self
            .read(running, "texts", count)
            .into_iter()
            .filter_map(|record| record.value);
        values
            .map(|value| String::from_utf8(value).expect("valid UTF-8"))
            .collect()
    }
}

fn stop(running: Running) {
    running.stop(WAIT_TIMEOUT);
    running.wait().expect("no stage has failed");
}
