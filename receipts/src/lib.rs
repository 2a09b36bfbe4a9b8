#![doc = include_str!("../README.md")]

mod claim;
#[cfg(feature = "with-deadpool-postgres-0_15")]
pub mod deadpool_postgres_0_15;
#[cfg(any(feature = "with-deadpool-postgres-0_15", feature = "with-sqlx-0_9"))]
mod driver;
mod executor;
mod outputs;
mod owner;
mod prune;
mod replays;
mod restore;
#[cfg(feature = "with-sqlx-0_9")]
pub mod sqlx_0_9;

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};

use keyway::TopicId;

pub use self::claim::Claim;
pub use self::executor::{Executor, classify};

/// One SQL statement that installs or upgrades the tables and functions. A first install uses the schema `keyway` if that is on
/// the `search_path`, and otherwise the path's first.
///
/// Several members may run it at once, and beside members of the last release. If the schema is current or newer, it changes
/// nothing and needs no privileges. A role that may not upgrade an older schema gets a warning, and its records wait for the upgrade.
pub const SCHEMA: &str = include_str!("schema.sql");

/// The receipts of one engine in one database. Clones share their state, and have one pruner.
#[derive(Clone, Debug)]
pub struct Receipts(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    name: String,
    /// The owner that the pruner has last read, which saves each claim a query.
    owner: RwLock<Option<Arc<owner::Owner>>>,
    skipped_replays: AtomicU64,
    newest: RwLock<restore::Newest>,
    continues_after_restore: AtomicBool,
    /// The number of running pruners. More than one is an error.
    pruners: AtomicUsize,
}

impl Receipts {
    /// Returns the receipts with this name. Use the group's name, and keep it if you rename the group.
    ///
    /// A name belongs to the first group that uses it. A claim by another group stops that group's engine.
    pub fn new(name: &str) -> Self {
        Self(Arc::new(Shared {
            name: name.to_owned(),
            owner: RwLock::default(),
            skipped_replays: AtomicU64::new(0),
            newest: RwLock::default(),
            continues_after_restore: AtomicBool::new(false),
            pruners: AtomicUsize::new(0),
        }))
    }

    /// Returns how often a claim has skipped a replayed dead letter: another group's, or one that this group has applied.
    pub fn skipped_replays(&self) -> u64 {
        self.0.skipped_replays.load(Ordering::Relaxed)
    }

    /// Tells these receipts from others of the same engine, which may have the same name.
    fn id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Returns a partition's key in the tables. A recreated topic reuses its name and offsets, but not its id.
    fn log(&self, topic: TopicId, partition: i32) -> String {
        format!("{}/{topic}/{partition}", self.0.name)
    }
}
