//! Bounds on processor time, as ratios within one run.
//!
//! They use the build that the check has made anyway. In it Keyway's own code is not optimised, and librdkafka a little.
//! So Keyway weighs more than it does for users, and extra work for each record shows sooner. Use
//! `cargo run --release -p keyway-bench` for what only an optimised build shows, such as a call that is no longer
//! inlined.

use std::path::PathBuf;

use keyway_bench::cases::{self, Case};
use keyway_bench::contend::{Contender, Measured};
use keyway_bench::rounds::Plan;
use keyway_bench::topics::Load;
use keyway_tests::cluster::Cluster;

const RECORDS: u64 = 100_000;

/// Returns the processor time for a record in key order, as a ratio to that of the bare loop, for this optimisation
/// level.
///
/// Medians of `--only nothing --contenders poll,key --records 100000` on two idle cores, rounded up. Lower the values
/// when Keyway has become faster.
fn recorded() -> f64 {
    match env!("KEYWAY_BENCH_OPT_LEVEL") {
        "0" => 2.0,
        _ => 1.4,
    }
}

/// Returns a case for two contenders, over records that take a second or two.
fn case(name: &str, contenders: [Contender; 2]) -> Case {
    let mut all = cases::all(RECORDS).into_iter();
    let case = all.find(|case| case.name == name);
    Case {
        load: Load::Keyed {
            partitions: 8,
            keys: 10_000,
            records: RECORDS,
        },
        contenders: contenders.to_vec(),
        ..case.expect("it is listed")
    }
}

/// Returns the median ratio of the second contender to the first.
fn ratio(case: Case, rounds: usize, figure: fn(&Measured) -> f64) -> f64 {
    let plan = Plan {
        cases: vec![case],
        rounds,
        java_rounds: 0,
        program: PathBuf::from(env!("CARGO_BIN_EXE_keyway-bench")),
        beside: None,
    };
    let compared = plan.run(Cluster::start()).remove(0);
    assert!(!compared.has_failures(), "{compared:?}");
    let ratio = compared.ratio(1, figure).expect("both have figures");
    println!("{}: {ratio:.2?}", compared.case.name);
    ratio.middle
}

/// A high ratio is measured once more: other work on the machine can raise one, but a slower engine raises both.
#[test]
fn a_record_does_not_cost_a_third_more_than_it_did() {
    let measure = || {
        let case = case("nothing", [Contender::Poll, Contender::Key]);
        ratio(case, 9, Measured::cpu)
    };
    let bound = recorded() * 4.0 / 3.0;
    let mut ratio = measure();
    if ratio >= bound {
        ratio = ratio.min(measure());
    }
    assert!(
        ratio < bound,
        "{ratio:.2} of the bare loop, over {bound:.2}"
    );
}

#[test]
fn a_build_that_does_not_run_leaves_a_gap() {
    let mut case = case("nothing", [Contender::Poll, Contender::Key]);
    // Nobody reads it.
    case.load = Load::Own { records: 1 };
    let plan = Plan {
        cases: vec![case],
        rounds: 1,
        java_rounds: 0,
        program: "/no/such/program".into(),
        beside: None,
    };
    let compared = plan.run(Cluster::start());
    assert!(compared[0].has_failures());
    assert_eq!(compared[0].spread(0, Measured::rate), None);
    assert_eq!(compared[0].ratio(1, Measured::rate), None);
}
