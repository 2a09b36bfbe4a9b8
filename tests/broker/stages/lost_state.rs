//! Changes to real topics that would separate keys from their state: a truncated changelog, and added source
//! partitions.

use keyway::TopicPartition;
use keyway_stages::Fault;
use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier};

use super::*;

pub(super) fn block_on<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.expect("a runtime").block_on(future)
}

const PROTOCOLS: [&str; 2] = ["classic", "consumer"];

impl Namespace<'_> {
    /// Deletes all changelog records, as retention would under a wrong cleanup policy. Returns the new log start
    /// offset.
    fn truncate_changelog(&self) -> i64 {
        let topic = self.topic("state");
        wait::until("the last transaction marker", WAIT_TIMEOUT, || {
            (!self.cluster.is_in_a_transaction(&topic)).then_some(())
        });
        let end = self.cluster.end_offsets(&topic)[0];
        self.set_cleanup_policy("delete");
        self.cluster.delete_records(&topic, 0, end);
        self.set_cleanup_policy("compact");
        end
    }

    fn set_cleanup_policy(&self, policy: &str) {
        let topic = self.topic("state");
        let admin: AdminClient<_> = self.cluster.client().create().expect("a client");
        let (resource, options) = (ResourceSpecifier::Topic(&topic), AdminOptions::new());
        let change = AlterConfig::new(resource).set(COMPACT.0, policy);
        block_on(admin.alter_configs([&change], &options)).expect("a response");
        wait::until("the policy takes effect", WAIT_TIMEOUT, || {
            let configs = block_on(admin.describe_configs([&resource], &options)).ok()?;
            let config = configs.into_iter().next()?.ok()?;
            (config.get(COMPACT.0)?.value.as_deref() == Some(policy)).then_some(())
        });
    }

    /// Starts an application, and returns the error that stops it before it becomes ready.
    pub(super) fn startup_error(&self, application: Application) -> StageError {
        let running = application
            .start(&self.cluster.client())
            .expect("the application starts");
        let end = wait::until("the application stops", WAIT_TIMEOUT, || {
            let restores = running.restores();
            assert!(!restores.iter().any(|it| it.is_done), "{restores:?}");
            running.ended()
        });
        end.expect_err("the application fails")
    }
}

#[test]
fn truncated_changelog_stops_until_accepted() {
    let fixture = Fixture::new(&[COMPACT]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    let durable = || fixture.durable_application(directory.path());
    let changelog = TopicPartition::new(fixture.topic("state"), 0);
    let assert_truncated = |application, at| {
        let error = fixture.startup_error(application);
        assert!(
            matches!(error.fault(), Fault::ChangelogTruncated { changelog: of, start, .. } if (of, *start) == (&changelog, at)),
            "{error}"
        );
    };
    fixture.run_word(durable(), "x");
    let start = fixture.truncate_changelog();
    assert_truncated(durable(), start);

    let accepting = || durable().accept_truncated_changelog(changelog.clone(), start);
    assert_eq!(
        fixture.run_word(accepting(), "y").0,
        "xy",
        "the store is kept"
    );

    let later = fixture.truncate_changelog();
    assert_truncated(accepting(), later);
}

#[test]
fn added_source_partition_stops_the_stage() {
    let members = PROTOCOLS.map(|protocol| {
        let fixture = Fixture::new(&[COMPACT]);
        let mut client = fixture.cluster.client();
        client.set("group.protocol", protocol);
        let running = fixture
            .application()
            .stage(concatenating_stage())
            .start(&client);
        (fixture, running.expect("the application starts"))
    });
    for (fixture, running) in &members {
        fixture.produce_words(&[("a", "x")]);
        fixture.wait_for_texts(running, 1);
        fixture.cluster.add_partitions(&fixture.topic("words"), 2);
    }
    for (_, running) in &members {
        let error = wait::until("the application stops", WAIT_TIMEOUT, || running.ended())
            .expect_err("the application fails");
        assert!(matches!(error.fault(), Fault::PartitionAdded(_)), "{error}");
    }
}

#[test]
fn widened_changelog_is_rejected() {
    let fixture = Fixture::new(&[COMPACT]);
    let directory = tempfile::tempdir().expect("a temporary directory");
    fixture.run_word(fixture.durable_application(directory.path()), "x");
    fixture.cluster.add_partitions(&fixture.topic("words"), 2);
    let error = fixture
        .start(concatenating_stage())
        .expect_err("the changelog has too few partitions");
    assert!(error.to_string().contains("Keep the changelog"), "{error}");

    // Neither the old partition, whose checkpoint is after its last entry, nor the new and empty one may start.
    fixture.cluster.add_partitions(&fixture.topic("state"), 2);
    let error = fixture.startup_error(fixture.durable_application(directory.path()));
    assert!(
        matches!(
            error.fault(),
            Fault::SourceRepartitioned {
                built_with: 1,
                has: 2,
                ..
            }
        ),
        "{error}"
    );
}
