//! A pool replaces its connections to a read-only server, which never closes them.

use std::time::{Duration, Instant};

use deadpool_postgres::Manager;
use keyway::{Failure, FailureAction};
use keyway_receipts::{deadpool_postgres_0_15 as deadpool, sqlx_0_9};
use keyway_tests::postgres::Postgres;
use keyway_tests::wait;
use tokio_postgres::NoTls;

use crate::TIMEOUT;
use crate::proxy::Proxy;
use crate::schema::{RUNTIME, Session};

const CONNECTIONS: u32 = 4;
const WRITE: &str = "CREATE TEMPORARY TABLE written (); DROP TABLE written";

/// Makes a running server read-only, with its open sessions.
fn demote(server: &Postgres) {
    let session = Session::open(&server.url(server.port()));
    for sql in [
        "ALTER SYSTEM SET default_transaction_read_only = on",
        "SELECT pg_reload_conf()",
    ] {
        session.query(sql).unwrap();
    }
    wait::until("the demotion", TIMEOUT, || session.query(WRITE).err());
}

/// The address leads to a server that is demoted in place, then to a standby, and last to the writable primary.
fn verify<P, C>(
    pool: fn(&str) -> P,
    connect: impl AsyncFn(&P) -> Result<C, Failure>,
    execute: impl AsyncFn(&mut C, &'static str) -> Result<(), Failure>,
) {
    let demoted = Postgres::primary();
    let standby = demoted.replica();
    // A copy has the same password.
    let primary = demoted.replica();
    let promote = Session::open(&primary.url(primary.port())).query("SELECT pg_promote()");
    assert_eq!(promote.unwrap(), ["t"]);
    let proxy = Proxy::start(demoted.port(), Duration::ZERO);
    let pool = RUNTIME.block_on(async { pool(&demoted.url(proxy.port)) });
    let on_each_connection = |sql| {
        RUNTIME.block_on(async {
            let (mut taken, mut failures) = (Vec::new(), Vec::new());
            for _ in 0..CONNECTIONS {
                let mut connection = connect(&pool).await.unwrap();
                failures.extend(execute(&mut connection, sql).await.err());
                taken.push(connection);
            }
            failures
        })
    };
    let until_writes_fail = || {
        let failures = wait::until("all writes to fail", TIMEOUT, || {
            Some(on_each_connection(WRITE)).filter(|it| it.len() == CONNECTIONS as usize)
        });
        for failure in failures {
            assert_eq!(failure.action(), FailureAction::Unavailable);
        }
    };
    assert_eq!(on_each_connection(WRITE), []);
    demote(&demoted);
    for read_only in [&demoted, &standby] {
        proxy.redirect(read_only.port());
        // Otherwise the pool would keep its connections to the primary.
        let terminate = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity
                         WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()";
        let session = Session::open(&primary.url(primary.port()));
        session.query(terminate).unwrap();
        until_writes_fail();
        assert_eq!(on_each_connection("SELECT"), [], "a shared pool can read");
        let (before, began_at) = (proxy.connections(), Instant::now());
        (0..20).for_each(|_| until_writes_fail());
        let per_slot = (proxy.connections() - before) / u64::from(CONNECTIONS);
        assert!(
            per_slot <= 1 + began_at.elapsed().as_secs() / 5,
            "{per_slot}"
        );
        proxy.redirect(primary.port());
        wait::until("all writes to succeed", TIMEOUT, || {
            on_each_connection(WRITE).is_empty().then_some(())
        });
    }
}

#[test]
#[ignore = "receipts"]
fn sqlx_pool_finds_the_primary() {
    verify(
        |url| sqlx_0_9::pool(url, CONNECTIONS - 1).unwrap(),
        sqlx_0_9::connect,
        async |connection, sql| {
            let result = sqlx::raw_sql(sql).execute(&mut **connection).await;
            result.map(drop).map_err(sqlx_0_9::classify)
        },
    );
}

#[test]
#[ignore = "receipts"]
fn deadpool_finds_the_primary() {
    verify(
        |url| deadpool::pool(Manager::new(url.parse().unwrap(), NoTls), CONNECTIONS - 1).unwrap(),
        deadpool::connect,
        async |client, sql| client.batch_execute(sql).await.map_err(deadpool::classify),
    );
}
