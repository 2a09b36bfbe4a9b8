//! A service that books payments with receipts, and the tool that replays its dead letters.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use keyway::dead_letters::DeadLetter;
use keyway::{
    Builder, DeadLetters, Engine, Exhausted, Failure, Keyway, Outcome, Output, Record, Retry,
};
use keyway_receipts::{Claim, Executor, Receipts, classify};

/// Stands for a driver whose statements all fail.
#[derive(Clone, Copy, Debug)]
pub enum Database {
    Unreachable(io::ErrorKind),
    Rejecting { sqlstate: &'static str },
}

impl Executor for Database {
    async fn query(&mut self, _: &'static str, _: &[String]) -> Result<Vec<String>, Failure> {
        Err(match *self {
            Self::Unreachable(kind @ io::ErrorKind::ConnectionRefused) => {
                Failure::connect_failed(io::Error::from(kind))
            }
            Self::Unreachable(kind) => Failure::connection_lost(io::Error::from(kind)),
            Self::Rejecting { sqlstate } => classify(sqlstate, "the statement failed"),
        })
    }
}

async fn book(
    (receipts, mut tx): (Receipts, Database),
    payment: Record,
) -> Result<Outcome, Failure> {
    if let Claim::Repeat(outcome) = receipts.claim(&mut tx, &payment).await? {
        return Ok(outcome);
    }
    let event = Output::to("booked").value(payment.origin().to_string());
    receipts.store(&mut tx, &payment, vec![event]).await
}

pub fn service(
    brokers: &str,
    group: &str,
    database: Database,
    dead_letters: DeadLetters,
) -> Builder {
    Keyway::connect(brokers)
        .group(group)
        .topics(["payments"])
        .retry(Retry::every(Duration::from_secs(1)).attempts(100, Exhausted::DeadLetter))
        .dead_letters(dead_letters)
        .async_handler_with((Receipts::new(group), database), book)
}

/// A task for `tokio::spawn`, so its future must stay `Send`.
#[allow(clippy::manual_async_fn)]
pub fn pruner(
    receipts: Receipts,
    pool: Database,
    engine: Engine,
) -> impl Future<Output = Infallible> + Send + 'static {
    async move { receipts.prune_forever(pool, &engine).await }
}

/// Replays the topic `dead` to where its records came from.
pub fn replayer(brokers: &str, keeps_identity: bool) -> Builder {
    let builder = Keyway::connect(brokers).group("replay").topics(["dead"]);
    builder.handler(move |letter: &Record| match DeadLetter::open(letter) {
        Ok(dead) if keeps_identity => dead.keep_identity().replay().into(),
        Ok(dead) => dead.replay().into(),
        Err(error) => Outcome::GiveUp(error.to_string().into()),
    })
}
