//! The hooks for programs with state, and several engines on one log.

mod commit_outputs;
mod ledger;
mod lives;
mod sending;
