//! Measures the figures of the manual, all at once or suite by suite.
//!
//! ```text
//!   suites --> bench/results.json --+--> pages and plots
//!              bench/templates/ ----'
//! ```

pub mod pages;
mod results;
mod suites;

use std::error::Error;
use std::path::Path;
use std::time::Instant;
use std::{env, fs};

use clap::builder::PossibleValuesParser;
use keyway_tests::cluster::Cluster;

pub use self::results::{Results, Run};
pub use self::suites::Suite;
use crate::machine;

/// The results file, relative to the [`checkout`].
pub const RESULTS: &str = "bench/results.json";

/// Returns the root of the repository.
pub fn checkout() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

/// The arguments of `report`.
#[derive(Debug, clap::Args)]
pub struct Report {
    /// Measures nothing, and rewrites the pages from the templates and the last results.
    #[arg(long, conflicts_with_all = ["resume", "only"])]
    render: bool,
    /// Measures only these suites, separated by commas, and keeps the last results of the others.
    #[arg(long, value_delimiter = ',', value_name = "SUITE")]
    #[arg(value_parser = PossibleValuesParser::new(suites::ALL.map(|suite| suite.name)))]
    only: Vec<String>,
    /// Continues an unfinished run of this commit with its missing suites.
    #[arg(long)]
    resume: bool,
}

impl Report {
    /// Measures, and writes the results and the pages.
    ///
    /// # Errors
    /// If a suite fails, which leaves the checkout unchanged, or a page can't be rendered.
    pub fn run(&self) -> Result<(), String> {
        let path = checkout().join(RESULTS);
        if !self.render {
            let mut results = if self.only.is_empty() {
                Results::default()
            } else {
                Results::load(&path)?
            };
            results.merge(self.measure().map_err(|error| error.to_string())?);
            results.save(&path)?;
        }
        for (page, text) in pages::render(&Results::load(&path)?)? {
            fs::write(checkout().join(page), text).map_err(|error| format!("{page}: {error}"))?;
        }
        Ok(())
    }

    fn measure(&self) -> Result<Results, Box<dyn Error>> {
        if cfg!(debug_assertions) {
            return Err("the report needs an optimised build: use cargo run --release".into());
        }
        let checkpoint =
            env::current_exe()?.with_file_name(format!("report-{}.json", machine::git_commit()));
        let mut suites = suites::ALL.to_vec();
        suites.retain(|suite| {
            self.only.is_empty() || self.only.iter().any(|name| name == suite.name)
        });
        // First, so that no compiler runs beside a measurement.
        suites.iter().try_for_each(|suite| (suite.build)())?;
        let results = if self.resume {
            Results::load(&checkpoint)?
        } else {
            Results::starting_on(machine::describe(Cluster::start()))
        };
        run_missing(&suites, results, &checkpoint)
    }
}

/// Runs the suites that `results` lacks as part of its last run, and saves a checkpoint after each success.
///
/// # Errors
/// If the checkpoint can't be written, or a suite fails. The suites after a failed one still run.
pub fn run_missing(
    suites: &[Suite],
    mut results: Results,
    checkpoint: &Path,
) -> Result<Results, Box<dyn Error>> {
    results.save(checkpoint)?;
    let mut failures = Vec::new();
    for &Suite { name, measure, .. } in suites {
        if results.has(name) {
            continue;
        }
        eprintln!("== {name}");
        let start = Instant::now();
        match measure(&mut results) {
            Ok(()) => {
                let run = results
                    .runs
                    .last_mut()
                    .ok_or("no run has started: run `report` without --resume")?;
                run.suite_seconds
                    .insert(name.to_owned(), start.elapsed().as_secs());
                results.save(checkpoint)?;
            }
            Err(error) => failures.push(format!("{name}: {error}")),
        }
    }
    if failures.is_empty() {
        Ok(results)
    } else {
        Err(format!(
            "{}\nfix the cause, then run the same command with --resume",
            failures.join("\n")
        )
        .into())
    }
}
