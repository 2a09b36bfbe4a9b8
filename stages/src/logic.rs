//! The application's functions, type-erased: a record in, bytes out.

use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use keyway::decode::Undecodable;
use keyway::{Reason, Record};

use crate::changelog::Entry;
use crate::error::Fault;
use crate::message::{Message, Wake};
use crate::state::State;
use crate::step::{Change, Step};
use crate::time::from_unix_millis;
use crate::topic::{Codec, Emission, Topic};

/// The failure of a call of the application's logic.
pub(crate) enum LogicError {
    /// The record is given up without retries, since pure logic would fail again, unless a codec is unavailable.
    Record(Reason),
    /// The error is not caused by the record, so the stage stops.
    Stage(Box<Fault>),
}

impl From<Reason> for LogicError {
    fn from(reason: Reason) -> Self {
        Self::Record(reason)
    }
}

impl From<Undecodable> for LogicError {
    fn from(error: Undecodable) -> Self {
        Self::Record(error.into())
    }
}

impl From<Fault> for LogicError {
    fn from(fault: Fault) -> Self {
        Self::Stage(Box::new(fault))
    }
}

/// Calls application code and converts a panic to an error. The engine would otherwise retry it.
pub(crate) fn catch_panic<T>(call: impl FnOnce() -> Result<T, Reason>) -> Result<T, Reason> {
    catch_unwind(AssertUnwindSafe(call)).unwrap_or_else(|panic| {
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let text = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(format!("panicked: {}", text.unwrap_or("no message")).into())
    })
}

/// A handler of messages or ticks.
pub(crate) type Handler = Arc<dyn Fn(&Record) -> Result<Vec<Emission>, LogicError> + Send + Sync>;

/// The encoded result of a step.
pub(crate) struct EncodedStep {
    pub(crate) entry: Change<Arc<[u8]>>,
    pub(crate) emissions: Vec<Emission>,
}

/// A fold's functions.
pub(crate) trait FoldLogic: Send + Sync {
    /// Runs the fold's step for a record, starting from `before`, its key's changelog entry. If the record is that
    /// key's wake (timer), `woken` is its scheduled time.
    fn step(
        &self,
        record: &Record,
        before: Option<Entry<'_>>,
        woken: Option<i64>,
    ) -> Result<EncodedStep, LogicError>;
    fn schema(&self) -> u16;
    fn has_wake_handler(&self) -> bool;
}

pub(crate) type StepFn<S, I> = Box<dyn Fn(S, I) -> Result<Step<S>, Reason> + Send + Sync>;
type MessageFn<S, K, V> = StepFn<S, Message<K, V>>;
pub(crate) type WakeFn<S, K> = StepFn<S, Wake<K>>;

pub(crate) struct TypedFold<K: Codec, V: Codec, C: Codec> {
    pub(crate) source: Topic<K, V>,
    pub(crate) state: State<C>,
    pub(crate) on_message: MessageFn<C::Output, K::Output, V::Output>,
    pub(crate) on_wake: Option<WakeFn<C::Output, K::Output>>,
}

impl<K: Codec, V: Codec, C: Codec<Output: Default>> FoldLogic for TypedFold<K, V, C> {
    fn step(
        &self,
        record: &Record,
        before: Option<Entry<'_>>,
        woken: Option<i64>,
    ) -> Result<EncodedStep, LogicError> {
        let read =
            || before.map_or_else(|| Ok(Default::default()), |entry| self.state.read(&entry));
        let state = catch_panic(read).map_err(|reason| {
            if reason.is_unavailable() {
                LogicError::Record(reason)
            } else {
                Fault::UnreadableState {
                    changelog: self.state.name,
                    record: record.id(),
                    reason,
                }
                .into()
            }
        })?;
        let step = match woken.zip(self.on_wake.as_ref()) {
            Some((millis, on_wake)) => {
                let wake = Wake::new(
                    record.key_as(self.source.key.clone())?,
                    from_unix_millis(millis),
                );
                catch_panic(|| on_wake(state, wake))?
            }
            None => {
                let message = self.source.read(record)?;
                catch_panic(|| (self.on_message)(state, message))?
            }
        };
        let wake = match step.wake {
            Change::Set(_) if self.on_wake.is_none() => return Err(Fault::UndeclaredWake.into()),
            Change::Set(millis) => Some(millis),
            Change::Keep if woken.is_none() => before.and_then(|entry| entry.wake),
            Change::Keep | Change::Remove => None,
        };
        let keeps_wake = woken.is_none() && wake == before.and_then(|entry| entry.wake);
        let entry = match step.state {
            Change::Keep if keeps_wake => Change::Keep,
            Change::Remove if wake.is_none() => Change::Remove,
            state => Change::Set(catch_panic(|| {
                self.encode(state, before, record.offset(), wake)
            })?),
        };
        Ok(EncodedStep {
            entry,
            emissions: step.emissions,
        })
    }

    fn schema(&self) -> u16 {
        self.state.schema
    }

    fn has_wake_handler(&self) -> bool {
        self.on_wake.is_some()
    }
}

impl<K: Codec, V: Codec, C: Codec<Output: Default>> TypedFold<K, V, C> {
    fn encode(
        &self,
        state: Change<C::Output>,
        before: Option<Entry<'_>>,
        offset: i64,
        wake: Option<i64>,
    ) -> Result<Arc<[u8]>, Reason> {
        let (schema, state): (u16, Cow<'_, [u8]>) = match (state, before) {
            (Change::Set(state), _) => (self.state.schema, self.state.write(&state)?.into()),
            (Change::Keep, Some(entry)) => (entry.schema, entry.state.into()),
            // A wake (timer) is stored in its key's changelog entry, so create an entry with the default state.
            _ => (
                self.state.schema,
                self.state.write(&Default::default())?.into(),
            ),
        };
        let entry = Entry {
            schema,
            offset,
            wake,
            state: &state,
        };
        Ok(entry.to_bytes().into())
    }
}
