//! Members behind PgBouncer in transaction mode: as installed, and with the usual workaround for rejected options.

use std::collections::BTreeMap;

use keyway_tests::postgres::{PgBouncer, Postgres};
use keyway_tests::wait;

use crate::TIMEOUT;
use crate::fixture::{Ledger, for_each_handler};
use crate::proxy::COMMIT_REQUEST;
use crate::service::Variant;

#[test]
#[ignore = "receipts"]
fn transaction_pooling() {
    for settings in ["", "ignore_startup_parameters = options,extra_float_digits"] {
        for_each_handler(&[Variant::Ledger, Variant::Sqlx], |handler| {
            let mut ledger = Ledger::new(Postgres::shared(), handler);
            let pooler = PgBouncer::start(Postgres::shared(), &ledger.schema.name, settings);
            ledger.pooler = Some(pooler.port);
            if pooler.has_prepared_statements {
                frozen_member_times_out(&mut ledger);
            } else {
                works_or_names_the_cause(&mut ledger);
            }
            assert_eq!(ledger.errors(), BTreeMap::new());
        });
    }
}

fn frozen_member_times_out(ledger: &mut Ledger<'_>) {
    let zombie = ledger.member();
    let _commit = zombie.proxy.hold(COMMIT_REQUEST, || ledger.pay());
    zombie.process.pause();
    ledger.finish(ledger.member());
}

fn works_or_names_the_cause(ledger: &mut Ledger<'_>) {
    let members = [ledger.member(), ledger.member()];
    ledger.pay();
    wait::until("all payments, or an error with its remedy", TIMEOUT, || {
        let is_explained = members.iter().any(|it| {
            it.logged("trouble dependency_unavailable")
                .is_some_and(|line| line.contains("PgBouncer 1.21"))
        });
        (is_explained || ledger.errors().is_empty()).then_some(())
    });
    for member in members {
        assert_eq!(member.logged("rejected with SQLSTATE"), None);
        member.stop();
    }
    ledger.pooler = None;
    ledger.finish(ledger.member());
}
