//! The code of `docs/embedding.md` in the cases where it could fail. Each module includes a snippet, and provides what the page
//! leaves to the reader.

mod external_offsets;
mod flush;
mod job;

use keyway::{Builder, ClientConfig, Engine, Keyway};
use keyway_tests::cluster::Cluster;

/// A topic with one partition, and a group with its name.
struct Fixture {
    cluster: &'static Cluster,
    name: String,
}

impl Fixture {
    fn new() -> Self {
        let cluster = Cluster::start();
        let name = cluster.unique("manual");
        cluster.create_topic(&name, 1, &[]);
        Self { cluster, name }
    }

    /// Produces records of one key.
    fn produce(&self, values: &[&str]) {
        let records = values.iter().map(|value| (Some(0), Some("key"), *value));
        self.cluster.produce(&self.name, records);
    }

    fn client(&self) -> ClientConfig {
        let mut client = self.cluster.client();
        client.set("group.id", &self.name);
        client
    }

    fn builder(&self) -> Builder {
        Keyway::builder(self.client()).topics([&self.name])
    }

    fn has_committed(&self, offset: i64) -> bool {
        let commits = self.cluster.committed(&self.name, &self.name);
        commits
            .first()
            .is_some_and(|commit| commit.offset == offset)
    }
}

fn start(builder: Builder) -> Engine {
    builder
        .build()
        .expect("valid settings")
        .start()
        .expect("an engine")
}

#[test]
fn page_has_the_tested_snippets() {
    for snippet in [
        include_str!("snippets/gather.rs"),
        include_str!("snippets/reject.rs"),
        include_str!("snippets/run_to_end.rs"),
        include_str!("snippets/start_of.rs"),
    ] {
        assert!(
            include_str!("../../../../docs/embedding.md").contains(snippet),
            "{snippet}"
        );
    }
}
