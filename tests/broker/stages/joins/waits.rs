//! A merge whose upstream stage is down.

use keyway::{Trouble, TroubleKind};
use keyway_stages::Running;
use keyway_tests::cluster::{READER, Resource};

use super::*;

const IDLE_WAIT: Duration = Duration::from_millis(100);

fn shop(fixture: &Fixture, merging: Stage) -> Application {
    let copying = Stage::named("copying").on(ORDERS, |order| BY_CUSTOMER.forward(order));
    let application = fixture.application().stage(copying.sink(BY_CUSTOMER));
    application.stage(merging.in_timestamp_order(IDLE_WAIT))
}

fn start(fixture: &Fixture, stage: &str) -> Running {
    let merging = Stage::named("merging")
        .on(BY_CUSTOMER, |order| TEXTS.forward(order))
        .on(CUSTOMERS, |customer| TEXTS.forward(customer));
    let application = shop(fixture, merging.sink(TEXTS)).only([stage]);
    application
        .start(&fixture.cluster.client())
        .expect("it starts")
}

/// Produces an order, which the upstream stage has to copy, and then a customer's next version.
fn with_order(fixture: Fixture) -> Fixture {
    for topic in ["orders", "by-customer", "customers", "texts"] {
        fixture.create(topic, 1, &[]);
    }
    for (topic, value) in [("orders", "order"), ("customers", "south")] {
        fixture
            .cluster
            .produce(&fixture.topic(topic), [(Some(0), Some("ann"), value)]);
    }
    fixture
}

/// Waits until the merge has waited for this long, without an output.
fn until_blocked(fixture: &Fixture, merging: &Running, time: Duration) -> Trouble {
    wait::until("the merge reports its wait", WAIT_TIMEOUT + time, || {
        let status = merging.engine("merging")?.status();
        assert_eq!(status.completed, 0, "{}: out of order", fixture.name);
        let is_it = |it: &&Trouble| it.kind == TroubleKind::WaitsForSource && it.lasting >= time;
        status.troubles.iter().find(is_it).cloned()
    })
}

fn keeps_order_across_outage(time: Duration) {
    let fixture = with_order(Fixture::empty());
    let merging = start(&fixture, "merging");
    let trouble = until_blocked(&fixture, &merging, time);
    assert_eq!(
        trouble.topic.as_deref(),
        Some(&*fixture.topic("by-customer"))
    );
    let error = trouble.error.expect("a cause");
    assert!(error.contains(&fixture.topic("copying")), "{error}");
    let copying = start(&fixture, "copying");
    assert_eq!(fixture.wait_for_texts(&merging, 2), ["order", "south"]);
    [merging, copying].into_iter().for_each(stop);
}

#[test]
fn status_names_the_awaited_source() {
    keeps_order_across_outage(Duration::ZERO);
}

#[test]
#[ignore = "brokers"]
fn merge_outwaits_a_long_outage() {
    keeps_order_across_outage(Duration::from_secs(75));
}

#[test]
fn deletion_ends_the_wait() {
    let deletions: [fn(&Fixture, &str); 2] = [
        |fixture, orders| fixture.cluster.delete_records(orders, 0, 1),
        |fixture, orders| fixture.cluster.delete_topic(orders),
    ];
    let cases = deletions.map(|delete| {
        let fixture = with_order(Fixture::empty());
        (start(&fixture, "merging"), fixture, delete)
    });
    for (merging, fixture, delete) in &cases {
        until_blocked(fixture, merging, Duration::ZERO);
        delete(fixture, &fixture.topic("orders"));
    }
    for (merging, fixture, _) in cases {
        assert_eq!(fixture.wait_for_texts(&merging, 1), ["south"]);
        stop(merging);
    }
}

#[test]
fn missing_acl_stops_the_merge() {
    for is_group_denied in [true, false] {
        let fixture = with_order(Fixture::on(crate::acls::cluster()));
        let (cluster, group) = (fixture.cluster, fixture.topic("merging"));
        for topic in ["by-customer", "customers"] {
            cluster.grant(Resource::Topic(&fixture.topic(topic)));
        }
        cluster.grant(Resource::Group(&group));
        cluster.grant(Resource::TransactionalIds(&group));
        if is_group_denied {
            cluster.grant(Resource::Topic(&fixture.topic("orders")));
        } else {
            cluster.grant(Resource::Group(&fixture.topic("copying")));
        }
        let mut client = cluster.client();
        for (name, value) in READER {
            client.set(name, value);
        }
        let merging = Stage::named("merging")
            .on(BY_CUSTOMER, |_| ())
            .on(CUSTOMERS, |_| ());
        let running = shop(&fixture, merging)
            .only(["merging"])
            .start(&client)
            .expect("it starts");
        let ended = wait::until("the stage stops", WAIT_TIMEOUT, || running.ended());
        let error = ended.expect_err("a stop with an error").to_string();
        assert!(error.contains("Grant the Describe ACL"), "{error}");
        assert_eq!(
            error.contains("the consumer group"),
            is_group_denied,
            "{error}"
        );
    }
}
