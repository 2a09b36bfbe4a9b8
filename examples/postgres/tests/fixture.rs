//! A topic of payments on a real broker, its ledger, and the balances that the ledger should have.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use keyway_tests::cluster::Cluster;
use keyway_tests::postgres::Postgres;
use keyway_tests::{count, wait};

use crate::TIMEOUT;
use crate::member::{Handler, Member, Options};
use crate::proxy::Proxy;
use crate::schema::Schema;
use crate::service::Variant;

pub(crate) const PARTITIONS: i32 = 2;
pub(crate) const ACCOUNTS: i64 = 50;

/// Runs a scenario for each variant, with single records and with batches, all at once.
pub(crate) fn for_each_handler(variants: &[Variant], run: impl Fn(Handler) + Copy + Send) {
    thread::scope(|scope| {
        for &variant in variants {
            for is_batched in [false, true] {
                let handler = Handler {
                    variant,
                    is_batched,
                };
                let named = thread::Builder::new().name(format!("{handler:?}"));
                named.spawn_scoped(scope, move || run(handler)).unwrap();
            }
        }
    });
}

pub(crate) struct Ledger<'s> {
    pub(crate) cluster: &'static Cluster,
    pub(crate) schema: Schema<'s>,
    /// The name of both the topic and the group.
    pub(crate) name: String,
    /// The topic of the outputs.
    pub(crate) events: String,
    /// The number of payments. The nth has n cents.
    pub(crate) payments: i64,
    /// Whitespace after each amount.
    pub(crate) padding: String,
    /// The port of the pooler that new members connect to.
    pub(crate) pooler: Option<u16>,
    handler: Handler,
    expected: BTreeMap<String, i64>,
}

impl<'s> Ledger<'s> {
    pub(crate) fn new(server: &'s Postgres, handler: Handler) -> Self {
        Self::named(server, handler, Cluster::start().unique("ledger"))
    }

    pub(crate) fn named(server: &'s Postgres, handler: Handler, name: String) -> Self {
        let cluster = Cluster::start();
        cluster.create_topic(&name, PARTITIONS, &[]);
        let events = format!("{name}.booked");
        if matches!(handler.variant, Variant::Outbox | Variant::Sqlx) {
            cluster.create_topic(&events, 1, &[]);
        }
        Self {
            cluster,
            schema: Schema::create(server),
            name,
            handler,
            payments: 0,
            events,
            padding: String::new(),
            pooler: None,
            expected: BTreeMap::new(),
        }
    }

    /// Starts a member whose calls never time out.
    pub(crate) fn member(&self) -> Member {
        self.member_with(|_| {})
    }

    pub(crate) fn member_with(&self, change: impl FnOnce(&mut Options)) -> Member {
        let proxy = Proxy::start(
            self.pooler.unwrap_or(self.schema.server.port()),
            Duration::ZERO,
        );
        let mut options = Options {
            brokers: self.cluster.bootstrap().to_owned(),
            name: self.name.clone(),
            url: match self.pooler {
                Some(_) => self.schema.server.url(proxy.port),
                None => self.schema.url(proxy.port),
            },
            handler: self.handler,
            timeout: 10 * TIMEOUT,
            events: self.events.clone(),
            is_transactional: false,
            starts_at_end: false,
            continues_after_restore: false,
        };
        change(&mut options);
        Member::start(&options, proxy)
    }

    /// Produces four payments for each account.
    pub(crate) fn pay(&mut self) {
        self.pay_to((0..4).flat_map(|_| 0..ACCOUNTS));
    }

    /// All amounts differ, so that a duplicate does not hide a loss.
    pub(crate) fn pay_to(&mut self, accounts: impl IntoIterator<Item = i64>) {
        let partitions = self.cluster.partitions(&self.name);
        let records = accounts.into_iter().map(|account| {
            self.payments += 1;
            *self.expected.entry(account.to_string()).or_default() += self.payments;
            (
                Some(account as i32 % partitions),
                Some(account.to_string()),
                format!("{}{}", self.payments, self.padding),
            )
        });
        self.cluster.produce(&self.name, records);
    }

    /// Waits until all records are committed to Kafka, and all their receipts are pruned.
    #[track_caller]
    pub(crate) fn until_pruned(&self) {
        let (group, topic) = (&self.name, self.cluster.topic_id(&self.name));
        for (partition, end) in self.cluster.end_offsets(&self.name).iter().enumerate() {
            let floor = format!("floor FROM floors WHERE log = '{group}/{topic}/{partition}'");
            self.schema.until_count(&floor, *end);
        }
        // After a reset, the floors are ahead of the commits.
        self.until_committed();
        self.schema.until_count("count(*) FROM receipts", 0);
        self.schema.until_count("count(*) FROM receipt_outputs", 0);
    }

    #[track_caller]
    pub(crate) fn until_committed(&self) {
        let ends = self.cluster.end_offsets(&self.name);
        wait::try_until_every(Duration::from_millis(200), TIMEOUT, || {
            let commits = self.cluster.committed(&self.name, &self.name);
            count::each_exactly(commits.iter().map(|commit| commit.offset), &ends).then_some(())
        })
        .expect("the group commits all records");
    }

    /// Moves the offsets of the stopped group.
    pub(crate) fn reset(&self, offsets: [i64; 2]) {
        let offsets = [(0, offsets[0], &b""[..]), (1, offsets[1], b"")];
        wait::until("the group to be empty", TIMEOUT, || {
            self.cluster
                .commit_all_as_other_program(&self.name, &self.name, &offsets)
                .ok()
        });
    }

    pub(crate) fn finish(&self, member: Member) {
        self.until_pruned();
        member.stop();
    }

    /// Returns the accounts with a wrong balance, and by how much it is too high.
    pub(crate) fn errors(&self) -> BTreeMap<String, i64> {
        let mut errors = self.expected.clone();
        errors.values_mut().for_each(|cents| *cents = -*cents);
        for row in self
            .schema
            .query("SELECT account || ' ' || balance FROM accounts")
        {
            let (account, balance) = row.split_once(' ').unwrap();
            *errors.entry(account.to_owned()).or_default() += balance.parse::<i64>().unwrap();
        }
        errors.retain(|_, cents| *cents != 0);
        errors
    }
}
