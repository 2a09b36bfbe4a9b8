//! Trait bounds of the builder's methods. They only exist for their compile errors, and users never name them.

use crate::api::outcome::{BatchOutcome, Outcome};

/// What a handler may return: anything that converts into an [`Outcome`].
#[diagnostic::on_unimplemented(
    message = "a handler can't return `{Self}`",
    label = "must return `()`, an `Outcome`, outputs, `(outputs, Update)`, or a `Result` of these",
    note = "return several outputs as a `Vec`",
    note = "if the handler is async, pass it to `async_handler`, and let it take the `Record` by value",
    note = "an error must convert into `keyway::Failure` and have `Display`: implement `std::error::Error` for it, and write `Box<dyn Error + Send + Sync>` for `Box<dyn Error>`",
    note = "the documentation of `keyway::Outcome` lists the return types"
)]
pub trait HandlerResult: Into<Outcome> {}

#[diagnostic::do_not_recommend]
impl<T: Into<Outcome>> HandlerResult for T {}

/// What a batch handler may return: anything that converts into a [`BatchOutcome`].
#[diagnostic::on_unimplemented(
    message = "a batch handler can't return `{Self}`",
    label = "must return `()`, an `Outcome`, a `Vec` with one result for each record, or a `Result` of these",
    note = "if the handler is async, pass it to `async_batch_handler`",
    note = "an error must convert into `keyway::Failure` and have `Display`: implement `std::error::Error` for it, and write `Box<dyn Error + Send + Sync>` for `Box<dyn Error>`",
    note = "the documentation of `keyway::BatchOutcome` lists the return types"
)]
pub trait BatchHandlerResult: Into<BatchOutcome> {}

#[diagnostic::do_not_recommend]
impl<T: Into<BatchOutcome>> BatchHandlerResult for T {}
