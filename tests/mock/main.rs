//! Tests the whole engine over the mock broker: everything that involves librdkafka, threads and time together.
//!
//! The simulator tests the state machine alone, and `keyway::testing::TestEngine` tests handlers. Here requests fail on
//! demand, brokers disappear, and answers come late. A test waits for conditions. The few fixed durations are inputs,
//! such as the length of an outage or the time of a slow handler.

mod answers;
mod back_pressure;
mod batches;
mod blocking;
mod circuit;
mod commits;
mod configuration;
mod corners;
mod dead_letters;
mod defaults;
mod embedding;
mod ends;
mod examples;
mod floods;
mod handlers;
mod health;
mod idle;
mod limits;
mod log_lines;
mod markers;
mod ordering;
mod outages;
mod outputs;
mod overdue;
mod patterns;
mod pauses;
mod prometheus;
mod records;
mod restore;
mod revoke;
mod riders;
mod short;
mod status;
mod stops;
mod takeover;
mod transactions;
mod two_engines;
mod unreadable;
mod world;
