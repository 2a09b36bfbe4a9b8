//! Tests each Keyway service against the failure that it is designed to handle.

use std::fs::{self, File};
use std::sync::Mutex;

use keyway::testing::{MockFault, MockRequest};
use tokio::net::TcpListener;
use tracing_subscriber::fmt::format::FmtSpan;

use super::count;
use super::*;
use crate::{configured, decisions, exactly_once, http, observed, sqlite, tested, totals};

#[tokio::test(flavor = "multi_thread")]
async fn orders_stay_in_order_across_bank_error() -> Result<()> {
    let (broker, (server, bank)) = (broker(&[500, 200])?, bank(|number| number)?);
    http::run(
        &broker.bootstrap(),
        bank,
        wait_for_records(&broker, "charged", 2),
    )
    .await?;
    assert_eq!(statuses(&server), [500, 200, 200]);
    assert_eq!(topic_values(&broker, "charged"), [order(500), order(200)]);
    Ok(())
}

#[tokio::test]
async fn bad_record_does_not_block_its_batch() -> Result<()> {
    let (broker, folder) = (broker(&[1, 2])?, tempfile::tempdir()?);
    broker.produce("orders", 0, b"bob", b"no order")?;
    broker.produce("orders", 0, b"eve", order(4).as_bytes())?;
    let file = folder.path().join("shop.db");
    let stored = when(|| count::exactly(stored_cents(&file), 700));
    sqlite::run(&broker.bootstrap(), file.clone(), stored).await
}

#[tokio::test]
async fn each_error_gets_its_own_outcome() -> Result<()> {
    let (broker, (server, bank)) = (broker(&[402, 429, 500])?, bank(|number| number)?);
    broker.produce("orders", 0, b"ann", b"no order")?;
    broker.produce("orders", 0, b"ann", order(401).as_bytes())?;
    let end = decisions::run(&broker.bootstrap(), bank, when(|| false)).await;
    assert!(end.is_err_and(|reason| reason.to_string().contains("credentials")));
    assert_eq!(statuses(&server), [402, 429, 200, 500, 200, 401]);
    let letters = broker.records("orders.dead")?;
    assert_eq!(letters.len(), 2);
    assert_eq!(
        letters[0].header_text("keyway.dlq.error"),
        Some("the card is declined")
    );
    Ok(())
}

#[tokio::test]
async fn one_invoice_per_order_despite_abort() -> Result<()> {
    let broker = broker(&[1])?;
    broker.fail_requests(MockRequest::Produce, &[MockFault::MessageTooLarge]);
    exactly_once::run(
        &broker.bootstrap(),
        wait_for_records(&broker, "invoices", 1),
    )
    .await?;
    assert_eq!(topic_values(&broker, "invoices"), ["100 cents are due"]);
    Ok(())
}

#[tokio::test]
async fn order_counts_once_despite_rejected_output() -> Result<()> {
    let broker = broker(&[1, 2])?;
    broker.fail_requests(MockRequest::Produce, &[MockFault::TopicDenied]);
    totals::run(&broker.bootstrap(), wait_for_records(&broker, "totals", 2)).await?;
    assert_eq!(topic_values(&broker, "totals"), ["100", "300"]);
    Ok(())
}

#[tokio::test]
async fn tested_service_also_works_on_a_broker() -> Result<()> {
    let (broker, (server, bank)) = (broker(&[1])?, bank_that_fails_once()?);
    let charged = when(|| statuses(&server) == [500, 200]);
    tested::run(&broker.bootstrap(), bank, charged).await
}

#[tokio::test]
async fn attempt_has_metrics_and_a_span() -> Result<()> {
    let log = tempfile::NamedTempFile::new()?;
    let lines = tracing_subscriber::fmt().with_writer(Mutex::new(File::create(&log)?));
    lines.with_ansi(false).with_span_events(FmtSpan::NEW).init();
    let (broker, (_, bank)) = (broker(&[1])?, bank(|_| 200)?);
    let port = TcpListener::bind("127.0.0.1:0").await?;
    let request = minreq::get(format!("http://{}/metrics", port.local_addr()?)).with_timeout(60);
    let has_counted = move || {
        let answer = request.clone().send().expect("the server responds");
        answer
            .as_str()
            .is_ok_and(|text| text.contains("keyway_records_completed_total 1"))
    };
    // The HTTP client blocks, so run it on another thread: the server needs the current one.
    let runtime = tokio::runtime::Handle::current();
    let counted = tokio::task::spawn_blocking(move || runtime.block_on(when(has_counted)));
    let stop = async { counted.await.expect("counted") };
    observed::run(&broker.bootstrap(), bank, port, stop).await?;
    assert!(fs::read_to_string(log)?.contains("charge{id=orders/0/0}"));
    Ok(())
}

#[tokio::test]
async fn config_file_is_applied() -> Result<()> {
    let (broker, (server, _)) = (broker(&[1, 2])?, bank_that_fails_once()?);
    let folder = tempfile::tempdir()?;
    let file = config(folder.path(), &broker, &server)?;
    configured::run(&file, when(|| count::at_least(statuses(&server).len(), 2))).await?;
    assert_eq!(statuses(&server), [500, 500], "one attempt each");
    Ok(())
}
