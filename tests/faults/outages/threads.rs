//! Write outages must leak no producer. One that has lost its connections can hang in a librdkafka call.

use keyway_tests::member_process::MemberProcess;
use keyway_tests::proxy::{ADD_PARTITIONS_TO_TXN, Outage, PRODUCE, Proxy};
use keyway_tests::world::{WAIT_TIMEOUT, World};
use keyway_tests::{count, wait};

const OUTAGES: usize = 20;
const RECORDS_PER_OUTAGE: usize = 20;

/// Waits until only the consumer and one producer are open and idle, and counts the threads.
fn idle_threads(member: &MemberProcess) -> usize {
    let is_temporary = |name: &String| name.starts_with("keyway-clos") || name == "keyway-step";
    let count = wait::try_until(WAIT_TIMEOUT, || {
        let threads = (member.clients() == 2).then(|| member.threads())?;
        (!threads.iter().any(is_temporary)).then_some(threads.len())
    });
    count.unwrap_or_else(|| panic!("leaked threads: {:?}", member.threads()))
}

#[test]
#[ignore = "faults"]
fn write_outages_leak_no_thread() {
    let world = World::new(1);
    let (proxy, out) = (Proxy::start(world.cluster), world.cluster.unique("out"));
    world.cluster.create_topic(&out, 2, &[]);
    let mut member = MemberProcess::start(&[
        format!("brokers={}", proxy.address()),
        format!("group={}", world.group),
        format!("topic={}", world.topic),
        format!("output={out}"),
        "transactional=true".to_owned(),
        "concurrency=1".to_owned(),
        "property.transaction.timeout.ms=2000".to_owned(),
        "property.reconnect.backoff.max.ms=200".to_owned(),
    ]);
    let mut after_first = None;
    for outage in 1..=OUTAGES {
        // A long outage ends when the transaction is retried, and a short one before it has failed.
        let api_key = [PRODUCE, ADD_PARTITIONS_TO_TXN][outage % 2];
        let responses = || proxy.responses(api_key)[0];
        let before = responses();
        proxy.set_outage(Some(Outage::Acks));
        world.fill(RECORDS_PER_OUTAGE, RECORDS_PER_OUTAGE);
        wait::until("a retry", WAIT_TIMEOUT, || {
            count::at_least(responses(), before + 2).then_some(())
        });
        proxy.set_outage(None);
        member.until("the commit after the outage", WAIT_TIMEOUT, |status| {
            count::exactly(&status["completed"], outage * RECORDS_PER_OUTAGE)
        });
        after_first.get_or_insert_with(|| idle_threads(&member));
    }
    assert_eq!(Some(idle_threads(&member)), after_first);
    member.stop();
    assert_eq!(world.cluster.read(&out).len(), OUTAGES * RECORDS_PER_OUTAGE);
}
