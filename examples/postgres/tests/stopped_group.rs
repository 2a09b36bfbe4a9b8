//! The pruned ranges in a group's commits, which find a restore while no member runs. The broker is a real one.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use deadpool_postgres::Pool;
use keyway::__private::PrunedRange;
use keyway::offsets::Offset;
use keyway::{
    Assigned, Builder, CommitMode, Engine, Failure, Keyway, MapFormat, Outcome, Record, Rider,
    RiderState, StartAt, TroubleKind,
};
use keyway_postgres::outbox;
use keyway_receipts::Receipts;
use keyway_receipts::deadpool_postgres_0_15::prune_forever;
use keyway_rider::{Sections, read};
use keyway_tests::cluster::Cluster;
use keyway_tests::postgres::Postgres;
use keyway_tests::wait;
use keyway_tests::world::Protocol;
use tokio::task::JoinHandle;

use crate::TIMEOUT;
use crate::handlers::BALANCES;
use crate::schema::{RUNTIME, Schema};

/// A group that books each payment in each of its databases. Its topic has its name, and two partitions.
struct Group<'s> {
    cluster: &'static Cluster,
    name: String,
    protocol: Protocol,
    databases: Vec<Schema<'s>>,
}

struct Member {
    engine: Arc<Engine>,
    databases: Vec<(Pool, Receipts)>,
    pruners: Vec<JoinHandle<Infallible>>,
    last_error: Arc<Mutex<Option<String>>>,
}

impl<'s> Group<'s> {
    fn new(server: &'s Postgres) -> Self {
        let cluster = Cluster::start();
        let name = cluster.unique("ledger");
        cluster.create_topic(&name, 2, &[]);
        Self {
            cluster,
            name,
            protocol: Protocol::selected()[0],
            databases: vec![Schema::create(server)],
        }
    }

    /// Starts a member without its pruners.
    fn start(&self, configure: impl FnOnce(Builder) -> Builder) -> Member {
        let _runtime = RUNTIME.enter();
        let connect = |it: &Schema<'_>| (it.pool(it.server.port()), Receipts::new("n"));
        let databases = Vec::from_iter(self.databases.iter().map(connect));
        let last_error = Arc::new(Mutex::new(None));
        let mut client = self.cluster.client();
        self.protocol.set(&mut client);
        let builder = Keyway::builder(client)
            .group(&self.name)
            .topics([&self.name])
            .start_at(StartAt::Earliest)
            .async_handler_with((databases.clone(), Arc::clone(&last_error)), book);
        Member {
            engine: Arc::new(configure(builder).build().unwrap().start().unwrap()),
            databases,
            pruners: Vec::new(),
            last_error,
        }
    }

    fn pay(&self, partition: i32, cents: i64) {
        let payment = (Some(partition), Some("ann".to_owned()), cents.to_string());
        self.cluster.produce(&self.name, [payment]);
    }

    /// Returns the offset and the rider of the first partition's commit.
    fn commit(&self) -> Option<(i64, Rider)> {
        let commits = self.cluster.committed(&self.name, &self.name);
        let commit = commits.into_iter().find(|it| it.partition == 0)?;
        let metadata = read(Offset::new(commit.offset)?, &commit.metadata, u64::MAX);
        Some((commit.offset, metadata.rider))
    }

    /// Waits until that commit has this offset, and each database's range up to it.
    fn until_stored(&self, offset: i64) -> Sections {
        wait::until("the commit to store the newest ranges", TIMEOUT, || {
            let (_, rider) = self.commit().filter(|commit| commit.0 == offset)?;
            let sections = Sections::decode(rider.bytes()?)?;
            let ranges = PrunedRange::decode_all(sections.pruned_ranges.as_ref()?)?;
            let is_newest = |it: &&PrunedRange| !it.is_counter && it.end == offset;
            (ranges.iter().filter(is_newest).count() == self.databases.len()).then_some(sections)
        })
    }
}

type State = (Vec<(Pool, Receipts)>, Arc<Mutex<Option<String>>>);

async fn book((databases, last_error): State, record: Record) -> Result<Outcome, Failure> {
    for (pool, receipts) in databases {
        let result = outbox::book((pool, receipts, "unused".into()), vec![record.clone()]).await;
        result.inspect_err(|it| *last_error.lock().unwrap() = Some(it.reason().to_string()))?;
    }
    Ok(Outcome::Done)
}

impl Member {
    fn pruning(mut self) -> Self {
        for (pool, receipts) in self.databases.clone() {
            let engine = Arc::clone(&self.engine);
            let pruner = async move { prune_forever(&receipts, &pool, &engine).await };
            self.pruners.push(RUNTIME.spawn(pruner));
        }
        self
    }

    #[track_caller]
    fn assert_first_claim_waits(&self) {
        let error = wait::until("a claim to fail", TIMEOUT, || {
            assert_eq!(self.engine.status().completed, 0, "a record has passed");
            self.last_error.lock().unwrap().clone()
        });
        assert!(error.starts_with("waiting for the database"), "{error}");
    }

    fn until_reported(&self) {
        wait::until("the restore to be reported", TIMEOUT, || {
            let status = self.engine.status();
            let mut kinds = status.troubles.iter().map(|it| it.kind);
            kinds.find(|kind| *kind == TroubleKind::DatabaseRestored)
        });
    }

    /// Returns the last error of a claim.
    fn stop(self) -> Option<String> {
        self.engine.stop(TIMEOUT);
        self.engine.wait().unwrap();
        for pruner in self.pruners {
            pruner.abort();
            RUNTIME.block_on(pruner).unwrap_err();
        }
        self.last_error.lock().unwrap().take()
    }
}

fn defaults(builder: Builder) -> Builder {
    builder
}

fn transactions(builder: Builder) -> Builder {
    builder.commit_mode(CommitMode::Transactional(Duration::from_millis(100)))
}

fn restore_base_backup(protocol: Protocol, configure: fn(Builder) -> Builder) {
    let server = Postgres::primary();
    let mut group = Group::new(&server);
    group.protocol = protocol;
    let (database, name) = (&group.databases[0], &group.name);
    let member = group.start(configure).pruning();
    group.pay(0, 100);
    group.until_stored(1);
    let restore = server.base_backup();
    group.pay(0, 100);
    group.until_stored(2);
    member.stop();
    restore();
    database.reconnect();

    group.pay(0, -150);
    let member = group.start(configure);
    member.assert_first_claim_waits();
    let member = member.pruning();
    member.until_reported();
    member.stop();
    assert_eq!(database.query(BALANCES), ["ann=100"]);

    let resets = database.query("SELECT receipt_resets('n')");
    assert!(resets[0].ends_with(":0 --to-offset 1 --yes"), "{resets:?}");
    let reset = || {
        group
            .cluster
            .commit_all_as_other_program(name, name, &[(0, 1, &b""[..])])
    };
    wait::until("the group to be empty", TIMEOUT, || reset().ok());
    database.query("SELECT confirm_receipts('n')");
    let member = group.start(configure).pruning();
    group.until_stored(3);
    assert_eq!(member.stop(), None);
    assert_eq!(database.query(BALANCES), ["ann=50"]);
}

#[test]
fn first_claim_finds_a_restored_base_backup() {
    thread::scope(|scope| {
        for protocol in Protocol::ALL {
            scope.spawn(move || restore_base_backup(protocol, defaults));
        }
        restore_base_backup(Protocol::Cooperative, transactions);
    });
}

#[test]
fn empty_database_holds_all_partitions_until_confirmed() {
    let mut group = Group::new(Postgres::shared());
    let member = group.start(defaults).pruning();
    group.pay(0, 100);
    group.until_stored(1);
    member.stop();

    group.databases = vec![Schema::create(Postgres::shared())];
    group.pay(1, 5);
    let member = group.start(defaults);
    member.assert_first_claim_waits();
    let member = member.pruning();
    member.until_reported();
    group.databases[0].query("SELECT confirm_receipts('n')");
    group.databases[0].until_count("balance FROM accounts", 5);
    member.stop();
}

#[test]
fn databases_with_one_name_are_checked_apart() {
    let mut group = Group::new(Postgres::shared());
    group.databases.push(Schema::create(Postgres::shared()));
    for offset in 1..=2 {
        group.pay(0, 1);
        let member = group.start(defaults).pruning();
        group.until_stored(offset);
        assert_eq!(member.stop(), None);
    }
    group.databases[1].query("UPDATE floors SET floor = 0; TRUNCATE receipt_progress");
    group.pay(0, 1);
    let member = group.start(defaults).pruning();
    member.assert_first_claim_waits();
    member.until_reported();
    member.stop();
    let is_marked = "SELECT history = 'restored' FROM receipt_names";
    let marks = group.databases.iter().flat_map(|it| it.query(is_marked));
    assert_eq!(Vec::from_iter(marks), ["f", "t"]);
}

#[derive(Clone)]
struct Constant;

impl RiderState for Constant {
    type Update = ();

    fn apply(&mut self, (): &()) {}

    fn encode(&self, _max_bytes: usize) -> Option<Vec<u8>> {
        Some(b"state".to_vec())
    }
}

#[test]
fn restart_keeps_the_rider_state_and_is_no_restore() {
    let (group, state) = (
        Group::new(Postgres::shared()),
        Rider::Present(b"state".to_vec()),
    );
    for (offset, expected) in [(1, Rider::None), (2, state.clone())] {
        let restore = move |assigned: &Assigned| {
            assert!(assigned.partition.partition == 1 || assigned.rider == expected);
            Constant
        };
        group.pay(0, 1);
        let member = group.start(|it| it.rider_state(restore)).pruning();
        assert_eq!(group.until_stored(offset).application, state);
        assert!(member.engine.status().troubles.is_empty());
        assert_eq!(member.stop(), None);
    }
}

/// The second payment's commit follows the first one's prune, so it would have a range.
#[test]
fn ranges_are_left_out_of_full_metadata_and_javas_format() {
    for rider in [Rider::Present(vec![7; 12]), Rider::None] {
        let (group, bytes) = (
            Group::new(Postgres::shared()),
            rider.bytes().map(<[u8]>::to_vec),
        );
        let member = group.start(|builder| match bytes {
            Some(bytes) => builder
                .metadata_limit(24)
                .rider(move |_| Some(bytes.clone())),
            None => builder.map_format(MapFormat::Java),
        });
        let member = member.pruning();
        for offset in 1..=2 {
            group.pay(0, 1);
            group.databases[0].until_count("sum(floor) FROM floors", offset);
        }
        member.stop();
        assert_eq!(group.commit(), Some((2, rider)));
    }
}
