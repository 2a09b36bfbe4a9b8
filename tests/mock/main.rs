//! Tests the whole engine against the mock broker: everything that involves librdkafka, threads and time together.
//!
//! The simulator tests the state machine alone, and `engine/tests/behaviour` tests logic on the test clock. Here
//! requests fail on demand, brokers go down, and responses are delayed. Each module says why it needs the wall clock.
//! Tests wait for conditions. The few fixed durations are inputs, such as the length of an outage or the time of a slow
//! handler.

mod admin_api;
mod alerts;
mod back_pressure;
mod batches;
mod blocking;
mod build_warnings;
mod commits;
mod configuration;
mod convenience;
mod corrupt_batches;
mod dead_letters;
mod defaults;
mod embedding;
mod examples;
mod handler_errors;
mod handlers;
mod health;
mod idle;
mod limits;
mod log_lines;
mod log_rate_limit;
mod map_format;
mod ordering;
mod outages;
mod outputs;
mod overdue_commits;
mod patterns;
mod pauses;
mod pooled_values;
mod prometheus;
mod reader;
mod record_lifetime;
mod redaction;
mod restore;
mod revoke;
mod riders;
mod runtime_shutdown;
mod setting_bounds;
mod shutdown;
mod stalled_threads;
mod status;
mod stop_timeliness;
mod stored;
mod takeover;
mod transactions;
mod two_engines;
mod world;
