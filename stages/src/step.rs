//! The return values of a stage's logic.

use std::fmt::Display;
use std::time::SystemTime;

use keyway::Reason;

use crate::time::to_unix_millis;
use crate::topic::Emission;

/// The result of a fold for one message: the key's next state, records to send, and its timer.
///
/// Steps can be compared, so a test of a fold is one `assert_eq!`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Step<S> {
    pub(crate) state: Change<S>,
    /// The change to the key's wake (timer), in Unix milliseconds.
    pub(crate) wake: Change<i64>,
    pub(crate) emissions: Vec<Emission>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change<T> {
    Keep,
    Set(T),
    Remove,
}

impl<S> Step<S> {
    fn new(state: Change<S>, wake: Change<i64>) -> Self {
        Self {
            state,
            wake,
            emissions: Vec::new(),
        }
    }

    /// Sets the key's state. The key's wake (timer) is unchanged.
    pub fn to(state: S) -> Self {
        Self::new(Change::Set(state), Change::Keep)
    }

    /// Leaves the key's state as it is, and writes nothing to the changelog unless the key's wake (timer) changes.
    pub fn unchanged() -> Self {
        Self::new(Change::Keep, Change::Keep)
    }

    /// Removes the key's state and its wake (timer), with a tombstone in the changelog. The next step begins with
    /// `Default`.
    pub fn clear() -> Self {
        Self::new(Change::Remove, Change::Remove)
    }

    /// Adds a record to send. Its topic must be a [sink](crate::Stage::sink) of the stage.
    pub fn send(mut self, emission: Emission) -> Self {
        self.emissions.push(emission);
        self
    }

    /// Adds records to send, such as those of a `Vec` or an `Option`.
    pub fn send_all(mut self, emissions: impl IntoIterator<Item = Emission>) -> Self {
        self.emissions.extend(emissions);
        self
    }

    /// Schedules one [`Wake`](crate::Wake) (timer) at this time, replacing the key's previous one. Requires
    /// [`Stage::fold_with_wakes`](crate::Stage::fold_with_wakes). A key without state gets the `Default` state, to
    /// store the wake.
    #[doc(alias = "timer")]
    pub fn wake_at(mut self, time: SystemTime) -> Self {
        self.wake = Change::Set(to_unix_millis(time));
        self
    }

    /// Cancels the key's wake (timer), if it has one.
    #[doc(alias = "cancel timer")]
    pub fn cancel_wake(mut self) -> Self {
        self.wake = Change::Remove;
        self
    }

    /// Returns the state of [`Step::to`]; `None` for the other steps.
    pub fn state(&self) -> Option<&S> {
        match &self.state {
            Change::Set(state) => Some(state),
            Change::Keep | Change::Remove => None,
        }
    }

    /// Returns the records to send, in order.
    pub fn emissions(&self) -> &[Emission] {
        &self.emissions
    }
}

/// The return type of a fold: a [`Step`], or a `Result` of one whose error has `Display`.
#[diagnostic::on_unimplemented(
    message = "a fold can't return `{Self}`",
    label = "must return a `Step`, or a `Result` of one",
    note = "wrap the next state in `Step::to(state)`",
    note = "a stage's logic can't be async: it is a pure function, which may run again. Call services from a plain engine, with `async_handler`"
)]
pub trait IntoStep<S> {
    /// Returns the step.
    ///
    /// # Errors
    /// The reason why the message failed. The message is not retried.
    fn into_step(self) -> Result<Step<S>, Reason>;
}

impl<S> IntoStep<S> for Step<S> {
    fn into_step(self) -> Result<Step<S>, Reason> {
        Ok(self)
    }
}

impl<S, E: Display> IntoStep<S> for Result<Step<S>, E> {
    fn into_step(self) -> Result<Step<S>, Reason> {
        self.map_err(Reason::of)
    }
}

/// The return type of a handler: `()`, an [`Emission`], an `Option`, array or `Vec` of them, or a `Result` of any of
/// these whose error has `Display`.
#[diagnostic::on_unimplemented(
    message = "a stage's handler can't return `{Self}`",
    label = "must return `()`, an `Emission`, an `Option`, array or `Vec` of them, or a `Result` of these",
    note = "a stage's logic can't be async: it is a pure function, which may run again. Call services from a plain engine, with `async_handler`"
)]
pub trait IntoEmissions {
    /// Returns the records to send.
    ///
    /// # Errors
    /// The reason why the message failed. The message is not retried.
    fn into_emissions(self) -> Result<Vec<Emission>, Reason>;
}

impl IntoEmissions for () {
    fn into_emissions(self) -> Result<Vec<Emission>, Reason> {
        Ok(Vec::new())
    }
}

impl IntoEmissions for Emission {
    fn into_emissions(self) -> Result<Vec<Emission>, Reason> {
        Ok(vec![self])
    }
}

impl IntoEmissions for Option<Emission> {
    fn into_emissions(self) -> Result<Vec<Emission>, Reason> {
        Ok(Vec::from_iter(self))
    }
}

impl<const N: usize> IntoEmissions for [Emission; N] {
    fn into_emissions(self) -> Result<Vec<Emission>, Reason> {
        Ok(self.into())
    }
}

impl IntoEmissions for Vec<Emission> {
    fn into_emissions(self) -> Result<Vec<Emission>, Reason> {
        Ok(self)
    }
}

impl<T: IntoEmissions, E: Display> IntoEmissions for Result<T, E> {
    fn into_emissions(self) -> Result<Vec<Emission>, Reason> {
        self.map_err(Reason::of)?.into_emissions()
    }
}
