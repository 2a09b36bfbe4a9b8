//! Tests the run order, medians, ratios, and the tables that show them.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Parser;
use keyway_bench::cases::{self, with_separators};
use keyway_bench::contender::{Contender, Measurement, Task, Work};
use keyway_bench::entrant::Entrant;
use keyway_bench::markdown::tables;
use keyway_bench::plot::plot;
use keyway_bench::quartiles::Quartiles;
use keyway_bench::regression::check_cpu;
use keyway_bench::rounds::{CaseResults, order};

#[test]
fn run_order_is_balanced() {
    for entrants in 2..9 {
        let (mut positions, mut neighbours) = (BTreeMap::new(), BTreeMap::new());
        for round in 0..2 * entrants {
            let order: Vec<usize> = order(entrants, round).collect();
            for (position, entrant) in order.iter().enumerate() {
                *positions.entry((position, *entrant)).or_insert(0) += 1;
            }
            for pair in order.windows(2) {
                *neighbours.entry((pair[0], pair[1])).or_insert(0) += 1;
            }
        }
        assert_eq!(positions.len(), entrants * entrants);
        assert!(positions.values().all(|times| *times == 2), "{positions:?}");
        assert_eq!(neighbours.len(), entrants * (entrants - 1));
        assert!(
            neighbours.values().all(|times| *times == 2),
            "{neighbours:?}"
        );
    }
}

#[test]
fn quartiles_are_interpolated() {
    let quartiles = Quartiles::of([4.0, 1.0, 3.0, 6.0, 5.0, 2.0]).expect("the sample is not empty");
    let expected = Quartiles {
        low: 2.25,
        median: 3.5,
        high: 4.75,
    };
    assert_eq!(quartiles, expected);
    assert_eq!(Quartiles::of([]), None);
}

#[test]
fn few_rounds_have_their_range() {
    let range = Quartiles::of([4.0, 1.0, 3.0, 2.0]).expect("the sample is not empty");
    assert_eq!([range.low, range.median, range.high], [1.0, 2.5, 4.0]);
}

#[test]
fn thousands_have_commas() {
    let written = [0, 999, 1_000, 1_234_567].map(with_separators);
    assert_eq!(written, ["0", "999", "1,000", "1,234,567"]);
}

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    task: Task,
}

#[test]
fn task_round_trips_through_arguments() {
    let task = Task {
        contender: Contender::Transactional,
        brokers: "localhost:1".to_owned(),
        group: "group".to_owned(),
        topic: "one,two".to_owned(),
        records: 7,
        work: Work::Wait(Duration::from_millis(5)),
        at_once: Some(64),
        output: Some("outputs".to_owned()),
        changelog: Some("state".to_owned()),
        trickle: Some("two".to_owned()),
        rate: None,
        delay: None,
        seconds: Some(10),
        capacity: Some(2_048),
        properties: vec!["a=b".to_owned(), "ssl.ca.pem=--\n==".to_owned()],
        warm_up: true,
    };
    let arguments = [vec!["contend".to_owned()], task.arguments()].concat();
    let read = Arguments::try_parse_from(arguments).expect("a task parses its own arguments");
    assert_eq!(format!("{:?}", read.task), format!("{task:?}"));
}

/// Creates a case whose records took this many nanoseconds in each round.
fn case_results(rounds: [[u64; 3]; 2]) -> CaseResults {
    let case = cases::all(1_000_000).swap_remove(0);
    let entrants = [Contender::Poll, Contender::Key].into_iter().zip(rounds);
    let entrants = entrants.map(|(contender, rounds)| {
        let entrant = Entrant {
            contender,
            program: "this".into(),
            suffix: "",
            baseline: 0,
        };
        let measured = |nanos| Measurement {
            records: 1_000,
            nanos,
            cpu_nanos: nanos,
            ..Measurement::default()
        };
        (entrant, rounds.map(|nanos| Some(measured(nanos))).to_vec())
    });
    CaseResults {
        case,
        entrants: entrants.collect(),
        trials: Vec::new(),
    }
}

/// The second round simulates a machine that is ten times slower. That outlier must change neither the medians nor the
/// ratio.
#[test]
fn ratio_is_median_of_per_round_ratios() {
    let results = case_results([
        [1_000_000, 10_000_000, 2_000_000],
        [2_000_000, 20_000_000, 4_000_000],
    ]);
    let ratio = results.ratio(1, Measurement::cpu).expect("figures");
    assert_eq!([ratio.low, ratio.median, ratio.high], [2.0; 3]);
    assert_eq!(
        results.ratio(0, Measurement::cpu),
        None,
        "the baseline has no ratio"
    );

    let table = tables(&[results]);
    let line = "| Keyway, key order | 250,000 (50,000 to 500,000) | 0.50 (0.50 to 0.50) \
                | 4,000 (2,000 to 20,000) | 2.00 (2.00 to 2.00) |";
    assert!(table.contains(line), "{table}");
}

#[test]
fn cpu_limit_applies_to_the_median() {
    let check = |rounds| check_cpu(&[case_results([[1_000; 3], rounds])], 1.25);
    assert_eq!(check([1_200, 9_000, 1_000]), Ok(()));
    let error = check([1_300, 500, 1_400]).expect_err("a regression");
    assert!(
        error.starts_with("nothing: Keyway, key order: 1.30 times"),
        "{error}"
    );
    assert!(check_cpu(&[], 1.25).is_err());
}

#[test]
fn plot_has_a_bar_per_metric() {
    let plot = plot(&[case_results([[1_000_000; 3], [2_000_000; 3]])]);
    // One background, plus two entrants with two metrics each.
    assert_eq!(plot.matches("<rect").count(), 1 + 4, "{plot}");
}
