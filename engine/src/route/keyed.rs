//! A state for each key, which lives as long as the assignment.
//!
//! A handler changes a copy, which becomes a version of its key. A failure rolls versions back, and a commit settles them.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use keyway_core::Epoch;

use super::Route;
use crate::handler::Handler;
use crate::hooks::Stored;
use crate::{Failure, Observer, Outcome, Record, TopicPartition, Versions};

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
    /// A change counts once, and only if its record is done and becomes complete. It is undone when the attempt fails or
    /// panics, an output is refused, or the record is skipped or becomes a dead letter. In transactions later records of the
    /// key may be done already, and run again. A skipped one does not, so return `()` where the state decides that there is
    /// nothing to do.
    ///
    /// The states are in memory, one for each key that was seen, and are dropped with their partition. `load` makes a state at
    /// the key's first record after an assignment; its error is the outcome of that attempt. Each attempt gets a clone. A key
    /// keeps at most one of these, or in transactions one for each buffered record. For state that outlives a member, see the
    /// crate `keyway-stages`.
    ///
    /// A record without a key is given up. [`Builder::build`](crate::Builder::build) refuses orderings under which records of
    /// one key could run at once.
    pub fn keyed<T: Clone + Send + 'static, O: Into<Outcome>>(
        load: impl Fn(&Record) -> Result<T, Failure> + Send + Sync + 'static,
        handler: impl Fn(&mut T, &Record) -> O + Send + Sync + 'static,
    ) -> Self {
        let code = Arc::new((load, handler));
        let mut route = Self::for_each_member(move || {
            let states = Arc::new(States(RwLock::default()));
            let (code, observer) = (Arc::clone(&code), Arc::clone(&states));
            let each = move |record: &Record| states.step(record, &code.0, &code.1);
            (Handler::threads(each), Some(observer))
        });
        route.needs.is_keyed = true;
        route
    }
}

/// The states of one member's route, by topic.
struct States<T>(RwLock<HashMap<Box<str>, Partitions<T>>>);

type Partitions<T> = HashMap<i32, Arc<Assignment<T>>>;

struct Assignment<T> {
    epoch: Epoch,
    keys: Mutex<Keys<T>>,
}

struct Keys<T> {
    /// The states that nothing can undo.
    settled: HashMap<Box<[u8]>, T>,
    versions: Versions<T>,
}

const NO_KEY: &str = "the record has no key, and `keyed` keeps a state for each key";

impl<T: Clone> States<T> {
    fn step<O: Into<Outcome>>(
        &self,
        record: &Record,
        load: impl Fn(&Record) -> Result<T, Failure>,
        handler: impl Fn(&mut T, &Record) -> O,
    ) -> Result<Outcome, Failure> {
        let key = record.key().ok_or_else(|| Failure::give_up(NO_KEY))?;
        let assignment = self.of(record).unwrap_or_else(|| self.begin(record));
        let known = assignment.lock().before(key, record);
        let mut state = match known {
            Some(state) => state,
            None => {
                let state = load(record)?;
                keep(&mut assignment.lock().settled, key, state.clone());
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

    /// Returns the record's own assignment. A call may outlast it, and must not touch the next one.
    fn of(&self, record: &Record) -> Option<Arc<Assignment<T>>> {
        let found = self.find(record.topic(), record.partition());
        found.filter(|assignment| assignment.epoch == record.epoch())
    }

    fn begin(&self, record: &Record) -> Arc<Assignment<T>> {
        let new = Arc::new(Assignment {
            epoch: record.epoch(),
            keys: Mutex::new(Keys {
                settled: HashMap::new(),
                versions: Versions::new(),
            }),
        });
        let mut topics = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if record.cancelled() {
            // No record follows it, and its partition may have left already.
            return new;
        }
        let partitions = topics.entry(record.topic().into()).or_default();
        Arc::clone(partitions.entry(record.partition()).or_insert(new))
    }
}

impl<T> Assignment<T> {
    fn lock(&self) -> MutexGuard<'_, Keys<T>> {
        // A state's `clone` that panics has changed nothing.
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: Clone> Keys<T> {
    /// Returns a copy of the key's state as it was before this record.
    fn before(&mut self, key: &[u8], record: &Record) -> Option<T> {
        let Some(state) = self.versions.roll_back(key, record.offset()).cloned() else {
            return self.settled.get(key).cloned();
        };
        // Without transactions the key's earlier records are complete, so nothing piles up while commits fail.
        if !record.stages_outputs() {
            if let Some(complete) = self.versions.take_oldest(key) {
                keep(&mut self.settled, key, complete);
            }
        }
        Some(state)
    }
}

/// Sets a key's state, and copies the key only if it is new.
fn keep<T>(settled: &mut HashMap<Box<[u8]>, T>, key: &[u8], state: T) {
    match settled.get_mut(key) {
        Some(old) => *old = state,
        None => drop(settled.insert(key.into(), state)),
    }
}

impl<T: Clone + Send + 'static> Observer for States<T> {
    /// A record whose output was refused may become a dead letter without another call.
    fn failed(&self, record: &Record, _: &str) {
        if let (Some(assignment), Some(key)) = (self.of(record), record.key()) {
            assignment.lock().versions.roll_back(key, record.offset());
        }
    }

    fn stored(&self, commit: &Stored<'_>) {
        let at = commit.partition();
        if let Some(assignment) = self.find(&at.topic, at.partition) {
            let Keys { settled, versions } = &mut *assignment.lock();
            let is_complete = |offset| commit.is_complete(offset);
            versions.settle(is_complete, |key, _, state| keep(settled, key, state));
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
        // Other partitions do not wait while the states are dropped.
        drop(topics);
        drop(states);
    }
}

#[cfg(test)]
mod tests {
    use keyway_core::{LaneIndex, PartitionSlot, TaskRef};
    use keyway_offsets::Offset;

    use super::*;
    use crate::context::Shared;
    use crate::kafka::{NativeRecord, RecordParts};

    #[test]
    fn a_call_that_outlasts_its_assignment_leaves_the_next_one_alone() {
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
                NativeRecord::made(parts).into(),
                &at,
                0,
                Arc::clone(&shared),
            )
        };
        let states = States(RwLock::default());
        let step = |record: Record, from: u32, to: u32| {
            let change =
                |state: &mut u32, _: &Record| assert_eq!(std::mem::replace(state, to), from);
            states.step(&record, |_| Ok(0), change).expect("done");
        };
        step(record(1, 0), 0, 99);
        step(record(2, 0), 0, 1);
        step(record(1, 0), 0, 99);
        states.failed(&record(1, 0), "late");
        step(record(2, 1), 1, 2);
    }
}
