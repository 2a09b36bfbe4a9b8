//! The change-data-capture example, against a real registry and with SIGKILLs.

use keyway_tests::cluster::Cluster;
use keyway_tests::command::{Running, example_path};
use keyway_tests::schema_registry::SchemaRegistry;
use keyway_tests::world::WAIT_TIMEOUT;
use keyway_tests::{count, peers, wait};
use rusqlite::Connection;

type Table = Vec<(i64, Option<String>, String)>;

fn read_table(file: &str) -> rusqlite::Result<Table> {
    let database = Connection::open(file)?;
    let mut query = database.prepare("SELECT id, owner, balance FROM accounts ORDER BY id")?;
    query.query_map([], |row| row.try_into())?.collect()
}

#[test]
fn table_equals_the_source_after_sigkill() {
    let (cluster, registry) = (Cluster::start(), SchemaRegistry::start());
    let (topic, group) = (cluster.unique("accounts"), cluster.unique("group"));
    cluster.create_topic(&topic, 3, &[]);
    let source: Table = peers::json_of(
        "change_source.py",
        &[cluster.bootstrap(), &registry.url, &topic, "30000"],
    );
    assert!(
        source.len() > 300 && source.len() < 500,
        "some rows are deleted"
    );

    let folder = tempfile::tempdir().expect("a temporary folder");
    let file = folder.path().join("accounts.db").display().to_string();
    let start = || {
        Running::program(
            &example_path("cdc"),
            &[cluster.bootstrap(), &registry.url, &topic, &group, &file],
        )
    };
    let is_committed = || {
        cluster
            .committed(&group, &topic)
            .iter()
            .map(|at| at.offset)
            .eq(cluster.end_offsets(&topic))
    };

    let first = start();
    wait::until("some rows", WAIT_TIMEOUT, || {
        read_table(&file)
            .ok()
            .filter(|table| count::more_than(table.len(), 300))
    });
    first.kill();
    assert!(!is_committed(), "the kill came too late");

    let _second = start();
    wait::until("the last commit", WAIT_TIMEOUT, || {
        is_committed().then_some(())
    });
    assert_eq!(read_table(&file), Ok(source));
}
