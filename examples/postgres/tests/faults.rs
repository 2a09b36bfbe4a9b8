//! The ledger through faults, with both drivers, with single records and with batches.
//!
//! A fault strikes while the proxy holds a chosen message. Where that repeats a payment which is booked already, the
//! same scenario must leave a wrong balance without receipts.

use std::collections::BTreeMap;
use std::time::Duration;

use keyway_tests::postgres::Postgres;
use keyway_tests::{count, wait};

use crate::TIMEOUT;
use crate::fixture::{ACCOUNTS, Ledger, PARTITIONS, for_each_handler};
use crate::member::Handler;
use crate::proxy::{BEGIN_REQUEST, COMMIT_REQUEST, COMMIT_RESPONSE};
use crate::service::Variant;

const WITH_CONTROL: &[Variant] = &[Variant::Ledger, Variant::Sqlx, Variant::Plain];

type Scenario = fn(&mut Ledger<'_>);

fn verify(server: &Postgres, handler: Handler, scenario: Scenario) {
    let mut ledger = Ledger::new(server, handler);
    scenario(&mut ledger);
    let errors = ledger.errors();
    if handler.variant != Variant::Plain {
        assert_eq!(errors, BTreeMap::new());
    } else {
        assert!(!errors.is_empty(), "the fault duplicated no payment");
        assert!(errors.values().all(|cents| *cents > 0), "{errors:?}");
    }
}

fn correct_only_with_receipts(scenario: Scenario) {
    for_each_handler(WITH_CONTROL, |it| {
        verify(Postgres::shared(), it, scenario);
    });
}

fn correct_with_receipts(scenario: Scenario) {
    for_each_handler(&[Variant::Ledger, Variant::Sqlx], |it| {
        verify(Postgres::shared(), it, scenario);
    });
}

#[test]
#[ignore = "faults"]
fn sigkills() {
    correct_only_with_receipts(|ledger| {
        for message in [COMMIT_RESPONSE, COMMIT_REQUEST, COMMIT_RESPONSE] {
            let member = ledger.member();
            let _held = member.proxy.hold(message, || ledger.pay());
            member.process.kill();
        }
        ledger.finish(ledger.member());
    });
}

/// The member's transaction starts after its successor has booked the record and pruned the receipt.
#[test]
#[ignore = "faults"]
fn frozen_past_its_session() {
    correct_only_with_receipts(|ledger| {
        let zombie = ledger.member();
        let begin = zombie.proxy.hold(BEGIN_REQUEST, || ledger.pay_to([0]));
        zombie.process.pause();
        ledger.pay();
        let successor = ledger.member();
        ledger.until_pruned();
        assert_eq!(zombie.proxy.transactions(), 0);
        begin.forward();
        zombie.process.resume();
        wait::until("the zombie's transaction to end", TIMEOUT, || {
            (zombie.proxy.transactions() > 0).then_some(())
        });
        ledger.pay();
        ledger.finish(successor);
    });
}

/// Only the server's idle timeout lets the successor continue.
#[test]
#[ignore = "faults"]
fn frozen_with_locks() {
    correct_with_receipts(|ledger| {
        let zombie = ledger.member();
        let commit = zombie.proxy.hold(COMMIT_REQUEST, || ledger.pay());
        zombie.process.pause();
        let successor = ledger.member();
        ledger.until_pruned();
        commit.forward();
        zombie.process.resume();
        zombie.until_logged("idle-in-transaction timeout");
        ledger.pay();
        ledger.finish(successor);
    });
}

#[test]
#[ignore = "faults"]
fn database_restart() {
    for_each_handler(WITH_CONTROL, |handler| {
        verify(&Postgres::dedicated(), handler, |ledger| {
            let member = ledger.member();
            let response = member.proxy.hold(COMMIT_RESPONSE, || ledger.pay());
            ledger.schema.server.crash();
            drop(response);
            ledger.pay();
            member.until_logged("connect failed: ");
            ledger.schema.server.start();
            ledger.schema.reconnect();
            ledger.finish(member);
        });
    });
}

#[test]
#[ignore = "faults"]
fn lost_commit_responses() {
    correct_only_with_receipts(|ledger| {
        let member = ledger.member();
        for _ in 0..5 {
            drop(member.proxy.hold(COMMIT_RESPONSE, || ledger.pay()));
        }
        member.until_logged("connection lost: ");
        ledger.finish(member);
    });
}

/// The call is dropped while its COMMIT is on the way.
#[test]
#[ignore = "faults"]
fn handler_timeout() {
    correct_only_with_receipts(|ledger| {
        let member = ledger.member_with(|options| {
            options.timeout = Duration::from_secs(3);
            options.url += "%20-cidle_in_transaction_session_timeout=1h";
        });
        let commit = member.proxy.hold(COMMIT_REQUEST, || ledger.pay_to([0]));
        member.until_next_call();
        member.until_logged("took longer than");
        commit.forward();
        ledger.pay();
        ledger.finish(member);
    });
}

#[test]
#[ignore = "faults"]
fn statement_timeout() {
    correct_with_receipts(|ledger| {
        let lock = ledger.schema.session();
        lock.query("BEGIN; INSERT INTO accounts VALUES ('7', 0)")
            .unwrap();
        let member = ledger.member();
        ledger.pay();
        member.until_logged("due to statement timeout");
        lock.query("ROLLBACK").unwrap();
        ledger.finish(member);
    });
}

/// The key's backlog exceeds the partition's buffer, so the other keys finish only if it is deferred.
#[test]
#[ignore = "faults"]
fn stuck_key() {
    correct_with_receipts(|ledger| {
        ledger.schema.query(
            "CREATE FUNCTION fail() RETURNS trigger AS 'BEGIN RAISE ''stuck''; END' LANGUAGE plpgsql;
             CREATE TRIGGER stuck BEFORE INSERT ON accounts FOR EACH ROW WHEN (NEW.account = '0')
             EXECUTE FUNCTION fail()",
        );
        let rounds = 10;
        ledger.pay_to(
            (0..rounds)
                .flat_map(|_| 1..ACCOUNTS)
                .flat_map(|other| [0, other]),
        );
        let member = ledger.member();
        member.until_logged(": stuck");
        wait::try_until_every(Duration::from_millis(200), TIMEOUT, || {
            let errors = ledger.errors();
            (count::exactly(errors.len(), 1) && errors.contains_key("0")).then_some(())
        })
        .expect("all other accounts are booked");
        // Only the stuck key's partition keeps its receipts.
        let kept = rounds * (ACCOUNTS / i64::from(PARTITIONS) - 1);
        ledger.schema.until_count("count(*) FROM receipts", kept);
        ledger.schema.until(&format!(
            "count(*) = {kept} AND every(log LIKE '%/0') FROM receipts"
        ));
        member.process.kill();
        ledger.schema.query("DROP TRIGGER stuck ON accounts");
        ledger.finish(ledger.member());
    });
}

#[test]
#[ignore = "faults"]
fn offset_reset() {
    correct_only_with_receipts(|ledger| {
        ledger.pay();
        ledger.finish(ledger.member());
        ledger.reset([0, 37]);
        let member = ledger.member();
        ledger.until_pruned();
        assert!(member.proxy.transactions() > 0, "no record was redelivered");
        ledger.pay();
        ledger.finish(member);
    });
}

#[test]
#[ignore = "faults"]
fn reset_books_what_was_never_read() {
    correct_with_receipts(|ledger| {
        ledger.pay();
        for _ in 0..2 {
            let member = ledger.member_with(|options| options.starts_at_end = true);
            ledger.until_committed();
            ledger.pay();
            ledger
                .schema
                .until_count("sum(committed) FROM receipt_commits", ledger.payments);
            assert_eq!(ledger.schema.query("SELECT count(*) FROM receipts"), ["0"]);
            member.stop();
            // An operator skips a backlog.
            ledger.pay();
            ledger.reset([ledger.payments / 2; 2]);
        }
        ledger.reset([0, 0]);
        ledger.finish(ledger.member());
        assert!(ledger.schema.query("TABLE receipt_ranges").is_empty());
    });
}

/// Accounts move to a partition with lower offsets, while their earlier payments are in flight.
#[test]
#[ignore = "faults"]
fn added_partitions() {
    correct_only_with_receipts(|ledger| {
        let member = ledger.member();
        let response = member.proxy.hold(COMMIT_RESPONSE, || ledger.pay());
        ledger.cluster.add_partitions(&ledger.name, 5);
        ledger.pay();
        drop(response);
        ledger.finish(member);
        assert_eq!(
            ledger
                .schema
                .query("SELECT count(*) FROM floors WHERE floor > 0"),
            ["5"]
        );
    });
}

/// The new topic's offsets are all below the old one's floors.
#[test]
#[ignore = "faults"]
fn recreated_topic() {
    correct_with_receipts(|ledger| {
        ledger.pay();
        ledger.finish(ledger.member());
        let (cluster, name) = (ledger.cluster, &ledger.name);
        cluster.delete_topic(name);
        cluster.create_topic(name, PARTITIONS, &[]);
        wait::until("Kafka to delete the offsets", TIMEOUT, || {
            cluster.committed(name, name).is_empty().then_some(())
        });
        ledger.pay_to(0..ACCOUNTS);
        ledger.finish(ledger.member());
        assert_eq!(ledger.schema.query("SELECT count(*) FROM floors"), ["4"]);
    });
}

/// A serializable prune would abort the handlers' transactions, so the constraint rejects one.
#[test]
#[ignore = "faults"]
fn serializable_transactions() {
    correct_with_receipts(|ledger| {
        ledger.schema.query("ALTER TABLE receipt_commits ADD CHECK (current_setting('transaction_isolation') = 'read committed')");
        let member = ledger.member_with(|options| {
            options.url += "%20-cdefault_transaction_isolation=serializable";
        });
        for _ in 0..2 {
            drop(member.proxy.hold(COMMIT_RESPONSE, || ledger.pay()));
            ledger.until_pruned();
        }
    });
}
