//! The sqlx service in Keyway's test kit.

use keyway::Keyway;
use keyway::testing::TestEngine;
use keyway_receipts::Receipts;
use keyway_tests::postgres::Postgres;
use std::time::UNIX_EPOCH;
use tokio::runtime::Runtime;

use crate::handlers::BALANCES;
use crate::payments::{Payments, book};
use crate::schema::Schema;
use crate::{TIMEOUT, adapter};

fn payment_survives_a_crash(url: &str) -> Result<(), Box<dyn std::error::Error>> {
    let runtime = Runtime::new()?;
    let app = Payments {
        pool: runtime.block_on(async { adapter::pool(url, 4) })?,
        receipts: Receipts::new(&format!("test-{:?}", UNIX_EPOCH.elapsed()?)),
        events: "payments.booked".into(),
    };
    let handle = runtime.handle().clone();
    let builder = Keyway::connect("unused:9092")
        .group("ledger")
        .topics(["payments"])
        .async_handler(move |record| {
            let call = handle.spawn(book(app.clone(), record));
            async { call.await? }
        });
    let mut engine = TestEngine::new(builder)?;
    engine.feed("payments", 0, "ann", "5").settle(TIMEOUT);
    engine.crash().settle(TIMEOUT);
    assert_eq!(engine.outputs().len(), 2, "the repeat gets the event back");
    Ok(())
}

#[test]
fn passes_twice_on_one_database() {
    let schema = Schema::create(Postgres::shared());
    for balance in ["ann=5", "ann=10"] {
        payment_survives_a_crash(&schema.url(schema.server.port())).unwrap();
        assert_eq!(schema.query(BALANCES), [balance]);
    }
}
