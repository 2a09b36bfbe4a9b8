#![doc = include_str!("../README.md")]

mod blocking;
pub mod browser;
pub mod checker;
pub mod cluster;
pub mod command;
pub mod container;
pub mod doom;
pub mod event_log;
pub mod figures;
mod hex;
pub mod java;
#[cfg(test)]
mod known_pain;
#[cfg(test)]
mod left_out;
pub mod listeners;
pub mod member_process;
pub mod peer;
pub mod random;
pub mod raw_produce;
pub mod served;
pub mod telemetry;
pub mod wait;
pub mod world;

/// The pages about stages, whose code is compiled here because one needs the feature `fjall`.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../docs/stages.md")]
    mod stages {}
    #[doc = include_str!("../../docs/stages-state.md")]
    mod state {}
    #[doc = include_str!("../../docs/stages-time.md")]
    mod time {}
}
