//! This crate's tests, one file per subject. A prefix such as `c8_` in a test name is the number of the rule that it
//! tests.

#![allow(clippy::unwrap_used)]

mod causes;
mod common;
mod gate;
mod header;
mod key_histories;
mod lineage;
mod mutations;
mod properties;
mod shard;
mod vectors;
