//! This crate's tests, one file per subject.

#![allow(clippy::unwrap_used)]

mod common;
mod compact;
mod complete;
mod descriptor;
mod fallback;
mod key_offsets;
mod ledger;
mod map_format;
mod pruned;
mod reading;
mod scrub;
mod sections;
mod state;
