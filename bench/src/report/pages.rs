//! Renders the pages and plots from the results and the Jinja templates in `bench/templates/`.

use std::fs;

use minijinja::syntax::SyntaxConfig;
use minijinja::value::Serde;
use minijinja::{Environment, UndefinedBehavior, context, path_loader};
use serde_json::{Value, json};

use super::{Results, checkout};
use crate::cases::{Section, with_separators};
use crate::contender::Measurement;
use crate::markdown::{format_ratios, tables};
use crate::plot::plot;
use crate::quartiles::Quartiles;
use crate::rounds::CaseResults;

/// Returns the path in the checkout and the content of each generated file.
///
/// # Errors
/// If a template is invalid, or names a figure that the results lack.
pub fn render(results: &Results) -> Result<Vec<(&'static str, String)>, String> {
    let mut others = results.cases.clone();
    let mut take = |section| {
        let (taken, rest): (Vec<_>, _) =
            others.drain(..).partition(|it| it.case.section == section);
        others = rest;
        taken
    };
    let (skewed, libraries) = (take(Section::Skewed), take(Section::Libraries));
    let seconds = results
        .runs
        .iter()
        .flat_map(|run| run.suite_seconds.values());
    let context = context! {
        runs => Serde(&results.runs),
        minutes => seconds.sum::<u64>().div_ceil(60),
        scenarios => Serde(&results.scenarios),
        cases => Serde(throughputs(&results.cases)),
        skewed_table => tables(&skewed),
        libraries_table => tables(&libraries),
        losses => Serde(losses(&libraries)),
        other_tables => tables(&others),
    };
    let environment = environment();
    let render = |name: &str| {
        let template = environment.get_template(&format!("{name}.j2"));
        template
            .and_then(|it| it.render(context.clone()))
            .map_err(|error| error.to_string())
    };
    Ok(vec![
        ("README.md", readme_with(&render("README.md")?)?),
        ("docs/performance.md", render("performance.md")?),
        ("docs/overload.svg", render("overload.svg")?),
        ("bench/scenarios.md", render("scenarios.md")?),
        ("bench/speed.md", render("speed.md")?),
        ("bench/speed.svg", plot(&others)),
    ])
}

fn environment() -> Environment<'static> {
    let syntax = SyntaxConfig::builder()
        .trim_blocks(true)
        .keep_trailing_newline(true)
        .build();
    let mut environment = Environment::new();
    environment.set_syntax(syntax.expect("the delimiters are the default ones"));
    environment.set_loader(path_loader(checkout().join("bench/templates")));
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.add_filter(
        "whole",
        |number: f64| with_separators(number.round() as u64),
    );
    environment.add_filter("fixed", |number: f64, decimals: usize| {
        format!("{number:.decimals$}")
    });
    environment
}

/// Returns each contender's median rate as `[case][contender].rate`, and its ratio to a peer as `[case][contender].to[peer]`.
/// `member_share` is the member thread's share of the CPU time, and `member_limit` the rate at which that thread would fill a core.
fn throughputs(cases: &[CaseResults]) -> Value {
    let mut all = Value::Null;
    for results in cases {
        let names = || {
            results
                .entrants
                .iter()
                .map(|(it, _)| it.contender.name())
                .enumerate()
        };
        for (index, name) in names() {
            let entry = &mut all[&results.case.name][name];
            entry["rate"] = results
                .quartiles(index, Measurement::rate)
                .map(|it| it.median)
                .into();
            let share = |it: &Measurement| it.member_cpu_nanos as f64 / it.cpu_nanos as f64;
            let limit = |it: &Measurement| it.records as f64 * 1e9 / it.member_cpu_nanos as f64;
            if results.entrants[index]
                .1
                .iter()
                .flatten()
                .all(|it| it.member_cpu_nanos > 0)
            {
                entry["member_share"] = results.quartiles(index, share).map(|it| it.median).into();
                entry["member_limit"] = results.quartiles(index, limit).map(|it| it.median).into();
            }
            for (peer, name) in names() {
                if let Some(ratio) = results.ratio_to(index, peer, Measurement::rate) {
                    entry["to"][name] = format_ratios(ratio).into();
                }
            }
        }
    }
    all
}

/// Returns each result that beats its baseline's, by a higher median rate or a lower median CPU time.
fn losses(cases: &[CaseResults]) -> Vec<Value> {
    let mut losses = Vec::new();
    for results in cases {
        for index in 0..results.entrants.len() {
            let rate = results.ratio(index, Measurement::rate);
            let cpu = results.ratio(index, Measurement::cpu);
            let beats =
                |(rate, cpu): &(Quartiles, Quartiles)| rate.median > 1.0 || cpu.median < 1.0;
            losses.extend(rate.zip(cpu).filter(beats).map(|(rate, cpu)| {
                json!({
                    "case": results.case.title,
                    "contender": results.title(index),
                    "rate": rate.median,
                    "cpu": cpu.median,
                })
            }));
        }
    }
    losses
}

/// Returns the README with this text as its section "Performance". The rest is written by hand.
fn readme_with(section: &str) -> Result<String, String> {
    const HEADING: &str = "\n## Performance\n";
    let readme = fs::read_to_string(checkout().join("README.md"))
        .map_err(|error| format!("README.md: {error}"))?;
    let (before, rest) = readme
        .split_once(HEADING)
        .ok_or("README.md needs the heading \"## Performance\"")?;
    let after = rest.find("\n## ").map_or("", |next| &rest[next..]);
    Ok(format!("{before}{HEADING}\n{section}{after}"))
}
