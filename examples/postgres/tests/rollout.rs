//! The manual's service beside that of the last release, in one group and one database.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use keyway_tests::postgres::Postgres;
use keyway_tests::{command, released, wait};

use crate::TIMEOUT;
use crate::fixture::{ACCOUNTS, Ledger};
use crate::member::{Handler, Member};
use crate::outbox::events;
use crate::proxy::{COMMIT_RESPONSE, Proxy};
use crate::schema::Schema;
use crate::service::Variant;

/// Starts a service under load, and has it lose the response to a COMMIT.
fn join(program: &Path, ledger: &mut Ledger<'_>) -> Member {
    let proxy = Proxy::start(ledger.schema.server.port(), Duration::ZERO);
    let url = format!("DATABASE_URL={}", ledger.schema.url(proxy.port));
    let brokers = format!("BROKERS={}", ledger.cluster.bootstrap());
    let member = Member::of_program(
        "env".as_ref(),
        &[&url, &brokers, program.to_str().unwrap()],
        proxy,
    );
    wait::until("the new member to book payments", TIMEOUT, || {
        ledger.pay_to(0..ACCOUNTS);
        (member.proxy.transactions() > 200).then_some(())
    });
    drop(member.proxy.hold(COMMIT_RESPONSE, || ledger.pay()));
    member
}

/// `./check` passes the service that `tests/outside` has built.
#[test]
#[ignore = "receipts, large"]
fn upgrade_and_rollback_under_load() {
    let new = std::env::var_os("KEYWAY_SQLX_SERVICE")
        .map_or_else(|| command::example_path("sqlx_payments"), PathBuf::from);
    let last = released::LAST.sqlx_payments();
    let handler = Handler {
        variant: Variant::Sqlx,
        is_batched: false,
    };
    let mut ledger = Ledger::named(Postgres::shared(), handler, "payments".into());
    ledger.schema = Schema::with_tables(Postgres::shared(), "");
    let mut running = join(&last, &mut ledger);
    for program in [&new, &last, &new] {
        let previous = std::mem::replace(&mut running, join(program, &mut ledger));
        assert_eq!(ledger.schema.query("SELECT receipts_version()"), ["4"]);
        assert_eq!(
            (
                previous.logged("can't prune"),
                previous.logged("lost writes")
            ),
            (None, None)
        );
        previous.stop();
    }
    ledger
        .schema
        .until_count("sum(floor) FROM floors", ledger.payments);
    running.stop();
    assert_eq!(ledger.errors(), BTreeMap::new());
    assert_eq!(events(&ledger), Vec::from_iter(1..=ledger.payments));
}
