//! Tests the order of turns, medians, ratios, and the tables that show them.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Parser;
use keyway_bench::cases::{self, grouped};
use keyway_bench::contend::{Contender, Measured, Task, Work};
use keyway_bench::entrant::Entrant;
use keyway_bench::page::tables;
use keyway_bench::plot::plot;
use keyway_bench::rounds::{Compared, order};
use keyway_bench::spread::Spread;
use keyway_bench::targets;

#[test]
fn each_entrant_has_each_turn_and_comes_after_each_other_one_equally_often() {
    for entrants in 2..9 {
        let (mut turns, mut neighbours) = (BTreeMap::new(), BTreeMap::new());
        for round in 0..2 * entrants {
            let order: Vec<usize> = order(entrants, round).collect();
            for (turn, entrant) in order.iter().enumerate() {
                *turns.entry((turn, *entrant)).or_insert(0) += 1;
            }
            for pair in order.windows(2) {
                *neighbours.entry((pair[0], pair[1])).or_insert(0) += 1;
            }
        }
        assert_eq!(turns.len(), entrants * entrants);
        assert!(turns.values().all(|times| *times == 2), "{turns:?}");
        assert_eq!(neighbours.len(), entrants * (entrants - 1));
        assert!(
            neighbours.values().all(|times| *times == 2),
            "{neighbours:?}"
        );
    }
}

#[test]
fn quartiles_lie_between_figures_where_none_is_there() {
    let spread = Spread::of([4.0, 1.0, 3.0, 2.0]).expect("four figures");
    let expected = Spread {
        low: 1.75,
        middle: 2.5,
        high: 3.25,
    };
    assert_eq!(spread, expected);
    assert_eq!(Spread::of([]), None);
}

#[test]
fn thousands_have_commas() {
    let written = [0, 999, 1_000, 1_234_567].map(grouped);
    assert_eq!(written, ["0", "999", "1,000", "1,234,567"]);
}

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    task: Task,
}

#[test]
fn a_process_gets_the_task_that_it_was_started_for() {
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
    };
    let arguments = [vec!["contend".to_owned()], task.arguments()].concat();
    let read = Arguments::try_parse_from(arguments).expect("its own arguments");
    assert_eq!(format!("{:?}", read.task), format!("{task:?}"));
}

/// Creates a case whose records took this many nanoseconds in each round.
fn compared(rounds: [[u64; 3]; 2]) -> Compared {
    let case = cases::all(1_000_000).swap_remove(0);
    let entrants = [Contender::Poll, Contender::Key].into_iter().zip(rounds);
    let entrants = entrants.map(|(contender, rounds)| {
        let entrant = Entrant {
            contender,
            program: "this".into(),
            suffix: "",
            peer: 0,
        };
        let measured = |nanos| Measured {
            records: 1_000,
            nanos,
            cpu_nanos: nanos,
            ..Measured::default()
        };
        (entrant, rounds.map(|nanos| Some(measured(nanos))).to_vec())
    });
    Compared {
        case,
        entrants: entrants.collect(),
    }
}

/// In one round the machine was ten times slower. That changes neither the medians nor the ratio.
#[test]
fn a_ratio_is_the_median_of_those_within_a_round() {
    let found = compared([
        [1_000_000, 10_000_000, 2_000_000],
        [2_000_000, 20_000_000, 4_000_000],
    ]);
    let ratio = found.ratio(1, Measured::cpu).expect("figures");
    assert_eq!([ratio.low, ratio.middle, ratio.high], [2.0; 3]);
    assert_eq!(found.ratio(0, Measured::cpu), None, "the peer has none");

    let table = tables(&[found]);
    let line = "| Keyway, key order | 250,000 (150,000 to 375,000) | 0.50 (0.50 to 0.50) \
                | 4,000 (3,000 to 12,000) | 2.00 (2.00 to 2.00) |";
    assert!(table.contains(line), "{table}");
}

/// Half the poll loop's rate at twice its CPU, where more and less are wanted.
#[test]
fn a_page_says_which_targets_are_missed_and_why() {
    let slow = targets::table(&[compared([[1_000_000; 3], [2_000_000; 3]])]);
    let lines: Vec<&str> = slow.lines().filter(|line| line.contains("/")).collect();
    assert_eq!(lines.len(), 2, "{slow}");
    assert!(lines[0].contains("| at most 0.85 | 2.00 | on two cores"));
    assert!(lines[1].contains("| at least 1.15 | 0.50 | on two cores"));
    let fast = targets::table(&[compared([[2_000_000; 3], [1_000_000; 3]])]);
    assert!(fast.contains("| at most 0.85 | 0.50 |  |"), "{fast}");
    assert_eq!(targets::table(&[]), "");
}

#[test]
fn a_plot_has_a_bar_for_each_figure() {
    let plot = plot(&[compared([[1_000_000; 3], [2_000_000; 3]])]);
    // A background, and two entrants with two figures.
    assert_eq!(plot.matches("<rect").count(), 1 + 4, "{plot}");
}
