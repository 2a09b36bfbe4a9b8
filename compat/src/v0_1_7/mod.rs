//! Uses release 0.1.7 (commit `6bbb6edf`).

pub mod drivers;
pub mod pipeline;
#[rustfmt::skip]
mod signatures;
pub mod wallet;
