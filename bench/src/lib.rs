#![doc = include_str!("../README.md")]

pub mod bound;
pub mod cases;
pub mod committed;
pub mod contender;
pub mod coordinator;
pub mod crash;
pub mod entrant;
pub mod footprint;
pub mod http;
mod libraries;
pub mod machine;
pub mod markdown;
pub mod operations;
mod output_latency;
pub mod plot;
pub mod quartiles;
pub mod regression;
pub mod report;
pub mod rivals;
pub mod rounds;
pub mod saga;
pub mod scheduling;
mod selection;
mod service;
pub mod sweep;
pub mod topics;
mod verify;

// `bench/libraries/` has this module under the same path.
use keyway_tests::cpu_time;
