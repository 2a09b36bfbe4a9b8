//! Writes records to PostgreSQL with tokio-postgres: an [`upsert`], a [`ledger`] that books each payment exactly once, and an
//! [`outbox`] that also publishes an event. The folder `sqlx` has the last with sqlx.
//!
//! `docs/database.md` explains them.

pub mod database;
pub mod ledger;
pub mod outbox;
pub mod receipts;
pub mod upsert;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/database.md")]
mod page {}
