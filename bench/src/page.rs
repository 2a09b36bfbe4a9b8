//! The tables, in Markdown.

use std::fmt::Write as _;

use crate::cases::{Part, grouped};
use crate::contend::Measured;
use crate::rounds::Compared;
use crate::spread::Spread;
use crate::targets;

impl Part {
    fn heading(self) -> &'static str {
        match self {
            Part::Nothing => "Handlers that do nothing",
            Part::Spinning => "Handlers that compute",
            Part::Waiting => "Handlers that wait",
            Part::Causal => "Causal delivery",
            Part::ExactlyOnce => "Exactly once",
            Part::Stages => "Stages",
            Part::SlowKeys => "Fast keys beside slow ones",
        }
    }

    /// Returns the notes that only this table needs.
    fn note(self) -> &'static str {
        match self {
            Part::Nothing => "Here a record costs what its consumer costs.",
            Part::Spinning => {
                "A handler uses this much processor time of its thread. The poll loop and `buffer_unordered` handle records \
                 on one thread, the others on all cores."
            }
            Part::Waiting => {
                "A handler waits for a timer. `buffer_unordered` keeps no order. Tokio's timers, which it and Keyway use, \
                 count whole milliseconds and end up to one late; Java's handlers sleep on a thread each."
            }
            Part::Causal => {
                "Two topics, key order, handlers that do nothing. Records that come before their causes wait for them."
            }
            Part::ExactlyOnce => {
                "From the first record handled until a reader of committed data has the last output."
            }
            Part::Stages => {
                "A fold keeps each record's value as its key's state. Its peer is a plain handler with an output for each record; \
                 both commit every 100 ms. A restore is timed from the assignment. A restart follows an orderly stop and reads no \
                 entry: it is timed from the opening of its store, joining the group included."
            }
            Part::SlowKeys => {
                "Microseconds until the handler of a record of a fast key starts, over the broker inside the process; \
                 medians of the rounds."
            }
        }
    }
}

/// Returns a table for each part that was measured.
pub fn tables(compared: &[Compared]) -> String {
    let parts = [
        Part::Nothing,
        Part::Spinning,
        Part::Waiting,
        Part::Causal,
        Part::ExactlyOnce,
        Part::Stages,
        Part::SlowKeys,
    ];
    let mut text = String::new();
    for part in parts {
        let of_part: Vec<_> = compared
            .iter()
            .filter(|found| found.case.part == part)
            .collect();
        if of_part.is_empty() {
            continue;
        }
        text += &format!("## {}\n\n{}\n\n", part.heading(), part.note());
        match part {
            Part::SlowKeys => delays(&mut text, &of_part),
            _ => speeds(&mut text, &of_part),
        }
        text.push('\n');
    }
    text
}

fn speeds(text: &mut String, compared: &[&Compared]) {
    text.push_str(
        "| | records/s | ratio | CPU for a record, ns | ratio |\n|---|---:|---:|---:|---:|\n",
    );
    for found in compared {
        let records = grouped(found.case.load.records());
        line(
            text,
            format_args!("| **{}**, {records} records | | | | |", found.case.title),
        );
        for (place, (entrant, rounds)) in found.entrants.iter().enumerate() {
            let figure = |figure: fn(&Measured) -> f64| {
                let spread = found
                    .spread(place, figure)
                    .map_or("failed".to_owned(), whole);
                let ratio = found.ratio(place, figure).map_or("1".to_owned(), fraction);
                format!("{spread} | {ratio}")
            };
            let held: Vec<f64> = rounds.iter().flatten().map(share_held).collect();
            let held = Spread::of(held).filter(|held| held.middle > 0.0);
            let held = held.map_or(String::new(), |held| {
                format!(" ({:.0} % waited for causes)", held.middle * 100.0)
            });
            let (rate, cpu) = (figure(Measured::rate), figure(Measured::cpu));
            line(
                text,
                format_args!("| {}{held} | {rate} | {cpu} |", entrant.title()),
            );
        }
    }
}

fn share_held(measured: &Measured) -> f64 {
    measured.held as f64 / measured.records as f64
}

/// The starting point of a delay, and the function that returns its three percentiles.
type Delay = (&'static str, fn(&Measured) -> Option<[f64; 3]>);

fn delays(text: &mut String, compared: &[&Compared]) {
    text.push_str("| | p50 | p99 | p99.9 |\n|---|---:|---:|---:|\n");
    let delays: [Delay; 2] = [
        ("since its receipt", |measured| measured.since_received),
        ("since it was produced", |measured| measured.since_produced),
    ];
    for found in compared {
        line(text, format_args!("| **{}** | | | |", found.case.title));
        for (since, delay) in delays {
            for (place, (entrant, _)) in found.entrants.iter().enumerate() {
                let micros = [0, 1, 2].map(|percentile| {
                    let of_round = |measured: &Measured| {
                        delay(measured).map_or(f64::NAN, |delay| delay[percentile])
                    };
                    found
                        .spread(place, of_round)
                        .map_or("failed".to_owned(), whole)
                });
                line(
                    text,
                    format_args!("| {}, {since} | {} |", entrant.title(), micros.join(" | ")),
                );
            }
        }
    }
}

/// Formats the median, followed by the quartiles.
fn whole(spread: Spread) -> String {
    let [low, middle, high] =
        [spread.low, spread.middle, spread.high].map(|figure| grouped(figure.round() as u64));
    format!("{middle} ({low} to {high})")
}

fn fraction(spread: Spread) -> String {
    let Spread { low, middle, high } = spread;
    format!("{middle:.2} ({low:.2} to {high:.2})")
}

fn line(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("a string takes all");
}

/// Returns the whole page.
pub fn page(
    compared: &[Compared],
    facts: &[String],
    command: &str,
    rounds: usize,
    java_rounds: usize,
) -> String {
    let facts: String = facts.iter().map(|fact| format!("- {fact}\n")).collect();
    format!(
        "# How fast Keyway is\n\n\
         Written by the program that measured it. This repeats it:\n\n\
         ```sh\n{command}\n```\n\n\
         Records have 100 bytes. All contenders of a case read the same topic in the same run, one after the other, each in a \
         process of its own, in an order that changes by round: {rounds} rounds, and Java's engine in {java_rounds} of them. \
         Time and processor time (CPU) count from the first \
         record handled to the last; a start is no part of them, but a JVM warms up within them. Each figure is the median, \
         with the quartiles behind it. A ratio compares two processes of one round, and stands for the median of these: to the \
         first line of the same case. On a machine that does other work the ratios mean more than the rates, and CPU more than \
         time.\n\n\
         {facts}\n\
         ![Rate and processor time of each contender](speed.svg)\n\n\
         {}{}",
        targets::table(compared),
        tables(compared)
    )
}
