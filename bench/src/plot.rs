//! The SVG plot: bars for throughput and CPU time, each case scaled to its largest value.

use std::fmt::Write as _;

use crate::cases::{Section, with_separators};
use crate::contender::{Contender, Measurement};
use crate::quartiles::Quartiles;
use crate::rounds::CaseResults;

const WIDTH: u32 = 1_000;
const LINE_HEIGHT: u32 = 18;

/// The margin above the first case.
const TOP_MARGIN: u32 = 34;

/// The x coordinate at which the bars of each column begin. `MAX_BAR_WIDTH` is the length of the longest bar.
const COLUMN_X: [u32; 2] = [260, 630];
const MAX_BAR_WIDTH: f64 = 260.0;

/// A column's heading with its unit, and its metric.
type Column = (&'static str, fn(&Measurement) -> f64);

const METRICS: [Column; 2] = [
    ("records a second (more is better)", Measurement::rate),
    ("ns of CPU for a record (less is better)", Measurement::cpu),
];

/// Returns an SVG image of all cases that have a rate.
pub fn plot(compared: &[CaseResults]) -> String {
    let mut body = String::new();
    for (at, (heading, _)) in COLUMN_X.iter().zip(METRICS) {
        draw_text(&mut body, *at, 18, "font-weight=\"bold\"", heading);
    }
    let mut y = TOP_MARGIN;
    let plotted = Section::ALL
        .into_iter()
        .filter(|section| {
            !matches!(
                section,
                Section::Coordinator
                    | Section::Latency
                    | Section::OutputLatency
                    | Section::ProduceCosts
                    | Section::SlowKeys
            )
        })
        .flat_map(|section| compared.iter().filter(move |it| it.case.section == section));
    for results in plotted {
        y += LINE_HEIGHT;
        draw_text(
            &mut body,
            10,
            y,
            "font-weight=\"bold\"",
            &format!("{}: {}", results.case.section.heading(), results.case.title),
        );
        for index in 0..results.entrants.len() {
            y += LINE_HEIGHT;
            draw_bars(&mut body, results, index, y);
        }
        y += LINE_HEIGHT / 2;
    }
    let height = y + LINE_HEIGHT;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" font-family=\"sans-serif\" \
         font-size=\"12\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{body}</svg>\n"
    )
}

/// Draws an entrant's row: its name, and in each column a bar labelled with the median. A thin line spans the
/// quartiles.
fn draw_bars(body: &mut String, results: &CaseResults, index: usize, y: u32) {
    let (entrant, _) = &results.entrants[index];
    draw_text(body, 20, y, "", &entrant.title().replace('`', ""));
    for (left, (_, metric)) in COLUMN_X.into_iter().zip(METRICS) {
        let Some(Quartiles { low, median, high }) = results.quartiles(index, metric) else {
            draw_text(body, left, y, "", "failed");
            continue;
        };
        let highest =
            (0..results.entrants.len()).filter_map(|index| results.quartiles(index, metric));
        let highest = highest.map(|quartiles| quartiles.high).fold(0.0, f64::max);
        let width = |metric: f64| metric / highest * MAX_BAR_WIDTH;
        let (top, middle_y) = (y - 11, y - 4);
        let (from, to) = (f64::from(left) + width(low), f64::from(left) + width(high));
        let drawn = writeln!(
            body,
            "<rect x=\"{left}\" y=\"{top}\" width=\"{:.1}\" height=\"14\" fill=\"{}\"/>\
             <line x1=\"{from:.1}\" x2=\"{to:.1}\" y1=\"{middle_y}\" y2=\"{middle_y}\" stroke=\"black\"/>",
            width(median),
            colour(entrant.contender)
        );
        drawn.expect("writing to a string never fails");
        draw_text(
            body,
            to as u32 + 5,
            y,
            "",
            &with_separators(median.round() as u64),
        );
    }
}

fn draw_text(body: &mut String, x: u32, y: u32, style: &str, words: &str) {
    let words = words.replace('&', "&amp;").replace('<', "&lt;");
    writeln!(body, "<text x=\"{x}\" y=\"{y}\" {style}>{words}</text>")
        .expect("writing to a string never fails");
}

/// Returns a colour from a colour-blind-safe palette.
fn colour(contender: Contender) -> &'static str {
    match contender {
        Contender::Poll
        | Contender::PollSmallFetches
        | Contender::PollLargePrefetch
        | Contender::PollDefaults
        | Contender::OutputLoop
        | Contender::GatherLoop
        | Contender::TransactionLoop => "#999999",
        Contender::Spawn | Contender::Sharded | Contender::KeyQueues => "#0072b2",
        Contender::Stream => "#56b4e9",
        Contender::Java | Contender::JavaTransactional => "#e69f00",
        Contender::Partition => "#f0e442",
        Contender::Unordered => "#cc79a7",
        Contender::Causal => "#d55e00",
        _ => "#009e73",
    }
}
