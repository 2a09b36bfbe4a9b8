//! The producers behind `dead-letters replay` with a filter and `group park`, when a broker rejects their first writes.

use std::time::Duration;

use keyway::Output;
use keyway::group::{Group, OpenTransactions};
use keyway_tests::cluster::{Cluster, client};
use keyway_tests::proxy::Proxy;
use keyway_tests::world::{WAIT_TIMEOUT, World};

const VALUES: [&str; 6] = ["0", "1", "2", "3", "4", "5"];

fn assert_written_in_order(write: impl Fn(&Group, &[Output])) {
    for rejected in [0, 1, 3] {
        let world = World::new(1);
        let proxy = Proxy::with_round_trip(world.cluster, Duration::from_millis(50));
        proxy.reject_writes(&world.topic, rejected);
        let mut config = client(&proxy.address());
        config
            .set("group.id", &world.group)
            .set("batch.num.messages", "1")
            .set("max.in.flight", "5");
        let group = Group::open(&config, WAIT_TIMEOUT, OpenTransactions::LookPast);
        let outputs = VALUES.map(|value| Output::to(&*world.topic).key("k").value(value));
        write(&group.expect("a client"), &outputs);
        assert!(proxy.has_rejected_writes());
        let records = world.cluster.read(&world.topic).into_iter();
        let values = Vec::from_iter(records.filter_map(|record| record.value));
        assert_eq!(values, VALUES.map(str::as_bytes), "{rejected} rejected");
    }
}

#[test]
fn sender_resends_in_order() {
    assert_written_in_order(|group, outputs| {
        let mut sender = group.sender().expect("a producer");
        for output in outputs {
            sender.send(output).expect("queued");
        }
        sender.flush().expect("written");
    });
}

#[test]
fn transaction_resends_in_order() {
    assert_written_in_order(|group, outputs| {
        let mut transaction = group
            .transaction(&Cluster::start().unique("park"))
            .expect("begun");
        for output in outputs {
            transaction.send(output).expect("queued");
        }
        transaction.commit(&[]).expect("committed");
    });
}
