//! Shared utilities: the clock, the log rate limiter, panic capture and the metric registry.

pub(crate) mod clock;
pub(crate) mod debug_text;
pub(crate) mod error_text;
pub(crate) mod log_limit;
pub mod metrics;
pub(crate) mod panics;
pub(crate) mod replies;
pub(crate) mod runbook;
pub(crate) mod runtime;
pub(crate) mod setting_names;
pub(crate) mod suggest;
