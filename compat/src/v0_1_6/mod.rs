//! Uses release 0.1.6 (commit `82171aed`).

pub mod ledger;
#[rustfmt::skip]
mod signatures;
pub mod wallet;
