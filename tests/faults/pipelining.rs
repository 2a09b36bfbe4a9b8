//! Keys that run ahead of their outputs, under rejections, timeouts, a broker's restart and SIGKILLs. No commit covers an output that is missing,
//! and no output passes an earlier one of its key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use keyway_offsets::Offset;
use keyway_tests::checker::outputs::{KeyOrder, Source};
use keyway_tests::cluster::{Cluster, RESTARTABLE, Record};
use keyway_tests::world::progress;
use keyway_tests::{count, wait};

use crate::fleet::{Fleet, WAIT_TIMEOUT, default_protocol, sleep_millis};

/// Each key has the partition with its number.
const KEYS: usize = 8;
const RECORDS_PER_FAULT: usize = 3_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    /// The broker does not respond until outputs are reported as late.
    Timeout,
    BrokerRestart,
}

fn record(number: usize) -> Record {
    let key = number % KEYS;
    let value = if number % 301 == 5 { "large" } else { "small" };
    Record {
        partition: Some(key as i32),
        key: Some(key.to_string().into()),
        value: (!number.is_multiple_of(7)).then(|| value.into()),
        ..Record::default()
    }
}

/// Returns the offsets that each key's outputs name, in the order of the output topic.
fn outputs_by_key(cluster: &Cluster, topic: &str) -> BTreeMap<usize, Vec<i64>> {
    let mut by_key = BTreeMap::<_, Vec<_>>::new();
    for output in cluster.read(topic) {
        let value = String::from_utf8(output.value.expect("not null")).expect("text");
        let (key, offset) = value.parse::<Source>().expect("a source").input;
        by_key.entry(key as usize).or_default().push(offset);
    }
    by_key
}

#[test]
#[ignore = "faults"]
fn commits_follow_acks_and_outputs_keep_key_order() {
    let cluster = Cluster::with(RESTARTABLE);
    let out = cluster.unique("out");
    cluster.create_topic(&out, 3, &[("max.message.bytes", "100000")]);
    let mut fleet = Fleet::new(&cluster, default_protocol(), Duration::from_millis(1));
    fleet.arguments = vec![
        format!("pipelined={out}"),
        "message.timeout.ms=1000".to_owned(),
    ];
    let slot = fleet.add_slot();
    fleet.start(slot, None);
    // For each key, the offsets of its records with outputs.
    let mut expected = BTreeMap::<usize, Vec<i64>>::new();
    for fault in [
        Fault::Kill,
        Fault::Timeout,
        Fault::BrokerRestart,
        Fault::Kill,
    ] {
        let written = || cluster.end_offsets(&out).iter().sum::<i64>();
        let before = written();
        let placed = cluster.produce(&fleet.topic, (0..RECORDS_PER_FAULT).map(record));
        for (_, at) in placed
            .iter()
            .enumerate()
            .filter(|(number, _)| record(*number).value.is_some())
        {
            expected
                .entry(at.partition as usize)
                .or_default()
                .push(at.offset);
        }
        wait::until("outputs", WAIT_TIMEOUT, || {
            count::more_than(written(), before + 300).then_some(())
        });
        match fault {
            Fault::Kill => fleet.kill(slot),
            Fault::Timeout => {
                cluster.pause_node(1);
                sleep_millis(3_000);
                cluster.resume_node(1);
            }
            Fault::BrokerRestart => {
                cluster.kill_node(1);
                cluster.start_node(1);
            }
        }
        let commits = fleet.commits();
        let outputs = outputs_by_key(&cluster, &out);
        for (key, commit) in commits
            .iter()
            .enumerate()
            .filter(|(_, commit)| commit.offset >= 0)
        {
            let (progress, written) = (
                progress(commit),
                BTreeSet::from_iter(outputs.get(&key).into_iter().flatten()),
            );
            let is_covered = |offset: &&i64| {
                progress
                    .map()
                    .is_complete(Offset::new(**offset).expect("an offset"))
            };
            let lost = expected[&key]
                .iter()
                .filter(is_covered)
                .find(|offset| !written.contains(offset));
            assert_eq!(
                lost, None,
                "after {fault:?}, a commit of key {key} covers a missing output"
            );
        }
        if matches!(fault, Fault::Kill) {
            fleet.start(slot, None);
        }
    }
    fleet.until_all_committed();
    fleet.end(slot);
    let outputs = outputs_by_key(&cluster, &out);
    for (key, offsets) in &expected {
        let order = KeyOrder::of_key(offsets, &outputs[key]);
        assert!(order.is_kept(), "key {key}: {order:?}");
    }
}
