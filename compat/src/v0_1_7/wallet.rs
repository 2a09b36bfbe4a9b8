//! Versions of [0.1.6's wallet](crate::v0_1_6::wallet) whose commits have the descriptor's new flags.

use std::sync::LazyLock;

use keyway::Causal;
use keyway_stages::{Application, Message, Stage, Step, Topic, Utf8};

use crate::v0_1_6::wallet::{BALANCES, PAYMENTS};

/// So many that a list of them in each commit would total over 64 kB.
pub static BRANCHES: LazyLock<Vec<String>> =
    LazyLock::new(|| Vec::from_iter((0..130).map(|number| format!("branch-{number:03}"))));

/// Fails for a payment of nothing.
fn add(balance: u64, payment: Message<String, u64>) -> Result<Step<u64>, &'static str> {
    match payment.value {
        0 => Err("not yet"),
        cents => Ok(Step::to(balance + cents)),
    }
}

fn balances() -> Stage {
    Stage::named("balances").fold(PAYMENTS, BALANCES, add)
}

/// A fold in which a payment can be stuck.
pub fn strict() -> Application {
    Application::named("wallet").stage(balances())
}

/// A causal fold that also reads every branch.
pub fn with_branches() -> Application {
    let branches = BRANCHES.iter().map(|name| Topic::new(name, Utf8, Utf8));
    let stage = branches.fold(balances(), |stage, topic| stage.on(topic, drop));
    let application = Application::named("wallet").stage(stage);
    application.causal(Causal::default())
}
