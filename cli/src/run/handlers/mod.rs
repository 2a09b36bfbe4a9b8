//! The built-in handlers, and the counters around them.

mod exec;
mod http;

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hyper::Uri;
use keyway::{Outcome, Output, Record, Route};

use super::args::Args;
use crate::refusal::Refusal;
use crate::units;
pub(super) use exec::Children;
use http::Post;

/// The work that is done for each record.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum HandlerKind {
    /// Nothing.
    Noop,
    /// Waits, without occupying a thread.
    Sleep(Duration),
    /// Keeps a core busy.
    Spin(Duration),
    /// Fails with this probability.
    Fail(f64),
    /// Asks a child that runs this command.
    Exec(String),
    /// Posts to this URL.
    Http(Uri),
}

/// Writes the handler without its command, and without the path and query of its URL: these may hold secrets.
impl fmt::Display for HandlerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Noop => f.write_str("noop"),
            Self::Sleep(time) => write!(f, "sleep:{time:?}"),
            Self::Spin(time) => write!(f, "spin:{time:?}"),
            Self::Fail(share) => write!(f, "fail:{share}"),
            Self::Exec(_) => f.write_str("exec:***"),
            Self::Http(url) => {
                let server = url.authority().map_or("", |server| server.as_str());
                write!(f, "{}://{server}/***", url.scheme_str().unwrap_or_default())
            }
        }
    }
}

impl HandlerKind {
    /// Returns how many calls run at once if the user asks for `wished`.
    pub(super) fn calls(&self, wished: u32) -> u32 {
        match self {
            // A handler that never waits gains nothing from more threads than cores.
            Self::Noop | Self::Fail(_) => wished.min(cores()),
            _ => wished,
        }
    }

    /// Lets the process open a connection for each call, if the handler needs one.
    pub(super) fn make_room(&self, calls: u32) {
        if let Self::Http(_) = self {
            http::allow_files(calls);
        }
    }

    /// Reads `noop`, `sleep:2ms`, `spin:50us`, `fail:0.1`, `exec:CMD`, `http:URL`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            None if text == "noop" => Ok(Self::Noop),
            Some(("sleep", time)) => units::duration(time).map(Self::Sleep),
            Some(("spin", time)) => units::duration(time).map(Self::Spin),
            Some(("fail", share)) => match share.parse::<f64>() {
                Ok(share) if (0.0..=1.0).contains(&share) => Ok(Self::Fail(share)),
                _ => Err("a probability is a number from 0 to 1".to_owned()),
            },
            Some(("exec", command)) if !command.trim().is_empty() => {
                Ok(Self::Exec(command.to_owned()))
            }
            // A URL by itself.
            Some(("http" | "https", rest)) if rest.starts_with("//") => {
                http::url(text).map(Self::Http)
            }
            Some(("http", url)) => http::url(url).map(Self::Http),
            Some(("https", _)) => Err(http::WHOLE_URL.to_owned()),
            _ => Err(
                "the handlers are noop, sleep:2ms, spin:50us, fail:P, exec:CMD and http:URL; before a command write exec:, \
                 as in 'exec:python3 handler.py'"
                    .to_owned(),
            ),
        }
    }
}

/// Counts the records inside handlers, and the bytes of complete ones.
#[derive(Debug, Default)]
pub(super) struct Gauge {
    inside: AtomicU64,
    most: AtomicU64,
    done_bytes: AtomicU64,
}

/// Counts records as inside a handler until it is dropped, also by a panic.
struct Inside<'g> {
    gauge: &'g Gauge,
    records: u64,
}

// All counters are relaxed. No other memory is read because of them, and they are reported after the engine's end,
// which orders everything before it.
impl Gauge {
    fn enter(&self, records: u64) -> Inside<'_> {
        let inside = self.inside.fetch_add(records, Ordering::Relaxed) + records;
        // A new maximum is rare, so this looks before it writes.
        if inside > self.most.load(Ordering::Relaxed) {
            self.most.fetch_max(inside, Ordering::Relaxed);
        }
        Inside {
            gauge: self,
            records,
        }
    }

    /// Returns the most records that were inside handlers at once.
    pub(super) fn max_running(&self) -> u64 {
        self.most.load(Ordering::Relaxed)
    }

    /// Counts a complete record: done, sent on, skipped, or a dead letter.
    pub(super) fn done(&self, record: &Record) {
        let bytes = record.size() as u64;
        self.done_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the bytes of keys and values of these records, to compare with librdkafka's `rxbytes`.
    pub(super) fn done_bytes(&self) -> u64 {
        self.done_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Inside<'_> {
    fn drop(&mut self) {
        self.gauge.inside.fetch_sub(self.records, Ordering::Relaxed);
    }
}

/// The outcome for a record that the handler has finished.
#[derive(Clone, Debug)]
struct Finish {
    output: Option<Arc<str>>,
}

impl Finish {
    fn new(args: &Args) -> Self {
        Self {
            output: args.output.as_deref().map(Arc::from),
        }
    }

    /// Returns done, or the record itself as an output if --output is set.
    fn of(&self, record: &Record) -> Outcome {
        let Some(topic) = &self.output else {
            return Outcome::Done;
        };
        match Output::copy_of(record, Arc::clone(topic)) {
            Ok(output) => output.into(),
            // Another attempt could not read them either.
            Err(unreadable) => Outcome::GiveUp(unreadable.to_string().into()),
        }
    }

    fn of_all(&self, records: &[Record]) -> Vec<Outcome> {
        records.iter().map(|record| self.of(record)).collect()
    }
}

/// Returns the route for the chosen handler, and its child processes.
pub(super) fn route(
    args: &Args,
    gauge: &Arc<Gauge>,
) -> Result<(Route, Option<Arc<Children>>), Refusal> {
    let gauge = Arc::clone(gauge);
    let finish = Finish::new(args);
    let mut children = None;
    let route = match &args.handler {
        HandlerKind::Noop => on_threads(args.batch, gauge, move |record| finish.of(record)),
        HandlerKind::Fail(share) => {
            let chance = Chance::new(*share);
            on_threads(args.batch, gauge, move |record| match chance.take() {
                true => Outcome::Failed("as --handler fail:P asks".into()),
                false => finish.of(record),
            })
        }
        HandlerKind::Spin(time) => on_cores(args.batch, gauge, *time, finish),
        HandlerKind::Sleep(time) => on_timers(args.batch, gauge, *time, finish),
        HandlerKind::Exec(command) => {
            one_by_one(args)?;
            let (timeout, quotes) = (args.handler_timeout, args.quote_answers);
            let asked = Arc::new(Children::new(command, timeout, finish, quotes));
            children = Some(Arc::clone(&asked));
            by_asking(gauge, move |record| {
                let asked = Arc::clone(&asked);
                async move { asked.handle(&record).await }
            })
        }
        HandlerKind::Http(url) => {
            one_by_one(args)?;
            let asked = Post::new(
                url.clone(),
                args.handler_timeout,
                finish,
                args.quote_answers,
            );
            let asked = Arc::new(asked.map_err(Refusal::BadInput)?);
            by_asking(gauge, move |record| {
                let asked = Arc::clone(&asked);
                async move { asked.handle(&record).await }
            })
        }
    };
    let calls = args.handler.calls(args.concurrency);
    args.handler.make_room(calls);
    Ok((route.concurrency(calls), children))
}

fn one_by_one(args: &Args) -> Result<(), Refusal> {
    match args.batch {
        None => Ok(()),
        Some(_) => Err(Refusal::BadInput(
            "--batch can't be used with this --handler, which takes one record at a time"
                .to_owned(),
        )),
    }
}

/// Returns a handler that asks a child or a server about each record.
fn by_asking<A>(gauge: Arc<Gauge>, ask: impl Fn(Record) -> A + Send + Sync + 'static) -> Route
where
    A: Future<Output = Outcome> + Send + 'static,
{
    Route::async_handler(move |record: Record| {
        let (gauge, answer) = (Arc::clone(&gauge), ask(record));
        async move {
            let _inside = gauge.enter(1);
            answer.await
        }
    })
}

fn cores() -> u32 {
    std::thread::available_parallelism().map_or(1, |cores| cores.get() as u32)
}

/// Returns a handler that decides about each record at once.
fn on_threads(
    batch: Option<usize>,
    gauge: Arc<Gauge>,
    decide: impl Fn(&Record) -> Outcome + Send + Sync + 'static,
) -> Route {
    match batch {
        None => Route::handler(move |record: &Record| {
            let _inside = gauge.enter(1);
            decide(record)
        }),
        Some(most) => Route::batch_handler(move |records: Vec<Record>| {
            let _inside = gauge.enter(records.len() as u64);
            records.iter().map(&decide).collect::<Vec<Outcome>>()
        })
        .batch_max(most),
    }
}

/// Returns a handler that keeps a core busy for `time` in each call.
fn on_cores(batch: Option<usize>, gauge: Arc<Gauge>, time: Duration, finish: Finish) -> Route {
    match batch {
        None => Route::cpu_handler(move |record: &Record| {
            let _inside = gauge.enter(1);
            spin(time);
            finish.of(record)
        }),
        Some(most) => Route::cpu_batch_handler(move |records: Vec<Record>| {
            let _inside = gauge.enter(records.len() as u64);
            spin(time);
            finish.of_all(&records)
        })
        .batch_max(most),
    }
}

fn spin(time: Duration) {
    let begun = Instant::now();
    while begun.elapsed() < time {
        std::hint::spin_loop();
    }
}

/// Returns a handler that waits for `time` in each call, without a thread.
fn on_timers(batch: Option<usize>, gauge: Arc<Gauge>, time: Duration, finish: Finish) -> Route {
    match batch {
        None => Route::async_handler(move |record: Record| {
            let (gauge, finish) = (Arc::clone(&gauge), finish.clone());
            async move {
                let _inside = gauge.enter(1);
                tokio::time::sleep(time).await;
                finish.of(&record)
            }
        }),
        Some(most) => Route::async_batch_handler(move |records: Vec<Record>| {
            let (gauge, finish) = (Arc::clone(&gauge), finish.clone());
            async move {
                let _inside = gauge.enter(records.len() as u64);
                tokio::time::sleep(time).await;
                finish.of_all(&records)
            }
        })
        .batch_max(most),
    }
}

/// Returns true with a given probability, from a counter and a hash that mixes well.
#[derive(Debug)]
struct Chance {
    share: f64,
    state: AtomicU64,
}

impl Chance {
    fn new(share: f64) -> Self {
        Self {
            share,
            state: AtomicU64::new(RandomState::new().hash_one(0_u8)),
        }
    }

    fn take(&self) -> bool {
        // SplitMix64: a Weyl sequence and Stafford's mixer 13.
        let mut mixed = self
            .state
            .fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        // Takes the 53 bits that a float can represent exactly, as a number from 0 to below 1.
        ((mixed >> 11) as f64) / ((1_u64 << 53) as f64) < self.share
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handlers_have_names_and_numbers() {
        for (text, kind) in [
            ("noop", HandlerKind::Noop),
            ("sleep:2ms", HandlerKind::Sleep(Duration::from_millis(2))),
            ("spin:50us", HandlerKind::Spin(Duration::from_micros(50))),
            ("fail:0.25", HandlerKind::Fail(0.25)),
            ("fail:1", HandlerKind::Fail(1.0)),
            ("exec:a b:c", HandlerKind::Exec("a b:c".to_owned())),
            (
                "http:https://h/a:b",
                HandlerKind::Http(Uri::from_static("https://h/a:b")),
            ),
            (
                "http://h:1/",
                HandlerKind::Http(Uri::from_static("http://h:1/")),
            ),
            (
                "https://h/",
                HandlerKind::Http(Uri::from_static("https://h/")),
            ),
        ] {
            assert_eq!(HandlerKind::parse(text), Ok(kind), "{text}");
        }
        for text in [
            "",
            "sleep",
            "sleep:",
            "sleep:2",
            "noop:",
            "fail:1.1",
            "fail:-1",
            "fail:NaN",
            "exec",
            "exec: ",
            "http:h",
            "http:h:1/x",
            "https:h",
            "http://u:p@h/",
        ] {
            assert!(HandlerKind::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_chance_comes_as_often_as_it_should() {
        let times = |share| {
            let chance = Chance::new(share);
            (0..100_000).filter(|_| chance.take()).count()
        };
        assert_eq!(times(0.0), 0);
        assert_eq!(times(1.0), 100_000);
        // Ten standard deviations to either side.
        assert!((9_000..11_000).contains(&times(0.1)));
    }

    #[test]
    fn the_gauge_keeps_the_most_that_were_inside() {
        let gauge = Gauge::default();
        {
            let _first = gauge.enter(1);
            let _second = gauge.enter(5);
        }
        let _third = gauge.enter(2);
        assert_eq!(gauge.max_running(), 6);
    }
}
