//! Rounds of SIGKILLs and rebalances while keys are deferred: while those fail, and while they catch up. The seed
//! determines the protocol and the moments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, thread};

use keyway_tests::checker::Rules;
use keyway_tests::cluster::Cluster;
use keyway_tests::random::{Random, number, seed};
use keyway_tests::wait;
use keyway_tests::world::{CLEAN, Protocol};

use crate::fleet::{Fleet, WAIT_TIMEOUT, sleep_millis};
use crate::folds::fixture::{Fixture, Identity, StoreKind};

/// The records produced at a time: 30 for each key.
const BATCH: usize = 4_800;
/// Rounds mostly wait for session timeouts, so several run at once.
const CONCURRENT_ROUNDS: u64 = 2;

fn run_rounds(name: &str, round: impl Fn(&mut Random, Protocol) + Sync) {
    let (first, rounds) = (
        seed("KEYWAY_FAULT_SEED"),
        number("KEYWAY_FAULT_ROUNDS").unwrap_or(1),
    );
    let started = AtomicU64::new(0);
    let run = || {
        let numbers = std::iter::repeat_with(|| started.fetch_add(1, Ordering::Relaxed));
        for seed in numbers
            .take_while(|number| *number < rounds)
            .map(|number| first + number)
        {
            let mut random = Random::of(seed);
            let protocol = random.pick(Protocol::selected());
            println!("KEYWAY_FAULT_SEED={seed} KEYWAY_FAULT_ROUNDS=1: {name}, {protocol:?}");
            round(&mut random, protocol);
        }
    };
    thread::scope(|scope| (0..CONCURRENT_ROUNDS).for_each(|_| drop(scope.spawn(run))));
    println!("{name}: {rounds} rounds passed");
}

#[test]
#[ignore = "faults"]
fn plain_commits_survive_kills() {
    plain_rounds(Lanes::OfKeys);
}

#[test]
#[ignore = "faults"]
fn tenants_survive_kills() {
    plain_rounds(Lanes::OfTenants);
}

#[test]
#[ignore = "faults"]
fn transactions_write_each_output_once() {
    transactional_rounds(Lanes::OfKeys);
}

#[test]
#[ignore = "faults"]
fn tenants_write_each_output_once() {
    transactional_rounds(Lanes::OfTenants);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lanes {
    OfKeys,
    OfTenants,
}

fn plain_rounds(lanes: Lanes) {
    run_rounds(&format!("plain, {lanes:?}"), |random, protocol| {
        let fleet = run_with_outage(random, protocol, lanes, None);
        assert_eq!(fleet.verify().kills, 2);
    });
}

fn transactional_rounds(lanes: Lanes) {
    run_rounds(&format!("transactional, {lanes:?}"), |random, protocol| {
        let cluster = Cluster::start();
        let output = cluster.unique("output");
        cluster.create_topic(&output, 1, &[]);
        let fleet = run_with_outage(random, protocol, lanes, Some(&output));
        // The records of an aborted transaction run again, even without a crash.
        let stats = fleet.verify_with(&Rules {
            only_crashes_repeat: false,
            ..CLEAN
        });
        assert_eq!(stats.kills, 2);

        let (mut inputs, mut last_of_key) = (BTreeSet::new(), BTreeMap::new());
        for record in cluster.read(&output) {
            let input = String::from_utf8(record.value.expect("a value")).expect("text");
            let (_, offset) = input.split_once(' ').expect("a partition and an offset");
            let offset: i64 = offset.parse().expect("an offset");
            assert!(
                last_of_key.insert(record.key, offset) < Some(offset),
                "{input} is out of order"
            );
            assert!(inputs.insert(input));
        }
        assert_eq!(inputs.len(), fleet.produced_count());
    });
}

/// Runs two members until everything is committed. One is killed during an outage of some keys, and again after it.
fn run_with_outage(
    random: &mut Random,
    protocol: Protocol,
    lanes: Lanes,
    output: Option<&str>,
) -> Fleet<'static> {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let outage = folder.path().join("outage");
    fs::write(&outage, "").expect("the file is created");
    let mut fleet = Fleet::new(Cluster::start(), protocol, Duration::ZERO);
    fleet.arguments.push(format!("outage={}", outage.display()));
    fleet
        .arguments
        .extend(output.map(|topic| format!("output={topic}")));
    let feed = match lanes {
        Lanes::OfKeys => Fleet::feed,
        Lanes::OfTenants => {
            fleet.arguments.push("tenants=true".to_owned());
            Fleet::feed_tenants
        }
    };
    let (survivor, victim) = (fleet.add_slot(), fleet.add_slot());
    fleet.start_survivor(survivor);
    fleet.start(victim, None);
    fleet.until_owned_by(&[survivor, victim]);

    feed(&fleet, 3 * BATCH);
    wait::until("deferred keys in a commit", WAIT_TIMEOUT, || {
        (fleet.deferred_keys() > 0).then_some(())
    });
    sleep_millis(random.below(0..1_500));
    fleet.kill(victim);
    fleet.start(victim, None);
    fleet.until_owned_by(&[survivor, victim]);

    feed(&fleet, BATCH);
    assert!(fleet.deferred_keys() > 0);
    fs::remove_file(&outage).expect("the file exists");
    sleep_millis(random.below(300..1_500));
    fleet.kill(victim);
    fleet.start(victim, None);
    fleet.until_owned_by(&[survivor, victim]);

    fleet.until_all_committed();
    for slot in [survivor, victim] {
        fleet.send_sigterm(slot);
    }
    for slot in [survivor, victim] {
        fleet.until_ended(slot);
    }
    fleet
}

#[test]
#[ignore = "faults"]
fn fold_matches_a_sequential_replay() {
    run_rounds("fold", |random, protocol| {
        let store = random.pick(&[StoreKind::Memory, StoreKind::Fjall]);
        let identities = ["one", "other"].map(|name| Identity {
            name,
            protocol,
            store,
            is_static: false,
        });
        let mut fixture = Fixture::new(48, 4_800);
        fixture.defers_keys = true;
        let mut processes = Vec::from(identities.map(|identity| fixture.start(identity, None)));
        for identity in identities {
            // The slow keys may catch up between two polls of a stalled machine.
            while wait::try_until(Duration::from_secs(5), || {
                (fixture.deferred_keys() > 0).then_some(())
            })
            .is_none()
            {
                assert!(
                    fixture.records_produced < 20 * fixture.batch,
                    "no key is deferred"
                );
                fixture.feed();
            }
            sleep_millis(random.below(0..1_000));
            processes.remove(0).running.kill();
            processes.push(fixture.start(identity, None));
            fixture.feed_until(processes.last_mut().expect("just started"), "working");
        }
        processes.remove(0).end();
        fixture.finish(processes.remove(0));
        fixture.assert_matches_replay();
    });
}
