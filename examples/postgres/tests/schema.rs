//! The example's tables in a schema of their own, and blocking queries.

use std::fmt::Display;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use deadpool_postgres::Pool;
use keyway_postgres::{database, ledger, receipts};
use keyway_tests::postgres::Postgres;
use keyway_tests::{count, wait};
use tokio::runtime::Runtime;
use tokio_postgres::{Client, Error, NoTls, SimpleQueryMessage};

use crate::TIMEOUT;

pub(crate) const SCHEMA_0_1_5: &str =
    include_str!("../../../compat/stored/0.1.5/postgres-schema.sql");
pub(crate) const SCHEMA_0_1_6: &str =
    include_str!("../../../compat/stored/0.1.6/postgres-schema.sql");
pub(crate) const SCHEMA_0_1_7: &str =
    include_str!("../../../compat/stored/0.1.7/postgres-schema.sql");
pub(crate) const SCHEMA_0_1_8: &str =
    include_str!("../../../compat/stored/0.1.8/postgres-schema.sql");

const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().unwrap());

/// Returns the statement that prunes from `low` to `high`, after a prune that has covered `last`.
pub(crate) fn prune(low: u32, high: u32, log_start: u32, last: std::ops::Range<u32>) -> String {
    let (start, end) = (last.start, last.end);
    format!(
        "SELECT keyway_receipts('{{prune,n,a,t:0,{low},{high},{log_start},\"\",a,{start},{end},0,a,0,0,0,{end}}}')"
    )
}

/// Returns the statement that adds a range to a log and deletes its receipts, whatever the database's history.
pub(crate) fn prune_range(log: impl Display, low: impl Display, high: impl Display) -> String {
    format!(
        "SELECT delete_receipts('{log}', low, high) FROM add_receipt_range('{log}', {low}, {high})"
    )
}

/// A connection without timeouts.
pub(crate) struct Session(Client);

impl Session {
    pub(crate) fn open(url: &str) -> Self {
        let (client, connection) = RUNTIME
            .block_on(tokio_postgres::connect(url, NoTls))
            .unwrap();
        RUNTIME.spawn(connection);
        Self(client)
    }

    /// Returns the first column of each row.
    pub(crate) fn query(&self, sql: &str) -> Result<Vec<String>, Error> {
        let messages = RUNTIME.block_on(self.0.simple_query(sql))?;
        let values = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
            _ => None,
        });
        Ok(values.collect())
    }
}

pub(crate) struct Schema<'s> {
    pub(crate) server: &'s Postgres,
    pub(crate) name: String,
    session: Mutex<Session>,
}

impl<'s> Schema<'s> {
    pub(crate) fn create(server: &'s Postgres) -> Self {
        Self::with_tables(server, &[receipts::SCHEMA, ledger::SCHEMA].concat())
    }

    pub(crate) fn with_tables(server: &'s Postgres, tables: &str) -> Self {
        static COUNT: AtomicU32 = AtomicU32::new(0);
        let name = format!("test_{}", COUNT.fetch_add(1, Relaxed));
        let session = Session::open(&server.url(server.port()));
        let create = format!("CREATE SCHEMA {name}; SET search_path = {name}; {tables}");
        session.query(&create).unwrap();
        let session = Mutex::new(session);
        Self {
            server,
            name,
            session,
        }
    }

    /// Returns a URL that ends with its options, so that more can be appended.
    pub(crate) fn url(&self, port: u16) -> String {
        let server = self.server.url(port);
        format!("{server}?options=-csearch_path={}", self.name)
    }

    pub(crate) fn pool(&self, port: u16) -> Pool {
        database::pool(self.url(port).parse().unwrap()).unwrap()
    }

    pub(crate) fn session(&self) -> Session {
        Session::open(&self.url(self.server.port()))
    }

    pub(crate) fn reconnect(&self) {
        *self.session.lock().unwrap() = self.session();
    }

    #[track_caller]
    pub(crate) fn query(&self, sql: &str) -> Vec<String> {
        self.session.lock().unwrap().query(sql).unwrap()
    }

    /// Waits until an SQL expression is true.
    #[track_caller]
    pub(crate) fn until(&self, condition: &str) {
        let is_true = || (self.query(&format!("SELECT {condition}")) == ["t"]).then_some(());
        let result = wait::try_until_every(POLL_INTERVAL, TIMEOUT, is_true);
        assert!(result.is_some(), "timed out waiting for {condition}");
    }

    /// Waits until an SQL expression has one row, with this number.
    #[track_caller]
    pub(crate) fn until_count(&self, expression: &str, target: impl count::Count + Copy) {
        let rows = || self.query(&format!("SELECT {expression}"));
        let result = wait::try_until_every(POLL_INTERVAL, TIMEOUT, || {
            let [row]: [String; 1] = rows().try_into().ok()?;
            count::exactly(row.parse::<i64>().ok(), target).then_some(())
        });
        assert!(result.is_some(), "{expression} stays at {:?}", rows());
    }
}
