//! Uses release 0.1.3 (commit `b67b03d2`).

pub mod schemas;
#[rustfmt::skip]
mod signatures;
pub mod webhooks;
