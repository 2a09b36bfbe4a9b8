//! Uses release 0.1.4 (commit `ed63c044`).

pub mod saga;
#[rustfmt::skip]
mod signatures;
