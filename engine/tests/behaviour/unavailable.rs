//! `Reason::unavailable` uses no attempt, however the handler passes it on.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, anyhow};
use keyway::{Builder, Exhausted, Failure, Reason, Record, Retry, decode};

use super::world::{SECOND, base_builder, committed_offset, engine};

/// An application's error around a codec's.
#[derive(Debug)]
struct Wrapped(Reason);

impl fmt::Display for Wrapped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (while reading an order)", self.0)
    }
}

impl std::error::Error for Wrapped {}

/// Displays its error by way of a `String`, and has no source.
#[derive(Debug)]
struct Opaque(anyhow::Error);

impl fmt::Display for Opaque {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let causes = self
            .0
            .chain()
            .take(if f.alternate() { usize::MAX } else { 1 });
        f.write_str(&Vec::from_iter(causes.map(ToString::to_string)).join(": "))
    }
}

impl std::error::Error for Opaque {}

type BoxError = Box<dyn std::error::Error + Send + Sync>;
type Service = Arc<dyn Fn() -> Result<(), Reason> + Send + Sync>;

const HANDLERS: [fn(Builder, Service) -> Builder; 15] = [
    |builder, call| builder.handler(decode::value(move |_: &[u8]| call(), |_: &Record, ()| ())),
    |builder, call| {
        builder.handler(move |record: &Record| {
            let call = Arc::clone(&call);
            Ok::<_, Failure>(record.value_as(move |_: &[u8]| call())?)
        })
    },
    |builder, call| {
        let codec = move |_: &[u8]| call().map_err(Wrapped);
        builder.handler(decode::value(codec, |_: &Record, ()| ()))
    },
    |builder, call| builder.handler(move |_: &Record| call()),
    |builder, call| builder.handler(move |_: &Record| call().map_err(Wrapped)),
    |builder, call| builder.handler(move |_: &Record| Ok::<_, Failure>(call().map_err(Wrapped)?)),
    |builder, call| builder.handler(move |_: &Record| call().map_err(Reason::of)),
    |builder, call| builder.handler(move |_: &Record| call().map_err(|it| Reason::of(Wrapped(it)))),
    |builder, call| builder.handler(move |_: &Record| call().map_err(|it| anyhow!(it))),
    |builder, call| {
        let codec = move |_: &[u8]| call().map_err(|it| anyhow!(it).context("no order"));
        builder.handler(decode::value(codec, |_: &Record, ()| ()))
    },
    |builder, call| {
        builder.handler(move |record: &Record| {
            let call = Arc::clone(&call);
            record.value_as(move |_: &[u8]| call()).context("no order")
        })
    },
    |builder, call| {
        builder.handler(move |record: &Record| {
            let first_codec = record.value_as(|_: &[u8]| Err::<(), _>("no JSON"));
            call().or_else(|fallback| first_codec.context(fallback))
        })
    },
    |builder, call| {
        let codec = move |_: &[u8]| call().map_err(|it| Opaque(anyhow!(it)));
        builder.handler(decode::value(codec, |_: &Record, ()| ()))
    },
    |builder, call| {
        builder
            .handler(move |_: &Record| call().map_err(|it| Opaque(anyhow!(it).context("no order"))))
    },
    |builder, call| builder.batch_handler(move |_: Vec<Record>| call()),
];

/// Returns the committed offset after a minute of this error, and whether the record was handled afterwards.
fn run_outage(with_handler: fn(Builder, Service) -> Builder, error: Reason) -> (Option<i64>, bool) {
    let [is_up, has_succeeded] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let (up, succeeded) = (Arc::clone(&is_up), Arc::clone(&has_succeeded));
    let service: Service = Arc::new(move || {
        let is_up = up.load(Ordering::Relaxed);
        succeeded.store(is_up, Ordering::Relaxed);
        is_up.then_some(()).ok_or_else(|| error.clone())
    });
    let builder = base_builder().retry(Retry::every(SECOND).attempts(2, Exhausted::Skip));
    let mut engine = engine(with_handler(builder, service));
    engine.feed("t", 0, "k", "v").advance(60 * SECOND);
    let during_outage = committed_offset(&engine, 0);
    is_up.store(true, Ordering::Relaxed);
    engine.advance(5 * SECOND);
    assert_eq!(committed_offset(&engine, 0), Some(1));
    (during_outage, has_succeeded.load(Ordering::Relaxed))
}

#[test]
fn outage_uses_no_attempt() {
    let results = HANDLERS.map(|handler| run_outage(handler, Reason::unavailable("down")));
    assert_eq!(results, [(Some(0), true); HANDLERS.len()]);
}

#[test]
fn other_errors_still_count() {
    // The second error only quotes an outage.
    for error in ["bad".to_owned(), Reason::unavailable("down").to_string()] {
        let results = HANDLERS.map(|handler| run_outage(handler, error.as_str().into()));
        assert_eq!(results, [(Some(1), false); HANDLERS.len()]);
    }
}

#[test]
fn boxed_failure_that_is_only_displayed_uses_no_attempt() {
    let handlers: [fn(Builder, Service) -> Builder; 3] = [
        |builder, call| {
            #[derive(Debug, thiserror::Error)]
            #[error("primary: {0}; replica: {1}")]
            struct Both(#[source] BoxError, BoxError);
            let wrap = |it: Reason| {
                Both(
                    Failure::give_up("bad").into_boxed(),
                    Failure::unavailable(it).into_boxed(),
                )
            };
            builder.handler(move |_: &Record| call().map_err(wrap))
        },
        |builder, call| {
            let wrap = |it: Reason| anyhow::Error::msg(Failure::unavailable(it).into_boxed());
            builder.handler(move |_: &Record| call().map_err(wrap))
        },
        |builder, call| {
            let wrap = |it: Reason| anyhow::Error::msg(Failure::overloaded(it).into_boxed());
            builder.handler(move |_: &Record| call().map_err(wrap))
        },
    ];
    for handler in handlers {
        let (_, was_handled) = run_outage(handler, "down".into());
        assert!(was_handled);
    }
}
