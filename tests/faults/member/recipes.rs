//! The applications of `recipes.rs`: re-keying and copying, the manual's join, and a fold with wakes. Also the merge of
//! `isolation/merge.rs`.

use std::path::Path;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use keyway_stages::{Application, Json, Message, Stage, State, Step, Topic, Utf8, json};
use keyway_tests::wait;

use crate::MAX_LIFETIME;
use crate::join::join_stages;
use crate::kill_switch::KillSwitch;

const SOURCE: Topic<Utf8, Utf8> = Topic::new("source", Utf8, Utf8);
const REKEYED: Topic<Utf8, Utf8> = Topic::new("rekeyed", Utf8, Utf8);
const FOLDED: Topic<Utf8, Utf8> = Topic::new("folded", Utf8, Utf8);
const COPY: Topic<Utf8, Utf8> = Topic::new("copy", Utf8, Utf8);
const DIRECT: Topic<Utf8, Utf8> = Topic::new("direct", Utf8, Utf8);
const MERGED: Topic<Utf8, Utf8> = Topic::new("merged", Utf8, Utf8);
const VISITS: Topic<Utf8, Json<u64>> = Topic::new("visits", Utf8, json());
const COUNTS: State<Json<u64>> = State::new("counts", json());

/// How long the merge waits for a quiet source.
const MERGE_IDLE_WAIT: Duration = Duration::from_millis(100);

/// Returns a new key, and the message's position. The value `poison` fails.
fn rekey(message: &Message<String, String>) -> Result<(String, String), &'static str> {
    if message.offset % 2_000 == 1_000 {
        // After a slow call, the engine takes back the records that are queued at its worker.
        thread::sleep(Duration::from_millis(5));
    }
    let position = format!("{} {}", message.partition, message.offset);
    (message.value != "poison")
        .then(|| ((message.offset % 5).to_string(), position))
        .ok_or("poison")
}

/// Returns a recipe's application, whose topics begin with `name`.
pub(crate) fn application(recipe: &str, name: &str, kill_switch: &Arc<KillSwitch>) -> Application {
    let prefix = format!("{name}.");
    let application = Application::named(name).topic_names(move |topic| format!("{prefix}{topic}"));
    let observed = stages(recipe).into_iter().map(|stage| {
        let observer = kill_switch.observer();
        stage.configure(move |engine| engine.add_observer(observer.clone()))
    });
    observed.fold(application, Application::stage)
}

fn stages(recipe: &str) -> Vec<Stage> {
    let workers = |stage: Stage| stage.configure(|engine| engine.concurrency(4));
    match recipe {
        "rekey" => {
            let handler =
                |message| rekey(&message).map(|(key, position)| REKEYED.send(key, position));
            let step = |count: u64, message| {
                rekey(&message)
                    .map(|(key, position)| Step::to(count + 1).send(FOLDED.send(key, position)))
            };
            vec![
                workers(Stage::named("handler").on(SOURCE, handler).sink(REKEYED)),
                workers(Stage::named("fold").fold(SOURCE, COUNTS, step).sink(FOLDED)),
                Stage::named("copy")
                    .on(SOURCE, |message| COPY.forward(message))
                    .sink(COPY),
            ]
        }
        "join" => join_stages().into(),
        "merge" => {
            let upstream = Stage::named("upstream").on(SOURCE, |message| {
                wait::until(
                    "the file that the value names is deleted",
                    MAX_LIFETIME,
                    || (!Path::new(&message.value).exists()).then_some(()),
                );
                COPY.forward(message)
            });
            let merging = Stage::named("merging")
                .on(COPY, |message| MERGED.forward(message))
                .on(DIRECT, |message| MERGED.forward(message))
                .in_timestamp_order(MERGE_IDLE_WAIT);
            vec![upstream.sink(COPY), merging.sink(MERGED)]
        }
        "wakes" => {
            let visits = Stage::named("visits").fold_with_wakes(
                SOURCE,
                COUNTS,
                |clicks, click| Step::to(clicks + 1).wake_at(click.time + Duration::from_secs(60)),
                |clicks, wake| Step::clear().send(VISITS.send(wake.key, clicks)),
            );
            vec![visits.owns_source(SOURCE).sink(VISITS)]
        }
        other => panic!("no recipe `{other}`"),
    }
}
