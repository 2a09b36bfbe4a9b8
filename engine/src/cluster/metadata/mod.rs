//! Builds the offset metadata of a commit from the hole map and the rider.

pub(crate) mod encoder;
mod pruned;
pub(crate) mod runner;
mod sections;
mod state;
mod stored;
