//! Restoring state from a real changelog: open transactions, and valid or stale checkpoints.

use std::path::Path;
use std::sync::LazyLock;

use keyway_stages::changelog::Entry;
use keyway_stages::{Fjall, Partitioner, QueryError, Restore};
use keyway_tests::cluster::RESTARTABLE;
use keyway_tests::proxy::Proxy;
use keyway_tests::telemetry;

use super::*;
use crate::reader::OpenTransaction;

impl Namespace<'_> {
    /// Writes a changelog entry for source offset 0, as an earlier owner would have.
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

    /// Runs a member with stores in `directory` for one word of key `a`. Returns the key's text and the restore.
    fn run_durable(&self, directory: &Path, word: &str) -> (String, Restore) {
        self.run_word(self.durable_application(directory), word)
    }

    /// Returns the application of [`concatenating_stage`] with stores in `directory`.
    pub(super) fn durable_application(&self, directory: &Path) -> Application {
        // The previous member's threads may still hold the directory's lock.
        let stores = wait::until("the directory is free", WAIT_TIMEOUT, || {
            Fjall::open(directory).ok()
        });
        self.application()
            .stage(concatenating_stage())
            .stores(stores)
    }

    /// Runs an application for one word of key `a`. Returns the key's text and the restore.
    pub(super) fn run_word(&self, application: Application, word: &str) -> (String, Restore) {
        let before = self.cluster.read(&self.topic("texts")).len();
        self.produce_words(&[("a", word)]);
        let running = application
            .start(&self.cluster.client())
            .expect("the application starts");
        let result = (
            self.wait_for_texts(&running, before + 1).remove(before),
            running.restores().remove(0),
        );
        stop(running);
        result
    }
}

#[test]
fn restore_waits_for_open_transaction() {
    restore_behind_open_transaction(&Fixture::new(&[COMPACT]));
}

fn restore_behind_open_transaction(fixture: &Fixture) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    fixture.run_durable(directory.path(), "x");
    let open = OpenTransaction::begin(fixture.cluster, &fixture.topic("state"), "no entry");
    fixture.write_state("a", "hidden");
    fixture.produce_words(&[("a", "y")]);
    let running = fixture
        .start(concatenating_stage())
        .expect("the application starts");
    let engine = running.engine("joining").expect("a stage");
    wait::until("the restore has waited for a second", WAIT_TIMEOUT, || {
        let status = engine.status();
        let waits = status.preparing.first()?;
        (waits.lasting > Duration::from_secs(1) && running.restores().first()?.end > 0)
            .then_some(())
    });
    assert!(!running.is_ready() && !running.restores()[0].is_done);
    assert_eq!(
        running.state(&STATE, "a", Partitioner::Murmur2),
        Err(QueryError::Restoring { partition: 0 })
    );
    open.abort();
    assert_eq!(fixture.wait_for_texts(&running, 2), ["x", "hiddeny"]);
    wait::until("the application is ready", WAIT_TIMEOUT, || {
        running.is_ready().then_some(())
    });
    stop(running);
}

#[test]
fn recreated_changelog_invalidates_checkpoint() {
    recreate_changelog_while_stopped(&Fixture::new(&[COMPACT]));
}

fn recreate_changelog_while_stopped(fixture: &Fixture) {
    let directory = tempfile::tempdir().expect("a temporary directory");
    fixture.run_durable(directory.path(), "x");
    fixture.write_state("b", "tail");
    let (text, restore) = fixture.run_durable(directory.path(), "y");
    assert_eq!((&*text, restore.entries), ("xy", 1));

    let end = fixture.cluster.end_offsets(&fixture.topic("state"))[0];
    fixture.cluster.delete_topic(&fixture.topic("state"));
    fixture.create("state", 1, &[COMPACT]);
    // Use a new producer, since the shared one has cached the old topic. Fill the log to its old length.
    let entry = Entry {
        schema: 1,
        offset: 0,
        wake: None,
        state: b"",
    }
    .to_bytes();
    let entries = (0..end).map(|_| (Some(0), Some("b"), entry.clone()));
    fixture
        .cluster
        .produce_transaction(&fixture.topic("state"), entries, true);
    let error = fixture.startup_error(fixture.durable_application(directory.path()));
    assert_eq!(
        fixture
            .run_word(accepting_deletion(fixture, directory.path(), &error), "z")
            .0,
        "z"
    );
}

/// Returns the durable application that accepts the deleted changelog of this error.
fn accepting_deletion(fixture: &Fixture, directory: &Path, error: &StageError) -> Application {
    let stage = deploys::accepting(concatenating_stage(), &deploys::loss_in(error, "deleted"));
    fixture
        .application()
        .stage(stage)
        .stores(Fjall::open(directory).expect("the store opens"))
}

#[test]
fn reassignment_detects_recreated_changelog() {
    recreate_changelog_while_running(&Fixture::new(&[COMPACT]));
}

fn recreate_changelog_while_running(fixture: &Fixture) {
    let (cluster, changelog) = (fixture.cluster, fixture.topic("state"));
    let directory = tempfile::tempdir().expect("a temporary directory");
    fixture.run_durable(directory.path(), "x");
    // An eager rebalance revokes the partition, whichever member gets it next.
    let mut client = cluster.client();
    client.set("group.protocol", "classic");
    client.set("partition.assignment.strategy", "range");
    let start =
        |application: Application| application.start(&client).expect("the application starts");
    let state = |running: &Running, key: &str| {
        assert!(running.ended().is_none(), "{:?}", running.ended());
        running.state(&STATE, key, Partitioner::Murmur2).ok()
    };
    let durable = start(fixture.durable_application(directory.path()));
    let restored = wait::until("the first restore", WAIT_TIMEOUT, || state(&durable, "a"));
    assert_eq!(restored.as_deref(), Some("x"));

    let end = cluster.end_offsets(&changelog)[0];
    cluster.delete_topic(&changelog);
    fixture.create("state", 1, &[COMPACT]);
    // `head` is below the old checkpoint, and `tail` reaches past it.
    let entry = Entry {
        schema: 1,
        offset: 0,
        wake: None,
        state: b"new",
    }
    .to_bytes();
    let keys = (0..=end).map(|offset| if offset == 0 { "head" } else { "tail" });
    let entries = keys.map(|key| (Some(0), Some(key), entry.clone()));
    cluster.produce_transaction(&changelog, entries, true);

    let other = start(fixture.application().stage(concatenating_stage()));
    let [error, _] = [durable, other].map(|member| {
        wait::until("the member stops", WAIT_TIMEOUT, || {
            member.ended().map(drop)
        });
        member.wait().expect_err("a state loss")
    });
    let durable = start(accepting_deletion(fixture, directory.path(), &error));
    let (old, head) = wait::until("the partition has returned", WAIT_TIMEOUT, || {
        state(&durable, "tail").flatten()?;
        state(&durable, "a").zip(state(&durable, "head"))
    });
    assert_eq!((old.as_deref(), head.as_deref()), (None, Some("new")));
    stop(durable);

    let (text, restore) = fixture.run_durable(directory.path(), "z");
    assert_eq!(
        (&*text, restore.entries),
        ("z", 0),
        "the new checkpoint is valid"
    );
}

#[test]
fn checkpoint_expires_with_tombstones() {
    let fixture = Fixture::new(&[COMPACT, ("delete.retention.ms", "2")]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    fixture.run_durable(directory.path(), "x");
    fixture.write_state("b", "tail");
    let (text, restore) = fixture.run_durable(directory.path(), "y");
    assert_eq!((&*text, restore.from), ("xy", 0));
}

#[test]
#[ignore = "brokers"]
fn restores_work_after_leader_change() {
    static CLUSTER: LazyLock<Cluster> = LazyLock::new(|| Cluster::with(RESTARTABLE));
    let [open, stopped, running] = [(); 3].map(|()| Fixture::on(&CLUSTER).with_topics(&[COMPACT]));
    CLUSTER.restart_node(1);
    restore_behind_open_transaction(&open);
    recreate_changelog_while_stopped(&stopped);
    recreate_changelog_while_running(&running);
}

#[test]
fn restore_waits_at_a_wrong_checksum() {
    telemetry::keep();
    let fixture = Fixture::new(&[COMPACT]);
    fixture.run_word(
        fixture.application().stage(concatenating_stage()),
        "stored text",
    );
    let proxy = Proxy::start(fixture.cluster);
    proxy.damage(Some("stored text"));
    let mut client = fixture.cluster.client();
    client.set("bootstrap.servers", proxy.address());
    let application = fixture.application().stage(concatenating_stage());
    let running = application.start(&client).expect("the application starts");
    wait::until("a warning", WAIT_TIMEOUT, || {
        assert!(!running.restores().iter().any(|it| it.is_done));
        telemetry::logged(&[&fixture.name, "`check.crcs=false`"]).pop()
    });
    proxy.damage(None);
    fixture.produce_words(&[("a", "!")]);
    assert_eq!(fixture.wait_for_texts(&running, 2)[1], "stored text!");
    stop(running);
}
