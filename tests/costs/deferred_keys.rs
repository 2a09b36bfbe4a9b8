//! The clients and the memory of a member that defers keys.

use keyway_tests::cluster::Cluster;
use keyway_tests::{count, wait};

use crate::backlog::{self, Writer};
use crate::{MIB, WAIT_TIMEOUT, member};

const HEALTHY_RECORDS: u64 = 10_000;
/// Their values take 200 MB.
const POISONED_RECORDS: u64 = 2_000;
const BUDGET_MIB: u64 = 64;
/// For code, threads, librdkafka's tables and the allocator's reserve.
const BASELINE_MIB: u64 = 100;

#[test]
fn backlog_of_a_stuck_key_stays_in_the_log() {
    let cluster = Cluster::start();
    // The stuck key's values compress far better than the others. A sample of those could raise the fetch size beyond
    // the budget, so the member starts on an empty topic.
    let topic = backlog::topic(cluster, 1, 0);
    let more = [
        format!("budget={BUDGET_MIB}"),
        "poison=poison".to_owned(),
        "defer=true".to_owned(),
    ];
    let mut member = member(cluster, &topic, &more);
    // It responds once it has started.
    member.status();
    let writer = Writer::new(cluster);
    for n in 0..HEALTHY_RECORDS {
        writer.append(&topic, 0, &format!("key-{}", n % 100));
    }
    writer.flush();
    member.until("the healthy records", WAIT_TIMEOUT, |status| {
        count::exactly(&status["completed"], HEALTHY_RECORDS)
    });
    wait::until("the client for audits", WAIT_TIMEOUT, || {
        (member.clients() > 1).then_some(())
    });
    assert_eq!(
        member.clients(),
        2,
        "no third client while no key is deferred"
    );
    wait::until("the idle client for audits closes", WAIT_TIMEOUT, || {
        (member.clients() == 1).then_some(())
    });

    for n in 0..POISONED_RECORDS {
        writer.append_value(&topic, 0, "poison", &vec![b'p'; 100_000]);
        writer.append(&topic, 0, &format!("key-{}", n % 100));
    }
    writer.flush();
    member.until("the other keys", WAIT_TIMEOUT, |status| {
        count::exactly(&status["completed"], HEALTHY_RECORDS + POISONED_RECORDS)
            && status["deferred"] == 1
    });
    member.send_command("heal");
    member.until("the stuck key", WAIT_TIMEOUT, |status| {
        count::exactly(&status["completed"], HEALTHY_RECORDS + 2 * POISONED_RECORDS)
    });
    assert_eq!(member.clients(), 2);
    let peak = member.peak_resident() / MIB;
    println!("peak RSS {peak} MiB with a budget of {BUDGET_MIB} MiB");
    assert!(peak <= BUDGET_MIB + BASELINE_MIB, "{peak} MiB");
    member.stop();
}
