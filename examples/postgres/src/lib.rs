//! Writes records to PostgreSQL: an [`upsert`], and a [`ledger`] that books each payment exactly once with [`receipts`].
//!
//! This is code to copy. `docs/database.md` explains it.

pub mod database;
pub mod ledger;
pub mod receipts;
pub mod upsert;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/database.md")]
mod page {}
