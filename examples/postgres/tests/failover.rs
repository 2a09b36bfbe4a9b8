//! A database that has gone back is repaired by the steps that a member reports. The members are no superusers.

use std::collections::BTreeMap;
use std::process::Command;

use keyway_tests::postgres::Postgres;
use keyway_tests::{command, wait};

use crate::TIMEOUT;
use crate::fixture::{ACCOUNTS, Ledger, for_each_handler};
use crate::handlers::BALANCES;
use crate::member::{Handler, Member};
use crate::roles::create_service_role;
use crate::schema::{SCHEMA_0_1_7, Schema, Session, prune};
use crate::service::Variant;

const TROUBLE: &str = "trouble database_restored: ";
const WAITING: &str = "failed: waiting for the database";

fn verify(scenario: fn(&Postgres, &mut Ledger<'_>, Member)) {
    for_each_handler(&[Variant::Ledger, Variant::Sqlx], |handler| {
        let primary = Postgres::primary();
        let mut ledger = Ledger::new(&primary, handler);
        create_service_role(&ledger.schema);
        ledger.pay();
        let member = member(&ledger);
        ledger.until_pruned();
        scenario(&primary, &mut ledger, member);
    });
}

fn member(ledger: &Ledger<'_>) -> Member {
    ledger.member_with(|options| options.url += "%20-crole=service")
}

/// Returns the statement that lists the resets, and the one that confirms.
fn reported_steps(member: &Member) -> [String; 2] {
    member.until_logged("ERROR keyway_receipts::prune: the database may have lost writes");
    let report = member.until_logged(TROUBLE);
    let statements = report.split('`').skip(1).step_by(2);
    Vec::from_iter(statements.map(|sql| format!("SET LOCAL ROLE service; {sql}")))
        .try_into()
        .unwrap()
}

fn repair(ledger: &mut Ledger<'_>, running: Member) {
    let before = ledger.schema.query(BALANCES);
    ledger.pay();
    running.until_logged(WAITING);
    assert_eq!(ledger.schema.query(BALANCES), before);
    follow_steps(ledger, running);
}

fn follow_steps(ledger: &Ledger<'_>, running: Member) {
    let [list, confirm] = reported_steps(&running);
    assert_eq!(ledger.errors().len() as i64, ACCOUNTS, "writes are lost");
    running.stop();
    for reset in ledger.schema.query(&list) {
        let output = Command::new("/bin/sh")
            .args(["-c", &reset])
            .env("PATH", command::keyway().parent().unwrap())
            .env("BROKERS", ledger.cluster.bootstrap())
            .output()
            .unwrap();
        assert!(output.status.success(), "{reset}: {output:?}");
    }
    ledger.schema.query(&confirm);
    ledger.finish(member(ledger));
    assert_eq!(ledger.errors(), BTreeMap::new());
}

/// Returns a replica that has streamed some payments, and was then stopped.
fn stopped_replica(primary: &Postgres, ledger: &mut Ledger<'_>) -> Postgres {
    let replica = primary.replica();
    ledger.pay();
    ledger.until_pruned();
    let session = Session::open(&ledger.schema.url(replica.port()));
    wait::until("the replica to catch up", TIMEOUT, || {
        (session.query("SELECT sum(floor) FROM floors").unwrap() == [ledger.payments.to_string()])
            .then_some(())
    });
    replica.crash();
    replica
}

#[test]
#[ignore = "receipts"]
fn replica_that_lags() {
    verify(|primary, ledger, member| {
        let mut replica = stopped_replica(primary, ledger);
        ledger.pay();
        ledger.until_pruned();
        primary.crash();
        replica.take_over(primary);
        ledger.schema.reconnect();
        repair(ledger, member);
    });
}

/// The former primary has the confirmed history, and lacks what was written meanwhile.
#[test]
#[ignore = "receipts"]
fn failback() {
    for_each_handler(&[Variant::Sqlx], |handler| {
        let primary = &Postgres::primary();
        let ledger = &mut Ledger::new(primary, handler);
        create_service_role(&ledger.schema);
        let member = ledger.member_with(|options| options.continues_after_restore = true);
        let mut replica = stopped_replica(primary, ledger);
        primary.crash();
        replica.take_over(primary);
        ledger.pay();
        ledger.until_committed();
        member.until_logged(TROUBLE);
        replica.crash();
        primary.start();
        ledger.schema.reconnect();
        ledger
            .schema
            .until("history = 'failback' FROM receipt_names");
        ledger.pay();
        ledger.until_committed();
        follow_steps(ledger, member);
    });
}

#[test]
fn role_with_more_privileges_can_confirm() {
    let server = Postgres::dedicated();
    let schema = Schema::create(&server);
    create_service_role(&schema);
    let result = schema.query(&format!(
        "REVOKE EXECUTE ON FUNCTION pg_control_system FROM PUBLIC; SELECT register_receipts('n', 'g'), confirm_receipts('n');
         SET ROLE service; {}",
        prune(0, 5, 0, 0..0)
    ));
    assert!(result[1].starts_with("{pruned,"), "{result:?}");
}

#[test]
#[ignore = "receipts"]
fn restored_dump() {
    verify(|primary, ledger, first| {
        let restore = primary.dump();
        ledger.pay();
        ledger.finish(first);
        restore();
        repair(ledger, member(ledger));
    });
}

#[test]
#[ignore = "receipts"]
fn switchover_needs_only_confirmation() {
    verify(|primary, ledger, member| {
        let mut replica = stopped_replica(primary, ledger);
        primary.crash();
        replica.take_over(primary);
        ledger.schema.reconnect();
        ledger.pay();
        ledger.schema.query(&reported_steps(&member)[1]);
        ledger.finish(member);
        assert_eq!(ledger.errors(), BTreeMap::new());
    });
}

#[test]
#[ignore = "receipts"]
fn restart_and_vacuum_are_not_reported() {
    verify(|primary, ledger, member| {
        primary.crash();
        primary.start();
        ledger.schema.reconnect();
        ledger.schema.query("VACUUM FULL receipts");
        ledger.pay();
        ledger.until_pruned();
        assert_eq!(member.logged(TROUBLE), None);
    });
}

#[test]
#[ignore = "receipts"]
fn restored_base_backup() {
    verify(|primary, ledger, member| {
        let restore = primary.base_backup();
        ledger.pay();
        ledger.until_pruned();
        restore();
        ledger.schema.reconnect();
        repair(ledger, member);
    });
}

#[test]
#[ignore = "receipts"]
fn backlog_does_not_pass_a_restore() {
    for_each_handler(&[Variant::Sqlx], |handler| {
        let primary = Postgres::primary();
        let mut ledger = Ledger::new(&primary, handler);
        create_service_role(&ledger.schema);
        let restore = primary.base_backup();
        let member = ledger.member();
        ledger.pay();
        ledger.until_pruned();
        member.process.pause();
        restore();
        ledger.pay();
        member.process.resume();
        member.until_logged(WAITING);
        member.until_logged(TROUBLE);
        ledger.schema.reconnect();
        assert!(ledger.schema.query("TABLE accounts").is_empty());
        follow_steps(&ledger, member);
    });
}

#[test]
#[ignore = "receipts"]
fn backup_from_before_the_upgrade() {
    let (primary, handler) = (
        Postgres::primary(),
        Handler {
            variant: Variant::Sqlx,
            is_batched: false,
        },
    );
    let mut ledger = Ledger::new(&primary, handler);
    ledger.schema = Schema::with_tables(&primary, SCHEMA_0_1_7);
    let restore = primary.base_backup();
    ledger.schema.query(keyway_receipts::SCHEMA);
    let member = ledger.member();
    for _ in 0..2 {
        ledger.pay();
        ledger.until_pruned();
    }
    assert_eq!(member.logged("lost writes"), None);
    restore();
    ledger.schema.reconnect();
    ledger.pay();
    member.until_logged("failed: the receipts' schema is out of date");
    ledger.schema.query(keyway_receipts::SCHEMA);
    create_service_role(&ledger.schema);
    repair(&mut ledger, member);
}

#[test]
#[ignore = "receipts"]
fn rebalance_is_not_reported() {
    verify(|_, ledger, first| {
        let second = member(ledger);
        wait::until("the second member's first call", TIMEOUT, || {
            ledger.pay();
            ledger.until_pruned();
            second.logged("call started")
        });
        second.stop();
        ledger.pay();
        // A report would stop the pruning.
        ledger.finish(first);
        assert_eq!(ledger.errors(), BTreeMap::new());
    });
}
