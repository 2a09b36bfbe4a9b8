//! Two programs whose commits describe their state: a fold of balances, and a causal audit whose topics change.

use std::time::Duration;

use keyway::{Builder, Causal, Keyway, Outcome, Record, StopReason};
use keyway_stages::{Application, Json, Message, Stage, State, Step, Topic, Utf8, json};

pub const PAYMENTS: Topic<Utf8, Json<u64>> = Topic::new("payments", Utf8, json());
pub const BALANCES: State<Json<u64>> = State::new("balances.state", json());

fn add(balance: u64, payment: Message<String, u64>) -> Step<u64> {
    Step::to(balance + payment.value)
}

/// The stage `balances`, whose group is `wallet.balances`.
pub fn with_fold() -> Application {
    Application::named("wallet").stage(Stage::named("balances").fold(PAYMENTS, BALANCES, add))
}

/// A later version of the stage, which continues without its fold after this loss.
pub fn without_fold(loss: &str) -> Application {
    let loss = loss.to_owned();
    let stage = Stage::named("balances").on(PAYMENTS, drop);
    Application::named("wallet").stage(stage.configure(move |it| it.accept_state_loss(&loss)))
}

/// Returns the name that an operator would accept.
pub fn loss_of(reason: &StopReason) -> Option<&str> {
    match reason {
        StopReason::StateLoss { loss, .. } => Some(loss),
        _ => None,
    }
}

/// Returns a builder that lacks its handler, such as [`check`].
pub fn audit(brokers: &str, topics: &[&str]) -> Builder {
    Keyway::connect(brokers)
        .group("audit")
        .topics(topics.iter().copied())
        .causal(Causal::default())
        .retry_delay(Duration::from_secs(1))
}

/// Fails for records with the value `stuck`.
pub fn check(record: &Record) -> Outcome {
    match record.value() {
        Some(b"stuck") => Outcome::Failed("not yet".into()),
        _ => Outcome::Done,
    }
}
