//! Uses release 0.1.5 (commit `00cda36a`).

pub mod billing;
#[rustfmt::skip]
mod signatures;
