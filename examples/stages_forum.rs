//! The conversation of `forum` as three stages, in causal mode.
//!
//! ```sh
//! cargo run --release --example stages_forum -- --brokers localhost:9092
//! ```
//!
//! ```text
//!   questions --> answering --> answers --> moderating --> moderation
//!       '--------------------------'---------------------------'--------> showing --> timeline
//! ```
//!
//! The last stage receives the questions late, after the answers and moderation decisions. The timeline still has each
//! thread in order, although no function deals with causes. A real cluster is needed, because causes identify topics by
//! id.
//!
//! Exits with 1 if the timeline shows an effect before its cause.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use keyway::TopicPartition;
use keyway_examples::{Cluster, until};
use keyway_stages::{Application, Causal, Emission, Message, Stage, Topic, Utf8};

// ---- the application ----

pub(crate) const QUESTIONS: Topic<Utf8, Utf8> = Topic::new("questions", Utf8, Utf8);
pub(crate) const ANSWERS: Topic<Utf8, Utf8> = Topic::new("answers", Utf8, Utf8);
pub(crate) const MODERATION: Topic<Utf8, Utf8> = Topic::new("moderation", Utf8, Utf8);
pub(crate) const TIMELINE: Topic<Utf8, Utf8> = Topic::new("timeline", Utf8, Utf8);

/// A forum post: the key is the thread's name, and the value is the text.
type Post = Message<String, String>;

pub(crate) fn answer(question: Post) -> Option<Emission> {
    question
        .value
        .ends_with('?')
        .then(|| ANSWERS.send(question.key, "because".into()))
}

fn moderate(answer: Post) -> Emission {
    MODERATION.send(answer.key, "it stays".into())
}

fn show(post: Post) -> Emission {
    TIMELINE.send(post.key, post.value)
}

pub(crate) fn application(name: &str) -> Application {
    let showing = Stage::named("showing")
        .on(QUESTIONS, show)
        .on(ANSWERS, show)
        .on(MODERATION, show);
    Application::named(name)
        .stage(
            Stage::named("answering")
                .on(QUESTIONS, answer)
                .sink(ANSWERS),
        )
        .stage(
            Stage::named("moderating")
                .on(ANSWERS, moderate)
                .sink(MODERATION),
        )
        .stage(showing.sink(TIMELINE))
}

// ---- the demonstration ----

const THREADS: usize = 100;
pub(crate) const IN_ORDER: [&str; 3] = ["why?", "because", "it stays"];

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut cluster = Cluster::from_arguments("threads", 2).await?;
    if cluster.is_in_process() {
        return Err(
            "stages need transactions, and so a real cluster: -- --brokers HOST:PORT".into(),
        );
    }
    let mut names = BTreeMap::from([(QUESTIONS.name(), cluster.topic().to_owned())]);
    for name in [ANSWERS.name(), MODERATION.name(), TIMELINE.name()] {
        names.insert(name, cluster.extra_topic(name).await?);
    }
    let (verdicts, timeline) = (
        names[MODERATION.name()].clone(),
        names[TIMELINE.name()].clone(),
    );
    let running = application(cluster.group())
        .causal(Causal::default())
        .topic_names(move |name| names[name].clone())
        .start(&cluster.client())?;

    println!(
        "{THREADS} questions, on {cluster}; the timeline consumes partition 0 of the questions last."
    );
    let showing = running.engine("showing").ok_or("no such stage")?;
    showing.pause(&[TopicPartition::new(cluster.topic(), 0)]);
    cluster.produce_all((0..THREADS).map(|number| (format!("#{number}"), "why?")))?;
    let has = |topic: &str, posts: usize| {
        let mut count = 0;
        running.ended().is_some() || (cluster.read(topic, |_| count += 1).is_ok() && count >= posts)
    };
    until("all answers are moderated", || has(&verdicts, THREADS)).await?;
    showing.resume_all();
    until("all posts are shown", || has(&timeline, 3 * THREADS)).await?;
    running.run_until(async {}, Duration::from_secs(10)).await?;

    let mut threads = BTreeMap::<_, Vec<_>>::new();
    cluster.read(&timeline, |post| {
        threads
            .entry(post.key_as(Utf8).ok())
            .or_default()
            .extend(post.value_as(Utf8));
    })?;
    cluster.clean_up().await?;
    if let Some(posts) = threads.values().find(|posts| **posts != IN_ORDER) {
        return Err(format!("a thread's posts are out of order: {posts:?}").into());
    }
    println!("Each of {} threads reads {IN_ORDER:?}.", threads.len());
    Ok(())
}
