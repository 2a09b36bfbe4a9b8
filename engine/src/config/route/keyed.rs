//! Per-key in-memory state, which lives as long as the partition's assignment.
//!
//! A handler changes a copy of the state, which becomes a new version for its key. A failure rolls versions back, and a
//! commit makes them final.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use keyway_core::Epoch;

use super::Route;
use crate::api::bounds::HandlerResult;
use crate::api::failure::Failure;
use crate::api::handler::Handler;
use crate::api::hooks::Stored;
use crate::api::hooks::versions::Versions;
use crate::api::observer::Observer;
use crate::api::outcome::Outcome;
use crate::api::record::Record;
use crate::kafka::TopicPartition;

impl Route {
    /// Makes a route whose handler gets the state of its record's key. It runs on threads, like [`Route::handler`].
    ///
    /// ```
    /// use keyway::{Output, Route};
    ///
    /// let route = Route::keyed(|_| Ok(0_u64), |count, record| {
    ///     *count += 1;
    ///     Output::to("counts").key_of(record).value(count.to_string())
    /// });
    /// ```
    ///
    /// A change to the state counts once, and only if its record succeeds and becomes complete. It is rolled back when
    /// the attempt fails or panics, an output is rejected, or the record is skipped or dead-lettered. In transactions,
    /// later records of the key may already be done, and then run again. Skipped records do not run again, so return
    /// `()` instead of skipping where the state decides that there is nothing to do.
    ///
    /// The states are in memory, one for each key that was seen, and are dropped with their partition. `load` creates a
    /// state at the key's first record after an assignment; its error is the outcome of that attempt. Each attempt gets
    /// a clone of the state. A key keeps at most one such clone, or in transactions one for each buffered record. For
    /// state that outlives a member, see the crate `keyway-stages`.
    ///
    /// A record without a key fails permanently. [`Builder::build`](crate::Builder::build) rejects orderings under
    /// which records of one key could run concurrently.
    pub fn keyed<T: Clone + Send + 'static, O: HandlerResult>(
        load: impl Fn(&Record) -> Result<T, Failure> + Send + Sync + 'static,
        handler: impl Fn(&mut T, &Record) -> O + Send + Sync + 'static,
    ) -> Self {
        let code = Arc::new((load, handler));
        let mut route = Self::for_each_member(move || {
            let states = Arc::new(KeyedStates(RwLock::default()));
            let (code, observer) = (Arc::clone(&code), Arc::clone(&states));
            let each = move |record: &Record| states.run_handler(record, &code.0, &code.1);
            (Handler::threads(each), Some(observer))
        });
        route.needs.is_keyed = true;
        route
    }
}

/// The states of one member's route, by topic.
struct KeyedStates<T>(RwLock<HashMap<Box<str>, Partitions<T>>>);

type Partitions<T> = HashMap<i32, Arc<Assignment<T>>>;

struct Assignment<T> {
    epoch: Epoch,
    keys: Mutex<PartitionStates<T>>,
}

struct PartitionStates<T> {
    /// States that can no longer be rolled back.
    final_states: HashMap<Box<[u8]>, T>,
    versions: Versions<T>,
}

const NO_KEY_ERROR: &str = "the record has no key, and `keyed` keeps a state for each key";

impl<T: Clone> KeyedStates<T> {
    fn run_handler<O: HandlerResult>(
        &self,
        record: &Record,
        load: impl Fn(&Record) -> Result<T, Failure>,
        handler: impl Fn(&mut T, &Record) -> O,
    ) -> Result<Outcome, Failure> {
        let key = record.key().ok_or_else(|| Failure::give_up(NO_KEY_ERROR))?;
        let assignment = self
            .assignment_of(record)
            .unwrap_or_else(|| self.register_assignment(record));
        let known = assignment.lock().state_before(key, record);
        let mut state = match known {
            Some(state) => state,
            None => {
                let state = load(record)?;
                store_state(&mut assignment.lock().final_states, key, state.clone());
                state
            }
        };
        let outcome = handler(&mut state, record).into();
        if outcome.is_done() {
            assignment.lock().versions.put(key, record.offset(), state);
        }
        Ok(outcome)
    }

    fn find(&self, topic: &str, partition: i32) -> Option<Arc<Assignment<T>>> {
        let topics = self.0.read().unwrap_or_else(PoisonError::into_inner);
        topics.get(topic)?.get(&partition).cloned()
    }

    /// Returns the states of the assignment that the record belongs to. A handler call may outlast its assignment, and
    /// must not touch the states of the next one.
    fn assignment_of(&self, record: &Record) -> Option<Arc<Assignment<T>>> {
        let found = self.find(record.topic(), record.partition());
        found.filter(|assignment| assignment.epoch == record.epoch())
    }

    fn register_assignment(&self, record: &Record) -> Arc<Assignment<T>> {
        let new = Arc::new(Assignment {
            epoch: record.epoch(),
            keys: Mutex::new(PartitionStates {
                final_states: HashMap::new(),
                versions: Versions::new(),
            }),
        });
        let mut topics = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if record.is_assignment_over() {
            // No further record of this assignment starts, and the partition may already be revoked, so don't register
            // the assignment.
            return new;
        }
        let partitions = topics.entry(record.topic().into()).or_default();
        Arc::clone(partitions.entry(record.partition()).or_insert(new))
    }
}

impl<T> Assignment<T> {
    fn lock(&self) -> MutexGuard<'_, PartitionStates<T>> {
        // A panic in a state's `clone` changes nothing, so poisoning is ignored.
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: Clone> PartitionStates<T> {
    /// Returns a copy of the key's state as it was before this record.
    fn state_before(&mut self, key: &[u8], record: &Record) -> Option<T> {
        let Some(state) = self.versions.roll_back(key, record.offset()).cloned() else {
            return self.final_states.get(key).cloned();
        };
        // Without transactions the key's earlier records are complete, so nothing piles up while commits fail.
        if !record.stages_outputs()
            && let Some(complete) = self.versions.take_oldest(key)
        {
            store_state(&mut self.final_states, key, complete);
        }
        Some(state)
    }
}

/// Sets a key's state, and copies the key only if it is new.
fn store_state<T>(final_states: &mut HashMap<Box<[u8]>, T>, key: &[u8], state: T) {
    match final_states.get_mut(key) {
        Some(old) => *old = state,
        None => drop(final_states.insert(key.into(), state)),
    }
}

impl<T: Clone + Send + 'static> Observer for KeyedStates<T> {
    /// A record whose output was rejected may be dead-lettered without another call, so roll back here.
    fn failed(&self, record: &Record, _: &str) {
        if let (Some(assignment), Some(key)) = (self.assignment_of(record), record.key()) {
            assignment.lock().versions.roll_back(key, record.offset());
        }
    }

    fn stored(&self, commit: &Stored<'_>) {
        let at = commit.partition();
        if let Some(assignment) = self.find(&at.topic, at.partition) {
            let PartitionStates {
                final_states,
                versions,
            } = &mut *assignment.lock();
            let is_complete = |offset, key: &[u8]| commit.is_complete_for(offset, Some(key));
            versions.settle_by_key(is_complete, |key, _, state| {
                store_state(final_states, key, state);
            });
        }
    }

    fn left(&self, at: &TopicPartition) {
        let mut topics = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let Some(partitions) = topics.get_mut(&*at.topic) else {
            return;
        };
        let states = partitions.remove(&at.partition);
        if partitions.is_empty() {
            topics.remove(&*at.topic);
        }
        // Release the lock first, so that other partitions do not wait while the states are dropped.
        drop(topics);
        drop(states);
    }
}

#[cfg(test)]
mod tests {
    use keyway_core::{LaneIndex, PartitionSlot, TaskRef};
    use keyway_offsets::Offset;

    use super::*;
    use crate::api::context::Shared;
    use crate::kafka::{NativeRecord, RecordParts};

    #[test]
    fn stale_call_leaves_next_assignment_alone() {
        let (shared, slot) = (Arc::new(Shared::new(Arc::default())), PartitionSlot(0));
        shared.leases().grant(slot, Epoch(2));
        let record = |epoch, offset| {
            let mut parts = RecordParts::new("t", 0, offset);
            parts.key = Some(b"k".to_vec());
            let at = TaskRef {
                offset: Offset::ZERO,
                epoch: Epoch(epoch),
                slot,
                lane: LaneIndex(0),
                bytes: 0,
                attempt: 1,
            };
            Record::new(
                NativeRecord::synthetic(parts).into(),
                &at,
                0,
                Arc::clone(&shared),
            )
        };
        let states = KeyedStates(RwLock::default());
        let run_handler = |record: Record, from: u32, to: u32| {
            let change =
                |state: &mut u32, _: &Record| assert_eq!(std::mem::replace(state, to), from);
            states
                .run_handler(&record, |_| Ok(0), change)
                .expect("done");
        };
        run_handler(record(1, 0), 0, 99);
        run_handler(record(2, 0), 0, 1);
        run_handler(record(1, 0), 0, 99);
        states.failed(&record(1, 0), "late");
        run_handler(record(2, 1), 1, 2);
    }
}
