//! Measures head-of-line blocking: how much a backlog or a busy key delays other records.
//!
//! ```text
//!   rows --> load --> topic --> a process for each contender --its calls--> run --> results
//! ```
//!
//! The contenders only report their calls. This process knows what was produced, so it also sees the records that never start.

mod consumer;
mod load;
mod plain;
pub mod results;
mod rows;
mod run;

use std::path::PathBuf;

use keyway_tests::cluster::Cluster;
use serde_json::Value;

pub use self::consumer::Consumer;
use self::consumer::Kind;
use crate::selection::select;

/// The rows and contenders to measure.
#[derive(Debug, clap::Parser)]
pub struct Scheduling {
    /// Rows to run, separated by commas: exact names or name prefixes [default: all]
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    only: Vec<String>,
    /// Contenders, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "plain,keyway")]
    contenders: Vec<Kind>,
    /// Another build of this program, whose Keyway runs as a further contender.
    #[arg(long, value_name = "PROGRAM", value_parser = |path: &str| std::fs::canonicalize(path))]
    beside: Option<PathBuf>,
}

impl Scheduling {
    /// Prints a Markdown table, with a line for each row and contender. Returns the results by row and contender.
    ///
    /// # Errors
    /// If a name matches no row, or a contender fails. The other rows still run after a failure.
    pub fn run(&self) -> Result<Value, String> {
        let mut all = Value::Null;
        let rows = select(rows::all(), |row| row.name, &self.only)?;
        let program = std::env::current_exe().map_err(|error| error.to_string())?;
        let (cluster, mut failures) = (Cluster::start(), Vec::new());
        println!("| row | contender | result |\n|---|---|---|");
        for row in rows {
            let mut entrants = Vec::new();
            if self.contenders.contains(&Kind::Plain) {
                entrants.push(("plain", Kind::Plain, program.as_path()));
            }
            if self.contenders.contains(&Kind::Keyway) {
                entrants.push(("Keyway", Kind::Keyway, &program));
            }
            if let Some(other) = &self.beside {
                entrants.push(("Keyway, before", Kind::Keyway, other));
            }
            match run::measure(cluster, &row, &entrants) {
                Ok(results) => {
                    for ((title, ..), result) in entrants.iter().zip(results) {
                        println!("| `{}` | {title} | {result} |", row.name);
                        all[row.name][title] = result.into();
                    }
                }
                Err(error) => failures.push(format!("{}: {error}", row.name)),
            }
        }
        if !failures.is_empty() {
            return Err(failures.join("; "));
        }
        Ok(all)
    }
}
