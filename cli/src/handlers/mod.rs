//! The handlers of `keyway run`, and their statistics.

mod batch;
mod concurrency;
mod decoded_memory;
mod exec;
mod exhaustion;
mod http;
mod json;
mod key_schemas;
mod record_map;
mod request;
mod token_bucket;
mod tombstones;

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hyper::Uri;
use keyway::{BatchOutcome, Failure, FailureAction, Outcome, Output, Record, Route};
use keyway_registry::Registry;

use crate::output::error::{CliError, FatalError};
use crate::parse;
pub(crate) use concurrency::Concurrency;
pub(crate) use exec::ChildPool;
use http::HttpHandler;
pub(crate) use http::{Statuses, TlsOptions};
pub(crate) use request::RequestOptions;

/// The limit for the built-in handlers that never wait. A worker queues only 1 ms of calls. With one worker for each core,
/// the rest of a large fetch waits in the buffers, and has left the CPU's cache when it runs.
const MAX_THREADS_PER_CORE: u32 = 8;

/// The options that choose and configure the handler.
pub(crate) struct Settings<'a> {
    pub(crate) handler: &'a HandlerKind,
    pub(crate) concurrency: &'a Arc<Concurrency>,
    pub(crate) batch: Option<usize>,
    pub(crate) output: Option<&'a str>,
    pub(crate) handler_timeout: Duration,
    pub(crate) quote_responses: bool,
    pub(crate) statuses: &'a Statuses,
    pub(crate) tls: &'a TlsOptions,
    pub(crate) requests: &'a RequestOptions,
    pub(crate) registry: Option<Registry>,
    /// In bytes.
    pub(crate) memory_budget: usize,
    /// The errors of the files that a record is written to before its call.
    pub(crate) write_errors: Vec<FatalError>,
}

/// The value of `--handler`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum HandlerKind {
    /// Does nothing.
    Noop,
    /// Waits, without occupying a thread.
    Sleep(Duration),
    /// Keeps a core busy.
    Spin(Duration),
    /// Fails with this probability.
    Fail(f64),
    /// Sends each record to a child process that runs this command.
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
            Self::Fail(probability) => write!(f, "fail:{probability}"),
            Self::Exec(_) => f.write_str("exec:***"),
            Self::Http(url) => {
                let server = url.authority().map_or("", |server| server.as_str());
                write!(f, "{}://{server}/***", url.scheme_str().unwrap_or_default())
            }
        }
    }
}

impl HandlerKind {
    /// Returns true if a child or a server processes the records. The built-in handlers only simulate work.
    pub(crate) fn is_external(&self) -> bool {
        matches!(self, Self::Exec(_) | Self::Http(_))
    }

    /// Returns the effective concurrency for the requested one.
    pub(crate) fn effective_concurrency(&self, requested: u32) -> u32 {
        match self {
            Self::Noop | Self::Fail(_) => requested.min(MAX_THREADS_PER_CORE * core_count()),
            _ => requested,
        }
    }

    /// Raises the open file limit to allow a connection or a child for each call, if the handler needs them.
    pub(crate) fn raise_file_limit(&self, calls: u32) {
        let fds_per_call = match self {
            Self::Http(_) => 1,
            // Two pipes, and the pidfd that tokio waits on.
            Self::Exec(_) => 3,
            _ => return,
        };
        exhaustion::raise_open_file_limit(u64::from(calls) * fds_per_call);
    }

    /// Parses `noop`, `sleep:2ms`, `spin:50us`, `fail:0.1`, `exec:CMD`, `http:URL`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text.split_once(':') {
            None if text == "noop" => Ok(Self::Noop),
            Some(("sleep", time)) => parse::duration(time).map(Self::Sleep),
            Some(("spin", time)) => parse::duration(time).map(Self::Spin),
            Some(("fail", probability)) => match probability.parse::<f64>() {
                Ok(probability) if (0.0..=1.0).contains(&probability) => Ok(Self::Fail(probability)),
                _ => Err("a probability is a number from 0 to 1".to_owned()),
            },
            Some(("exec", command)) if !command.trim().is_empty() => {
                Ok(Self::Exec(command.to_owned()))
            }
            // A bare URL, without the `http:` prefix.
            Some(("http" | "https", rest)) if rest.starts_with("//") => {
                http::url(text).map(Self::Http)
            }
            Some(("http", url)) => http::url(url).map(Self::Http),
            Some(("https", _)) => Err(http::MISSING_SCHEME.to_owned()),
            _ => Err(
                "the handlers are noop, sleep:2ms, spin:50us, fail:P, exec:CMD and http:URL; before a command write exec:, \
                 as in 'exec:python3 handler.py'"
                    .to_owned(),
            ),
        }
    }
}

/// Counts the records in flight in handlers, and the bytes of completed records.
#[derive(Debug, Default)]
pub(crate) struct HandlerStats {
    in_flight: AtomicU64,
    max_in_flight: AtomicU64,
    done_bytes: AtomicU64,
}

/// A guard that counts records as in flight until it is dropped, even by a panic.
struct InFlightGuard<'g> {
    stats: &'g HandlerStats,
    records: u64,
}

// All counters are relaxed: they guard no other memory, and are reported after the engine has stopped, which
// synchronizes with all earlier updates.
impl HandlerStats {
    fn enter(&self, records: u64) -> InFlightGuard<'_> {
        let in_flight = self.in_flight.fetch_add(records, Ordering::Relaxed) + records;
        // A new maximum is rare, so load first to avoid a write.
        if in_flight > self.max_in_flight.load(Ordering::Relaxed) {
            self.max_in_flight.fetch_max(in_flight, Ordering::Relaxed);
        }
        InFlightGuard {
            stats: self,
            records,
        }
    }

    /// Returns the peak number of records in flight.
    pub(crate) fn max_running(&self) -> u64 {
        self.max_in_flight.load(Ordering::Relaxed)
    }

    /// Counts a completed record: done, forwarded, skipped or dead-lettered.
    pub(crate) fn done(&self, record: &Record) {
        let bytes = record.size() as u64;
        self.done_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Returns the key and value bytes of completed records, for comparison with librdkafka's `rxbytes`.
    pub(crate) fn done_bytes(&self) -> u64 {
        self.done_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for InFlightGuard<'_> {
    fn drop(&mut self) {
        self.stats
            .in_flight
            .fetch_sub(self.records, Ordering::Relaxed);
    }
}

/// The step before each call of a handler.
struct Admission {
    stats: Arc<HandlerStats>,
    write_errors: Vec<FatalError>,
}

impl Admission {
    /// Counts the records as in flight. Returns `None` after a failed write to `--record` or `--events`: the observer
    /// makes these writes just before the call, and can't prevent it.
    fn enter(&self, records: usize) -> Option<InFlightGuard<'_>> {
        let is_written = self.write_errors.iter().all(|error| error.get().is_none());
        is_written.then(|| self.stats.enter(records as u64))
    }
}

/// Returns the outcome of a call that is not admitted. Its records stay incomplete while the supervisor stops the run.
fn not_admitted<T: From<Outcome>>() -> T {
    Outcome::Failed(Failure::unavailable(
        "the file of --record or --events can't be written",
    ))
    .into()
}

/// Builds the outcome of a successfully handled record.
#[derive(Clone, Debug)]
struct OnSuccess {
    output: Option<Arc<str>>,
}

impl OnSuccess {
    fn new(settings: &Settings<'_>) -> Self {
        Self {
            output: settings.output.map(Arc::from),
        }
    }

    /// Returns done, or the record itself as an output if --output is set.
    fn of(&self, record: &Record) -> Outcome {
        let Some(topic) = &self.output else {
            return Outcome::Done;
        };
        match Output::copy_of(record, Arc::clone(topic)) {
            Ok(output) => output.into(),
            // The record's headers can't be decoded, and a retry would fail in the same way.
            Err(unreadable) => Outcome::Failed(Failure::give_up(unreadable.to_string())),
        }
    }

    fn of_all(&self, records: &[Record]) -> BatchOutcome {
        BatchOutcome::Each(records.iter().map(|record| self.of(record)).collect())
    }
}

/// Returns the route for the chosen handler, and its child processes.
pub(crate) fn route(
    settings: &Settings<'_>,
    stats: &Arc<HandlerStats>,
) -> Result<(Route, Option<Arc<ChildPool>>), CliError> {
    let admission = Arc::new(Admission {
        stats: Arc::clone(stats),
        write_errors: settings.write_errors.clone(),
    });
    let on_success = OnSuccess::new(settings);
    let mut children = None;
    let url = match settings.handler {
        HandlerKind::Http(url) => Some(url),
        _ => None,
    };
    settings.tls.check(url).map_err(CliError::BadInput)?;
    settings
        .requests
        .check(url.is_some() && settings.batch.is_none())
        .map_err(CliError::BadInput)?;
    let route = match settings.handler {
        HandlerKind::Noop => blocking_route(settings.batch, admission, move |record| {
            on_success.of(record)
        }),
        HandlerKind::Fail(probability) => {
            let bernoulli = Bernoulli::new(*probability);
            blocking_route(settings.batch, admission, move |record| {
                if bernoulli.sample() {
                    Outcome::Failed("simulated by --handler fail:P".into())
                } else {
                    on_success.of(record)
                }
            })
        }
        HandlerKind::Spin(time) => spin_route(settings.batch, admission, *time, on_success),
        HandlerKind::Sleep(time) => sleep_route(settings.batch, admission, *time, on_success),
        HandlerKind::Exec(command) => {
            let handler = Arc::new(ChildPool::new(command, settings));
            children = Some(Arc::clone(&handler));
            external_route(settings.batch, admission, handler)
        }
        HandlerKind::Http(url) => {
            let handler = HttpHandler::new(url.clone(), settings).map_err(CliError::BadInput)?;
            external_route(settings.batch, admission, Arc::new(handler))
        }
    };
    let calls = settings.concurrency.configured();
    settings.handler.raise_file_limit(calls);
    Ok((route.concurrency(calls), children))
}

/// A handler that delegates to a child process or a server.
trait External: Send + Sync + 'static {
    fn handle(&self, record: &Record) -> impl Future<Output = Outcome> + Send;

    fn handle_batch(&self, records: &[Record]) -> impl Future<Output = BatchOutcome> + Send;
}

fn external_route(
    batch: Option<usize>,
    admission: Arc<Admission>,
    handler: Arc<impl External>,
) -> Route {
    match batch {
        None => Route::async_handler_with(
            (admission, handler),
            |(admission, handler), record| async move {
                let Some(_guard) = admission.enter(1) else {
                    return not_admitted();
                };
                handler.handle(&record).await
            },
        ),
        Some(max) => Route::async_batch_handler_with(
            (admission, handler),
            |(admission, handler), records| async move {
                let Some(_guard) = admission.enter(records.len()) else {
                    return not_admitted();
                };
                handler.handle_batch(&records).await
            },
        )
        .batch_max(max),
    }
}

fn core_count() -> u32 {
    std::thread::available_parallelism().map_or(1, |core_count| core_count.get() as u32)
}

/// Returns a route whose handler computes each outcome immediately.
fn blocking_route(
    batch: Option<usize>,
    admission: Arc<Admission>,
    decide: impl Fn(&Record) -> Outcome + Send + Sync + 'static,
) -> Route {
    match batch {
        None => Route::handler(move |record: &Record| {
            let Some(_guard) = admission.enter(1) else {
                return not_admitted();
            };
            decide(record)
        }),
        Some(max) => Route::batch_handler(move |records: Vec<Record>| {
            let Some(_guard) = admission.enter(records.len()) else {
                return not_admitted();
            };
            BatchOutcome::Each(records.iter().map(&decide).collect())
        })
        .batch_max(max),
    }
}

/// Returns a handler that keeps a core busy for `time` in each call.
fn spin_route(
    batch: Option<usize>,
    admission: Arc<Admission>,
    time: Duration,
    on_success: OnSuccess,
) -> Route {
    match batch {
        None => Route::cpu_handler(move |record: &Record| {
            let Some(_guard) = admission.enter(1) else {
                return not_admitted();
            };
            spin(time);
            on_success.of(record)
        }),
        Some(max) => Route::cpu_batch_handler(move |records: Vec<Record>| {
            let Some(_guard) = admission.enter(records.len()) else {
                return not_admitted();
            };
            spin(time);
            on_success.of_all(&records)
        })
        .batch_max(max),
    }
}

fn spin(time: Duration) {
    let started = Instant::now();
    while started.elapsed() < time {
        std::hint::spin_loop();
    }
}

/// Returns a handler that waits for `time` in each call, without a thread.
fn sleep_route(
    batch: Option<usize>,
    admission: Arc<Admission>,
    time: Duration,
    on_success: OnSuccess,
) -> Route {
    match batch {
        None => Route::async_handler(move |record: Record| {
            let (admission, on_success) = (Arc::clone(&admission), on_success.clone());
            async move {
                let Some(_guard) = admission.enter(1) else {
                    return not_admitted();
                };
                tokio::time::sleep(time).await;
                on_success.of(&record)
            }
        }),
        Some(max) => Route::async_batch_handler(move |records: Vec<Record>| {
            let (admission, on_success) = (Arc::clone(&admission), on_success.clone());
            async move {
                let Some(_guard) = admission.enter(records.len()) else {
                    return not_admitted();
                };
                tokio::time::sleep(time).await;
                on_success.of_all(&records)
            }
        })
        .batch_max(max),
    }
}

/// A lock-free random source that returns true with a given probability.
#[derive(Debug)]
struct Bernoulli {
    probability: f64,
    state: AtomicU64,
}

impl Bernoulli {
    fn new(probability: f64) -> Self {
        Self {
            probability,
            state: AtomicU64::new(RandomState::new().hash_one(0_u8)),
        }
    }

    fn sample(&self) -> bool {
        // SplitMix64: a Weyl sequence and Stafford's mixer 13.
        let mut mixed = self
            .state
            .fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^= mixed >> 31;
        // Takes the 53 bits that a float can represent exactly, as a number from 0 to below 1.
        ((mixed >> 11) as f64) / ((1_u64 << 53) as f64) < self.probability
    }
}

/// Returns true for a failure that a broken child or replica could have caused. Overload, a postponement and a rejection are
/// deliberate responses.
fn is_retryable_failure(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Failed(failure) if matches!(failure.action(), FailureAction::Retry(_)))
}

/// Returns the error of a call that has outlasted `--handler-timeout`.
fn timeout_error(timeout: Duration, hint: &str) -> keyway::Reason {
    let text = format!("no response within {timeout:?} (--handler-timeout){hint}");
    keyway::__private::timed_out(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_handler_kinds() {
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
    fn failure_rate_matches_probability() {
        let times = |probability| {
            let bernoulli = Bernoulli::new(probability);
            (0..100_000).filter(|_| bernoulli.sample()).count()
        };
        assert_eq!(times(0.0), 0);
        assert_eq!(times(1.0), 100_000);
        // The range allows ten standard deviations on either side of the expected 10,000.
        assert!((9_000..11_000).contains(&times(0.1)));
    }

    #[test]
    fn stats_track_peak_in_flight() {
        let stats = HandlerStats::default();
        {
            let _first = stats.enter(1);
            let _second = stats.enter(5);
        }
        let _third = stats.enter(2);
        assert_eq!(stats.max_running(), 6);
    }
}
