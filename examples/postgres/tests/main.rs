//! Tests the example against a real PostgreSQL server. Those that use `fixture` also need a real broker.

#![allow(clippy::unwrap_used)]

#[path = "../sqlx/payments.rs"]
mod payments;

mod failover;
mod faults;
mod fixture;
mod handlers;
mod install;
mod member;
mod outbox;
mod page;
mod plain;
mod pooler;
mod program;
mod proxy;
mod pruner;
mod pruning;
mod read_only_server;
mod released;
mod replays;
mod restores;
mod roles;
mod rollout;
mod schema;
mod service;
mod silent_server;
mod stopped_group;
mod test_kit;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(180);
