//! What a handler sees and returns: records, outcomes, outputs, hooks and errors.

pub(crate) mod bounds;
pub(crate) mod causal_status;
pub(crate) mod context;
mod dead_letter_offsets;
pub mod dead_letters;
pub mod decode;
mod displayed;
pub(crate) mod errors;
pub(crate) mod failure;
pub(crate) mod handler;
pub mod hooks;
pub(crate) mod observer;
pub(crate) mod origin;
pub(crate) mod outcome;
pub(crate) mod output;
pub(crate) mod pruned_ranges;
pub(crate) mod record;
pub(crate) mod resource_pool;
pub(crate) mod rider;
mod seen_cancellations;
pub(crate) mod stamping;
pub(crate) mod stream;
pub(crate) mod subscription;
pub(crate) mod topic_ids;
pub mod trace;
pub(crate) mod wake;
