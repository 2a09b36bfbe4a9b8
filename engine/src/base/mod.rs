//! Shared utilities: the clock, the log rate limiter, panic capture and the metric registry.

pub(crate) mod clock;
#[cfg(feature = "__rustls")]
pub(crate) mod crypto_provider;
pub(crate) mod debug_text;
pub(crate) mod error_text;
pub(crate) mod log_limit;
pub mod metrics;
pub(crate) mod panics;
pub(crate) mod replies;
pub(crate) mod runbook;
pub(crate) mod runtime;
// The command gets a part of this module through `for_command`, which needs `serde`.
#[cfg_attr(not(feature = "serde"), allow(dead_code, unreachable_pub))]
pub(crate) mod setting_names;
pub(crate) mod suggest;
