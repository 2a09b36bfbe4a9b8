//! Runs contenders as processes, on a real broker.

use keyway_bench::cases;
use keyway_bench::contender::{Contender, Measurement};
use keyway_bench::rounds::Plan;
use keyway_bench::topics::Load;
use keyway_tests::cluster::Cluster;

#[test]
fn failed_run_has_no_measurement() {
    let mut case = cases::all(100_000).swap_remove(0);
    case.contenders = vec![Contender::Poll, Contender::Key];
    // No topic is needed, since the program never starts.
    case.load = Load::Live { records: 1 };
    let plan = Plan {
        cases: vec![case],
        rounds: 1,
        java_rounds: 0,
        program: "/no/such/program".into(),
        beside: None,
    };
    let compared = plan.run(Cluster::start());
    assert!(compared[0].has_failures());
    assert_eq!(compared[0].quartiles(0, Measurement::rate), None);
    assert_eq!(compared[0].ratio(1, Measurement::rate), None);
}
