//! Stores and their checkpoints.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use keyway::TopicPartition;
use keyway_stages::store::{Batch, Memory, Shared, Store, StoreError, Stores, conformance};
use keyway_stages::{Application, Fault};

use crate::words::*;

/// Stores in memory that outlast their stage, as those on a disk do.
#[derive(Clone, Default)]
pub(crate) struct Lasting {
    stores: Arc<Mutex<BTreeMap<TopicPartition, Box<dyn Store>>>>,
    fails_once: Arc<AtomicBool>,
    forgets_removals: bool,
}

struct Opened(Lasting, TopicPartition);

impl Opened {
    fn with<T>(&self, call: impl FnOnce(&mut dyn Store) -> T) -> T {
        let mut stores = self.0.stores.lock().unwrap();
        call(
            &mut **stores
                .entry(self.1.clone())
                .or_insert_with(|| Memory.open(&self.1).unwrap()),
        )
    }
}

impl Stores for Lasting {
    fn open(&self, changelog: &TopicPartition) -> Result<Box<dyn Store>, StoreError> {
        Ok(Box::new(Opened(self.clone(), changelog.clone())))
    }

    fn is_durable(&self) -> bool {
        true
    }
}

impl Store for Opened {
    fn get(&self, key: &[u8]) -> Result<Option<Shared>, StoreError> {
        self.with(|store| store.get(key))
    }

    fn write(&self, batch: &Batch) -> Result<(), StoreError> {
        if self.0.fails_once.swap(false, Ordering::Relaxed) {
            return Err(StoreError::new("the disk is full"));
        }
        let mut batch = batch.clone();
        batch
            .entries
            .retain(|(_, entry)| entry.is_some() || !self.0.forgets_removals);
        self.with(|store| store.write(&batch))
    }

    fn checkpoint(&self) -> Result<Option<Vec<u8>>, StoreError> {
        self.with(|store| store.checkpoint())
    }

    fn wakes(&self) -> Result<Vec<(Shared, i64)>, StoreError> {
        self.with(|store| store.wakes())
    }

    fn clear(&mut self) -> Result<(), StoreError> {
        self.with(|store| store.clear())
    }
}

#[test]
fn conformance_passes_good_stores_and_fails_bad_ones() {
    conformance(|| Ok(Memory)).unwrap();
    let good = Lasting::default();
    conformance(|| Ok(good.clone())).unwrap();
    let error = conformance(|| Ok(Lasting::default())).unwrap_err();
    assert!(error.to_string().contains("when it is opened"));
    let bad = Lasting {
        forgets_removals: true,
        ..Lasting::default()
    };
    assert!(
        conformance(|| Ok(bad.clone()))
            .unwrap_err()
            .to_string()
            .contains("after a write")
    );
}

fn reads_only_the_tail(stores: impl Stores) {
    let lasting = alone(joining()).stores(stores);
    let mut test = lasting.clone().test();
    test.say("a", "x").say("b", "x").say("c", "x").run();
    // Another member has the partition for a while.
    test.redeploy(alone(joining()))
        .say("a", "y")
        .say("b", "clear")
        .run()
        .redeploy(lasting);
    for key in ["a", "b", "c"] {
        test.say(key, "Z").run();
    }
    assert_eq!(test.texts(), ["xyZ", "Z", "xZ"]);
    assert_eq!(test.restores()[0].entries, 2);
}

#[test]
fn a_store_with_a_checkpoint_reads_only_the_tail() {
    reads_only_the_tail(Lasting::default());
}

#[test]
fn no_store_holds_what_was_not_committed() {
    let mut test = alone(joining()).stores(Lasting::default()).test();
    test.say("a", "w")
        .run()
        .refuse("texts")
        .say("a", "X y")
        .say("b", "v")
        .advance(SECOND / 2);
    assert_eq!(test.crash(STAGE).refuse("nothing").run().text("a"), "wXy");
    assert_eq!(test.restores()[0].entries, 0);
}

#[test]
fn the_store_of_an_earlier_topic_is_emptied() {
    let lasting = alone(joining()).stores(Lasting::default());
    lasting.clone().test().say("a", "old").run();
    let mut test = alone(joining()).test();
    test.say("b", "x").say("c", "x").run().redeploy(lasting);
    assert_eq!(
        test.say("a", "Y").run().say("b", "Y").run().texts(),
        ["Y", "xY"]
    );
}

#[test]
fn a_checkpoint_does_not_hide_that_the_state_is_ahead_of_its_group() {
    let stores = Lasting::default();
    let mut test = alone(joining()).stores(stores.clone()).test();
    test.say("a", "x").run().redeploy(
        Application::named("renamed")
            .stage(joining())
            .stores(stores),
    );
    assert!(matches!(
        test.try_run().unwrap_err().fault(),
        Fault::Parted { .. }
    ));
    assert_eq!(test.engine(STAGE).attempts(), []);
}

#[test]
fn a_failed_write_stops_the_stage_and_the_changelog_mends_it() {
    let stores = Lasting::default();
    let mut test = alone(joining()).stores(stores.clone()).test();
    test.say("a", "x").run();
    stores.fails_once.store(true, Ordering::Relaxed);
    assert!(test.say("a", "y").try_run().is_err());
    test.say("a", "Z").cluster().advance(SECOND * 20);
    assert!(test.engine(STAGE).ended().is_some() && test.texts().is_empty());
    let error = test.try_run().unwrap_err();
    assert!(matches!(error.fault(), Fault::Store(_)), "{error}");
    assert_eq!(test.crash(STAGE).run().texts(), ["xyZ"]);
}

#[cfg(feature = "fjall")]
mod fjall {
    use keyway_stages::Fjall;

    use super::*;

    #[test]
    fn conforms_and_reads_only_the_tail() {
        let directory = tempfile::tempdir().unwrap();
        conformance(|| Fjall::open(&directory)).unwrap();
        reads_only_the_tail(Fjall::open(&directory).unwrap());
    }

    #[test]
    fn unknown_files_are_deleted_but_neither_those_in_use_nor_others() {
        let directory = tempfile::tempdir().unwrap();
        let (changelog, other) = (TopicPartition::new("t", 0), directory.path().join("other"));
        std::fs::write(&other, "mine").unwrap();
        let first = Fjall::open(&directory).unwrap();
        first
            .open(&changelog)
            .unwrap()
            .write(&Batch::default())
            .unwrap();
        assert!(
            Fjall::open(&directory)
                .unwrap_err()
                .to_string()
                .contains("in use")
        );
        drop(first);
        let checkpoint = || Fjall::open(&directory)?.open(&changelog)?.checkpoint();
        assert!(checkpoint().unwrap().is_some());
        let version = directory.path().join("keyway-fjall/version");
        std::fs::write(&version, "unknown").unwrap();
        assert!(checkpoint().unwrap().is_none());
        // As after a kill while the database was created.
        std::fs::remove_file(&version).unwrap();
        assert!(checkpoint().unwrap().is_none());
        assert!(other.exists());
    }
}
