//! Tests the example against a real PostgreSQL server. `faults` also uses a real broker.

#![allow(clippy::unwrap_used)]

mod faults;
mod fixture;
mod handlers;
mod member;
mod page;
mod plain;
mod program;
mod proxy;
mod pruning;
mod released;
mod schema;

const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(180);
