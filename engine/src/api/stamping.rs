//! The causal steps around a handler call: checks the inputs' stamps, and records what the outputs descend from.
//!
//! ```text
//!   records --> begin: reject, or read the stamps --> handler --> end: stamp the outputs, or attach their lineage
//! ```
//!
//! Handlers are wrapped once, so other engines pay nothing. With `stamp_outputs` the headers are complete when the call
//! ends. A causal member's stamp is known only at the send, and so is the header of its lineage, which refers to the stamp.

use std::slice;
use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::ready;
use keyway_causal::{
    CausalClock, CausesError, Channel, HEADER, KeyHistories, LINEAGE_HEADER, Lineage, Position,
};

use super::dead_letters::REPLAYS_HEADER;
use super::failure::Failure;
use super::handler::{AsyncHandler, Handler, SyncHandler};
use super::outcome::{BatchOutcome, Outcome};
use super::output::Output;
use super::record::Record;
use crate::base::setting_names::Advice;

const NO_TOPIC_ID: &str = "stamps name topics by their ids, and the brokers report none: upgrade them to Kafka 2.8 or later";

const UNSTAMPED: &str = "the record has no stamp, and its topic is in `require_stamps`: set `stamp_outputs` in its sender, and \
                         then let the unstamped records run by leaving the topic out for one deploy";

/// What a member does around each call.
#[derive(Debug)]
pub(crate) struct Stamping {
    writer: Option<Writer>,
    /// The topics whose records don't run without a stamp.
    required: Vec<String>,
}

/// How a member finds the causes of its outputs, unless they have its whole stamp.
#[derive(Debug)]
pub(crate) enum Writer {
    /// `stamp_outputs`: each call is a process of its own.
    Clock,
    Lineage,
    PerKey(Arc<KeyHistories>),
}

/// What a running call's outputs descend from.
enum Call {
    WholeStamp,
    Clock(CausalClock),
    Lineage(Lineage),
    Keys(Arc<KeyHistories>, Vec<u64>),
}

impl Stamping {
    /// Returns `None` if there is nothing to do.
    pub(crate) fn new(writer: Option<Writer>, required: Vec<String>) -> Option<Self> {
        (writer.is_some() || !required.is_empty()).then_some(Self { writer, required })
    }

    pub(crate) fn key_histories(&self) -> Option<&Arc<KeyHistories>> {
        match &self.writer {
            Some(Writer::PerKey(histories)) => Some(histories),
            _ => None,
        }
    }

    /// With `stamp_outputs`, stamps outputs that have no input record.
    pub(crate) fn stamp_standalone(&self, outputs: &mut [Output]) {
        if let Some(Writer::Clock) = self.writer {
            stamp(outputs.iter_mut(), &CausalClock::new());
        }
    }

    /// Returns the lineage of a causal member's dead letter. With `stamp_outputs`, it keeps its record's headers instead, so
    /// that a replay has the same causes.
    pub(crate) fn dead_letter_lineage(&self, record: &Record) -> Option<Lineage> {
        let own = || lineage_of(slice::from_ref(record)).ok();
        match self.writer.as_ref()? {
            Writer::Clock => None,
            Writer::Lineage => own(),
            Writer::PerKey(histories) => {
                // An expired record has not joined its key's history.
                let mut lineage = histories.lineage_of(&[record.message.history_key()]);
                lineage.merge(&own()?);
                Some(lineage)
            }
        }
    }

    fn begin(&self, records: &[Record]) -> Result<Call, Failure> {
        if !self.required.is_empty() && records.iter().any(|it| self.lacks_stamp(it)) {
            return Err(Failure::hold(Advice(UNSTAMPED).to_string()));
        }
        Ok(match &self.writer {
            None => Call::WholeStamp,
            Some(Writer::Clock) => Call::Clock(clock_of(records)?),
            Some(Writer::Lineage) => Call::Lineage(lineage_of(records)?),
            Some(Writer::PerKey(histories)) => {
                let keys = Vec::from_iter(records.iter().map(|it| it.message.history_key()));
                histories.join(&keys, lineage_of(records)?);
                Call::Keys(Arc::clone(histories), keys)
            }
        })
    }

    /// A causal member's dead letter has a stamp of its own, which a replay leaves out.
    fn lacks_stamp(&self, record: &Record) -> bool {
        let has_header = |name| !matches!(record.header(name), Ok(None));
        self.required.iter().any(|topic| topic == record.topic())
            && !has_header(HEADER)
            && !has_header(REPLAYS_HEADER)
    }

    /// Returns a handler that calls `handler` between these steps. A rejected record fails its batch, which is then split.
    pub(crate) fn around(self: Arc<Self>, handler: Handler) -> Handler {
        match handler {
            Handler::Threads(handler) => Handler::Threads(self.wrap_sync(handler)),
            Handler::Cpu(handler) => Handler::Cpu(self.wrap_sync(handler)),
            Handler::Async(handler) => Handler::Async(self.wrap_async(handler)),
        }
    }

    fn wrap_sync(self: Arc<Self>, handler: SyncHandler) -> SyncHandler {
        match handler {
            SyncHandler::Each(handler) => SyncHandler::Each(Arc::new(move |record| {
                let call = self.begin(slice::from_ref(record));
                call.map_or_else(Outcome::Failed, |call| call.end(handler(record)))
            })),
            SyncHandler::Batch(handler) => SyncHandler::Batch(Arc::new(move |records| {
                let call = self.begin(&records);
                call.map_or_else(BatchOutcome::from, |call| call.end_batch(handler(records)))
            })),
        }
    }

    fn wrap_async(self: Arc<Self>, handler: AsyncHandler) -> AsyncHandler {
        match handler {
            AsyncHandler::Each(handler) => AsyncHandler::Each(Arc::new(move |record| {
                match self.begin(slice::from_ref(&record)) {
                    Ok(call) => handler(record).map(|it| call.end(it)).boxed(),
                    Err(failure) => ready(Outcome::Failed(failure)).boxed(),
                }
            })),
            AsyncHandler::Batch(handler) => {
                AsyncHandler::Batch(Arc::new(move |records| match self.begin(&records) {
                    Ok(call) => handler(records).map(|it| call.end_batch(it)).boxed(),
                    Err(failure) => ready(failure.into()).boxed(),
                }))
            }
        }
    }
}

impl Call {
    fn end(self, mut outcome: Outcome) -> Outcome {
        self.mark_outputs(slice::from_mut(&mut outcome));
        outcome
    }

    /// Each output may depend on any record of the batch.
    fn end_batch(self, mut outcome: BatchOutcome) -> BatchOutcome {
        match &mut outcome {
            BatchOutcome::Each(outcomes) => self.mark_outputs(outcomes),
            BatchOutcome::All(outcome) => self.mark_outputs(slice::from_mut(outcome)),
            BatchOutcome::Failed(_) => {}
        }
        outcome
    }

    fn mark_outputs(self, outcomes: &mut [Outcome]) {
        let has_clock = matches!(self, Self::Clock(_));
        let outputs = outcomes.iter_mut().flat_map(|outcome| match outcome {
            Outcome::Send(outputs) => &mut outputs[..],
            // A causal handler that updates the partition's state depends on all its keys, so the whole stamp applies.
            Outcome::SendWith(outputs, _) if has_clock => outputs,
            _ => &mut [],
        });
        let mut outputs = outputs.peekable();
        let lineage = Arc::new(match self {
            _ if outputs.peek().is_none() => return,
            Self::WholeStamp => return,
            Self::Clock(clock) => return stamp(outputs, &clock),
            Self::Lineage(lineage) => lineage,
            Self::Keys(histories, keys) => histories.lineage_of(&keys),
        });
        outputs.for_each(|output| output.lineage = Some(Arc::clone(&lineage)));
    }
}

fn position_of(record: &Record) -> Result<(Channel, Position), Failure> {
    let channel = record
        .topic_id()
        .and_then(|topic| Channel::from_kafka(topic, record.partition()));
    let position = channel.zip(Position::new(record.offset()));
    position.ok_or_else(|| Failure::stop(NO_TOPIC_ID))
}

/// Returns a clock that has observed these records.
fn clock_of(records: &[Record]) -> Result<CausalClock, Failure> {
    let mut clock = CausalClock::new().with_lineage();
    for record in records {
        let (channel, position) = position_of(record)?;
        let headers = record.message.raw_headers();
        headers
            .ok_or(CausesError::HeadersUnreadable)
            .and_then(|headers| clock.observe(channel, position, headers))
            .map_err(|error| {
                Failure::give_up(format!(
                    "the header `{HEADER}` can't be read, so outputs would omit causes: {error}"
                ))
            })?;
    }
    Ok(clock)
}

/// Returns a causal member's records with their ancestors.
fn lineage_of(records: &[Record]) -> Result<Lineage, Failure> {
    let mut lineage = Lineage::default();
    for record in records {
        let (channel, position) = position_of(record)?;
        let headers = Vec::from_iter(record.message.raw_headers().into_iter().flatten());
        if lineage.add_input(channel, position, &headers).is_err() {
            // The gate lets such a record run only with `accept_undecodable`, as one without causes.
            lineage.add_record(channel, position);
        }
    }
    Ok(lineage)
}

/// Gives each output the clock's headers. A stamp that it has already, copied from an input or from the application's own clock,
/// is merged into them. One that can't be read is sent as it is.
fn stamp<'o>(outputs: impl Iterator<Item = &'o mut Output>, clock: &CausalClock) {
    let mut outputs = outputs.peekable();
    let mut shared = headers_of(clock);
    while let Some(output) = outputs.next() {
        let own = output.last_header(HEADER).map(|stamp| {
            CausalClock::resume_with_lineage(stamp, output.last_header(LINEAGE_HEADER))
        });
        let headers = match own {
            Some(Err(_)) => continue,
            Some(Ok(own)) => {
                let mut both = clock.clone();
                both.absorb(&own);
                headers_of(&both)
            }
            None if outputs.peek().is_some() => shared.clone(),
            None => std::mem::take(&mut shared),
        };
        output.replace_headers(&[HEADER, LINEAGE_HEADER], headers.into_iter());
    }
}

fn headers_of(clock: &CausalClock) -> Vec<(&'static str, Vec<u8>)> {
    let mut headers = Vec::with_capacity(2);
    // Only a header that is there already can be reserved.
    let _ = clock.stamp_onto(&mut headers);
    headers
}
