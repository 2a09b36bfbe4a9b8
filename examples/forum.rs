//! Answers after their questions: one slow partition, consumed with and without causal delivery.
//!
//! ```sh
//! cargo run --release --example forum
//! ```
//!
//! People ask in the topic `questions`. One service answers in `answers`, and another one decides in `moderation` whether
//! an answer stays. Two timelines show all three topics. Their code differs in one line: one is plain, the other causal.
//! Questions of one partition take longer to show, as if they had large attachments. Meanwhile the plain timeline goes on
//! with the other topics, and shows answers to questions that nobody has seen. The causal one makes these answers wait,
//! and everything else that was posted by somebody who had seen the missing questions.
//!
//! - **Where causes come from**: the two services use causal delivery too, so their outputs list what they had
//!   consumed. Their handlers need no code for that. The questions come from elsewhere and have no causes, so they
//!   never wait.
//! - **A waiting record** occupies no worker, and only delays later records of its lane. Here the lane is its
//!   partition, since posts are shown in order. A record's causes are everything that its sender had consumed by then.
//!   So an answer waits for everything that the service had read before it answered, not only for its own question.
//!
//! Exits with 1 if the causal timeline showed an effect before its cause.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use keyway::{Builder, Causal, ClientConfig, Engine, Keyway, Ordering, Output, Record};
use keyway_examples::{Cluster, until};
use tokio::time::sleep;

// ---- the services ----

/// The commit interval. It is short, because other members of the group learn from a commit that a cause is done.
const COMMIT_INTERVAL: Duration = Duration::from_millis(100);

/// The topic of each kind of post.
#[derive(Clone)]
pub(crate) struct Topics {
    pub(crate) questions: Arc<str>,
    pub(crate) answers: Arc<str>,
    pub(crate) moderation: Arc<str>,
}

impl Topics {
    fn all(&self) -> [&str; 3] {
        [&self.questions, &self.answers, &self.moderation]
    }
}

/// The delivery mode: with causal delivery, a record starts after its causes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    Plain,
    Causal,
}

/// Answers each question. The answer keeps the key, which identifies the thread.
pub(crate) fn answering(client: ClientConfig, topics: &Topics) -> Builder {
    let to = Arc::clone(&topics.answers);
    Keyway::builder(client)
        .topics([&*topics.questions])
        .commit_interval(COMMIT_INTERVAL)
        .causal(Causal::default())
        .handler(move |question: &Record| reply(question, &to, "answered"))
}

/// Moderates each answer after having seen its question.
pub(crate) fn moderating(client: ClientConfig, topics: &Topics) -> Builder {
    let to = Arc::clone(&topics.moderation);
    let answers = Arc::clone(&topics.answers);
    Keyway::builder(client)
        .topics([&*topics.questions, &*topics.answers])
        .commit_interval(COMMIT_INTERVAL)
        .causal(Causal::default())
        .handler(move |post: &Record| {
            if post.topic() == &*answers {
                reply(post, &to, "it stays")
            } else {
                None
            }
        })
}

fn reply(post: &Record, to: &Arc<str>, text: &str) -> Option<Output> {
    // Without a key, the reply could not be assigned to a thread.
    Some(Output::to(Arc::clone(to)).key(post.key()?).value(text))
}

/// Builds a consumer that appends all posts to `wall`. `slow` returns how long it takes to show a post.
pub(crate) fn timeline(
    client: ClientConfig,
    topics: &Topics,
    delivery: Delivery,
    slow: impl Fn(&Record) -> Duration + Send + Sync + 'static,
    wall: &Arc<Wall>,
) -> Builder {
    let (wall, kinds) = (Arc::clone(wall), topics.clone());
    let builder = Keyway::builder(client)
        .topics(topics.all())
        .commit_interval(COMMIT_INTERVAL)
        .ordering(Ordering::Partition)
        .async_handler(move |post: Record| {
            let (wall, kind, takes) = (Arc::clone(&wall), Kind::of(&post, &kinds), slow(&post));
            async move {
                if !takes.is_zero() {
                    sleep(takes).await;
                }
                wall.show(kind, post.key().unwrap_or_default());
            }
        });
    match delivery {
        Delivery::Plain => builder,
        Delivery::Causal => builder.causal(Causal::default()),
    }
}

/// The kinds of post. Each kind refers to the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Question,
    Answer,
    Moderation,
}

impl Kind {
    fn of(post: &Record, topics: &Topics) -> Self {
        match post.topic() {
            topic if topic == &*topics.questions => Self::Question,
            topic if topic == &*topics.answers => Self::Answer,
            _ => Self::Moderation,
        }
    }

    /// Returns the kind of post that this kind refers to.
    fn cause(self) -> Option<Self> {
        match self {
            Self::Question => None,
            Self::Answer => Some(Self::Question),
            Self::Moderation => Some(Self::Answer),
        }
    }
}

/// The posts that a timeline has shown, in order.
#[derive(Default)]
pub(crate) struct Wall(Mutex<WallState>);

#[derive(Default)]
struct WallState {
    posts: Vec<Post>,
    seen: BTreeSet<(String, Kind)>,
}

/// One line of a timeline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Post {
    pub(crate) thread: String,
    pub(crate) kind: Kind,
    /// True if this post was shown before the post that it refers to.
    pub(crate) is_early: bool,
}

impl Wall {
    fn show(&self, kind: Kind, thread: &[u8]) {
        let thread = String::from_utf8_lossy(thread).into_owned();
        let mut shown = self.lock();
        let is_there = |cause| shown.seen.contains(&(thread.clone(), cause));
        let is_early = kind.cause().is_some_and(|cause| !is_there(cause));
        shown.seen.insert((thread.clone(), kind));
        shown.posts.push(Post {
            thread,
            kind,
            is_early,
        });
    }

    pub(crate) fn posts(&self) -> Vec<Post> {
        self.lock().posts.clone()
    }

    /// Returns the number of distinct posts, since one may be shown twice after a rebalance.
    fn distinct(&self) -> usize {
        self.lock().seen.len()
    }

    fn lock(&self) -> MutexGuard<'_, WallState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Display for Post {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (indent, label, missing) = match self.kind {
            Kind::Question => ("", "question", ""),
            Kind::Answer => ("  ", "answer", "question"),
            Kind::Moderation => ("    ", "verdict", "answer"),
        };
        write!(f, "{indent}{label} {}", self.thread)?;
        if !self.is_early {
            return Ok(());
        }
        write!(f, "  <- which {missing}?")
    }
}

// ---- the demonstration ----

const QUESTIONS: usize = 100;
const PARTITIONS: i32 = 2;

/// The time between two questions.
const QUESTION_INTERVAL: Duration = Duration::from_millis(10);

/// The time that it takes to show a question in partition 0. It is longer than the time until the next question there.
const SLOW_RENDER_TIME: Duration = Duration::from_millis(40);

/// The number of timeline lines to print, starting shortly before the first out-of-order post.
const PRINTED_LINES: usize = 24;
const CONTEXT_LINES: usize = 4;

/// The drain timeout of each member.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let cluster = Cluster::from_arguments("questions", PARTITIONS).await?;
    let [plain, causal] = run(cluster).await?;
    let from = plain.first_early().unwrap_or_default();
    let from = from.saturating_sub(CONTEXT_LINES);
    println!("\n{:<36}causal", "plain");
    for line in from..from + PRINTED_LINES {
        let of = |seen: &Seen| seen.posts.get(line).map(Post::to_string);
        let (left, right) = (of(&plain), of(&causal));
        println!(
            "{:<36}{}",
            left.unwrap_or_default(),
            right.unwrap_or_default()
        );
    }
    println!("{:<36}..\n", "..");
    println!("plain: {plain}");
    println!("causal: {causal}");
    match causal.early() {
        0 => Ok(()),
        early => Err(format!("{early} effects were shown before their causes").into()),
    }
}

/// The result of one timeline.
pub(crate) struct Seen {
    pub(crate) posts: Vec<Post>,
    /// The number of records that had to wait for their causes.
    pub(crate) held: u64,
}

impl Seen {
    pub(crate) fn early(&self) -> usize {
        self.posts.iter().filter(|post| post.is_early).count()
    }

    fn first_early(&self) -> Option<usize> {
        self.posts.iter().position(|post| post.is_early)
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (posts, early, held) = (self.posts.len(), self.early(), self.held);
        write!(
            f,
            "{posts} posts, {early} of them before the post they reply to; {held} had to wait"
        )
    }
}

/// Runs the whole forum. Returns the results of the plain and the causal timeline.
pub(crate) async fn run(mut cluster: Cluster) -> Result<[Seen; 2], Box<dyn Error>> {
    let topics = Topics {
        answers: cluster.extra_topic("answers").await?.into(),
        moderation: cluster.extra_topic("moderation").await?.into(),
        questions: cluster.topic().into(),
    };
    println!(
        "{QUESTIONS} questions, on {cluster}; each question in partition 0 takes {SLOW_RENDER_TIME:?} to show."
    );
    let client = |name: &str| {
        let mut client = cluster.client();
        client.set("group.id", format!("{}.{name}", cluster.group()));
        client
    };
    let services = [
        answering(client("answering"), &topics).build()?.start()?,
        moderating(client("moderating"), &topics).build()?.start()?,
    ];
    let walls: [Arc<Wall>; 2] = Default::default();
    let start = |name: &str, delivery, wall: &Arc<Wall>| -> Result<Engine, Box<dyn Error>> {
        let questions = Arc::clone(&topics.questions);
        let slow = move |post: &Record| match (post.topic() == &*questions, post.partition()) {
            (true, 0) => SLOW_RENDER_TIME,
            _ => Duration::ZERO,
        };
        Ok(timeline(client(name), &topics, delivery, slow, wall)
            .build()?
            .start()?)
    };
    let timelines = [
        start("plain", Delivery::Plain, &walls[0])?,
        start("causal", Delivery::Causal, &walls[1])?,
    ];
    until("all engines are ready", || {
        let mut engines = services.iter().chain(&timelines);
        engines.all(|engine| engine.health().is_ready())
    })
    .await?;

    cluster.produce_all((0..QUESTIONS).map(|number| {
        // This blocks the thread, which has nothing else to do meanwhile.
        thread::sleep(QUESTION_INTERVAL);
        (format!("#{number}"), "why?")
    }))?;
    until("both timelines show all posts", || {
        walls.iter().all(|wall| wall.distinct() == 3 * QUESTIONS)
    })
    .await?;

    for engine in services.iter().chain(&timelines) {
        engine.drain(DRAIN_TIMEOUT);
    }
    let mut seen = Vec::new();
    for (engine, wall) in timelines.into_iter().zip(&walls) {
        engine.finished().await?;
        let causal = &engine.status().causal;
        seen.push(Seen {
            posts: wall.posts(),
            held: causal.as_ref().map_or(0, |causal| causal.held_total),
        });
    }
    for service in services {
        service.finished().await?;
    }
    cluster.clean_up().await?;
    seen.try_into()
        .map_err(|_| "expected exactly two timelines".into())
}
