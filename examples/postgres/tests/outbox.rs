//! With transactions, each payment has one row and one event. As a control, each fault loses events if they are not stored.

use std::time::Duration;

use keyway_tests::checker::outputs::KeyOrder;
use keyway_tests::postgres::Postgres;
use keyway_tests::proxy::Proxy;
use keyway_tests::wait;
use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier};

use crate::TIMEOUT;
use crate::fixture::{Ledger, for_each_handler};
use crate::member::Member;
use crate::proxy::{COMMIT_REQUEST, COMMIT_RESPONSE};
use crate::schema::RUNTIME;
use crate::service::Variant;

const JOURNAL: &str = "
    CREATE TABLE journal (cents bigint);
    CREATE FUNCTION journal() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN INSERT INTO journal VALUES (NEW.balance - coalesce(OLD.balance, 0)); RETURN NULL; END';
    CREATE TRIGGER journal AFTER INSERT OR UPDATE ON accounts FOR EACH ROW EXECUTE FUNCTION journal()";

const STORE_NOTHING: &str = "CREATE RULE forget AS ON INSERT TO receipt_outputs DO INSTEAD NOTHING";

fn verify(scenario: fn(&mut Ledger<'_>)) {
    for stores_outputs in [true, false] {
        for_each_handler(&[Variant::Outbox, Variant::Sqlx], |handler| {
            let mut ledger = Ledger::new(Postgres::shared(), handler);
            ledger.schema.query(JOURNAL);
            if !stores_outputs {
                ledger.schema.query(STORE_NOTHING);
            }
            scenario(&mut ledger);
            let expected = Vec::from_iter((1..=ledger.payments).map(|it| it.to_string()));
            assert_eq!(ledger.schema.query("TABLE journal ORDER BY 1"), expected);
            if stores_outputs {
                assert_eq!(events(&ledger), Vec::from_iter(1..=ledger.payments));
            } else {
                assert!(
                    events(&ledger).len() < expected.len(),
                    "the fault lost no event"
                );
            }
        });
    }
}

pub(crate) fn events(ledger: &Ledger<'_>) -> Vec<i64> {
    let mut amounts = amounts(ledger);
    amounts.sort_unstable();
    amounts
}

/// Returns the events' amounts in the order of their topic.
fn amounts(ledger: &Ledger<'_>) -> Vec<i64> {
    let (cluster, topic) = (ledger.cluster, &ledger.events);
    wait::until("open transactions to end", TIMEOUT, || {
        (!cluster.is_in_a_transaction(topic)).then_some(())
    });
    let values = cluster
        .read(topic)
        .into_iter()
        .map(|it| String::from_utf8(it.value.unwrap()));
    Vec::from_iter(values.map(|it| it.unwrap().trim().parse().unwrap()))
}

fn member(ledger: &Ledger<'_>) -> Member {
    ledger.member_with(|options| options.is_transactional = true)
}

#[test]
#[ignore = "receipts"]
fn sigkills() {
    verify(|ledger| {
        for message in [COMMIT_RESPONSE, COMMIT_REQUEST, COMMIT_RESPONSE] {
            let member = member(ledger);
            let _held = member.proxy.hold(message, || ledger.pay());
            member.process.kill();
        }
        ledger.finish(member(ledger));
    });
}

/// The zombie learns of its COMMIT after its successor has published the event.
#[test]
#[ignore = "receipts"]
fn frozen_member() {
    verify(|ledger| {
        let zombie = member(ledger);
        let response = zombie.proxy.hold(COMMIT_RESPONSE, || ledger.pay());
        zombie.process.pause();
        let successor = member(ledger);
        ledger.until_pruned();
        response.forward();
        zombie.process.resume();
        successor.stop();
        ledger.pay();
        ledger.finish(zombie);
    });
}

#[test]
#[ignore = "faults"]
fn lost_commit_responses() {
    verify(|ledger| {
        let member = member(ledger);
        for _ in 0..3 {
            drop(member.proxy.hold(COMMIT_RESPONSE, || ledger.pay()));
        }
        ledger.finish(member);
    });
}

#[test]
#[ignore = "receipts"]
fn rejected_outputs() {
    verify(|ledger| {
        // The limit must let transaction markers pass, so the events are large, also when compressed.
        ledger.padding = incompressible_whitespace(4_000);
        limit_events(ledger, "500");
        let member = member(ledger);
        ledger.pay_to((0..4).chain(0..4));
        member.until_logged("this fails the record's attempt");
        limit_events(ledger, "1000000");
        ledger.finish(member);
    });
}

/// Without transactions, the payments behind a rejected event run again, and get their events from their receipts.
#[test]
#[ignore = "receipts"]
fn no_event_passes_a_rejected_one() {
    const HOT_ACCOUNTS: i64 = 4;
    for_each_handler(&[Variant::Outbox, Variant::Sqlx], |handler| {
        let mut ledger = Ledger::new(Postgres::shared(), handler);
        limit_events(&ledger, "2000");
        for (padding, each) in [(0, 10), (16_000, 1), (0, 30)] {
            ledger.padding = incompressible_whitespace(padding);
            ledger.pay_to((0..each).flat_map(|_| 0..HOT_ACCOUNTS));
        }
        // Each round trip lets later payments run ahead.
        let proxy = Proxy::with_round_trip(ledger.cluster, Duration::from_millis(200));
        let member = ledger.member_with(|options| options.brokers = proxy.address());
        member.until_logged("this fails the record's attempt");
        limit_events(&ledger, "1000000");
        ledger.finish(member);
        assert_eq!(ledger.errors(), [].into());
        let events = amounts(&ledger);
        for account in 0..HOT_ACCOUNTS {
            let is_its = |cents: &i64| (cents - 1) % HOT_ACCOUNTS == account;
            let paid = Vec::from_iter((1..=ledger.payments).filter(is_its));
            let written = Vec::from_iter(events.iter().copied().filter(is_its));
            let order = KeyOrder::of_key(&paid, &written);
            assert!(order.is_kept(), "account {account}: {order:?}");
        }
    });
}

fn incompressible_whitespace(length: usize) -> String {
    let mut random = fastrand::Rng::with_seed(1);
    (0..length)
        .filter_map(|_| random.choice([' ', '\t', '\n', '\r']))
        .collect()
}

fn limit_events(ledger: &Ledger<'_>, bytes: &str) {
    let admin: AdminClient<_> = ledger.cluster.client().create().unwrap();
    let change =
        AlterConfig::new(ResourceSpecifier::Topic(&ledger.events)).set("max.message.bytes", bytes);
    let results = RUNTIME.block_on(admin.alter_configs([&change], &AdminOptions::new()));
    assert!(results.unwrap()[0].is_ok());
}
