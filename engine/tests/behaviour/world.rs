//! Handlers and helpers shared by these tests.

use std::sync::Arc;
use std::time::Duration;

use keyway::{Builder, Keyway, Outcome, Output, Record};

use super::cluster::{TestEngine, client, out, topic};

pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn base_builder() -> Builder {
    Keyway::builder(client()).group("g").topics([topic("t")])
}

pub(crate) fn engine(builder: Builder) -> TestEngine {
    TestEngine::new(builder).expect("a valid configuration")
}

pub(crate) trait EitherHandler {
    /// Sets a blocking handler, or within `async_handlers` an async one.
    fn either_handler<O: Into<Outcome>>(
        self,
        handler: impl Fn(&Record) -> O + Send + Sync + 'static,
    ) -> Self;
}

impl EitherHandler for Builder {
    fn either_handler<O: Into<Outcome>>(
        self,
        handler: impl Fn(&Record) -> O + Send + Sync + 'static,
    ) -> Self {
        if super::IS_ASYNC {
            self.async_handler_with(Arc::new(handler), |handler, record| async move {
                Into::<Outcome>::into(handler(&record))
            })
        } else {
            self.handler(handler)
        }
    }
}

pub(crate) fn with_handler<O: Into<Outcome>>(
    handler: impl Fn(&Record) -> O + Send + Sync + 'static,
) -> TestEngine {
    engine(base_builder().either_handler(handler))
}

/// Returns a copy of the record as an output for the topic `out`, with the same key.
pub(crate) fn echo(record: &Record) -> Output {
    Output::copy_of(record, out(record)).expect("readable headers")
}

/// Returns the values of all outputs, in order.
pub(crate) fn output_values(engine: &TestEngine) -> Vec<&str> {
    let outputs = engine.outputs().iter();
    outputs
        .map(|output| std::str::from_utf8(output.value.as_deref().expect("a value")).expect("text"))
        .collect()
}

/// Returns the offsets of all attempts after the first `skip`.
pub(crate) fn attempted_offsets(engine: &TestEngine, skip: usize) -> Vec<i64> {
    engine.attempts()[skip..]
        .iter()
        .map(|attempt| attempt.id.offset)
        .collect()
}

pub(crate) fn committed_offset(engine: &TestEngine, partition: i32) -> Option<i64> {
    engine.committed("t", partition).map(|commit| commit.offset)
}

/// A handler that waits at each record until the test lets it continue.
#[derive(Clone, Default)]
pub(crate) struct Gate(Arc<tokio::sync::Notify>);

impl Gate {
    pub(crate) fn builder(&self) -> Builder {
        let gate = self.clone();
        base_builder().async_handler(move |_record: Record| {
            let gate = gate.clone();
            async move { gate.0.notified().await }
        })
    }

    pub(crate) fn open_once(&self) {
        self.0.notify_one();
    }
}
