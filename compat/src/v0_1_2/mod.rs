//! Uses release 0.1.2 (commit `9a7e50c0`).

pub mod isolation;
pub mod schemas;
#[rustfmt::skip]
mod signatures;
