//! The on-disk store: one fjall database, with a keyspace per partition. A key's first byte selects its table.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::path::Path;

use fjall::{Database, Error, Keyspace, KeyspaceCreateOptions, OwnedWriteBatch};
use keyway::TopicPartition;

use super::{Batch, Shared, Store, StoreError, Stores};

const CHECKPOINT_KEY: [u8; 1] = [0];
const ENTRY_TABLE: u8 = 1;
const WAKE_TABLE: u8 = 2;

/// The database's subdirectory in the application's directory. Nothing outside it is ever deleted.
const DATABASE_DIR: &str = "keyway-fjall";

/// The default cache for all partitions together, in bytes. The operating system caches the files as well.
const CACHE_BYTES: u64 = 64 << 20;

/// The memtable size of one partition, in bytes: the minimum that fjall recommends, since a member may have many
/// partitions.
const MEMTABLE_BYTES: u64 = 8 << 20;

/// The max length of a keyspace name, in bytes.
const MAX_NAME_BYTES: usize = 255;

/// Keeps state on disk, for state that is larger than memory or has to be ready soon after a restart. Needs the feature
/// `fjall`.
#[derive(Clone)]
pub struct Fjall {
    database: Database,
}

impl Fjall {
    /// Opens the stores in this directory, creating it if necessary, with a cache of 64 MiB. A database that is corrupt
    /// or has an unknown format is deleted and restored from the changelogs.
    ///
    /// # Errors
    /// When the directory can't be written, or another process uses it.
    pub fn open(directory: impl AsRef<Path>) -> Result<Self, StoreError> {
        Self::with_cache(directory, CACHE_BYTES)
    }

    /// Opens the stores with a cache of `bytes`.
    ///
    /// # Errors
    /// The same errors as [`Fjall::open`].
    pub fn with_cache(directory: impl AsRef<Path>, bytes: u64) -> Result<Self, StoreError> {
        let path = directory.as_ref().join(DATABASE_DIR);
        let open = || Database::builder(&path).cache_size(bytes).open();
        let opened = open().or_else(|error| {
            if !is_corruption(&error) {
                return Err(error);
            }
            tracing::warn!(path = %path.display(), %error, "the stores can't be read: deleting them, to read the changelogs again");
            std::fs::remove_dir_all(&path)?;
            open()
        });
        opened.map(|database| Self { database }).map_err(|error| {
            let path = path.display();
            StoreError::new(match error {
                Error::Locked => {
                    format!("{path} is in use: give each process a directory of its own")
                }
                Error::Io(error) => format!("{path} can't be opened: {error}"),
                error => format!("{path} can't be opened: {error}"),
            })
        })
    }
}

/// Returns true if the files are corrupt, as opposed to a permission error, a full disk or another process's lock.
fn is_corruption(error: &Error) -> bool {
    use ErrorKind::{AlreadyExists, InvalidData, NotFound, UnexpectedEof};
    match error {
        Error::Locked => false,
        Error::Io(error) | Error::Storage(fjall::LsmError::Io(error)) => {
            matches!(
                error.kind(),
                AlreadyExists | InvalidData | NotFound | UnexpectedEof
            )
        }
        _ => true,
    }
}

impl fmt::Debug for Fjall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fjall").finish_non_exhaustive()
    }
}

impl Stores for Fjall {
    fn open(&self, changelog: &TopicPartition) -> Result<Box<dyn Store>, StoreError> {
        let name = format!("{}#{}", changelog.topic, changelog.partition);
        if name.len() > MAX_NAME_BYTES {
            return Err(StoreError::new(format!(
                "`{name}` is longer than {MAX_NAME_BYTES} bytes: shorten the changelog's name"
            )));
        }
        let options = || KeyspaceCreateOptions::default().max_memtable_size(MEMTABLE_BYTES);
        let keyspace = self
            .database
            .keyspace(&name, options)
            .map_err(StoreError::new)?;
        Ok(Box::new(FjallStore {
            keyspace,
            database: self.database.clone(),
        }))
    }

    fn is_durable(&self) -> bool {
        true
    }
}

struct FjallStore {
    keyspace: Keyspace,
    database: Database,
}

fn table_key(table: u8, key: &[u8]) -> Vec<u8> {
    [&[table], key].concat()
}

impl FjallStore {
    fn add<'a, V: AsRef<[u8]>>(
        &self,
        batch: &mut OwnedWriteBatch,
        table: u8,
        changes: impl Iterator<Item = (&'a Shared, Option<V>)>,
    ) {
        // Deduplicate keys: the items of a batch share one sequence number, and so have no order.
        for (key, value) in BTreeMap::from_iter(changes) {
            match value {
                Some(value) => batch.insert(&self.keyspace, table_key(table, key), value.as_ref()),
                None => batch.remove(&self.keyspace, table_key(table, key)),
            }
        }
    }
}

impl Store for FjallStore {
    fn get(&self, key: &[u8]) -> Result<Option<Shared>, StoreError> {
        let entry = self
            .keyspace
            .get(table_key(ENTRY_TABLE, key))
            .map_err(StoreError::new)?;
        Ok(entry.as_deref().map(Shared::from))
    }

    fn write(&self, batch: &Batch) -> Result<(), StoreError> {
        let mut write = self.database.batch();
        let entries = batch
            .entries
            .iter()
            .map(|(key, entry)| (key, entry.as_ref()));
        self.add(&mut write, ENTRY_TABLE, entries);
        let wakes = batch
            .wakes
            .iter()
            .map(|(key, at)| (key, at.map(i64::to_be_bytes)));
        self.add(&mut write, WAKE_TABLE, wakes);
        write.insert(&self.keyspace, CHECKPOINT_KEY, &*batch.checkpoint);
        write.commit().map_err(StoreError::new)
    }

    fn checkpoint(&self) -> Result<Option<Vec<u8>>, StoreError> {
        let checkpoint = self.keyspace.get(CHECKPOINT_KEY).map_err(StoreError::new)?;
        Ok(checkpoint.as_deref().map(Vec::from))
    }

    fn wakes(&self) -> Result<Vec<(Shared, i64)>, StoreError> {
        let wakes = self.keyspace.prefix([WAKE_TABLE]).map(|item| {
            let (key, time) = item.into_inner().map_err(StoreError::new)?;
            let time = <[u8; 8]>::try_from(&*time).map_err(StoreError::new)?;
            Ok((key[1..].into(), i64::from_be_bytes(time)))
        });
        wakes.collect()
    }

    fn clear(&mut self) -> Result<(), StoreError> {
        self.keyspace.clear().map_err(StoreError::new)
    }
}
