//! The schema cache. Lookups run on a few threads of its own, one for each query however many callers wait.
//!
//! ```text
//!   (none) --> Pending --+--> Ready          for good: schemas never change
//!                        '--> Failed --1 s--> looked up again at the next call
//! ```
//!
//! Callers wait only for a first lookup, and only until its deadline. During an outage they get the last error at once,
//! so that workers stay free for records whose schemas are cached.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, panic, thread};

use crossbeam_channel::{Receiver, Sender};
use keyway::Reason;
use tokio::sync::Notify;

use crate::client::{Client, Query};
use crate::formats::Schema;
use crate::limits::MAX_SCHEMA_DEPTH;

/// How long callers wait for a first lookup. The lookup itself goes on.
const MAX_WAIT: Duration = Duration::from_secs(3);

/// How long a failed lookup is remembered.
const FAILURE_TTL: Duration = Duration::from_secs(1);

/// The max number of cached lookups: four times that of Confluent's clients. Damaged values can name any id.
const CAPACITY: usize = 4_096;

/// The max number of concurrent lookups.
const THREADS: usize = 4;

/// The stack size of a lookup's thread. Parsers recurse, and a debug build uses several KiB for each level of a schema.
const STACK_BYTES: usize = MAX_SCHEMA_DEPTH * (16 << 10);

type Lookup = Result<Arc<Schema>, Reason>;

enum Entry {
    Pending {
        deadline: Instant,
    },
    Ready(Arc<Schema>),
    /// `retry_at` is `None` while the next lookup is in flight.
    Failed {
        error: Reason,
        retry_at: Option<Instant>,
    },
}

#[derive(Default)]
struct Shared {
    entries: Mutex<HashMap<Query, Entry>>,
    /// These two wake blocked threads and tasks after each lookup.
    changed: Condvar,
    changed_async: Notify,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, HashMap<Query, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The threads end when this is dropped.
pub(crate) struct Cache {
    shared: Arc<Shared>,
    queries: Sender<Query>,
}

impl Cache {
    pub(crate) fn start(client: Client) -> io::Result<Self> {
        let (client, shared) = (Arc::new(client), Arc::<Shared>::default());
        // Each entry has at most one query in here.
        let (queries, received) = crossbeam_channel::unbounded();
        for _ in 0..THREADS {
            let (client, shared, received) =
                (Arc::clone(&client), Arc::clone(&shared), received.clone());
            thread::Builder::new()
                .name("keyway-registry".to_owned())
                .stack_size(STACK_BYTES)
                .spawn(move || serve(&client, &shared, &received))?;
        }
        Ok(Self { shared, queries })
    }

    /// Returns the schema, blocking during its first lookup.
    pub(crate) fn get(&self, query: &Query) -> Lookup {
        let mut entries = self.shared.lock();
        loop {
            match self.poll(&mut entries, query) {
                Ok(lookup) => return lookup,
                Err(wait) => {
                    (entries, _) = self
                        .shared
                        .changed
                        .wait_timeout(entries, wait)
                        .unwrap_or_else(PoisonError::into_inner);
                }
            }
        }
    }

    /// Waits until [`Cache::get`] would not block.
    pub(crate) async fn wait(&self, query: &Query) {
        loop {
            let changed = pin!(self.shared.changed_async.notified());
            let Err(wait) = self.poll(&mut self.shared.lock(), query) else {
                return;
            };
            // After a timeout, the next poll returns the error.
            let _ = tokio::time::timeout(wait, changed).await;
        }
    }

    /// Starts a lookup if one is due. Returns the result, or else how long to wait for it.
    fn poll(&self, entries: &mut HashMap<Query, Entry>, query: &Query) -> Result<Lookup, Duration> {
        let unavailable = |why| Ok(Err(Reason::unavailable(why)));
        match entries.get_mut(query) {
            Some(Entry::Ready(schema)) => return Ok(Ok(Arc::clone(schema))),
            Some(Entry::Pending { deadline }) => {
                return match deadline.checked_duration_since(Instant::now()) {
                    Some(wait) => Err(wait),
                    None => unavailable(format!(
                        "the schema registry has not responded within {MAX_WAIT:?}"
                    )),
                };
            }
            Some(Entry::Failed { error, retry_at }) => {
                if retry_at.is_none_or(|at| Instant::now() < at) {
                    return Ok(Err(error.clone()));
                }
                if error.is_unavailable() {
                    *retry_at = None;
                    self.request(query);
                    return Ok(Err(error.clone()));
                }
                // A permanent error would dead-letter the record, so wait for a current result.
            }
            None => {
                if entries.len() >= CAPACITY && !evict(entries) {
                    return unavailable(format!("{CAPACITY} schema lookups are in flight"));
                }
            }
        }
        entries.insert(
            query.clone(),
            Entry::Pending {
                deadline: Instant::now() + MAX_WAIT,
            },
        );
        self.request(query);
        Err(MAX_WAIT)
    }

    fn request(&self, query: &Query) {
        // The threads outlive this sender.
        let _ = self.queries.send(query.clone());
    }
}

/// Removes the failed lookups, or else one schema. Returns false if all lookups are in flight.
fn evict(entries: &mut HashMap<Query, Entry>) -> bool {
    entries.retain(|_, entry| {
        !matches!(
            entry,
            Entry::Failed {
                retry_at: Some(_),
                ..
            }
        )
    });
    let mut excess = entries.len() >= CAPACITY;
    entries.retain(|query, entry| {
        !(matches!((query, entry), (Query::Id(..), Entry::Ready(_))) && std::mem::take(&mut excess))
    });
    !excess
}

fn serve(client: &Client, shared: &Shared, queries: &Receiver<Query>) {
    for query in queries {
        let look_up = || Schema::compile(&query, client.fetch(&query)?);
        // A parser that panics on one schema must not take the thread with it.
        let lookup = panic::catch_unwind(panic::AssertUnwindSafe(look_up));
        let entry = match lookup
            .unwrap_or_else(|_| Err(format!("the parser panicked on {query}").into()))
        {
            Ok(schema) => Entry::Ready(Arc::new(schema)),
            Err(error) => Entry::Failed {
                error,
                retry_at: Some(Instant::now() + FAILURE_TTL),
            },
        };
        shared.lock().insert(query, entry);
        shared.changed.notify_all();
        shared.changed_async.notify_waiters();
    }
}
