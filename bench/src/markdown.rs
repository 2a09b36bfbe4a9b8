//! Renders the report as Markdown.

use std::fmt::Write as _;

use crate::cases::{Section, with_separators};
use crate::contender::Measurement;
use crate::quartiles::Quartiles;
use crate::rounds::CaseResults;

impl Section {
    /// All sections, in the order of the tables and the plot.
    pub(crate) const ALL: [Self; 20] = [
        Section::Skewed,
        Section::Libraries,
        Section::NoOp,
        Section::Spinning,
        Section::Waiting,
        Section::Http,
        Section::Sustained,
        Section::Causal,
        Section::Coordinator,
        Section::BulkSink,
        Section::LargeRecords,
        Section::AtLeastOnce,
        Section::OutputLatency,
        Section::ProduceCosts,
        Section::ExactlyOnce,
        Section::SustainedExactlyOnce,
        Section::Stages,
        Section::Java,
        Section::Latency,
        Section::SlowKeys,
    ];

    pub(crate) fn heading(self) -> &'static str {
        match self {
            Section::Skewed => "Skewed keys",
            Section::Libraries => "Other Rust libraries",
            Section::NoOp => "Handlers that do nothing",
            Section::Spinning => "Handlers that compute",
            Section::Waiting => "Handlers that wait",
            Section::Http => "HTTP calls",
            Section::Sustained => "Distant brokers and long runs",
            Section::Java => "Java's Parallel Consumer",
            Section::Latency => "Latency",
            Section::Causal => "Causal delivery",
            Section::Coordinator => "Requests to the group coordinator",
            Section::BulkSink => "Bulk sinks",
            Section::LargeRecords => "Large records",
            Section::AtLeastOnce => "Outputs, at least once",
            Section::OutputLatency => "Latency up to the output",
            Section::ProduceCosts => "Outputs at a steady rate",
            Section::ExactlyOnce => "Exactly once",
            Section::SustainedExactlyOnce => "Exactly once, sustained",
            Section::Stages => "Stages",
            Section::SlowKeys => "Fast keys beside slow ones",
        }
    }

    /// Returns the explanation that is printed above this section's table.
    fn description(self) -> &'static str {
        match self {
            Section::Skewed => {
                "A backlog whose 10,000 keys have a Zipf distribution, timed until its last record. A queue for each key and sharded tasks are \
                 the usual ways to keep order by hand. `buffer_unordered` keeps no order, so the hottest key does not limit it."
            }
            Section::Libraries => {
                "All run the same handlers at the same concurrency, and commit every second. Cases with a hot key are timed until their \
                 last record. The others are timed for up to three seconds, after a warm-up of one. Each rival has the fastest of the \
                 settings that were tried for the case. The calls in flight are the mean of samples."
            }
            Section::NoOp => {
                "The handlers are no-ops, so this measures each consumer's overhead per record. The CPU time of `keyway run` \
                 includes its startup and shutdown."
            }
            Section::Spinning => {
                "Each handler call uses the given CPU time. The poll loop handles records on one thread, Keyway on \
                 all cores."
            }
            Section::Waiting => {
                "Each handler call waits for a timer. Of the peers, only the queues and the sharded tasks keep a key's order. \
                 Tokio's timers have millisecond resolution and fire up to 1 ms late. The case with 10,000 at once \
                 has a million keys, the others 10,000."
            }
            Section::Http => {
                "Each handler call decodes an order, encodes it again and posts it to a service on the same cores, \
                 which responds at once. The batches are compressed with lz4, and the hottest key has a tenth of the \
                 records."
            }
            Section::Sustained => {
                "Ten seconds after a warm-up of one, or until the records end. For distant brokers, a proxy on the \
                 same cores delays each request."
            }
            Section::Java => {
                "Five seconds after a warm-up, which for Java lasts at least ten seconds, and until its rate stops rising. Its \
                 waiting handlers sleep on one thread each. It has the fastest of three buffer sizes."
            }
            Section::Latency => {
                "Microseconds from the producer to the start of the handler, through the broker."
            }
            Section::Causal => {
                "Two topics, key ordering, no-op handlers. Records that arrive before their causes wait for them."
            }
            Section::Coordinator => {
                "Two causal members with default settings. A proxy on the same cores counts their OffsetCommit and OffsetFetch \
                 requests for five seconds after a warm-up, or until the records end. The rates are the mean of the two members. \
                 Live records are posted to a service, which never responds to the stuck cause."
            }
            Section::BulkSink => {
                "A flush copies the values into one buffer and waits 100 ms. Keyway is configured as in \
                 `docs/batches.md`. The last batch does not count, since it may wait for its deadline."
            }
            Section::LargeRecords => {
                "A backlog behind busy handlers. A proxy on the same cores counts the bytes of the Fetch responses."
            }
            Section::AtLeastOnce => {
                "One output for each record. The loop waits for all acknowledgements and commits every second. The queues \
                 and sharded tasks wait for none, so a crash loses outputs. Timed from the end of a warm-up of one second, or with Zipf keys \
                 from the first record, until the last output is acknowledged. `keyway run` is timed from its assignment until its exit, and its \
                 loop from the first record. A consumer then verifies that each output exists once, and in the order of its key."
            }
            Section::OutputLatency => {
                "Microseconds from an input's producer to a `read_committed` reader of its output, at half of the full rate, over four \
                 seconds. They include the handler's wait. The queues produce with `linger.ms=1`, and transactions commit every 100 ms."
            }
            Section::ProduceCosts => {
                "A no-op with an output for each record, over four seconds. The latency is that from an input's producer to a reader of its \
                 output. A proxy counts the requests, and the bytes in which the broker serves the outputs."
            }
            Section::ExactlyOnce => {
                "Timed from the end of a warm-up of one second, or with a distant broker from the first record, until the last \
                 transaction has committed. Each contender starts its producer at its first record. A `read_committed` \
                 consumer then verifies that each output exists once."
            }
            Section::SustainedExactlyOnce => {
                "Ten seconds from one commit to another, after a warm-up of five in which Keyway's transactions grow to their \
                 full size. The records are counted by the group's committed offsets, and a consumer then verifies their outputs."
            }
            Section::Stages => {
                "A fold stores each record's value as its key's state. The baseline is a plain handler with one \
                 output per record; both commit every 100 ms."
            }
            Section::SlowKeys => {
                "Latency in microseconds until the handler starts, for records of fast keys, on the in-process mock \
                 broker; medians of the rounds."
            }
        }
    }
}

/// Returns a Markdown table for each section that was measured.
pub fn tables(compared: &[CaseResults]) -> String {
    let mut text = String::new();
    for section in Section::ALL {
        let in_section: Vec<_> = compared
            .iter()
            .filter(|results| results.case.section == section)
            .collect();
        if in_section.is_empty() {
            continue;
        }
        text += &format!("## {}\n\n{}\n\n", section.heading(), section.description());
        match section {
            Section::Latency | Section::OutputLatency | Section::SlowKeys => {
                write_latency_table(&mut text, &in_section);
            }
            Section::Coordinator => {
                write_request_table(&mut text, &in_section, COORDINATOR_COLUMNS);
            }
            Section::ProduceCosts => write_request_table(&mut text, &in_section, PRODUCE_COLUMNS),
            _ => write_throughput_table(&mut text, &in_section),
        }
        text.push('\n');
    }
    text
}

fn write_throughput_table(text: &mut String, compared: &[&CaseResults]) {
    text.push_str(
        "| | records/s | ratio | CPU for a record, ns | ratio | peak MB |\n|---|---:|---:|---:|---:|---:|\n",
    );
    for results in compared {
        let records = with_separators(results.case.load.records());
        write_line(
            text,
            format_args!(
                "| **{}**, {records} records, {} rounds | | | | | |",
                results.case.title,
                results.rounds()
            ),
        );
        for (index, (_, rounds)) in results.entrants.iter().enumerate() {
            let metric = |metric: Metric| {
                let quartiles = results
                    .quartiles(index, metric)
                    .map_or("failed".to_owned(), format_integers);
                let ratio = results
                    .ratio(index, metric)
                    .map_or("1".to_owned(), format_ratios);
                format!("{quartiles} | {ratio}")
            };
            let held: Vec<f64> = rounds.iter().flatten().map(held_fraction).collect();
            let held = Quartiles::of(held).filter(|held| held.median > 0.0);
            let held = held.map_or(String::new(), |held| {
                format!(" ({:.0} % waited for causes)", held.median * 100.0)
            });
            let full = rounds
                .iter()
                .flatten()
                .filter_map(|measured| measured.full_map);
            let full = full.reduce(f64::max).map_or(String::new(), |full| {
                format!(
                    " (hole map full in {:.0} % of the worst round's samples)",
                    full * 100.0
                )
            });
            let downloaded = rounds
                .iter()
                .flatten()
                .filter_map(|measured| measured.downloaded_bytes);
            let downloaded = Quartiles::of(downloaded.map(|bytes| bytes as f64 / 1e6));
            let downloaded = downloaded.map_or(String::new(), |megabytes| {
                format!(" (downloads {:.0} MB)", megabytes.median)
            });
            let calls = Quartiles::of(
                rounds
                    .iter()
                    .flatten()
                    .filter_map(|measured| measured.calls),
            );
            // A no-op ends before a sample can see it.
            let calls = calls.filter(|calls| calls.median >= 0.5);
            let calls = calls.map_or(String::new(), |calls| {
                format!(
                    " ({} calls in flight)",
                    with_separators(calls.median.round() as u64)
                )
            });
            let peak = results.quartiles(index, |measured| measured.peak_bytes as f64 / 1e6);
            let peak = peak.filter(|peak| peak.median > 0.0);
            let peak = peak.map_or(String::new(), |peak| format!("{:.0}", peak.median));
            let (rate, cpu) = (metric(Measurement::rate), metric(Measurement::cpu));
            write_line(
                text,
                format_args!(
                    "| {}{calls}{held}{full}{downloaded} | {rate} | {cpu} | {peak} |",
                    results.title(index)
                ),
            );
        }
    }
}

/// The heading and the value of each column of a table of requests.
type RequestColumns = &'static [(&'static str, Metric)];

const COORDINATOR_COLUMNS: RequestColumns = &[
    ("records/s", Measurement::rate),
    ("a member's commits/s", |measured| {
        measured.requests.map_or(f64::NAN, |it| it.commits)
    }),
    ("a member's polls/s", |measured| {
        measured.requests.map_or(f64::NAN, |it| it.polls)
    }),
];

const PRODUCE_COLUMNS: RequestColumns = &[
    ("records/s", Measurement::rate),
    ("CPU for a record, ns", Measurement::cpu),
    ("p50, µs", |measured| {
        measured.since_produced.map_or(f64::NAN, |it| it[0])
    }),
    ("p99, µs", |measured| {
        measured.since_produced.map_or(f64::NAN, |it| it[1])
    }),
    ("Produce requests/s", |measured| {
        measured
            .produce
            .map_or(f64::NAN, |it| it.requests_per_second)
    }),
    ("stored bytes for a record", |measured| {
        measured
            .produce
            .map_or(f64::NAN, |it| it.stored_bytes_per_record)
    }),
];

fn write_request_table(text: &mut String, compared: &[&CaseResults], columns: RequestColumns) {
    let headings = Vec::from_iter(columns.iter().map(|(heading, _)| *heading)).join(" | ");
    let [alignments, blanks] = ["---:|", " |"].map(|cell| cell.repeat(columns.len()));
    write_line(text, format_args!("| | {headings} |\n|---|{alignments}"));
    for results in compared {
        write_line(text, format_args!("| **{}** |{blanks}", results.case.title));
        for (index, (entrant, _)) in results.entrants.iter().enumerate() {
            let cells = columns.iter().map(|(_, metric)| {
                let quartiles = results.quartiles(index, metric);
                quartiles.map_or("failed".to_owned(), |it| match results.rounds() {
                    1 => with_separators(it.median.round() as u64),
                    _ => format_integers(it),
                })
            });
            write_line(
                text,
                format_args!(
                    "| {} | {} |",
                    entrant.title(),
                    Vec::from_iter(cells).join(" | ")
                ),
            );
        }
    }
}

type Metric = fn(&Measurement) -> f64;

fn held_fraction(measured: &Measurement) -> f64 {
    measured.held as f64 / measured.records as f64
}

/// The label of a latency's starting point, and the function that returns its three percentiles.
type LatencyMetric = (&'static str, fn(&Measurement) -> Option<[f64; 3]>);

fn write_latency_table(text: &mut String, compared: &[&CaseResults]) {
    text.push_str("| | p50 | p99 | p99.9 |\n|---|---:|---:|---:|\n");
    let delays: [LatencyMetric; 2] = [
        ("since its receipt", |measured| measured.since_received),
        ("since it was produced", |measured| measured.since_produced),
    ];
    for results in compared {
        write_line(
            text,
            format_args!(
                "| **{}**, {} records, {} rounds | | | |",
                results.case.title,
                with_separators(results.case.load.records()),
                results.rounds()
            ),
        );
        for (since, delay) in delays {
            for (index, (entrant, rounds)) in results.entrants.iter().enumerate() {
                if rounds
                    .iter()
                    .flatten()
                    .all(|measured| delay(measured).is_none())
                {
                    continue;
                }
                let micros = [0, 1, 2].map(|percentile| {
                    let percentile_of = |measured: &Measurement| {
                        delay(measured).map_or(f64::NAN, |delay| delay[percentile])
                    };
                    results
                        .quartiles(index, percentile_of)
                        .map_or("failed".to_owned(), format_integers)
                });
                write_line(
                    text,
                    format_args!("| {}, {since} | {} |", entrant.title(), micros.join(" | ")),
                );
            }
        }
    }
}

/// Formats the median, followed by the quartiles.
fn format_integers(quartiles: Quartiles) -> String {
    let [low, median, high] = [quartiles.low, quartiles.median, quartiles.high]
        .map(|metric| with_separators(metric.round() as u64));
    format!("{median} ({low} to {high})")
}

/// Formats the median and the quartiles with two decimals, or three for a small ratio.
pub(crate) fn format_ratios(quartiles: Quartiles) -> String {
    let Quartiles { low, median, high } = quartiles;
    let decimals = if median < 0.1 { 3 } else { 2 };
    format!("{median:.decimals$} ({low:.decimals$} to {high:.decimals$})")
}

fn write_line(text: &mut String, line: std::fmt::Arguments<'_>) {
    writeln!(text, "{line}").expect("writing to a string never fails");
}
