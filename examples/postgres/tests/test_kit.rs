//! The sqlx service in Keyway's test kit.

use std::error::Error;
use std::time::UNIX_EPOCH;

use keyway::testing::TestEngine;
use keyway::{Failure, Keyway, Outcome, Record};
use keyway_receipts::Receipts;
use keyway_tests::postgres::Postgres;
use sqlx::PgPool;
use tokio::runtime::Runtime;

use crate::TIMEOUT;
use crate::handlers::BALANCES;
use crate::payments::{Payments, book};
use crate::schema::Schema;

fn test_engine<F: Future<Output = Result<Outcome, Failure>> + Send + 'static>(
    runtime: &Runtime,
    url: &str,
    handler: fn(PgPool, Receipts, Record) -> F,
) -> Result<TestEngine, Box<dyn Error>> {
    let pool = runtime.block_on(PgPool::connect(url))?;
    let receipts = Receipts::new(&format!("test-{:?}", UNIX_EPOCH.elapsed()?));
    let runtime = runtime.handle().clone();
    let builder = Keyway::connect("unused:9092")
        .group("ledger")
        .topics(["payments"])
        .async_handler(move |record| {
            let call = runtime.spawn(handler(pool.clone(), receipts.clone(), record));
            async { call.await? }
        });
    Ok(TestEngine::new(builder)?)
}

#[test]
fn passes_twice_on_one_database() {
    let (schema, runtime) = (Schema::create(Postgres::shared()), Runtime::new().unwrap());
    let handler = |pool, receipts, record| {
        book(
            Payments {
                pool,
                receipts,
                events: "booked".into(),
            },
            record,
        )
    };
    for balance in ["ann=5", "ann=10"] {
        let mut engine = test_engine(&runtime, &schema.url(schema.server.port()), handler).unwrap();
        engine.feed("payments", 0, "ann", "5").settle(TIMEOUT);
        engine.crash().settle(TIMEOUT);
        assert_eq!(engine.outputs().len(), 2, "the repeat gets the event back");
        assert_eq!(schema.query(BALANCES), [balance]);
    }
}

#[test]
fn second_store_names_the_mistake() {
    let (schema, runtime) = (Schema::create(Postgres::shared()), Runtime::new().unwrap());
    let handler = |pool: PgPool, receipts: Receipts, record| async move {
        let (mut tx, outputs) = (pool.begin().await?, vec![keyway::Output::to("booked")]);
        _ = receipts.store(&mut tx, &record, outputs.clone()).await?;
        receipts
            .store(&mut tx, &record, outputs)
            .await
            .map_err(Failure::stop)
    };
    let mut engine = test_engine(&runtime, &schema.url(schema.server.port()), handler).unwrap();
    engine.feed("payments", 0, "ann", "5").settle(TIMEOUT);
    let error = engine.ended().unwrap().as_ref().unwrap_err().to_string();
    assert!(error.contains("in one call of `store`"), "{error}");
}
