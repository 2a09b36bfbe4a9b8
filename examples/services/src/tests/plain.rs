//! Tests that the `StreamConsumer` versions work too; otherwise the comparison would be meaningless.

use super::*;
use crate::plain::{configured, decisions, exactly_once, http, observed, sqlite, totals};

#[tokio::test]
async fn producing_services_write_outputs() -> Result<()> {
    let broker = broker(&[1, 2])?;
    let brokers = &broker.bootstrap();
    let two_in = |topic| wait_for_records(&broker, topic, 2);
    http::run(brokers, bank(|_| 200)?.1, two_in("charged")).await?;
    decisions::run(brokers, bank(|_| 402)?.1, two_in("orders.dead")).await?;
    exactly_once::run(brokers, two_in("invoices")).await?;
    totals::run(brokers, two_in("totals")).await?;
    assert_eq!(topic_values(&broker, "totals"), ["100", "300"]);
    Ok(())
}

#[tokio::test]
async fn other_services_store_and_charge() -> Result<()> {
    let (broker, folder) = (broker(&[1])?, tempfile::tempdir()?);
    let (brokers, file) = (&broker.bootstrap(), folder.path().join("shop.db"));
    sqlite::run(
        brokers,
        file.clone(),
        when(|| stored_cents(&file) == Some(100)),
    )
    .await?;
    let (server, bank) = bank_that_fails_once()?;
    let file = config(folder.path(), &broker, &server)?;
    configured::run(&file, when(|| statuses(&server) == [500, 200])).await?;
    let port = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    observed::run(brokers, bank, port, when(|| statuses(&server).len() == 3)).await
}
