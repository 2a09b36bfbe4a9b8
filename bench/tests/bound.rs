//! Tests that a rate which the hottest key can't keep up with is rejected.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use keyway_bench::bound::{check, max_rate};
use keyway_bench::cases::{self, Case, Section};
use keyway_bench::contender::{Contender, Measurement};
use keyway_bench::rounds::Plan;
use keyway_tests::cluster::Cluster;

fn case(name: &str) -> Case {
    let mut cases = cases::all(1_000_000).into_iter();
    cases.find(|case| case.name == name).expect(name)
}

fn at_rate(records: u64) -> Measurement {
    Measurement {
        records,
        nanos: 1_000_000_000,
        ..Measurement::default()
    }
}

#[test]
fn rate_of_cold_keys_is_rejected() {
    let zipf = case("skewed-strong");
    let error = check(&zipf, Contender::Key, &at_rate(3_000)).expect_err("too fast");
    assert!(error.contains("hottest key"), "{error}");
    assert_eq!(check(&zipf, Contender::Key, &at_rate(400)), Ok(()));
}

#[test]
fn acknowledgements_bound_no_key() {
    let few_keys = case("outputs-16-keys-10ms-away");
    assert_eq!(max_rate(&few_keys, Contender::AtLeastOnce), None);
}

#[test]
fn bound_applies_only_in_key_order() {
    let skewed = case("skewed-strong");
    // A tenth of the records, at 20 ms each.
    let max = max_rate(&skewed, Contender::Ruststream).expect("a bound");
    assert!((400.0..600.0).contains(&max), "{max}");
    assert_eq!(max_rate(&skewed, Contender::Arroyo), None);
}

#[test]
fn skewed_keys_need_a_finished_run() {
    let timed = Case {
        section: Section::Sustained,
        ..case("http")
    };
    assert!(check(&timed, Contender::Key, &at_rate(1)).is_err());
    for case in cases::all(100_000) {
        assert_eq!(
            check(&case, case.contenders[0], &at_rate(1)),
            Ok(()),
            "{}",
            case.name
        );
    }
}

#[test]
fn run_above_the_bound_fails() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    for (records, has_failures) in [(100, false), (10_000, true)] {
        let program = folder.path().join(format!("contender-{records}"));
        let json = serde_json::to_string(&at_rate(records)).expect("JSON");
        fs::write(&program, format!("#!/bin/sh\necho '{json}'\n")).expect("a writable folder");
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).expect("its owner");
        let plan = Plan {
            cases: vec![Case {
                contenders: vec![Contender::Key],
                ..case("skewed-strong")
            }],
            rounds: 1,
            java_rounds: 0,
            program,
            beside: None,
        };
        assert_eq!(plan.run(Cluster::start())[0].has_failures(), has_failures);
    }
}
