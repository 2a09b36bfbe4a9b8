#![doc = include_str!("../README.md")]

#[cfg(test)]
mod architecture;
pub mod benchmarks;
mod blocking;
pub mod browser;
#[cfg(test)]
mod check_scripts;
pub mod checker;
pub mod cluster;
pub mod command;
pub mod container;
pub mod count;
pub mod cpu_time;
pub mod crash_point;
pub mod event_log;
pub mod exec_child;
#[path = "../../cli/tests/common/hangup.rs"]
mod hangup;
mod hex;
pub mod http_process;
pub mod http_service;
pub mod java;
#[cfg(test)]
mod known_pain;
pub mod listeners;
pub mod member_process;
pub mod peer;
pub mod peers;
pub mod postgres;
mod protocol;
pub mod proxy;
pub mod random;
pub mod raw_produce;
pub mod released;
pub mod retired_ports;
pub mod schema_registry;
pub mod telemetry;
#[cfg(test)]
mod test_targets;
mod threads;
pub mod wait;
pub mod world;

/// Compiles the code in the manual's pages about stages and the schema registry. Their dependencies would lengthen the quickstart's build.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../docs/stages.md")]
    mod stages {}
    #[doc = include_str!("../../docs/stages-state.md")]
    mod state {}
    #[doc = include_str!("../../docs/schema-registry.md")]
    mod schema_registry {}
}

// Unlike the pages of `examples/src/book.rs` it needs reqwest, which would lengthen the quickstart's build.
#[cfg(doctest)]
#[doc = include_str!("../../docs/failures.md")]
mod failures_page {}
