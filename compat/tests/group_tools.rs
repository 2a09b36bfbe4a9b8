//! Tests the additions to `Group` of the release at commit `6c1cb27`, as far as the broker inside the process answers them.

use std::time::Duration;

use keyway::group::{Group, OpenTransactions};
use keyway::testing::MockBroker;
use keyway::{ClientConfig, TopicPartition};
use keyway_compat::{group_tools, operators};

#[test]
fn a_range_of_an_unread_topic_is_copied() -> Result<(), Box<dyn std::error::Error>> {
    let broker = MockBroker::start(1)?;
    broker.create_topic("orders", 1)?;
    broker.create_topic("copies", 1)?;
    broker.produce_numbered("orders", 0, 0, 5)?;
    let mut client = ClientConfig::new();
    client
        .set("bootstrap.servers", broker.bootstrap())
        .set("group.id", "billing");
    let group = Group::open(&client, Duration::from_secs(60), OpenTransactions::WaitFor)?;

    let orders = TopicPartition::new("orders", 0);
    assert_eq!(
        group_tools::unread(&group, "^ord.*")?,
        [(orders.clone(), 0..5)]
    );
    group_tools::copy(&group, &[(orders, 1..3)], "copies")?;
    assert_eq!(operators::values(&client, "copies", 10)?, [b"1", b"2"]);
    Ok(())
}
