//! Measures what operating a consumer costs: a restore, a replay, listing groups, an `exec:` handler and an idle member.
//!
//! ```text
//!   row, size --> topics --> each round: Keyway and plain code, each through its own proxy --> medians
//! ```
//!
//! Each row runs at a small and a large size, which shows whether its time and its connections grow.

mod exec;
mod exec_peer;
mod group_list;
mod idle;
mod replay;
mod restore;
mod rows;
mod run;

use keyway_tests::cluster::Cluster;

pub use self::exec_peer::{ExecLoop, respond};
use self::rows::Row;
use self::run::{Round, Run};
use crate::quartiles::Quartiles;
use crate::selection::select;

/// The arguments of `operations`.
#[derive(Debug, clap::Parser)]
pub struct Operations {
    /// Rows to run, separated by commas: exact names or name prefixes [default: all]
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    only: Vec<String>,
    /// Rounds of each row, whose median is reported [default: 3, with --quick 1].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: Option<u32>,
    /// One tiny size for each row, to check that it works.
    #[arg(long)]
    quick: bool,
}

impl Operations {
    /// Prints a Markdown table, with a line for each row, size and metric.
    ///
    /// # Errors
    /// If a name matches no row, or a result is wrong. The other rows still run after a wrong result.
    pub fn run(&self) -> Result<(), String> {
        let rows = select(rows::all(), |row| row.name, &self.only)?;
        let rounds = self.rounds.unwrap_or(if self.quick { 1 } else { 3 }) as usize;
        let (cluster, mut failures) = (Cluster::start(), Vec::new());
        println!(
            "| row | size | metric | Keyway | plain | ratio | Keyway's connections | plain connections |\n\
             |---|---|---|---:|---:|---:|---:|---:|"
        );
        for row in &rows {
            let quick_size = [row.quick_size];
            for &size in if self.quick {
                &quick_size[..]
            } else {
                &row.sizes[..]
            } {
                let run = Run {
                    cluster,
                    size,
                    rounds,
                    round_trip: row.round_trip,
                    is_quick: self.quick,
                };
                match (row.measure)(&run) {
                    Ok(measured) => print_lines(row, size, &measured),
                    Err(error) => {
                        failures.push(format!("{}, {size} {}: {error}", row.name, row.unit));
                    }
                }
            }
        }
        if !failures.is_empty() {
            return Err(failures.join("; "));
        }
        Ok(())
    }
}

fn print_lines(row: &Row, size: usize, rounds: &[Round]) {
    let median = |of: &dyn Fn(&Round) -> f64| {
        Quartiles::of(rounds.iter().map(of)).map_or(f64::NAN, |it| it.median)
    };
    for (index, metric) in row.metrics.iter().enumerate() {
        println!(
            "| `{}` | {size} {} | {metric} | {:.1} | {:.1} | {:.2} | {:.0} | {:.0} |",
            row.name,
            row.unit,
            median(&|it| it.keyway.values[index]),
            median(&|it| it.plain.values[index]),
            median(&|it| it.keyway.values[index] / it.plain.values[index]),
            median(&|it| it.keyway.connections as f64),
            median(&|it| it.plain.connections as f64),
        );
    }
}
