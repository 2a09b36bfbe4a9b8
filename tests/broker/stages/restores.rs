//! Restores: open transactions, and checkpoints that can or can't be continued.

use std::path::Path;

use keyway_stages::changelog::Entry;
use keyway_stages::{Fault, Fjall, Restore};

use super::*;
use crate::reading::OpenTransaction;

impl Site {
    /// Writes a state as an earlier owner would have, for the source's first record.
    fn write_state(&self, key: &str, text: &str) {
        let entry = Entry {
            schema: 1,
            offset: 0,
            wake: None,
            state: text.as_bytes(),
        };
        self.cluster.produce(
            &self.topic("state"),
            [(Some(0), Some(key), entry.to_bytes())],
        );
    }

    /// Runs a member with stores in `directory` for one word of the key `a`. Returns its text and the restore.
    fn live(&self, directory: &Path, word: &str) -> (String, Restore) {
        let before = self.cluster.read(&self.topic("texts")).len();
        self.say(&[("a", word)]);
        // The threads of the member before may still be letting go of it.
        let stores = wait::until("the directory is free", PATIENCE, || {
            Fjall::open(directory).ok()
        });
        let application = self.application().stage(joining()).stores(stores);
        let running = application
            .start(&self.cluster.client())
            .expect("it starts");
        let lived = (
            self.texts(&running, before + 1).remove(before),
            running.restores().remove(0),
        );
        stop(running);
        lived
    }
}

#[test]
fn nothing_starts_while_an_open_transaction_hides_state() {
    let site = Site::new(&[COMPACT]);
    let directory = tempfile::tempdir().expect("a directory");
    site.live(directory.path(), "x");
    let open = OpenTransaction::begin(site.cluster, &site.topic("state"), "no entry");
    site.write_state("a", "hidden");
    site.say(&[("a", "y")]);
    let running = site.start(joining()).expect("it starts");
    let engine = running.engine("joining").expect("a stage");
    wait::until("the restore has waited", PATIENCE, || {
        let status = engine.status();
        let waits = status.preparing.first()?;
        (waits.lasting > Duration::from_secs(1) && running.restores().first()?.end > 0)
            .then_some(())
    });
    assert!(!running.is_ready() && !running.restores()[0].is_done);
    open.abort();
    assert_eq!(site.texts(&running, 2), ["x", "hiddeny"]);
    wait::until("it is ready", PATIENCE, || running.is_ready().then_some(()));
    stop(running);
}

#[test]
fn a_checkpoint_is_continued_until_its_topic_is_made_anew() {
    let site = Site::new(&[COMPACT]);
    let directory = tempfile::tempdir().expect("a directory");
    site.live(directory.path(), "x");
    site.write_state("b", "tail");
    let (text, restore) = site.live(directory.path(), "y");
    assert_eq!((&*text, restore.entries), ("xy", 1));

    let end = site.cluster.end_offsets(&site.topic("state"))[0];
    site.cluster.delete_topic(&site.topic("state"));
    site.create("state", 1, &[COMPACT]);
    // A new producer, since the shared one knows the old topic. The log gets as long as the old one.
    let entry = Entry {
        schema: 1,
        offset: 0,
        wake: None,
        state: b"",
    }
    .to_bytes();
    let entries = (0..end).map(|_| (Some(0), Some("b"), entry.clone()));
    site.cluster
        .produce_transaction(&site.topic("state"), entries, true);
    assert_eq!(site.live(directory.path(), "z").0, "z");
}

#[test]
fn a_checkpoint_older_than_the_tombstones_of_its_topic_is_not_continued() {
    let site = Site::new(&[COMPACT, ("delete.retention.ms", "2")]);
    let directory = tempfile::tempdir().expect("a directory");
    site.live(directory.path(), "x");
    site.write_state("b", "tail");
    let (text, restore) = site.live(directory.path(), "y");
    assert_eq!((&*text, restore.from), ("xy", 0));
}

#[test]
fn a_partition_that_is_added_to_the_source_stops_the_stage() {
    let site = Site::new(&[COMPACT]);
    let stage =
        joining().configure(|engine| engine.property("topic.metadata.refresh.interval.ms", "1000"));
    let running = site.start(stage).expect("it starts");
    site.cluster.add_partitions(&site.topic("words"), 2);
    let error = wait::until("it stops", PATIENCE, || running.ended()).expect_err("with a fault");
    assert!(matches!(error.fault(), Fault::PartitionAdded(_)), "{error}");
}
