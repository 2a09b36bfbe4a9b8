//! A pool gets all its connections back after their server has gone silent, whether they were idle or busy.

use std::time::Duration;

use deadpool_postgres::Manager;
use keyway::Failure;
use keyway_receipts::{deadpool_postgres_0_15 as deadpool, sqlx_0_9};
use keyway_tests::postgres::Postgres;
use tokio::time::timeout;
use tokio_postgres::NoTls;

use crate::TIMEOUT;
use crate::proxy::Proxy;
use crate::schema::RUNTIME;

/// So many that a timeout for each idle one would exceed [`TIMEOUT`].
const CONNECTIONS: u32 = 45;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

fn verify<P, C>(
    pool: fn(&str) -> P,
    connect: impl AsyncFn(&P) -> Result<C, Failure>,
    query: impl AsyncFn(&mut C) -> bool,
) {
    let server = Postgres::shared();
    let proxy = Proxy::start(server.port(), Duration::ZERO);
    RUNTIME.block_on(async {
        let pool = pool(&server.url(proxy.port));
        let take_all = async || {
            let mut all = Vec::new();
            while all.len() < CONNECTIONS as usize {
                if let Ok(mut connection) = connect(&pool).await {
                    assert!(query(&mut connection).await);
                    all.push(connection);
                }
            }
            all
        };
        let mut busy = timeout(TIMEOUT, take_all()).await.unwrap();
        busy.truncate(2);
        // Meanwhile the others return to the pool.
        for _ in 0..100 {
            assert!(query(&mut busy[0]).await);
        }
        proxy.silence();
        assert!(timeout(CALL_TIMEOUT, query(&mut busy[0])).await.is_err());
        drop(busy);
        timeout(TIMEOUT, take_all())
            .await
            .expect("the pool recovers");
    });
}

#[test]
fn sqlx_pool_recovers() {
    verify(
        |url| sqlx_0_9::pool(url, CONNECTIONS - 1).unwrap(),
        sqlx_0_9::connect,
        async |connection| {
            sqlx::raw_sql("SELECT")
                .execute(&mut **connection)
                .await
                .is_ok()
        },
    );
}

#[test]
fn deadpool_recovers() {
    verify(
        |url| deadpool::pool(Manager::new(url.parse().unwrap(), NoTls), CONNECTIONS - 1).unwrap(),
        deadpool::connect,
        async |client| client.batch_execute("SELECT").await.is_ok(),
    );
}
