//! Tests the engine's behaviour on the test clock with `keyway::testing` alone, as users test their handlers. There is
//! one file per feature.
//!
//! `tests/broker/behaviour` runs some of these files on a real broker too. A test that can't run there is marked
//! `#[cfg(not(on_broker))]`, with the reason.

mod assignments;
mod async_handlers;
mod batch_failures;
mod batches;
mod blockages;
mod cancellation;
mod causal;
mod causal_lineage;
mod causal_partitioners;
mod causal_per_key;
mod causal_readme;
mod causal_rejections;
mod causal_scope;
mod causal_shards;
mod causal_stamp_outputs;
mod causal_status;
mod causal_topic_lists;
mod causal_unstamped;
mod circuits;
mod cluster;
mod combinations;
mod conflicts;
mod connections;
mod convenience;
mod crashes;
mod dead_letters;
mod deferred_keys;
mod determinism;
mod endpoints;
mod error_types;
mod external_offsets;
mod failures;
#[cfg(feature = "serde")]
mod filters;
mod first_program;
mod health;
mod hooks;
mod idle;
mod interventions;
mod keyed;
mod lease;
mod limits;
mod lookahead;
mod lowered_limit;
mod map_format;
mod metrics;
mod offset_reset;
mod one_key_stuck;
mod ordered_stream;
mod ordering;
mod other_cluster;
mod outputs;
mod overload;
mod pipelining;
mod pooled_values;
mod recovery;
mod rejected_outputs;
mod reruns;
mod retention;
mod rider_sections;
mod rider_state_size;
mod rider_states;
mod riders;
mod running;
#[cfg(feature = "serde")]
mod serde_states;
mod shorthands;
mod shutdown;
mod slow_calls;
mod spans;
mod status_helpers;
mod stream_time;
mod streams;
mod tenants;
mod transaction_size;
mod transactions;
mod troubles;
mod unavailable;
mod verdicts;
mod versions;
mod wakes;
mod warnings;
mod world;

/// See [`world::EitherHandler`].
const IS_ASYNC: bool = false;
